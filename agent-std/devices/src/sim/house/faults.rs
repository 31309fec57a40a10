//! What fails in the house, and what must be true all the same.

use std::time::Duration;

use agent_embedded::sleeping::Status;

use super::{DEVICES, Event, GATEWAYS, Station, World};
use crate::{
    catalog::Change,
    sim::{DAY, HOUR, MINUTE},
};

/// A broken promise is in the catalog at the latest after this time. Each gateway reads the catalog once a minute, so it takes two
/// until one has noticed that it has no rights, and until the others know that.
const TOLERANCE: Duration = Duration::from_secs(3 * 60);

impl World {
    /// Something fails: a gateway, the leader, a token, or the battery of a device.
    pub fn fault(&mut self) {
        if !self.has_faults {
            return;
        }
        match self.random.below(5) {
            0 | 1 => self.kill(),
            2 => self.catalog.leaderless_until = self.now + self.up_to(Duration::from_secs(30)),
            3 => self.refuse(),
            _ => self.drain(),
        }
        let next = self.up_to(HOUR);
        self.after(next, Event::Fault);
    }

    /// The battery of a device is empty for some time.
    fn drain(&mut self) {
        let number = self.random.below(DEVICES);
        if !std::mem::replace(&mut self.sleepers[number].is_empty, true) {
            let time = self.up_to(DAY);
            self.after(time, Event::Battery(number));
        }
    }

    fn kill(&mut self) {
        let number = self.random.below(GATEWAYS);
        if self.stations[number].gateway.take().is_some() {
            self.kills += 1;
            let life = self.stations[number].life;
            let gossip = Duration::from_secs(5) + self.up_to(Duration::from_secs(15));
            self.after(gossip, Event::Gossip(number, life, false));
            let time = self.some_time();
            self.after(time, Event::Start(number));
        }
    }

    /// The token of a gateway loses its rights for some time.
    fn refuse(&mut self) {
        let (time, number) = (self.some_time(), self.random.below(GATEWAYS));
        if self.is_refused(number) {
            return;
        }
        self.refusals += 1;
        let life = self.stations[number].life;
        self.disturb(number);
        (self.stations[number].allowed_at, self.stations[number].is_deleted) =
            (self.now + time, self.random.below(2) == 0);
        // A change of a policy does not end the blocking queries of Consul. So the gateway may keep the records.
        let notices = if self.random.below(2) == 0 { Duration::ZERO } else { time };
        self.after(notices, Event::Watches(number, life));
        (0..10).for_each(|_| self.drain());
    }

    /// Some seconds, minutes or hours.
    fn some_time(&mut self) -> Duration {
        let longest = [Duration::from_secs(10), 10 * MINUTE, 3 * HOUR][self.random.below(3)];
        self.up_to(longest)
    }

    /// Everything works again from now on.
    pub fn end_faults(&mut self) {
        (self.has_faults, self.loss) = (false, 0);
        for number in 0..GATEWAYS {
            self.stations[number].allowed_at = Duration::ZERO;
            if self.stations[number].gateway.is_none() {
                self.start(number);
            }
        }
    }

    /// A gateway has started, ended, lost its rights or got them back. All promises begin anew that it watches, or that others watch
    /// in the place of another one.
    pub fn disturb(&mut self, number: usize) {
        let (own, gateways) = (format!("gateway-{number}"), self.gateways());
        for sleeper in &mut self.sleepers {
            let node = self.catalog.nodes.get(sleeper.device.name);
            if node.is_some_and(|node| *node.gateway == *own || !gateways.work.contains(&*node.gateway)) {
                sleeper.disturbed = self.now;
            }
        }
    }

    /// A gateway has its rights again. The promises of the reports that it could not write begin anew too.
    pub fn disturb_unwritten(&mut self, number: usize) {
        let gateway = self.stations[number].number;
        for sleeper in self.sleepers.iter_mut().filter(|sleeper| sleeper.memory.gateway == gateway) {
            sleeper.disturbed = self.now;
        }
    }

    /// A device is critical from now on, so its battery must be empty.
    pub fn check_late(&self, change: &Change) {
        let number: usize = change.name.trim_start_matches("device-").parse().unwrap();
        let (World { seed, now, .. }, sleeper) = (self, &self.sleepers[number]);
        // Without a leader, the report of a new battery may wait behind this change.
        let is_right = sleeper.is_empty || *now < sleeper.renewed + MINUTE;
        assert!(is_right, "seed {seed}, {now:?}: {} is critical, but reports: {change:?}", change.name);
        if self.is_calm {
            let late = now.saturating_sub(sleeper.accepted + Duration::from_secs(sleeper.within.into()));
            assert!(late <= Duration::from_secs(2), "seed {seed}: {} is critical after {late:?}", change.name);
        }
    }

    /// A device is healthy again from now on, so it must have reported within its promise.
    pub fn check_recovery(&self, change: &Change) {
        let number: usize = change.name.trim_start_matches("device-").parse().unwrap();
        let (World { seed, now, .. }, sleeper) = (self, &self.sleepers[number]);
        let end = sleeper.spoke + Duration::from_secs(sleeper.within.into());
        assert!(
            *now < end + MINUTE,
            "seed {seed}, {now:?}: {} is dead since {:?}, but recovers",
            change.name,
            sleeper.spoke
        );
    }

    /// No device is healthy after its promise. This begins anew when the gateway is disturbed that watches it.
    pub fn look(&mut self) {
        let works =
            |station: &Station| station.gateway.is_some() && self.now >= station.allowed_at && !station.is_powerless;
        if !self.stations.iter().any(works) {
            // Nobody can judge.
            self.sleepers.iter_mut().for_each(|sleeper| sleeper.disturbed = self.now);
        }
        let World { seed, now, .. } = self;
        for sleeper in self.sleepers.iter().filter(|sleeper| sleeper.is_empty) {
            let end = sleeper.spoke.max(sleeper.disturbed) + Duration::from_secs(sleeper.within.into());
            let node = self.catalog.nodes.get(sleeper.device.name);
            let is_wrong = *now > end + TOLERANCE && node.is_some_and(|node| node.status == Status::Passing);
            assert!(
                !is_wrong,
                "seed {seed}, {now:?}: {} is dead since {:?}: {node:?}",
                sleeper.device.name, sleeper.spoke
            );
        }
        self.after(MINUTE, Event::Look);
    }

    /// The devices whose status in the catalog is wrong.
    pub fn wrong(&self) -> Vec<&str> {
        let is_wrong = |sleeper: &&super::Sleeper| {
            let status = self.catalog.nodes.get(sleeper.device.name).map(|node| node.status);
            status != Some(if sleeper.is_empty { Status::Critical } else { Status::Passing })
        };
        self.sleepers.iter().filter(is_wrong).map(|sleeper| sleeper.device.name).collect()
    }
}
