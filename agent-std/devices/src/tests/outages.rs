//! Tests what becomes of a report that the gateway cannot write for some time, in every combination of some circumstances.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::{Exchange, MAX_DATAGRAM, Memory, Report, Status};

use super::{Bench, KITCHEN, NUMBER, SAID, entry, gateways, take_records};
use crate::{
    catalog::{Change, Entry},
    device::Gateways,
    gateway::{Action, WriteError},
};

/// The promise in the catalog. No test waits for its end.
const HOUR: u32 = 3600;
/// Time for two readings of the catalog, in seconds.
const SETTLING: u32 = 120;

/// Why the gateway cannot write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    NoLeader,
    TokenDeleted,
    ReadOnly,
    NodeHidden,
    CatalogHidden,
    /// The record of the device disappears too, when its blocking query ends.
    AllHidden,
}

/// The gateway that the node names before the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    Own,
    EarlierStart,
    Working,
    Failed,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    outage: Outage,
    writer: Writer,
    /// Seconds of the outage before the report.
    before: u32,
    /// Seconds of the outage after the report.
    after: u32,
}

fn cases() -> Vec<Case> {
    use Outage::*;
    let mut cases = Vec::new();
    for outage in [NoLeader, TokenDeleted, ReadOnly, NodeHidden, CatalogHidden, AllHidden] {
        for writer in [Writer::Own, Writer::EarlierStart, Writer::Working, Writer::Failed] {
            for before in [0, 100] {
                cases.extend([5, 40, 400].map(|after| Case { outage, writer, before, after }));
            }
        }
    }
    cases
}

/// A gateway, and servers that answer at once.
struct Run {
    bench: Bench,
    case: Case,
    outage: Option<Outage>,
}

impl Run {
    /// Begins the outage while the device is passing. The gateway then takes a report.
    fn start(case: Case, status: Status, within: u32) -> Self {
        let mut run = Run { bench: Bench::new(), case, outage: None };
        let passing = |gateway| Some(Entry { within: HOUR, ..entry(gateway, "01010101", 50) });
        match case.writer {
            Writer::Own => run.report(1, Status::Passing, HOUR),
            Writer::EarlierStart => run.bench.node = passing("gw"),
            Writer::Working => run.bench.node = passing("working"),
            Writer::Failed => run.bench.node = passing("failed"),
        }
        run.pass(90);
        run.outage = Some(case.outage);
        run.pass(case.before);
        run.report(2, status, within);
        run.pass(1);
        if case.outage == Outage::AllHidden {
            take_records(&mut run.bench.gateway, run.bench.now, &[]);
        }
        run
    }

    /// Ends the outage, and returns the node after the gateway has noticed that.
    fn finish(mut self) -> Option<Entry> {
        self.pass(self.case.after);
        self.outage = None;
        self.pass(20);
        take_records(&mut self.bench.gateway, self.bench.now, &[("kitchen", 5)]);
        self.pass(SETTLING);
        self.bench.node
    }

    /// Sends all attempts of a report, because a gateway without rights only takes the last one.
    fn report(&mut self, count: u32, status: Status, within: u32) {
        let memory = Memory { gateway: NUMBER, count, missed: 0 };
        let mut exchange = Exchange::new(KITCHEN, memory, Report { status, within, ..SAID });
        let mut buffer = [0; MAX_DATAGRAM];
        while let Some((len, _)) = exchange.send(&mut buffer) {
            self.bench.gateway.take_datagram(self.bench.now, ([192, 168, 7, 31], 4000).into(), &mut buffer[..len]);
        }
    }

    /// The working gateway writes a report that this one does not overhear. A node that stays the same keeps its index.
    fn report_elsewhere(&mut self, status: Status) {
        self.bench.index += 1;
        let index = if self.case.writer == Writer::Working { 50 } else { self.bench.index };
        self.bench.node = Some(Entry { status, within: HOUR, ..entry("working", "01010101", index) });
    }

    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            // The date stands still in 1970, as if the clock had been set back.
            while let Some(action) = self.bench.gateway.poll(self.bench.now, SystemTime::UNIX_EPOCH) {
                match action {
                    Action::Send(..) => {}
                    Action::Read => self.read(),
                    Action::Write(change) => {
                        let result = self.write(&change);
                        self.bench.gateway.end_change(self.bench.now, &change.name, result);
                    }
                }
            }
            self.bench.now += Duration::from_secs(1);
        }
    }

    fn read(&mut self) {
        let Bench { gateway, now, node, .. } = &mut self.bench;
        let all_gateways = gateways(&["gw", "working"], &["failed"]);
        let (node, gateways) = match self.outage {
            Some(Outage::NoLeader) => return gateway.read_failed(*now),
            Some(Outage::TokenDeleted) => return gateway.read_refused(*now),
            Some(Outage::NodeHidden) => (None, all_gateways),
            Some(Outage::CatalogHidden | Outage::AllHidden) => (None, Gateways::default()),
            Some(Outage::ReadOnly) | None => (node.clone(), all_gateways),
        };
        gateway.take_others(*now, gateways);
        gateway.take_nodes(*now, BTreeMap::from_iter(node.map(|node| ("kitchen".to_owned(), node))));
    }

    fn write(&mut self, change: &Change) -> Result<u64, WriteError> {
        let Bench { node, index, .. } = &mut self.bench;
        match self.outage {
            Some(Outage::NoLeader) => Err(WriteError::Lost),
            Some(Outage::TokenDeleted) => Err(WriteError::Refused("ACL not found".to_owned())),
            Some(_) => Err(WriteError::Refused("Permission denied".to_owned())),
            None if node.as_ref().map_or(0, |node| node.index) != change.entry.index => Err(WriteError::Node),
            None => {
                *index += 1;
                *node = (!change.is_removal).then(|| Entry { index: *index, ..change.entry.clone() });
                Ok(*index)
            }
        }
    }
}

#[test]
fn a_worse_status_is_written_after_the_outage() {
    for case in cases() {
        for (status, within) in [(Status::Critical, 15), (Status::Critical, 300), (Status::Warning, HOUR)] {
            let node = Run::start(case, status, within).finish();
            assert_eq!(node.unwrap().status, status, "{case:?}, within {within}");
        }
    }
}

#[test]
fn a_shorter_promise_is_watched_after_the_outage() {
    for case in cases() {
        let node = Run::start(case, Status::Passing, 15).finish().unwrap();
        assert!(node.is_late(), "{case:?}: {node:?}");
    }
}

#[test]
fn a_healthy_device_stays_passing() {
    for case in cases() {
        let node = Run::start(case, Status::Passing, HOUR).finish();
        assert_eq!(node.unwrap().status, Status::Passing, "{case:?}");
    }
}

#[test]
fn a_delayed_report_or_leave_does_not_hide_a_newer_failure() {
    for case in cases() {
        for within in [0, 600, HOUR] {
            for status in [Status::Warning, Status::Critical] {
                let mut run = Run::start(case, Status::Passing, within);
                run.report_elsewhere(status);
                assert_eq!(run.finish().map(|node| node.status), Some(status), "{case:?}, within {within}");
            }
        }
    }
}

#[test]
fn an_outdated_failure_does_not_return_after_another_gateway_has_taken_over() {
    for case in cases().into_iter().filter(|case| case.writer != Writer::Working && case.after > 15) {
        let mut run = Run::start(case, Status::Critical, 15);
        run.report_elsewhere(Status::Passing);
        let recovered = run.bench.node.clone();
        assert_eq!(run.finish(), recovered, "{case:?}");
    }
}

#[test]
fn an_outdated_report_does_not_bring_back_a_removed_node() {
    for case in cases().into_iter().filter(|case| case.after > 15) {
        let mut run = Run::start(case, Status::Critical, 15);
        run.bench.node = None;
        assert_eq!(run.finish(), None, "{case:?}");
    }
}
