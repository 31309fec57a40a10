//! Tests the rules for reports, and what the gateway writes into the catalog.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, SystemTime},
};

use agent_base::model::Map;
use agent_embedded::sleeping::{Device, Exchange, Key, MAX_DATAGRAM, Memory, Progress, Report, Status};
use proptest::prelude::*;

use crate::{
    catalog::{Change, DeviceOutput, Entry, Silence},
    device::{Gateways, Own},
    gateway::{Action, Gateway, WriteError},
    record::{KEYS, Record, RecordRow, Service},
    stats::Stats,
};

const NUMBER: [u8; 8] = [7; 8];
const KEY: Key = [1; 32];
const KITCHEN: Device<'_> = Device { name: "kitchen", key: &KEY };
const SAID: Report<'_> = Report { status: Status::Passing, within: 300, text: "battery=83" };

/// A gateway whose catalog is empty, and that knows the device `kitchen`.
struct Bench {
    gateway: Gateway,
    now: Duration,
    stats: Arc<Stats>,
    /// Changes that were not ended yet.
    changes: Vec<Change>,
    answers: Vec<Vec<u8>>,
    /// The node of the device, as the catalog has it.
    node: Option<Entry>,
    index: u64,
}

impl Bench {
    fn new() -> Self {
        let stats = Arc::new(Stats::default());
        let own = Own {
            site: "".into(),
            name: "gw".into(),
            reads_broker: false,
            number: NUMBER,
            start: "07070707".into(),
            address: [10, 0, 0, 1].into(),
            update_interval: Duration::from_secs(100),
        };
        let gateway = Gateway::new(own, stats.clone());
        let now = Duration::ZERO;
        let mut bench = Bench { gateway, now, stats, changes: vec![], answers: vec![], node: None, index: 100 };
        bench.poll();
        bench.gateway.take_gateways(bench.now, gateways(&["gw"], &[]));
        bench.records(&[("kitchen", 5)]);
        bench.pass(2);
        bench
    }

    fn records(&mut self, records: &[(&str, u64)]) {
        let record = Record {
            key: KEY,
            services: vec![Service { name: "thermo".to_owned(), port: 80, tags: vec!["indoor".to_owned()] }],
            settings: "led=off".to_owned(),
            site: String::new(),
        };
        let value = serde_json::to_vec(&record).unwrap();
        let row = |(name, index): &(&str, u64)| RecordRow {
            key: format!("{KEYS}{name}").into(),
            value: Some(&value),
            modify_index: *index,
        };
        self.gateway.take_records(self.now, records.iter().map(row).collect());
        self.poll();
    }

    /// Does what the gateway wants, except for ending changes.
    fn poll(&mut self) {
        while let Some(action) = self.gateway.poll(self.now, SystemTime::UNIX_EPOCH + self.now) {
            match action {
                Action::Send(_, datagram) => self.answers.push(datagram),
                Action::Read => {
                    let node = self.node.clone().map(|node| ("kitchen".to_owned(), node));
                    self.gateway.take_nodes(self.now, node.into_iter().collect());
                }
                Action::Write(change) => self.changes.push(change),
            }
        }
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.poll();
    }

    /// Ends the only change that is being written.
    fn end(&mut self, result: Result<(), WriteError>) -> Change {
        let change = self.changes.pop().expect("a change");
        assert!(self.changes.is_empty(), "{change:?} {:?}", self.changes);
        self.index += 1;
        if result.is_ok() {
            self.node = (!change.is_removal).then(|| Entry { index: self.index, ..change.entry.clone() });
        }
        self.gateway.end_change(self.now, &change.name, result.map(|()| self.index));
        self.poll();
        change
    }

    fn hear(&mut self, datagram: &[u8]) {
        let from: SocketAddr = ([192, 168, 7, 31], 4000).into();
        self.gateway.take_datagram(self.now, from, &mut datagram.to_vec());
        self.poll();
    }

    /// Sends a report as often as the gateway asks for it. Returns the memory, and whether it was accepted at once.
    fn report(&mut self, memory: Memory, report: Report<'_>) -> (Memory, bool) {
        let mut exchange = Exchange::new(KITCHEN, memory, report);
        let mut buffer = [0; MAX_DATAGRAM];
        while let Some((len, _)) = exchange.send(&mut buffer) {
            self.answers.clear();
            self.hear(&buffer[..len]);
            match self.answers.pop().map(|mut answer| exchange.receive(&mut answer) == Progress::Again) {
                Some(true) => {}
                Some(false) => return (exchange.memory, true),
                None => return (exchange.memory, false),
            }
        }
        panic!("the gateway never accepts it");
    }
}

fn gateways(work: &[&str], failed: &[&str]) -> Gateways {
    let [work, failed] = [work, failed].map(|names| names.iter().map(|name| (*name).to_owned()).collect());
    Gateways { work, failed }
}

fn entry(gateway: &str, start: &str, index: u64) -> Entry {
    Entry {
        about: None,
        stale: "".into(),
        site: "".into(),
        index,
        address: "192.168.7.31".into(),
        gateway: gateway.into(),
        start: start.into(),
        changed_at: None,
        report_delay: 0,
        id: "".into(),
        within: 300,
        status: Status::Passing,
        output: "battery=83".into(),
    }
}

#[test]
fn a_new_device_is_answered_when_it_is_in_the_catalog() {
    let mut bench = Bench::new();
    let (memory, is_answered) = bench.report(Memory::default(), SAID);
    assert!(!is_answered && memory == Memory { gateway: NUMBER, count: 1, missed: 0 });
    let change = bench.end(Ok(()));
    assert_eq!(change.entry, Entry { changed_at: Some(2), ..entry("gw", "07070707", 0) });
    assert_eq!(bench.answers.len(), 1);
    let common = Map::from([("device".to_owned(), "udp".to_owned())]);
    let operations = serde_json::to_value(change.operations(&common)).unwrap();
    let verbs: Vec<_> = operations.as_array().unwrap().iter().flat_map(|op| op.as_object().unwrap()).collect();
    let verbs: Vec<_> = verbs.iter().map(|(kind, op)| format!("{kind} {}", op["Verb"].as_str().unwrap())).collect();
    assert_eq!(verbs, ["Node cas", "KV check-index", "Service set", "Check set"]);
    assert_eq!(operations[0]["Node"]["Node"]["Meta"], {
        serde_json::json!({"device": "udp", "gateway": "gw", "start": "07070707", "within": "300", "changed_at": "2"})
    });
    assert_eq!(operations[2]["Service"]["Service"]["Port"], 80);
    // The next reports cost nothing.
    bench.pass(240);
    assert!(bench.report(memory, SAID).1 && bench.changes.is_empty());
}

#[test]
fn without_a_leader_devices_are_answered_soon() {
    let mut bench = Bench::new();
    let (memory, is_answered) = bench.report(Memory::default(), SAID);
    assert!(!is_answered);
    bench.now += Duration::from_millis(200);
    bench.poll();
    assert_eq!(bench.answers.len(), 1);
    bench.end(Err(WriteError::Lost));
    assert!(bench.changes.is_empty(), "it may have been written: the catalog is read first");
    bench.pass(1);
    assert_eq!(bench.end(Ok(())).entry.index, 0);
    assert!(bench.report(memory, SAID).1);
}

#[test]
fn a_recorded_datagram_is_worthless() {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    let mut buffer = [0; MAX_DATAGRAM];
    let mut exchange = Exchange::new(KITCHEN, memory, Report { text: "battery=82", ..SAID });
    let (len, _) = exchange.send(&mut buffer).unwrap();
    bench.hear(&buffer[..len]);
    assert!(matches!(exchange.receive(&mut bench.answers.pop().unwrap()), Progress::Accepted(b"led=off")));
    // The answer was lost: the device says the same again.
    bench.hear(&buffer[..len]);
    assert!(matches!(exchange.receive(&mut bench.answers.pop().unwrap()), Progress::Accepted(b"led=off")));
    let (next, _) = bench.report(exchange.memory, SAID);
    bench.pass(299);
    bench.hear(&buffer[..len]);
    assert!(matches!(exchange.receive(&mut bench.answers.pop().unwrap()), Progress::Again));
    bench.pass(2);
    let change = bench.end(Ok(()));
    let late = "no report since 1970-01-01T00:00:02Z, promised within 300 s. Before: battery=83";
    assert_eq!((change.entry.status, &*change.entry.output), (Status::Critical, late));
    // A new battery: the device has forgotten everything.
    let (memory, _) = bench.report(Memory::default(), SAID);
    assert_eq!(memory.count, next.count + 1);
    assert_eq!(bench.end(Ok(())).entry.status, Status::Passing);
}

#[test]
fn another_gateways_device_is_only_answered_when_it_repeats_itself() {
    let mut bench = Bench::new();
    let memory = Memory { gateway: [9; 8], count: 40, missed: 0 };
    let mut exchange = Exchange::new(KITCHEN, memory, SAID);
    let mut buffer = [0; MAX_DATAGRAM];
    let (len, _) = exchange.send(&mut buffer).unwrap();
    bench.hear(&buffer[..len]);
    bench.pass(1);
    assert!(bench.answers.is_empty());
    let (len, _) = exchange.send(&mut buffer).unwrap();
    bench.hear(&buffer[..len]);
    assert!(bench.answers.is_empty(), "its own gateway comes first");
    bench.now += Duration::from_millis(150);
    bench.poll();
    assert_eq!(exchange.receive(&mut bench.answers.pop().unwrap()), Progress::Again);
    assert_eq!(exchange.memory, Memory { gateway: NUMBER, count: 1, missed: 0 });
}

#[test]
fn a_device_that_may_have_moved_is_written_again() {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    let moved = Memory { gateway: [0; 8], ..memory };
    bench.report(moved, SAID);
    // Another gateway has written the node in the meantime.
    assert_eq!(bench.end(Err(WriteError::Node)).entry.index, 101);
    bench.node = Some(entry("other", "01010101", 150));
    bench.pass(1);
    assert_eq!(bench.end(Ok(())).entry.index, 150);
}

/// Returns whether the gateway writes `said` over what another one has written, if its first write fails after some seconds.
/// Meanwhile, it may overhear a report for that gateway, which was made with `move_key`.
fn overwrites(said: Report<'_>, written: &Entry, seconds: u64, move_key: Option<&Key>) -> bool {
    let mut bench = Bench::new();
    bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
    let (memory, _) = bench.report(Memory::default(), said);
    if let Some(key) = move_key {
        let mut exchange = Exchange::new(Device { key, ..KITCHEN }, Memory { gateway: [9; 8], ..memory }, SAID);
        let mut buffer = [0; MAX_DATAGRAM];
        let (len, _) = exchange.send(&mut buffer).unwrap();
        bench.hear(&buffer[..len]);
    }
    bench.node = Some(written.clone());
    bench.pass(seconds);
    bench.end(Err(WriteError::Node));
    bench.pass(1);
    !bench.changes.is_empty()
}

#[test]
fn a_slow_gateway_does_not_take_back_a_device_that_has_moved() {
    let same = entry("other", "09090909", 150);
    assert!(!overwrites(SAID, &same, 0, Some(&KEY)));
    assert!(overwrites(SAID, &same, 0, Some(&[2; 32])));
    assert!(overwrites(SAID, &same, 20, None));
}

#[test]
fn of_two_reports_in_unknown_order_the_worse_one_stays() {
    let passing = entry("other", "09090909", 150);
    for (status, within) in
        [(Status::Critical, 300), (Status::Critical, 3600), (Status::Warning, 300), (Status::Passing, 60)]
    {
        let worse = Entry { status, within, ..passing.clone() };
        for (seconds, move_key) in [(0, Some(&KEY)), (20, None)] {
            assert!(!overwrites(SAID, &worse, seconds, move_key), "{worse:?}");
            assert!(overwrites(Report { status, within, ..SAID }, &passing, seconds, move_key), "{worse:?}");
        }
        assert!(overwrites(SAID, &worse, 0, None), "a recovery after {worse:?}");
    }
    let warning = Entry { status: Status::Warning, ..passing.clone() };
    assert!(overwrites(Report { within: 60, ..SAID }, &warning, 20, None), "a warning must not hide a death");
    let silence = Silence { since: "1970-01-01T00:00:00Z", within: 300, before: None };
    let late = Entry { status: Status::Critical, output: DeviceOutput::Late(silence).to_string().into(), ..passing };
    assert!(overwrites(SAID, &late, 20, Some(&KEY)));
    assert!(overwrites(Report { within: 3600, ..SAID }, &late, 20, None));
}

#[test]
fn dates_order_two_reports_unless_a_clock_is_wrong() {
    // The gateway hears its report at second 2, and reads the node at second 22.
    let dated = |status, date| Entry { status, changed_at: Some(date), ..entry("other", "09090909", 150) };
    let critical = Report { status: Status::Critical, ..SAID };
    assert!(!overwrites(critical, &dated(Status::Passing, 10), 20, None));
    for date in [4, 5000] {
        assert!(overwrites(critical, &dated(Status::Passing, date), 20, None));
        assert!(!overwrites(SAID, &dated(Status::Critical, date), 20, None));
        assert!(overwrites(SAID, &dated(Status::Critical, date), 0, None), "a prompt report needs no clock");
    }
}

#[test]
fn another_text_is_written_later() {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    let (memory, is_answered) = bench.report(memory, Report { text: "battery=82", ..SAID });
    assert!(is_answered && bench.changes.is_empty());
    bench.pass(99);
    assert!(bench.changes.is_empty());
    bench.pass(1);
    assert_eq!(&*bench.end(Ok(())).entry.output, "battery=82");
    let (_, is_answered) = bench.report(memory, Report { status: Status::Critical, text: "\x1b[2Jcold\n", ..SAID });
    assert!(!is_answered);
    let change = bench.end(Ok(()));
    assert_eq!((change.entry.status, &*change.entry.output), (Status::Critical, " [2Jcold "));
}

#[test]
fn a_promise_belongs_to_the_gateway_that_works() {
    let mut bench = Bench::new();
    bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
    bench.node = Some(entry("other", "01010101", 50));
    bench.pass(1);
    bench.pass(1000);
    assert!(bench.changes.is_empty(), "the other one watches it");
    bench.gateway.take_gateways(bench.now, gateways(&["gw"], &["other"]));
    bench.pass(299);
    assert!(bench.changes.is_empty());
    bench.pass(1);
    let change = bench.end(Ok(()));
    assert_eq!((&*change.entry.gateway, change.entry.index), ("other", 50), "the node stays as it is");
    // The device may have tried only once since the other one has failed, and its report was lost.
    let silent = "no report since 1970-01-01T00:16:43Z, promised within 300 s. Before: battery=83";
    let unknown = format!("unknown: {silent}");
    assert_eq!((change.entry.status, &*change.entry.output), (Status::Warning, &*unknown));
    bench.pass(299);
    assert!(bench.changes.is_empty());
    bench.pass(1);
    let change = bench.end(Ok(()));
    assert_eq!((change.entry.status, &*change.entry.output), (Status::Critical, silent));
    assert!(change.entry.is_late() && change.record.is_none());
}

#[test]
fn a_gateway_without_a_known_service_may_still_work() {
    let mut bench = Bench::new();
    bench.node = Some(entry("other", "01010101", 50));
    bench.pass(60);
    // The other gateway hears the device, and takes it back each time.
    for index in [60, 70, 80] {
        bench.pass(299);
        assert!(bench.changes.is_empty());
        bench.pass(2);
        let change = bench.end(Ok(()));
        assert_eq!((&*change.entry.gateway, change.entry.status), ("gw", Status::Passing));
        bench.pass(300);
        assert!(bench.changes.is_empty());
        bench.node = Some(entry("other", "01010101", index));
        bench.pass(60);
    }
    bench.pass(300);
    bench.end(Ok(()));
    bench.pass(374);
    assert!(bench.changes.is_empty());
    bench.pass(2);
    assert!(bench.end(Ok(())).entry.is_late(), "it has stopped");
}

#[test]
fn the_first_deadline_after_a_move_is_not_longer() {
    let mut bench = Bench::new();
    bench.node = Some(entry("other", "01010101", 50));
    bench.pass(60);
    bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    bench.pass(300);
    assert!(bench.end(Ok(())).entry.is_late());
}

#[test]
fn a_device_is_late_although_the_clock_was_set_back_to_1970() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    bench.pass(299);
    let action = bench.gateway.poll(bench.now + Duration::from_secs(1), SystemTime::UNIX_EPOCH);
    assert!(matches!(action, Some(Action::Write(change)) if change.entry.is_late()));
}

#[test]
fn a_device_leaves_and_returns() {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    let (memory, is_answered) = bench.report(memory, Report { within: 0, ..SAID });
    let change = bench.end(Ok(()));
    assert!(!is_answered && change.is_removal && change.operations(&Map::new()).len() == 1);
    assert_eq!(bench.answers.len(), 1);
    bench.pass(1000);
    assert!(bench.changes.is_empty());
    bench.report(memory, SAID);
    assert_eq!(bench.end(Ok(())).entry.index, 0);
}

#[test]
fn a_device_that_leaves_through_another_gateway_is_found_first() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), Report { within: 0, ..SAID });
    assert!(bench.changes.is_empty());
    bench.node = Some(entry("other", "01010101", 50));
    bench.pass(1);
    let change = bench.end(Ok(()));
    assert!(change.is_removal && change.entry.index == 50);
}

#[test]
fn nodes_of_others_are_left_alone() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), SAID);
    for _ in 0..2 {
        bench.end(Err(WriteError::Node));
        bench.pass(1);
    }
    assert!(bench.changes.is_empty(), "the log has said why");
    bench.pass(60);
    assert_eq!(bench.changes.len(), 1, "the name may be free again");
}

#[test]
fn a_device_that_is_added_again_does_not_wait_for_a_former_name_conflict() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), SAID);
    for _ in 0..2 {
        bench.end(Err(WriteError::Node));
        bench.pass(1);
    }
    bench.records(&[]);
    bench.records(&[("kitchen", 6)]);
    bench.pass(1);
    // The first conflict after that only leads to a reading.
    bench.end(Err(WriteError::Node));
    bench.pass(1);
    assert_eq!(bench.end(Ok(())).entry.status, Status::Passing);
}

#[test]
fn a_device_whose_reports_cannot_be_read_is_unknown() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    // The gateway's token has lost the right to read the record.
    bench.records(&[]);
    bench.pass(1000);
    let Entry { status, output, .. } = bench.end(Ok(())).entry;
    assert_eq!((status, &*output), (Status::Warning, "unknown: gw cannot read the record lictor/devices/kitchen"));
    bench.pass(1000);
    assert!(bench.changes.is_empty());
    // It has the right again, and hears nothing.
    bench.records(&[("kitchen", 6)]);
    bench.pass(1000);
    assert!(bench.end(Ok(())).entry.is_late());
}

#[test]
fn a_gateway_whose_token_is_deleted_leaves_devices_to_others() {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    bench.gateway.read_refused(bench.now);
    assert!(bench.gateway.is_powerless());
    // The device hears nothing from it before the last attempt.
    let (mut exchange, mut buffer) = (Exchange::new(KITCHEN, memory, SAID), [0; MAX_DATAGRAM]);
    bench.answers.clear();
    while let Some((len, _)) = exchange.send(&mut buffer) {
        assert!(bench.answers.is_empty());
        bench.hear(&buffer[..len]);
    }
    bench.now += Duration::from_millis(300);
    bench.poll();
    assert!(matches!(exchange.receive(&mut bench.answers.pop().unwrap()), Progress::Accepted(b"led=off")));
    // The token is back.
    bench.pass(1);
    assert!(!bench.gateway.is_powerless() && bench.report(exchange.memory, SAID).1);
    assert!(bench.changes.is_empty());
}

/// Returns a gateway whose token has just returned. Without it, the gateway has taken `said`, whose deadline has passed since.
fn after_time_without_token(said: Report<'_>) -> (Bench, Memory) {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    let (memory, _) = bench.report(memory, said);
    bench.end(Err(WriteError::Refused("ACL not found".to_owned())));
    bench.now += Duration::from_secs(400);
    bench.gateway.read_refused(bench.now);
    bench.poll();
    assert!(bench.changes.is_empty(), "{:?}", bench.changes);
    bench.pass(1);
    (bench, memory)
}

#[test]
fn a_deadline_that_passes_without_a_token_starts_over() {
    let said = Report { status: Status::Warning, within: 20, text: "battery=1" };
    let (mut bench, memory) = after_time_without_token(said);
    assert_eq!(bench.end(Ok(())).entry.status, Status::Warning);
    bench.pass(19);
    assert!(bench.report(memory, said).1 && bench.changes.is_empty());

    let (mut bench, memory) = after_time_without_token(Report { within: 20, ..SAID });
    assert!(bench.report(memory, SAID).1 && bench.changes.is_empty());

    let (mut bench, _) = after_time_without_token(said);
    bench.end(Ok(()));
    bench.pass(39);
    assert!(bench.changes.is_empty(), "after the first new deadline, a warning is enough");
    bench.pass(1);
    let late = bench.end(Ok(())).entry;
    assert!(late.is_late() && late.output.ends_with("battery=1"), "{late:?}");
}

#[test]
fn a_device_that_cannot_be_written_is_left_to_others() {
    let mut bench = Bench::new();
    let (memory, is_answered) = bench.report(Memory::default(), SAID);
    bench.end(Err(WriteError::Refused("Permission denied".to_owned())));
    bench.now += Duration::from_millis(250);
    bench.poll();
    assert!(!is_answered && bench.answers.is_empty() && !bench.gateway.is_powerless());
    // Another gateway has written it since, so this one forgets what it heard.
    bench.node = Some(entry("other", "01010101", 50));
    bench.pass(60);
    assert!(bench.changes.is_empty());
    // It gets another chance with the device's next report.
    bench.report(memory, SAID);
    assert_eq!(bench.end(Ok(())).entry.index, 50);
}

#[test]
fn a_device_is_left_to_others_while_its_outdated_report_is_refused() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), Report { within: 15, ..SAID });
    for _ in 0..200 {
        if !bench.changes.is_empty() {
            bench.end(Err(WriteError::Refused("Permission denied".to_owned())));
        }
        assert!(bench.gateway.is_refused("kitchen"), "{:?}", bench.now);
        bench.pass(1);
    }
}

#[test]
fn a_report_is_not_acknowledged_in_the_pause_after_a_refusal() {
    let denied = Err(WriteError::Refused("Permission denied".to_owned()));
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(denied.clone());
    bench.node = Some(entry("other", "01010101", 50));
    bench.gateway.read_soon(bench.now);
    bench.pass(1);
    bench.report(memory, Report { status: Status::Critical, ..SAID });
    bench.end(denied);
    bench.pass(1);
    assert!(bench.answers.is_empty());
}

#[test]
fn only_a_recent_date_counts_for_a_node_that_was_never_seen() {
    for (date, is_written) in [(990, true), (500, false)] {
        let mut bench = Bench::new();
        bench.pass(1000);
        bench.report(Memory::default(), SAID);
        bench.end(Err(WriteError::Lost));
        bench.node = Some(Entry { status: Status::Critical, changed_at: Some(date), ..entry("other", "01010101", 50) });
        bench.pass(20);
        assert_eq!(!bench.changes.is_empty(), is_written, "date {date}");
    }
}

#[test]
fn a_delayed_leave_only_removes_a_node_that_was_seen_before() {
    for status in [Status::Passing, Status::Critical] {
        for was_seen in [true, false] {
            // The date is before the leave. But if the other gateway's clock is slow, the device may have returned there.
            let date = if was_seen { 990 } else { 1050 };
            let node = Entry { status, changed_at: Some(date), ..entry("other", "01010101", 50) };
            let mut bench = Bench::new();
            bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
            bench.node = was_seen.then(|| node.clone());
            bench.pass(1000);
            // The token may not read the node for some time.
            bench.node = None;
            bench.pass(60);
            bench.report(Memory::default(), Report { within: 0, ..SAID });
            bench.pass(20);
            bench.node = Some(node);
            bench.pass(60);
            assert_eq!(bench.changes.iter().any(|change| change.is_removal), was_seen, "{status:?}");
        }
    }
}

#[test]
fn a_gateway_that_sees_nothing_has_lost_its_rights() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    let node = bench.node.take();
    bench.gateway.take_others(bench.now, Gateways::default());
    bench.pass(60);
    assert!(!bench.gateway.is_powerless(), "it may have just started");
    bench.pass(10);
    assert!(bench.gateway.is_powerless());
    bench.node = node;
    bench.pass(60);
    assert!(!bench.gateway.is_powerless());
}

#[test]
fn an_old_report_does_not_revive_a_dead_device() {
    let mut bench = Bench::new();
    bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    // The gateway loses its rights, and sees nothing. Another one finds the device dead, and leaves its node as it is.
    let node = bench.node.take().unwrap();
    bench.gateway.take_others(bench.now, Gateways::default());
    for _ in 0..60 {
        bench.pass(10);
        if !bench.changes.is_empty() {
            bench.end(Err(WriteError::Refused("Permission denied".to_owned())));
        }
    }
    bench.node = Some(Entry {
        status: Status::Critical,
        output: "no report since yesterday, promised within 60 s.".into(),
        ..node
    });
    for _ in 0..60 {
        bench.pass(10);
        assert!(bench.changes.is_empty(), "{:?}", bench.changes);
    }
    assert!(!bench.gateway.is_powerless());
}

#[test]
fn a_removed_device_is_unknown_at_once() {
    let mut bench = Bench::new();
    let (memory, _) = bench.report(Memory::default(), SAID);
    bench.end(Ok(()));
    bench.records(&[]);
    let mut buffer = [0; MAX_DATAGRAM];
    let (len, _) = Exchange::new(KITCHEN, memory, SAID).send(&mut buffer).unwrap();
    bench.answers.clear();
    bench.hear(&buffer[..len]);
    assert!(bench.answers.is_empty() && bench.stats.unknown_device.load(Relaxed) == 1);
    bench.node = None;
    bench.pass(60);
    bench.pass(1000);
    assert!(bench.changes.is_empty());
    // A node that was removed by hand comes back with the next report, and not before.
    bench.records(&[("kitchen", 6)]);
    bench.report(Memory::default(), SAID);
    assert_eq!(bench.end(Ok(())).record.map(|(index, _)| index), Some(6));
}

#[test]
fn floods_and_foreign_datagrams_are_counted() {
    let mut bench = Bench::new();
    let other = [2; 32];
    let mut buffer = [0; MAX_DATAGRAM];
    for (device, within) in
        [(Device { key: &other, ..KITCHEN }, 300), (Device { name: "hall", ..KITCHEN }, 300), (KITCHEN, 4)]
    {
        let report = Report { within, ..SAID };
        let (len, _) = Exchange::new(device, Memory::default(), report).send(&mut buffer).unwrap();
        bench.hear(&buffer[..len]);
    }
    (0..1000).for_each(|_| bench.hear(b"hello"));
    let counts = [&bench.stats.wrong_key, &bench.stats.unknown_device, &bench.stats.malformed, &bench.stats.too_many];
    assert_eq!(counts.map(|count| count.load(Relaxed)), [1, 1, 998, 3]);
    assert!(bench.answers.is_empty());
}

#[test]
fn records_beyond_the_limits_are_ignored() {
    let mut bench = Bench::new();
    let names: Vec<String> = (0..=crate::gateway::MAX_DEVICES).map(|number| format!("d{number}")).collect();
    let records: Vec<(&str, u64)> = names.iter().map(|name| (name.as_str(), 9)).chain([("Kitchen", 9)]).collect();
    bench.records(&records);
    assert_eq!(bench.stats.devices.load(Relaxed), 10_000);
}

proptest! {
    #[test]
    fn any_datagram_is_survived(mut datagram in proptest::collection::vec(any::<u8>(), 0..=301), is_named in any::<bool>()) {
        let mut bench = Bench::new();
        if is_named && datagram.len() > 22 {
            (datagram[0], datagram[14]) = (1, 7);
            datagram[15..22].copy_from_slice(b"kitchen");
        }
        bench.hear(&datagram);
        prop_assert!(bench.answers.is_empty() && bench.changes.is_empty());
    }
}
