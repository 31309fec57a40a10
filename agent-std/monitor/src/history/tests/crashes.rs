//! The crash reports of boards.

use agent_base::model::{Crashes, CrashesRequest};
use agent_core::{
    crash::{Cause, Crash},
    log_ring::Code,
};
use agent_server::{crash_reports::is_stored, endpoint::crashes};

use super::*;

impl Site {
    fn starts(&mut self, second: u64, start: &str) -> &mut Self {
        self.meta(second, json!({"lictor-start": start, "site": "north"}))
    }

    /// Returns the number of batches.
    fn sends(&mut self, second: u64, node: &str, crash: &Crash) -> usize {
        self.changes.as_mut().unwrap().crash_reports.insert(node.into(), crash.clone());
        self.pass(second)
    }

    fn crashes(&self, node: &str, site: &str, may: &dyn Authorizer) -> Option<Crashes> {
        let request = CrashesRequest { node: node.into(), site: site.into(), ..<_>::default() };
        crashes::select(&self.store.state(), may, &request, StoredTime(self.second * 1000))
    }
}

struct NoNodes;

impl Authorizer for NoNodes {
    fn allows(&self, _: Access, resource: Resource<'_>) -> bool {
        !matches!(resource, Resource::Node(_))
    }
}

fn hang(pc: u32) -> Crash {
    Crash::new(Cause::Hang, Code::NONE, Some(17), pc, 0)
}

fn site() -> Site {
    let mut site = Site::default();
    site.check(100, "oven", "serfHealth", "passing", "").starts(100, "1 power-on");
    site
}

#[test]
fn a_report_is_stored_once_and_is_no_entry_of_the_history() {
    let mut site = site();
    site.starts(200, "2 watchdog");
    assert!(!is_stored(&site.store.state(), "OVEN", &hang(8)));
    assert_eq!([201, 202].map(|second| site.sends(second, "oven", &hang(8))), [1, 0]);
    assert!(is_stored(&site.store.state(), "OVEN", &hang(8)));
    assert_eq!(site.sends(203, "gone", &hang(8)), 0);
    assert_eq!(site.lines("oven"), ["200-200 oven warning restart: watchdog"]);

    site.starts(300, "5 panic a.rs:1");
    let found = site.crashes("", "", &AllowAll).unwrap().crashes;
    let found: Vec<_> =
        found.iter().map(|it| (it.last, it.count, &*it.reason, Crash::parse(&it.report.0).is_some())).collect();
    assert_eq!(found, [(300_000, 1, "panic a.rs:1", false), (300_000, 2, "unseen", false), (201_000, 1, "", true)]);
}

#[test]
fn what_is_hidden_or_unknown_is_no_empty_list() {
    let mut site = site();
    site.sends(201, "oven", &hang(8));
    let hidden = site.crashes("", "", &NoNodes).unwrap();
    assert!(hidden.hidden && hidden.crashes.is_empty());
    assert_eq!([("oven", ""), ("", "north")].map(|(node, at)| site.crashes(node, at, &NoNodes)), [None, None]);
    assert_eq!([("ofen", ""), ("", "south")].map(|(node, at)| site.crashes(node, at, &AllowAll)), [None, None]);
    assert_eq!(site.crashes("", "North", &AllowAll).unwrap().crashes.len(), 1);
}

#[test]
fn a_board_with_ever_new_reports_does_not_push_out_another_one() {
    let mut site = site();
    site.check(100, "pump", "serfHealth", "passing", "").pass(100);
    site.sends(101, "pump", &hang(1));
    for number in 0..1000 {
        site.sends(200 + u64::from(number), "oven", &hang(number));
    }
    let found = site.crashes("", "", &AllowAll).unwrap();
    assert!(found.more && found.complete_since > 200_000, "{}", found.complete_since);
    assert_eq!((found.crashes.len(), &*found.crashes[50].node), (51, "pump"));
}
