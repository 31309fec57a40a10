//! A seeded simulation of the real [`Outbox`] in virtual time.
//!
//! For half an hour, checks fail and recover, leaders change, snapshots are restored, and the receiver fails in all the ways
//! of [`Mood`]. Then it works, within its permanent limits. Two minutes later, it must have the cluster's open alerts, and
//! must have heard of every critical problem. `LICTOR_SEEDS=3,7` runs other seeds.
//!
//! This one tries the receiver with hundreds of alerts. [`site`] adds the history, silences and faults of the servers.

mod receiver;
mod site;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::clock::{Elapsed, Now, UnixTime};
use agent_config::AlertFormat;
use agent_health::{Absence, DeliveryError};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::receiver::{Mood, POISON, Receiver};
use super::{
    alert::{Alert, Level},
    format::Style,
    outbox::{Delivered, Outbox},
    record::{self, Record},
};

const AFTER: Duration = Duration::from_secs(30);
/// Seconds of faults, and until the receiver must agree with the cluster after them.
const FAULTS: u64 = 1800;
const DEADLINE: u64 = 120;
/// The checks do not change in the last seconds of the faults, so that the tracker has made all its decisions.
const CALM: u64 = 780;
/// The wall clock at the start, in Unix milliseconds.
const EPOCH: u64 = 1_800_000_000_000;

/// What raft stores.
#[derive(Clone, Default)]
struct Store {
    /// The failing checks, by their nodes.
    catalog: BTreeMap<String, Alert>,
    record: Option<Vec<u8>>,
    restored: u64,
}

impl Store {
    fn record(&self) -> Record {
        self.record.as_ref().map_or_else(Record::default, |bytes| Record::decode(bytes).unwrap())
    }
}

/// A cluster and its receiver. It calls the outbox in the same order as the notifier.
struct World {
    second: u64,
    store: Store,
    /// Whether the leader has observed the catalog since its last change.
    is_observed: bool,
    outbox: Outbox,
    /// How far the leader's clock is ahead, in milliseconds.
    ahead: i64,
    style: Style,
    receiver: Receiver,
    /// The result of the delivery that is under way, and the second in which it arrives.
    sending: Option<(u64, Delivered)>,
    /// The nodes for which a critical alert was stored.
    critical: BTreeSet<String>,
}

impl World {
    fn new(format: AlertFormat, store: Store) -> Self {
        let (outbox, receiver) = (Outbox::new(store.record()), Receiver::new(format));
        let (style, critical) = (Style { format, datacenter: "dc1".into(), ui: None }, BTreeSet::new());
        World { second: 0, store, is_observed: false, outbox, ahead: 0, style, receiver, sending: None, critical }
    }

    fn now(&self) -> Now {
        let unix_millis = (EPOCH + self.second * 1000).saturating_add_signed(self.ahead);
        Now { elapsed: Elapsed(self.second * 1000), unix: UnixTime(unix_millis) }
    }

    /// Lets a check fail as critical or as a warning, or recover.
    fn set(&mut self, node: &str, is_critical: Option<bool>, output: &str) {
        let (check, name, output) = ("c".to_owned(), format!("check of {node}"), output.to_owned());
        let alert = Alert { node: node.to_owned(), check, name, output, since: self.now().unix, ..Alert::default() };
        match is_critical {
            Some(true) => self.store.catalog.insert(node.to_owned(), Alert { level: Level::Critical, ..alert }),
            Some(false) => self.store.catalog.insert(node.to_owned(), alert),
            None => self.store.catalog.remove(node),
        };
        self.is_observed = false;
    }

    /// The result of a delivery that is under way is lost.
    fn change_leader(&mut self, ahead: i64) {
        (self.outbox, self.ahead) = (Outbox::new(self.store.record()), ahead);
        (self.sending, self.is_observed) = (None, false);
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            // A receiver that answers at once gets several messages in a second.
            for _ in 0..20 {
                self.step();
                match self.sending.take_if(|(at, _)| *at <= self.second) {
                    Some((_, delivered)) => self.outbox.finish(&delivered, &self.style, self.now()),
                    None => break,
                }
            }
        }
    }

    fn step(&mut self) {
        let now = self.now();
        self.outbox.follow_restores(self.store.restored, || self.store.record(), now);
        if !std::mem::replace(&mut self.is_observed, true) {
            let present = self.store.catalog.values().cloned().collect();
            self.outbox.tracker.observe(present, now.unix, |_| Absence::Recovered);
        }
        self.outbox.advance(now, AFTER);
        if self.outbox.is_changed() {
            self.store.record = Some(self.outbox.record().encode(now.unix));
            self.outbox.set_changed(false);
            self.critical.extend(self.outbox.tracker.open().filter(|it| it.is_critical()).map(|it| it.node.clone()));
        }
        if let Some(message) = self.outbox.next(&self.style, now) {
            let (seconds, delivered) = self.receiver.take(&self.style, &message, self.second, now.unix);
            self.sending = Some((self.second + seconds, delivered));
        }
    }
}

/// Returns the number of messages that the receiver has accepted.
fn simulate(seed: u64) -> usize {
    let mut random = StdRng::seed_from_u64(seed);
    let format = [AlertFormat::Json, AlertFormat::Alertmanager, AlertFormat::Slack][seed as usize % 3];
    let mut world = World::new(format, Store::default());
    let skew = |random: &mut StdRng| if random.random_bool(0.5) { random.random_range(-600_000..600_000) } else { 0 };
    world.receiver.ahead = skew(&mut random);
    world.receiver.max_size = [2000, 4096, 20_000, usize::MAX][random.random_range(0..4)];
    world.receiver.requests_per_minute = [60, 600, usize::MAX][random.random_range(0..3)];
    // What such a receiver can take in two minutes.
    let largest = if world.receiver.max_size <= 4096 && format != AlertFormat::Slack { 30 } else { 300 };
    let (mut groups, mut snapshot) = (Vec::<Vec<String>>::new(), None);
    while world.second < FAULTS {
        let is_calm = world.second >= FAULTS - CALM;
        match random.random_range(0..20) {
            0..4 if !is_calm => {
                let count = if random.random_bool(0.15) { random.random_range(1..=largest) } else { 1 };
                groups.push((0..count).map(|n| format!("n{}-{n}.", groups.len())).collect());
                let (is_critical, output) = (random.random_bool(0.6), "x".repeat(random.random_range(0..400)));
                groups.iter().last().into_iter().flatten().for_each(|node| world.set(node, Some(is_critical), &output));
            }
            4..10 if !is_calm && !groups.is_empty() => {
                let status = [None, None, Some(true), Some(false)][random.random_range(0..4)];
                groups[random.random_range(0..groups.len())].iter().for_each(|node| world.set(node, status, "changed"));
            }
            10 if !is_calm => world.set(&format!("p{}", world.second), Some(true), POISON),
            11..13 => world.change_leader(skew(&mut random)),
            13 => snapshot = Some(world.store.clone()),
            14 if !is_calm && snapshot.is_some() => {
                if random.random_bool(0.5) {
                    // Onto empty disks. What only the lost disks had cannot be reported any more.
                    world.store = Store::default();
                    world.change_leader(skew(&mut random));
                    world.run(1);
                    world.critical.clear();
                }
                world.store = Store { restored: world.second, ..snapshot.clone().unwrap() };
                world.is_observed = false;
            }
            15..20 => world.receiver.mood = Mood::ALL[random.random_range(0..Mood::ALL.len())],
            _ => {}
        }
        world.run(random.random_range(1..40).min(FAULTS - world.second));
    }
    world.receiver.mood = Mood::Works;
    world.run(DEADLINE);

    let failing: BTreeSet<String> = world.store.catalog.keys().cloned().collect();
    let unheard: Vec<_> = world.critical.iter().filter(|node| !world.receiver.heard.contains(*node)).collect();
    assert!(unheard.is_empty(), "seed {seed}: the receiver has not heard of {unheard:?}");
    let open = world.receiver.open(world.second);
    let differing: Vec<_> = open.symmetric_difference(&failing).map(|node| (node, open.contains(node))).collect();
    assert!(differing.is_empty(), "seed {seed}: (node, is open at the receiver) {differing:?}");
    // A rate limit may still be holding back Alertmanager's repeats.
    assert!(matches!(world.outbox.sender.failing(), None | Some(DeliveryError::Status(429))), "seed {seed}");
    world.receiver.accepted.len()
}

fn simulate_all(default: std::ops::Range<u64>) {
    let mut accepted = 0;
    agent_seeds::each(default, |seed| accepted += simulate(seed));
    assert!(accepted > 0);
}

#[test]
fn the_receiver_catches_up_after_all_faults() {
    simulate_all(0..9);
}

#[test]
#[ignore = "long"]
fn the_receiver_catches_up_in_300_more_seeds() {
    simulate_all(9..309);
}

fn titles(world: &World) -> Vec<&str> {
    world.receiver.accepted.iter().map(|title| title.trim_start_matches("Lictor dc1: ")).collect()
}

#[test]
fn after_an_outage_critical_problems_come_first_and_missed_ones_are_one_summary() {
    for mood in [Mood::Down, Mood::ProgramFails] {
        let mut world = World::new(AlertFormat::Slack, Store::default());
        world.receiver.mood = mood;
        for number in 0..30 {
            world.set(&format!("door-{number}."), Some(true), "open");
            world.run(50);
            world.set(&format!("door-{number}."), None, "");
        }
        (0..60).for_each(|number| world.set(&format!("battery-{number}."), Some(false), "low"));
        world.set("smoke.", Some(true), "smoke");
        world.run(100);
        assert!(world.outbox.sender.failing().is_some());
        world.receiver.mood = Mood::Works;
        world.run(31);
        assert_eq!(titles(&world), ["36 problems", "30 problems began and ended", "25 problems"]);
    }
}

#[test]
fn a_refused_alert_is_shortened_or_skipped_and_blocks_nothing() {
    for (others, expected) in [
        (0, &["alerts were skipped"][..]),
        (1, &["1 problem", "alerts were skipped"]),
        (7, &["1 problem", "6 problems"]),
    ] {
        let mut world = World::new(AlertFormat::Json, Store::default());
        world.set(POISON, Some(true), "");
        (0..others).for_each(|number| world.set(&format!("z{number}."), Some(false), ""));
        world.run(600);
        assert_eq!((titles(&world), world.receiver.dropped), (expected.to_vec(), 1));
        assert_eq!((world.receiver.open(0).len(), world.outbox.sender.failing()), (others, None));
    }
    let mut world = World::new(AlertFormat::Json, Store::default());
    world.set("a.", Some(true), POISON);
    world.run(40);
    assert_eq!((titles(&world), world.receiver.dropped), (vec!["1 problem"], 0));
}

#[test]
fn a_receiver_that_refuses_almost_everything_gets_new_alerts_and_no_flood() {
    let mut world = World::new(AlertFormat::Json, Store::default());
    (0..50).for_each(|number| world.set(&format!("{POISON}{number}"), Some(true), ""));
    world.run(200);
    assert!(world.outbox.sender.failing().is_some());
    world.set("battery.", Some(false), "low");
    world.run(80);
    assert_eq!(titles(&world), ["alerts were skipped", "1 problem"]);
}

#[test]
fn an_alert_that_begins_at_the_time_of_a_reset_is_open_after_it() {
    for restored_after in AFTER.as_secs() - 5..AFTER.as_secs() + 5 {
        let mut world = World::new(AlertFormat::Json, Store::default());
        world.set("a.", Some(true), "");
        world.run(restored_after);
        world.store.restored = 1;
        world.run(60);
        assert!(world.receiver.open(0).contains("a."), "restored after {restored_after} s: {:?}", titles(&world));
    }
}

#[test]
fn retry_after_is_honoured() {
    let mut world = World::new(AlertFormat::Json, Store::default());
    world.receiver.mood = Mood::Busy;
    world.set("a.", Some(true), "");
    world.run(40);
    assert!(world.outbox.sender.failing().is_some());
    world.receiver.mood = Mood::Works;
    world.run(30);
    assert_eq!(titles(&world), [""; 0]);
    world.run(10);
    assert_eq!(titles(&world), ["1 problem"]);
}

#[test]
fn the_queue_of_the_first_release_is_delivered() {
    let record = Some(record::tests::FIRST.as_bytes().to_vec());
    let mut world = World::new(AlertFormat::Json, Store { record, ..Store::default() });
    world.run(20);
    // It had dropped two messages, which may have been ends.
    assert_eq!(
        titles(&world),
        ["1 problem removed, not recovered", "alerts start over", "1 problem", "1 problem ended"]
    );
    assert_eq!(world.receiver.dropped, 2);
}
