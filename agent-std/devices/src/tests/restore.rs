//! Tests what the gateway writes after a restore has brought an older node back.

use super::*;

impl Bench {
    fn restore(&mut self, node: Entry) {
        self.node = Some(node);
        self.gateway.read_soon(self.now);
        self.pass(1);
    }

    /// Returns a gateway that has just written a report.
    fn after_report() -> Self {
        let mut bench = Bench::new();
        bench.report(Memory::default(), SAID);
        bench.end(Ok(()));
        bench
    }
}

#[test]
fn a_dead_device_is_critical_again_at_once_whichever_gateway_the_snapshot_names() {
    for (gateway, start) in [("gw", "07070707"), ("gw", "01010101"), ("other", "02020202")] {
        let mut bench = Bench::after_report();
        bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
        bench.pass(300);
        let late = bench.end(Ok(())).entry;
        assert!(late.is_late());
        bench.restore(entry(gateway, start, 50));
        // The restored node does not count after a failed write either.
        bench.end(Err(WriteError::Lost));
        bench.pass(1);
        assert_eq!(bench.end(Ok(())).entry, Entry { index: 50, ..late });
        bench.pass(900);
        assert!(bench.changes.is_empty());
    }
}

#[test]
fn the_deadline_does_not_start_over() {
    let mut bench = Bench::after_report();
    bench.pass(200);
    bench.restore(entry("gw", "07070707", 50));
    assert_eq!(bench.end(Ok(())).entry.status, Status::Passing);
    bench.pass(99);
    assert!(bench.end(Ok(())).entry.is_late());
}

#[test]
fn a_failure_from_before_the_gateway_s_start_is_written_again() {
    for index in [50, 60] {
        let mut bench = Bench::new();
        bench.restore(Entry { status: Status::Critical, ..entry("gw", "01010101", 60) });
        bench.restore(entry("gw", "01010101", index));
        assert_eq!(bench.end(Ok(())).entry.status, Status::Critical);
    }
}

#[test]
fn a_device_that_has_moved_is_left_to_its_new_gateway() {
    let mut bench = Bench::after_report();
    let snapshot = bench.node.clone().unwrap();
    bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
    bench.node = Some(entry("other", "02020202", 200));
    bench.pass(900);
    bench.restore(snapshot);
    assert!(bench.changes.is_empty());
}

#[test]
fn a_newer_alarm_stays_although_new_disks_have_given_it_a_lower_index() {
    for changed_at in [Some(20), Some(2), None] {
        let mut bench = Bench::after_report();
        bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
        bench.pass(20);
        bench.restore(Entry { status: Status::Critical, changed_at, ..entry("other", "02020202", 50) });
        assert!(bench.changes.is_empty(), "{changed_at:?}");
    }
}

#[test]
fn the_newer_report_wins_if_the_former_gateway_writes_first() {
    let mut bench = Bench::new();
    bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
    bench.pass(20);
    bench.report(Memory::default(), Report { status: Status::Critical, ..SAID });
    let alarm = bench.end(Ok(())).entry;
    bench.restore(Entry { changed_at: Some(1), ..entry("other", "02020202", 50) });
    bench.node = Some(Entry { changed_at: Some(18), ..entry("other", "02020202", 200) });
    bench.end(Err(WriteError::Node));
    bench.pass(1);
    assert_eq!(bench.end(Ok(())).entry, Entry { index: 200, ..alarm });
}

#[test]
fn a_report_that_was_replaced_does_not_return_with_a_higher_index() {
    // Another date is that of a new report, also if the other gateway's clock is behind.
    for (date, is_written_again) in [(2, true), (3, false)] {
        let mut bench = Bench::new();
        bench.gateway.take_gateways(bench.now, gateways(&["gw", "other"], &[]));
        bench.node = Some(Entry { changed_at: Some(2), ..entry("other", "02020202", 50) });
        bench.pass(20);
        bench.report(Memory::default(), Report { status: Status::Critical, ..SAID });
        bench.end(Ok(()));
        bench.restore(Entry { changed_at: Some(date), ..entry("other", "02020202", 200) });
        assert_eq!(bench.changes.iter().any(|it| it.entry.status == Status::Critical), is_written_again);
    }
}
