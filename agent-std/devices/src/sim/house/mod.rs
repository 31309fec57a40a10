//! A house full of devices that report by datagrams to three gateways. Datagrams are lost, gateways are killed and restarted, and the
//! servers are without a leader or refuse tokens now and then.

mod faults;
mod sleeper;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_core::rand::Rng;
use agent_embedded::sleeping::Status;

use super::{DAY, HOUR, MINUTE, catalog::Catalog};
use crate::{
    catalog::{Change, Entry},
    device::{Gateways, Own},
    gateway::{Action, Gateway, WriteError},
    record::RecordRow,
    stats::Stats,
};
use sleeper::Sleeper;

const DEVICES: usize = 250;
const GATEWAYS: usize = 3;
/// How long a server holds a call while there is no leader.
const HOLD: Duration = Duration::from_secs(7);
/// A blocking query whose last answer was empty ends after this time, even if no index has changed.
const BLOCK_TIME: Duration = Duration::from_secs(30);

/// What happens at some time. A gateway is given by its number and by that of its start.
enum Event {
    /// A device wakes, unless it got a new battery since.
    Wake(usize, u32),
    /// No answer has come to this datagram of a device.
    Timeout(usize, u32),
    Answer(usize, Vec<u8>),
    Report(usize, usize, Vec<u8>),
    Poll(usize, u64),
    Read(usize, u64),
    Nodes(usize, u64, Result<(BTreeMap<String, Entry>, Gateways), ReadError>),
    Apply(usize, u64, Change),
    Written(usize, u64, Box<str>, Result<u64, WriteError>),
    /// The blocking queries of a gateway return.
    Watches(usize, u64),
    /// Gossip finds that a gateway is alive, or that it is not.
    Gossip(usize, u64, bool),
    Fault,
    Start(usize),
    /// A device gets a new battery.
    Battery(usize),
    /// Whether dead devices are healthy in the catalog.
    Look,
}

/// Why the catalog could not be read.
enum ReadError {
    NoLeader,
    /// The servers do not know the token.
    NoToken,
}

#[derive(Default)]
struct Station {
    gateway: Option<Gateway>,
    /// See [`Own::number`].
    number: [u8; 8],
    /// Counts its starts.
    life: u64,
    started: Duration,
    poll_at: Option<Duration>,
    /// The servers refuse its token before this time.
    allowed_at: Duration,
    /// Its token was deleted, and has not only lost its rights.
    is_deleted: bool,
    /// It has last read that there are no devices.
    is_blind: bool,
    /// It has told by gossip that it is powerless.
    is_powerless: bool,
}

struct World {
    seed: u64,
    now: Duration,
    random: Rng,
    events: BTreeMap<(Duration, u64), Event>,
    count: u64,
    sleepers: Vec<Sleeper>,
    stations: Vec<Station>,
    catalog: Catalog,
    /// Percentage of datagrams that are lost.
    loss: usize,
    has_faults: bool,
    /// All devices have reported since the last fault.
    is_calm: bool,
    kills: u32,
    refusals: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let mut world = World {
            seed,
            now: Duration::ZERO,
            random: Rng::from_seed(&bytes),
            events: BTreeMap::new(),
            count: 0,
            sleepers: Vec::new(),
            stations: (0..GATEWAYS).map(|_| Station::default()).collect(),
            catalog: Catalog::default(),
            loss: 10,
            has_faults: true,
            is_calm: false,
            kills: 0,
            refusals: 0,
        };
        (0..DEVICES).for_each(|number| world.add(number));
        (0..GATEWAYS).for_each(|number| world.start(number));
        world.after(HOUR, Event::Fault);
        world.after(MINUTE, Event::Look);
        world
    }

    fn up_to(&mut self, limit: Duration) -> Duration {
        Duration::from_millis(self.random.below(limit.as_millis() as usize) as u64)
    }

    fn after(&mut self, time: Duration, event: Event) {
        self.count += 1;
        self.events.insert((self.now + time, self.count), event);
    }

    /// Sends a datagram, which takes up to 20 ms or is lost.
    fn transmit(&mut self, event: Event) {
        if self.random.below(100) >= self.loss {
            let time = self.up_to(Duration::from_millis(20));
            self.after(time, event);
        }
    }

    /// The time that a call takes in one direction.
    fn way(&mut self) -> Duration {
        Duration::from_millis(1) + self.up_to(Duration::from_millis(5))
    }

    fn run_until(&mut self, end: Duration) {
        while let Some(entry) = self.events.first_entry()
            && entry.key().0 <= end
        {
            let ((now, _), event) = entry.remove_entry();
            self.now = now;
            self.happen(event);
        }
        self.now = end;
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Wake(number, battery) => self.wake(number, battery),
            Event::Timeout(number, sent) if self.sleepers[number].sent == sent => self.send(number),
            Event::Timeout(..) => {}
            Event::Answer(number, mut datagram) => self.answer(number, &mut datagram),
            Event::Report(number, device, mut datagram) => {
                let from = SocketAddr::from((Ipv4Addr::new(10, 0, 1, (device % 250) as u8), device as u16 + 1000));
                self.tell(number, None, |gateway, now| gateway.take_datagram(now, from, &mut datagram));
            }
            Event::Poll(number, life) => {
                if self.stations[number].poll_at == Some(self.now) {
                    self.stations[number].poll_at = None;
                    self.tell(number, Some(life), |_, _| {});
                }
            }
            Event::Read(number, life) if self.is_leaderless() => {
                self.after(HOLD, Event::Nodes(number, life, Err(ReadError::NoLeader)));
            }
            Event::Read(number, life) => {
                let found = match self.is_refused(number) {
                    true if self.stations[number].is_deleted => Err(ReadError::NoToken),
                    // Consul leaves out what a token may not read.
                    true => Ok(Default::default()),
                    false => Ok((self.catalog.nodes.clone(), self.gateways())),
                };
                let way = self.way();
                self.after(way, Event::Nodes(number, life, found));
            }
            Event::Nodes(number, life, found) => self.tell(number, Some(life), |gateway, now| match found {
                Ok((nodes, gateways)) => {
                    gateway.take_others(now, gateways);
                    gateway.take_nodes(now, nodes);
                }
                Err(ReadError::NoLeader) => gateway.read_failed(now),
                Err(ReadError::NoToken) => gateway.read_refused(now),
            }),
            Event::Apply(number, life, change) => self.apply(number, life, change),
            Event::Written(number, life, name, result) => {
                self.tell(number, Some(life), |gateway, now| {
                    gateway.end_change(now, &name, result);
                });
            }
            Event::Watches(number, life) if self.is_leaderless() => {
                self.after(Duration::from_secs(1), Event::Watches(number, life));
            }
            Event::Watches(number, life) => self.watch(number, life),
            Event::Gossip(number, life, is_alive) => self.gossip(number, life, is_alive),
            Event::Fault => self.fault(),
            Event::Start(number) => self.start(number),
            Event::Battery(number) => self.renew(number),
            Event::Look => self.look(),
        }
    }

    fn is_leaderless(&self) -> bool {
        self.now < self.catalog.leaderless_until
    }

    fn is_refused(&self, number: usize) -> bool {
        self.now < self.stations[number].allowed_at
    }

    /// Returns the gateways as the servers and gossip know them.
    fn gateways(&self) -> Gateways {
        let name = |number: &usize| format!("gateway-{number}");
        let works =
            |number: &usize| !self.stations[*number].is_powerless && self.catalog.gateways.contains(&name(number));
        let (work, failed) = (0..GATEWAYS).partition::<Vec<_>, _>(works);
        let [work, failed] = [work, failed].map(|numbers| numbers.iter().map(name).collect());
        Gateways { work, failed }
    }

    /// The blocking queries of a gateway return what its token may read.
    fn watch(&mut self, number: usize, life: u64) {
        let is_refused = self.is_refused(number);
        if is_refused {
            // No index changes when it gets its rights back.
            self.after(BLOCK_TIME, Event::Watches(number, life));
        }
        if is_refused && self.stations[number].is_deleted {
            // This fails, so it knows what it knew.
            return;
        }
        if self.stations[number].life == life {
            self.stations[number].is_blind = is_refused;
        }
        let (records, gateways) = match is_refused {
            true => Default::default(),
            false => (self.catalog.records(), self.gateways()),
        };
        self.tell(number, Some(life), |gateway, now| {
            let rows = records.iter().map(|(key, index, value)| RecordRow {
                key: key.into(),
                value: Some(value),
                modify_index: *index,
            });
            gateway.take_records(now, rows.collect());
            gateway.take_gateways(now, gateways);
        });
    }

    fn gossip(&mut self, number: usize, life: u64, is_alive: bool) {
        let station = &self.stations[number];
        if station.life != life || station.gateway.is_some() != is_alive {
            return;
        }
        let name = format!("gateway-{number}");
        if is_alive {
            self.catalog.gateways.insert(name)
        } else {
            self.catalog.gateways.remove(&name)
        };
        for other in 0..GATEWAYS {
            let (way, life) = (self.way(), self.stations[other].life);
            self.after(way, Event::Watches(other, life));
        }
        self.disturb(number);
    }

    /// Starts a gateway with a new number.
    fn start(&mut self, number: usize) {
        let random = self.random.next_u64().to_be_bytes();
        let own = Own {
            site: "".into(),
            name: format!("gateway-{number}").into(),
            reads_broker: false,
            number: random,
            start: format!("{:08x}", u32::from_be_bytes(*random.first_chunk().unwrap())).into(),
            address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, number as u8 + 1)),
            update_interval: 5 * MINUTE,
        };
        let station = &mut self.stations[number];
        station.number = random;
        station.gateway = Some(Gateway::new(own, Arc::new(Stats::default())));
        (station.life, station.started, station.poll_at) = (station.life + 1, self.now, None);
        (station.is_blind, station.is_powerless) = (false, false);
        let life = station.life;
        let gossip = Duration::from_secs(1) + self.up_to(Duration::from_secs(2));
        self.after(gossip, Event::Gossip(number, life, true));
        self.after(Duration::from_millis(50), Event::Watches(number, life));
        self.disturb(number);
        self.tell(number, None, |_, _| {});
    }

    /// Tells a gateway something, and does what it wants. Nothing happens if it was killed since `life`.
    fn tell(&mut self, number: usize, life: Option<u64>, tell: impl FnOnce(&mut Gateway, Duration)) {
        let station = &mut self.stations[number];
        let (now, life) = (self.now - station.started.min(self.now), life.unwrap_or(station.life));
        let Some(gateway) = station.gateway.as_mut().filter(|_| life == station.life) else { return };
        tell(gateway, now);
        let clock_error = Duration::from_secs(number as u64);
        let date = SystemTime::UNIX_EPOCH + 20_000 * DAY + self.now + clock_error;
        let mut actions = Vec::new();
        while let Some(action) = gateway.poll(now, date) {
            actions.push(action);
        }
        if std::mem::replace(&mut station.is_powerless, gateway.is_powerless()) != gateway.is_powerless() {
            self.disturb(number);
            if !self.stations[number].is_powerless {
                self.disturb_unwritten(number);
            }
        }
        let station = &mut self.stations[number];
        let Some(gateway) = &station.gateway else { return };
        let wakes_at = station.started.saturating_add(gateway.wakes_at()).max(self.now);
        if station.poll_at.is_none_or(|poll_at| wakes_at < poll_at) && wakes_at < Duration::MAX {
            station.poll_at = Some(wakes_at);
            self.after(wakes_at - self.now, Event::Poll(number, life));
        }
        for action in actions {
            let way = self.way();
            match action {
                Action::Send(to, datagram) => self.transmit(Event::Answer(usize::from(to.port()) - 1000, datagram)),
                Action::Read => self.after(way, Event::Read(number, life)),
                Action::Write(change) => self.after(way, Event::Apply(number, life, change)),
            }
        }
    }

    /// The leader applies a change, or refuses it, or there is none. One reply in a hundred is lost.
    fn apply(&mut self, number: usize, life: u64, change: Change) {
        let back = self.catalog.leaderless_until.saturating_sub(self.now);
        if back > HOLD {
            return self.after(HOLD, Event::Written(number, life, change.name, Err(WriteError::Lost)));
        }
        if back > Duration::ZERO {
            return self.after(back, Event::Apply(number, life, change));
        }
        let was_ill = self.catalog.nodes.get(&*change.name).is_some_and(|node| node.status != Status::Passing);
        let result = match self.is_refused(number) {
            true if self.stations[number].is_deleted => Err(WriteError::Refused("ACL not found".to_owned())),
            true => Err(WriteError::Refused("Permission denied".to_owned())),
            false => self.catalog.apply(&change),
        };
        if result.is_ok() && change.entry.is_late() {
            self.check_late(&change);
        }
        if result.is_ok() && was_ill && change.entry.status == Status::Passing {
            self.check_recovery(&change);
        }
        let (way, is_lost) = (self.way(), self.has_faults && self.random.below(100) == 0);
        let result = if is_lost { Err(WriteError::Lost) } else { result };
        self.after(way, Event::Written(number, life, change.name, result));
    }
}

/// Runs a house for some days with faults, and then without.
pub fn house(seed: u64, days: u32) {
    let mut world = World::new(seed);
    world.run_until(days * DAY);
    assert!(world.kills > 3 * days && world.refusals > days / 2, "{} {}", world.kills, world.refusals);
    world.end_faults();
    let mut now = world.now;
    let mut pass = |world: &mut World, time: Duration| {
        now += time;
        world.run_until(now);
    };
    // After twice the longest promise, each device has reported, or is critical.
    pass(&mut world, 2 * DAY);
    assert_eq!(world.wrong(), [""; 0], "seed {seed}");
    let writes = world.catalog.writes;
    world.is_calm = true;
    pass(&mut world, HOUR);
    assert_eq!(world.catalog.writes, writes, "seed {seed}: a quiet hour writes nothing");
    (0..20).for_each(|number| world.sleepers[number].is_empty = true);
    pass(&mut world, DAY);
    assert_eq!(world.wrong(), [""; 0], "seed {seed}: batteries are empty");
    assert_eq!(world.catalog.writes, writes + 20);
}
