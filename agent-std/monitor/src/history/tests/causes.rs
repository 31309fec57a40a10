//! The causes of outages that boards report.

use super::*;

impl Site {
    /// The board `oven` has been away between these seconds.
    fn away(&mut self, from: u64, until: u64) -> &mut Self {
        self.check(from, "oven", "serfHealth", "critical", "silent").pass(from);
        self.check(until, "oven", "serfHealth", "passing", "").pass(until);
        self
    }

    fn reports(&mut self, second: u64, start: &str, outage: &str) -> &mut Self {
        self.meta(second, json!({"lictor-start": start, "lictor-outage": outage}))
    }

    fn outages(&self) -> Vec<String> {
        self.lines("oven").into_iter().filter(|line| !line.contains("restart:")).collect()
    }
}

fn site() -> Site {
    let mut site = Site::default();
    site.check(100, "oven", "serfHealth", "passing", "").reports(100, "1", "");
    site
}

#[test]
fn a_report_becomes_the_cause_of_the_last_outage_and_no_entry() {
    let mut site = site();
    site.away(200, 300).away(400, 700).reports(705, "1", "2 no-wifi 290");
    let expected = [
        "200-300 oven critical no answer: silent",
        "400-700 oven critical no answer: the board had no Wi-Fi for 4 min",
    ];
    assert_eq!([site.lines("oven"), site.lines("")], [expected; 2]);
    assert_eq!(site.times("oven").1, 400_000);
}

#[test]
fn a_report_may_arrive_before_the_end_of_the_outage_or_in_the_same_pass() {
    let mut site = site();
    site.check(200, "oven", "serfHealth", "critical", "silent").reports(260, "1", "1 no-lease 55");
    site.check(261, "oven", "serfHealth", "passing", "").pass(261);
    site.check(300, "oven", "serfHealth", "critical", "silent").check(301, "oven", "serfHealth", "passing", "");
    site.reports(301, "1", "2 no-dns 7");
    let expected = [
        "200-261 oven critical no answer: the board had no DHCP lease for 55 s",
        "300-301 oven critical no answer: the board had no address of a server from DNS for 7 s",
    ];
    assert_eq!(site.outages(), expected);
}

#[test]
fn an_old_report_does_not_explain_a_power_cut() {
    let mut site = site();
    site.away(200, 300).reports(300, "1", "1 no-route 90");
    site.away(1000, 1100).reports(1100, "1", "1 no-route 90").reports(1101, "2", "");
    // A new leader finds a report, and cannot know its age.
    site.away(2000, 2100).changes = None;
    site.reports(2100, "2", "1 no-wifi 9");
    assert!(site.outages()[1..].iter().all(|line| !line.contains("the board had")), "{:?}", site.outages());
}

#[test]
fn a_report_of_an_outage_that_the_servers_have_missed_does_not_explain_an_earlier_one() {
    let mut site = site();
    site.away(200, 220).reports(220, "2", "").reports(240, "2", "1 no-route 9");
    site.away(1000, 1020).reports(1105, "2", "2 no-route 67");
    assert!(site.outages().iter().all(|line| line.ends_with("silent")), "{:?}", site.outages());
}

#[test]
fn the_same_report_after_a_restart_is_new() {
    let mut site = site();
    site.away(200, 300).reports(300, "2", "0 wifi-password 40").away(400, 500).reports(500, "3", "0 wifi-password 40");
    let cause = "the board had a wrong Wi-Fi password or a weak signal for 40 s after its start";
    assert_eq!(site.outages().iter().filter(|line| line.ends_with(cause)).count(), 2);
}

#[test]
fn a_board_adds_nothing_without_an_outage_and_one_cause_for_each() {
    let mut site = site();
    let stored = |site: &Site| site.store.state().history().records().map(|it| it.entries().count()).sum::<usize>();
    let before = stored(&site);
    site.reports(150, "1", "1 no-wifi 9").away(200, 300);
    for (number, report) in ["2 <b>gremlins</b> 9", "3 no-link 9", "4 no-wifi 9", "5 no-dns 9"].iter().enumerate() {
        site.reports(301 + number as u64, "1", report);
    }
    site.away(400, 500).reports(700, "1", "6 no-wifi 9");
    assert_eq!(stored(&site), before + 3);
    assert!(site.outages()[0].ends_with("no network link for 9 s") && site.outages()[1].ends_with("silent"));
}
