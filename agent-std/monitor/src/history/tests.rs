mod causes;
mod crashes;
mod parts;

use std::sync::Arc;

use agent_base::{
    clock::{Elapsed, StoredTime, UnixTime},
    model::{DeregisterRequest, History, HistoryRequest, Recorded, RegisterRequest, RemovalReason},
};
use agent_health::{Awaited, Finding};
use agent_rpc::authorizer::{Access, AllowAll, Authorizer, Resource};
use agent_server::{
    endpoint::history::{day, select},
    fake_consensus,
    server::ServerConfig,
};
use agent_store::state::{
    NodePart, Store,
    command::Command,
    history::{FORMAT, HistoryChange},
};
use serde_json::{Value, json};

use super::{
    changes::{Changes, Step},
    drafts::commands,
    *,
};

/// A store with the leader's passes, in virtual seconds. The simulation of a site tests the recorder itself.
#[derive(Default)]
struct Site {
    store: Arc<Store>,
    changes: Option<Changes>,
    index: u64,
    second: u64,
    /// Whether each change counts as one of `serfHealth`, which affects its whole node.
    reads_whole_nodes: bool,
}

impl Site {
    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.store.apply(self.index, self.second * 1000, &command.encode().unwrap());
    }

    fn deregister(&mut self, second: u64, service_id: &str) -> &mut Self {
        self.deregister_because(second, service_id, RemovalReason::Unknown)
    }

    fn deregister_because(&mut self, second: u64, service_id: &str, reason: RemovalReason) -> &mut Self {
        self.second = second;
        let request = DeregisterRequest { node: "pi".into(), service_id: service_id.into(), reason, ..<_>::default() };
        self.apply(Command::Deregister(request));
        self
    }

    /// The milliseconds of the last day in which it was up, and down.
    fn times(&self, name: &str) -> (u64, u64) {
        let day = self.read(name, &AllowAll).unwrap().availability[0];
        (day.up, day.down)
    }

    fn register(&mut self, second: u64, mut request: Value) -> &mut Self {
        self.second = second;
        request["SkipNodeUpdate"] = request["NodeMeta"].is_null().into();
        self.apply(Command::Register(Box::new(serde_json::from_value::<RegisterRequest>(request).unwrap())));
        self
    }

    fn check(&mut self, second: u64, node: &str, id: &str, status: &str, output: &str) -> &mut Self {
        let mut request = json!({"Node": node, "Check": {"CheckID": id, "Status": status, "Output": output}});
        request["Check"]["Type"] = if id == "http" { "http" } else { "ttl" }.into();
        if id == "http" {
            (request["Service"], request["Check"]["ServiceID"]) =
                (json!({"ID": "web", "Service": "web"}), "web".into());
        }
        self.register(second, request)
    }

    fn meta(&mut self, second: u64, meta: Value) -> &mut Self {
        self.register(second, json!({"Node": "oven", "NodeMeta": meta})).pass(second);
        self
    }

    fn findings(&self, unix_millis: u64) -> Vec<Finding> {
        let config = fake_consensus::beside(&fake_consensus::server().0, Arc::new(AllowAll));
        Server::new(ServerConfig { store: Arc::clone(&self.store), ..config }).findings(UnixTime(unix_millis))
    }

    /// Returns the number of batches.
    fn pass(&mut self, second: u64) -> usize {
        let now = StoredTime(second * 1000);
        self.second = second;
        let change = HistoryChange { format: FORMAT, term: 1, losses_until: Some(0), ..HistoryChange::default() };
        let findings = self.findings(now.0);
        let updates = if let Some(changes) = &mut self.changes {
            let (mut steps, state) = self.store.take_journal().unwrap();
            if self.reads_whole_nodes {
                for change in steps.iter_mut().flat_map(|step| &mut step.nodes) {
                    change.parts.push(NodePart::Check("serfHealth".into()));
                }
            }
            let steps =
                steps.into_iter().map(|step| Step { time: StoredTime(step.unix_millis), nodes: step.nodes }).collect();
            changes.follow(&state, steps, findings, now)
        } else {
            let gap_start = self.store.state().history().until();
            self.apply(Command::History(Box::new(HistoryChange { gap_since: Some(gap_start), ..change })));
            let (changes, updates) = Changes::begin(&self.store.begin_journal(), findings, gap_start, now);
            self.changes = Some(changes);
            updates
        };
        let all = commands(updates, self.store.state().history(), Recorded { term: 1, restored: 0, until: now });
        let count = all.len();
        for command in all {
            self.apply(Command::History(Box::new(command)));
        }
        count
    }

    fn read(&self, name: &str, may: &dyn Authorizer) -> Option<History> {
        let request = HistoryRequest { node: name.into(), service_name: name.into(), ..<_>::default() };
        select(&self.store.state(), may, &request, StoredTime(self.second * 1000), None)
    }

    /// The entries, the oldest first.
    fn lines(&self, name: &str) -> Vec<String> {
        let mut entries = self.read(name, &AllowAll).unwrap().entries;
        entries.sort_by_key(|it| (it.start, it.name.clone(), it.node.clone()));
        let line = |it: agent_base::model::HistoryEntry| {
            let cause = it.cause.split(". ").next().unwrap();
            format!("{}-{} {} {} {}: {cause}", it.start / 1000, it.end / 1000, it.node, it.status.as_str(), it.name)
        };
        entries.into_iter().map(line).collect()
    }
}

#[test]
fn problems_have_the_times_of_their_transitions_and_a_failed_node_covers_its_checks() {
    let mut site = Site::default();
    site.check(100, "pi", "serfHealth", "passing", "").check(100, "pi", "http", "passing", "").pass(100);
    assert_eq!(site.pass(101), 0, "nothing is written while nothing changes");
    site.check(110, "pi", "http", "critical", "500").check(111, "pi", "http", "passing", "").pass(112);
    site.check(120, "pi", "http", "warning", "429").pass(122);
    assert_eq!(site.check(125, "pi", "http", "warning", "429 again").pass(126), 0);
    site.check(130, "pi", "serfHealth", "critical", "no heartbeat").pass(130);
    site.check(150, "pi", "serfHealth", "passing", "").pass(152);
    let of_node = [
        "110-111 pi critical http: 500",
        "120-130 pi warning http: 429",
        "130-150 pi critical no answer: no heartbeat",
        "150-0 pi warning http: 429 again",
    ];
    assert_eq!([site.lines("PI"), site.lines("")], [of_node; 2]);
    assert_eq!(site.lines("web")[3], "130-150  critical down: no instance is healthy");
    assert_eq!([site.times("pi"), site.times("web")], [(32_000, 20_000), (31_000, 21_000)]);

    assert_eq!([site.deregister(160, "").pass(161), site.pass(200)], [1, 0]);
    assert_eq!(
        site.lines("pi")[3..],
        ["150-160 pi warning http: 429 again", "160-160 pi warning not in the catalog: "]
    );
    assert_eq!(site.times("pi").0, 40_000);
    let recent = HistoryRequest { within: 10_000, ..HistoryRequest::default() };
    let recent = select(&site.store.state(), &AllowAll, &recent, StoredTime(200_000), None).unwrap();
    assert_eq!(recent.entries, [], "the removal is no news any more");
}

#[test]
fn a_timeline_has_the_worst_of_each_half_hour() {
    const NOON: u64 = 1_000_000;
    const SLICE: u64 = 1800;
    let mut site = Site::default();
    site.check(NOON + 900, "pi", "serfHealth", "passing", "").check(NOON + 900, "pi", "http", "passing", "");
    site.pass(NOON + 900);
    for (slice, check) in [(2, "serfHealth"), (4, "http")] {
        let start = NOON + slice * SLICE + 100;
        site.check(start, "pi", check, "critical", "x").check(start + 1, "pi", check, "passing", "").pass(start + 2);
    }
    site.pass(NOON + 6 * SLICE);
    let day = |name| site.read(name, &AllowAll).unwrap().timelines.remove(0);
    assert_eq!(day("pi"), format!("{}uuduwu", "?".repeat(42)));
    assert_eq!(day("web"), format!("{}uududu", "?".repeat(42)));

    // Nobody has recorded for the last ten minutes.
    let request = HistoryRequest { node: "pi".into(), ..<_>::default() };
    let now = StoredTime(site.second * 1000);
    let read = select(&site.store.state(), &AllowAll, &request, now, Some(now - Duration::from_secs(600)));
    assert!(read.unwrap().timelines[0].ends_with("uuduw?"));
}

#[test]
fn a_filter_selects_by_site_words_type_and_time() {
    use agent_base::model::{EntryType, HistoryFilter};

    let mut site = Site::default();
    for (node, place) in [("a", "north"), ("b", "north-2")] {
        site.register(
            100,
            json!({"Node": node, "NodeMeta": {"site": place}, "Check": {"CheckID": "fan", "Status": "passing"}}),
        );
    }
    site.pass(100);
    for (second, node, place, status) in
        [(110, "a", "north", "critical"), (120, "a", "north", "passing"), (130, "b", "north-2", "warning")]
    {
        let check = json!({"CheckID": "fan", "Name": "Fan", "Status": status, "Output": format!("rpm={second}")});
        site.register(second, json!({"Node": node, "NodeMeta": {"site": place}, "Check": check})).pass(second);
    }
    for (filter, nodes) in [
        (HistoryFilter::default(), "ba"),
        (HistoryFilter { site: "north".into(), ..<_>::default() }, "a"),
        (HistoryFilter { site: "south".into(), ..<_>::default() }, ""),
        (HistoryFilter { search: "FAN rpm=130".into(), ..<_>::default() }, "b"),
        (HistoryFilter { search: "status:critical".into(), ..<_>::default() }, "a"),
        (HistoryFilter { what: Some(EntryType::Restart), ..<_>::default() }, ""),
        (HistoryFilter { from: 125_000, ..<_>::default() }, "b"),
        (HistoryFilter { from: 115_000, until: 125_000, ..<_>::default() }, "a"),
    ] {
        let request = HistoryRequest { filter, ..<_>::default() };
        let found = select(&site.store.state(), &AllowAll, &request, StoredTime(140_000), None).unwrap();
        assert_eq!(found.entries.iter().map(|entry| &*entry.node).collect::<String>(), nodes, "{request:?}");
    }
}

#[test]
fn a_check_that_waits_for_its_first_result_is_no_problem_unless_that_takes_long() {
    let mut site = Site::default();
    site.check(100, "pi", "quick", "critical", "").check(100, "pi", "never", "critical", "").pass(100);
    site.check(105, "pi", "quick", "passing", "").pass(105);
    site.check(110, "pi", "quick", "critical", "").pass(110);
    site.pass(131);
    assert_eq!(site.lines("pi"), ["100-0 pi critical never: ", "110-0 pi critical quick: "]);
}

#[test]
fn a_service_whose_check_waits_is_unknown_unless_it_was_down_or_the_wait_takes_long() {
    let mut site = Site::default();
    site.check(100, "pi", "http", "critical", "").pass(100);
    site.check(108, "pi", "http", "passing", "200").pass(108);
    // Its agent restarts, once while it is healthy and once while it is not.
    site.check(110, "pi", "http", "critical", "").check(112, "pi", "http", "passing", "200").pass(112);
    assert_eq!(site.times("web"), (2000, 0));
    site.check(120, "pi", "http", "critical", "500").check(121, "pi", "http", "critical", "").pass(121);
    site.check(125, "pi", "http", "passing", "200").pass(125);
    assert_eq!(site.times("web"), (10_000, 5000));
    site.check(130, "pi", "http", "critical", "").pass(130);
    site.pass(170);
    assert_eq!(site.times("web"), (15_000, 45_000));
}

#[test]
fn a_service_that_is_removed_while_it_fails_stays_down_for_a_day_and_in_the_chart() {
    let down_after = |failed_for: u64, seconds: u64| {
        let mut site = Site::default();
        site.check(100, "pi", "http", "critical", "500").pass(100);
        site.deregister(100 + failed_for, "web").pass(100 + failed_for);
        let day = day(&site.store.state(), &AllowAll, (100 + failed_for) * 1000);
        assert_eq!(
            serde_json::to_value(day).unwrap()["Critical"].as_array().unwrap().iter().filter(|it| **it == 1).count(),
            1
        );
        site.pass(100 + failed_for + seconds);
        (
            site.read("web", &AllowAll).unwrap().availability[1].down / 1000,
            site.store.state().history().lost_services().count(),
        )
    };
    assert_eq!(down_after(60, 3600), (3660, 1));
    assert_eq!(down_after(60, 86_400), (86_460, 0));
    assert_eq!(down_after(20, 3600), (20, 0), "it was deregistered on purpose");
}

#[test]
fn a_service_is_lost_also_among_very_many_failing_checks_and_after_a_gap() {
    let is_lost = |others: usize, has_gap: bool| {
        let mut site = Site::default();
        let checks = Value::from_iter((0..others).map(|id| json!({"CheckID": id.to_string(), "Status": "critical"})));
        site.register(100, json!({"Node": "pi", "Checks": checks}))
            .check(100, "pi", "http", "critical", "500")
            .pass(100);
        site.changes.take_if(|_| has_gap);
        site.pass(160);
        site.deregister(161, "web").pass(161);
        site.store.state().history().lost_services().count() == 1
    };
    assert_eq!([is_lost(500, false), is_lost(0, true)], [true, true]);
}

#[test]
fn the_reason_of_a_removal_decides_and_survives_a_crash_before_the_next_pass() {
    for (status, reason, lost) in [
        ("passing", RemovalReason::Critical, 1),
        ("passing", RemovalReason::Unknown, 0),
        ("critical", RemovalReason::Requested, 0),
        ("critical", RemovalReason::Unknown, 1),
    ] {
        let mut site = Site::default();
        site.check(100, "pi", "http", status, "result").pass(100);
        site.deregister_because(200, "web", reason).changes = None;
        assert_eq!(site.store.state().history().losses().count(), lost, "{status} {reason:?}");
        site.pass(300);
        let state = site.store.state();
        assert_eq!([state.history().lost_services().count(), state.history().new_losses().count()], [lost, 0]);
    }
}

#[test]
fn a_requested_removal_ends_a_loss_at_once_and_for_good() {
    // Whether a pass comes between the loss and its end, whether the instance returns before it, and whether the leader crashes.
    for case in 0..8 {
        let [is_recorded, returns, crashes] = [1, 2, 4].map(|bit| case & bit != 0);
        let mut site = Site::default();
        site.check(100, "pi", "http", "critical", "500").pass(100);
        site.deregister_because(160, "web", RemovalReason::Critical);
        if is_recorded {
            site.pass(160);
        }
        if returns {
            site.check(161, "pi", "http", "critical", "500");
        }
        site.deregister_because(162, "web", RemovalReason::Requested);
        assert_eq!(site.store.state().history().losses().count(), 0, "{case}");
        if crashes {
            site.changes = None;
        }
        site.pass(163);
        site.pass(164);
        assert_eq!(site.store.state().history().losses().count(), 0, "{case}");
        assert!(site.read("web", &AllowAll).unwrap().entries.iter().all(|entry| entry.end > 0), "{case}");

        site.check(200, "pi", "http", "critical", "500").pass(200);
        site.deregister_because(260, "web", RemovalReason::Critical).pass(260);
        assert_eq!(site.store.state().history().losses().count(), 1, "{case}");
    }
}

#[test]
fn only_the_maintenance_of_the_service_itself_retires_it() {
    for (check, service, lost) in [("_node_maintenance", "", 1), ("_service_maintenance:web", "web", 0)] {
        let mut site = Site::default();
        site.check(100, "pi", "http", "critical", "500").pass(100);
        site.register(101, json!({"Node": "pi", "Check": {"CheckID": check, "ServiceID": service}})).pass(101);
        site.deregister_because(160, "web", RemovalReason::Critical).pass(160);
        assert_eq!(site.store.state().history().losses().count(), lost, "{check}");
    }
}

#[test]
fn the_waits_of_a_service_that_never_gets_a_result_add_up() {
    let mut site = Site::default();
    for start in (100..200).step_by(20) {
        site.check(start, "pi", "http", "critical", "").pass(start);
        site.pass(start + 11);
        site.deregister(start + 12, "web").pass(start + 12);
    }
    assert_eq!(site.times("web"), (0, 3 * 12_000));
}

#[test]
fn devices_are_unknown_while_no_gateway_works() {
    let mut site = Site::default();
    let meta = json!({agent_health::device::DEVICE: agent_health::device::UDP, agent_health::device::GATEWAY: "pi"});
    let check = json!({"CheckID": agent_health::device::CHECK, "Status": "passing"});
    site.check(100, "pi", "serfHealth", "passing", "");
    site.register(100, json!({"Node": "door", "NodeMeta": meta, "Check": check})).pass(100);
    site.check(110, "pi", "serfHealth", "critical", "").check(120, "pi", "serfHealth", "passing", "").pass(130);
    assert_eq!(site.times("door"), (20_000, 0));
}

#[test]
fn a_large_node_that_changes_all_the_time_ends_in_its_last_state() {
    let mut site = Site::default();
    let checks: Vec<Value> =
        (0..2000).map(|number| json!({"CheckID": number.to_string(), "Status": "passing"})).collect();
    site.register(100, json!({"Node": "pi", "Checks": checks})).pass(100);
    for number in 0..101 {
        site.check(101, "pi", "serfHealth", ["critical", "passing"][number % 2], "gossip");
    }
    site.pass(102);
    assert_eq!(site.lines("pi"), ["101-0 pi critical no answer: gossip"]);
}

#[test]
fn a_board_that_joins_within_ten_minutes_has_no_entry_for_its_wait() {
    for (joined, entries) in [(700, 0), (701, 1)] {
        let mut site = Site::default();
        site.register(100, json!({"Node": "oven", "Check": Awaited::First.check()})).pass(100);
        assert_eq!(site.lines("oven"), ["100-0 oven warning never joined: it was provisioned, but has never joined"]);
        site.check(joined, "oven", "serfHealth", "passing", "").pass(joined + 5);
        assert_eq!(site.lines("oven").len(), entries);
        assert_eq!(site.times("oven"), (5000, 0));
    }
}

#[test]
fn restarts_updates_and_a_replacement_are_recorded_and_only_unplanned_restarts_are_a_problem() {
    let mut site = Site::default();
    let meta = |start: &str, release: &str, update: &str| json!({"board": "b", "lictor-start": start, "release": release, "update": update});
    site.register(90, json!({"Node": "oven", "Check": Awaited::First.check()})).pass(90);
    site.check(100, "oven", "serfHealth", "passing", "").meta(100, meta("1 power-on", "0", ""));
    site.meta(110, meta("2 update", "7", "7 trial")).meta(120, meta("2 update", "7", ""));
    site.meta(130, meta("3 update", "8", "8 trial")).meta(140, meta("4 panic a.rs:1", "7", "8 returned"));
    site.meta(150, meta("5 requested", "7", "8 returned")).meta(160, meta("9 brown-out", "7", "8 returned"));
    assert_eq!(site.findings(161_000), []);
    site.meta(170, meta("10", "7", "8 returned")).pass(171);
    site.register(180, json!({"Node": "oven", "NodeMeta": {}, "Check": Awaited::Spare.check()})).pass(180);
    site.pass(181);
    site.check(190, "oven", "serfHealth", "passing", "").meta(190, meta("1 power-on", "0", ""));
    assert_eq!(
        site.lines("oven"),
        [
            "110-110 oven passing restart: update",
            "120-120 oven passing OTA update: release 7 has replaced release 0",
            "130-130 oven passing restart: update",
            "140-140 oven warning OTA update: release 8 has failed its trial, and was rolled back",
            "140-140 oven warning restart: panic a.rs:1",
            "150-150 oven passing restart: requested",
            "160-160 oven warning restart: brown-out (the last of 4 restarts)",
            "170-170 oven warning restart: unknown",
            "171-181 oven warning keeps restarting: 3 restarts within 30 s (last reason: unknown)",
            "180-190 oven critical no answer: it was replaced, and the spare has not joined yet",
            "190-190 oven passing replaced: a board has joined with the new settings",
        ]
    );
}

#[test]
fn a_token_only_sees_the_history_of_what_it_may_read() {
    struct Only(&'static [Resource<'static>]);
    impl Authorizer for Only {
        fn allows(&self, _: Access, resource: Resource<'_>) -> bool {
            self.0.contains(&resource)
        }
    }
    let mut site = Site::default();
    site.check(100, "pi", "http", "critical", "500").check(100, "pi", "disk", "warning", "full").pass(100);
    let seen = |name, rights| {
        let history = site.read(name, &Only(rights))?;
        Some((history.entries.into_iter().map(|it| it.name).collect::<Vec<_>>().join(" "), history.hidden))
    };
    let (node, service) = (&[Resource::Node("pi")], &[Resource::Service("web")]);
    assert_eq!([seen("pi", node), seen("", node)], [Some(("disk".to_owned(), true)), Some(("disk".to_owned(), true))]);
    assert_eq!([seen("web", service), seen("", &[])], [Some(("down".to_owned(), true)), Some((String::new(), true))]);
    assert_eq!([seen("pi", service), seen("web", node)], [None, None]);
}

#[test]
fn an_outage_of_ten_thousand_nodes_is_written_in_a_few_batches() {
    let mut site = Site::default();
    for number in 0..10_000 {
        site.check(100, &format!("node-{number}"), "serfHealth", "critical", "no heartbeat for 90 s");
    }
    assert!((2..=15).contains(&site.pass(101)));
    assert_eq!(site.pass(102), 0);
    let history = site.read("", &AllowAll).unwrap();
    assert_eq!((history.entries.len(), history.more), (5000, true));
    assert_eq!(site.store.state().history().records().filter(|record| record.open.len() == 1).count(), 10_000);
}

#[tokio::test]
async fn the_present_is_unknown_while_nobody_records_and_the_file_keeps_the_last_time() {
    let (server, consensus) = fake_consensus::server_of("dc1");
    consensus.view.send_modify(|view| view.term = 1);
    // The store's time is one second for each index.
    consensus.index.store(99, std::sync::atomic::Ordering::Relaxed);
    let mut recorder = Recorder::new(server.clone());
    let folder = tempfile::tempdir().unwrap();
    let file = TimeFile::open(folder.path(), server.clone());
    for second in [100, 103] {
        recorder.step(&|| clock::Now { elapsed: Elapsed(second * 1000), unix: UnixTime(second * 1000) }).await;
    }
    drop(file);
    assert_eq!(std::fs::read_to_string(folder.path().join("history-time")).unwrap(), "1 0 103000\n");

    // By the real clock, nobody has recorded for decades.
    let restarted = Server::new(fake_consensus::beside(&server, Arc::new(AllowAll)));
    let _file = TimeFile::open(folder.path(), restarted.clone());
    let request = HistoryRequest { datacenter: "dc1".into(), ..<_>::default() };
    let reply: agent_base::model::HistoryReply =
        agent_rpc::Rpc::new(restarted).call("Internal.History", &request).await.unwrap();
    let entries = reply.history.unwrap().entries;
    assert_eq!(entries.iter().map(|it| (&*it.name, it.start, it.end)).collect::<Vec<_>>(), [("no data", 103_000, 0)]);
}
