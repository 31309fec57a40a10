//! Restarts, renames and missing permissions in any order: a live device ends as passing, and a dead one never recovers.

use agent_embedded::sleeping::Status::{self, Critical, Passing};
use proptest::{collection::vec, prelude::*};
use serde_json::json;

use super::bench::Bench;

/// The device's `expire_after`, and the time between its states, in seconds.
const EXPIRE_AFTER: u64 = 20;
const STATE_INTERVAL: u64 = 5;
/// Longer than all timeouts of a gateway together, in seconds.
const CALM: u64 = 250;
const NAMES: [&str; 3] = ["hall", "porch", "attic"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    RetainedWill,
    UnretainedWill,
    BehindBridge,
    Expires,
    ExpiresBehindBridge,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Pass(u64),
    Failover,
    Reconnect,
    /// The gateway's token loses the permission for the device's node, or gets it back.
    Deny(bool),
    BridgeRestarts,
    /// The device or its bridge repeats the announcement.
    Announce,
    /// With new topics. The old announcement stays on the broker.
    Rename(usize),
}

struct House {
    bench: Bench,
    kind: Kind,
    name: &'static str,
    is_alive: bool,
    was_critical: bool,
}

impl House {
    fn announce(&mut self) {
        let name = self.name;
        let mut config = json!({"stat_t": format!("{name}/state"), "dev": {"ids": "a", "name": name}});
        let (own, bridge) = (json!({"t": format!("{name}/status")}), json!({"t": "bridge"}));
        let (topics, expires) = match self.kind {
            Kind::RetainedWill | Kind::UnretainedWill => (vec![own], false),
            Kind::BehindBridge => (vec![bridge, own], false),
            Kind::Expires => (vec![], true),
            Kind::ExpiresBehindBridge => (vec![bridge], true),
        };
        if !topics.is_empty() {
            config["avty"] = topics.into();
            config["avty_mode"] = "all".into();
        }
        if expires {
            config["exp_aft"] = EXPIRE_AFTER.into();
        }
        self.bench.write(&format!("homeassistant/sensor/{name}/value/config"), config);
    }

    fn connect(&mut self) {
        self.bench.write(&format!("{}/status", self.name), "online");
        self.announce();
        self.bench.write(&format!("{}/state", self.name), 1);
    }

    fn last_will(&mut self, name: &str) {
        let topic = format!("{name}/status");
        match self.kind {
            Kind::UnretainedWill => self.bench.tell(&topic, "offline", false),
            _ => self.bench.write(&topic, "offline"),
        }
    }

    fn statuses(&self) -> Vec<(&str, Status)> {
        self.bench.nodes().into_iter().map(|(name, status, _)| (name, status)).collect()
    }

    fn check(&mut self) {
        let status = self.bench.status(self.name);
        assert!(!(self.was_critical && status == Some(Passing)), "revived: {:?}", self.bench.catalog);
        // A sensor that is only critical because of its bridge has the rest of its timeout.
        let is_expired = || self.bench.catalog[self.name].is_late();
        let is_dead = status == Some(Critical) && (self.kind != Kind::ExpiresBehindBridge || is_expired());
        self.was_critical |= !self.is_alive && is_dead;
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.bench.pass(1);
            if self.is_alive && self.bench.now.as_secs().is_multiple_of(STATE_INTERVAL) {
                self.bench.write(&format!("{}/state", self.name), 1);
            }
            self.check();
        }
    }

    fn suffer(&mut self, event: Event) {
        match event {
            Event::Pass(seconds) => self.pass(seconds),
            Event::Failover => self.bench.take_over(),
            Event::Reconnect => self.bench.reconnect(),
            Event::Deny(is_denied) => self.bench.denied = is_denied.then_some(self.name),
            Event::BridgeRestarts => {
                self.bench.write("bridge", "offline");
                self.pass(3);
                self.bench.write("bridge", "online");
            }
            Event::Announce => self.announce(),
            Event::Rename(index) if self.is_alive && NAMES[index] != self.name => {
                let old = std::mem::replace(&mut self.name, NAMES[index]);
                self.connect();
                self.pass(3);
                self.last_will(old);
            }
            Event::Rename(_) => {}
        }
        self.check();
    }

    fn calm_down(&mut self) {
        self.bench.denied = None;
        self.pass(CALM);
    }
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        2 => (1..25_u64).prop_map(Event::Pass),
        2 => (25..150_u64).prop_map(Event::Pass),
        1 => Just(Event::Failover),
        1 => Just(Event::Reconnect),
        3 => any::<bool>().prop_map(Event::Deny),
        1 => Just(Event::BridgeRestarts),
        1 => Just(Event::Announce),
        1 => (0..NAMES.len()).prop_map(Event::Rename),
    ];
    vec(event, 0..16)
}

fn kinds() -> impl Strategy<Value = Kind> {
    use Kind::{BehindBridge, Expires, ExpiresBehindBridge, RetainedWill, UnretainedWill};
    proptest::sample::select(vec![RetainedWill, UnretainedWill, BehindBridge, Expires, ExpiresBehindBridge])
}

proptest! {
    #[test]
    fn the_catalog_ends_with_the_truth(kind in kinds(), alive in events(), dead in events()) {
        let mut house = House { bench: Bench::new(), kind, name: NAMES[0], is_alive: true, was_critical: false };
        house.bench.write("bridge", "online");
        house.connect();
        house.pass(5);
        alive.into_iter().for_each(|event| house.suffer(event));
        house.calm_down();
        prop_assert_eq!(house.statuses(), [(house.name, Passing)], "{:?}", house.bench.catalog);

        house.is_alive = false;
        house.last_will(house.name);
        if kind == Kind::UnretainedWill {
            // A gateway that fails before it has stored this last will loses it.
            house.pass(5);
        }
        dead.into_iter().for_each(|event| house.suffer(event));
        house.calm_down();
        prop_assert_eq!(house.statuses(), [(house.name, Critical)], "{:?}", house.bench.catalog);
    }
}
