use agent_base::model::{DeregisterRequest, History, HistoryReply, HistoryRequest, RegisterRequest};
use agent_health::Awaited;
use agent_rpc::{
    Rpc,
    authorizer::{Access, AllowAll, Authorizer, Resource},
};
use agent_store::state::Store;
use serde_json::{Value, json};

use super::*;

/// A store with the leader's passes, in virtual seconds.
#[derive(Default)]
struct Site {
    store: Store,
    before: Option<Arc<State>>,
    index: u64,
    second: u64,
}

impl Site {
    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.store.apply(self.index, self.second * 1000, &command.encode().unwrap());
    }

    fn register(&mut self, second: u64, mut request: Value) -> &mut Self {
        self.second = second;
        request["SkipNodeUpdate"] = request["NodeMeta"].is_null().into();
        self.apply(Command::Register(Box::new(serde_json::from_value::<RegisterRequest>(request).unwrap())));
        self
    }

    fn check(&mut self, second: u64, node: &str, id: &str, status: &str, output: &str) -> &mut Self {
        let mut request = json!({"Node": node, "Check": {"CheckID": id, "Status": status, "Output": output}});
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

    /// Returns the number of batches.
    fn pass(&mut self, second: u64) -> usize {
        let (state, now) = (self.store.state(), second * 1000);
        let all = batches(changes::find(&state, self.before.as_deref(), restarting(&state, now), now).0);
        (self.second, self.before) = (second, Some(state));
        let count = all.len();
        for updates in all {
            self.apply(Command::History(Box::new(HistoryChange { updates, ..<_>::default() })));
        }
        count
    }

    fn read(&self, name: &str, may: &dyn Authorizer) -> Option<History> {
        let request = HistoryRequest { node: name.into(), service_name: name.into(), ..<_>::default() };
        crate::endpoint::history::select(&self.store.state(), may, &request, self.second * 1000, None)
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
    // Another leader continues.
    site.before = None;
    site.check(150, "pi", "serfHealth", "passing", "").pass(152);
    let of_node = [
        "110-111 pi critical http: 500",
        "120-130 pi warning http: 429",
        "130-150 pi critical no answer: no heartbeat",
        "150-0 pi warning http: 429 again",
    ];
    assert_eq!([site.lines("PI"), site.lines("")], [of_node; 2]);
    assert_eq!(site.lines("web")[2], "130-152  critical down: no instance is healthy");
    assert_eq!(site.lines("web").len(), 5);
    let day = site.read("pi", &AllowAll).unwrap().availability[0];
    assert_eq!((day.up, day.down, day.unknown), (32_000, 20_000, 86_348_000));

    site.second = 160;
    site.apply(Command::Deregister(DeregisterRequest { node: "pi".into(), ..<_>::default() }));
    assert_eq!([site.pass(160), site.pass(200)], [1, 0]);
    assert_eq!(site.lines("pi")[3..], ["150-160 pi warning http: 429 again", "160-0 pi warning not in the catalog: "]);
    assert_eq!(site.read("pi", &AllowAll).unwrap().availability[0].up, 40_000);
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
fn restarts_updates_and_a_replacement_are_recorded_and_only_unplanned_restarts_are_a_problem() {
    let mut site = Site::default();
    let meta = |start: &str, release: &str, update: &str| json!({"board": "b", "lictor-start": start, "release": release, "update": update});
    site.register(90, json!({"Node": "oven", "Check": Awaited::First.check()})).pass(90);
    site.check(100, "oven", "serfHealth", "passing", "").meta(100, meta("1 power-on", "0", ""));
    site.meta(110, meta("2 update", "7", "7 trial")).meta(120, meta("2 update", "7", ""));
    site.meta(130, meta("3 update", "8", "8 trial")).meta(140, meta("4 panic a.rs:1", "7", "8 returned"));
    site.meta(150, meta("5 requested", "7", "8 returned")).meta(160, meta("9 brown-out", "7", "8 returned"));
    assert_eq!(restarting(&site.store.state(), 161_000), []);
    site.meta(170, meta("10", "7", "8 returned")).pass(171);
    site.register(180, json!({"Node": "oven", "NodeMeta": {}, "Check": Awaited::Spare.check()})).pass(180);
    site.pass(181);
    site.check(190, "oven", "serfHealth", "passing", "").meta(190, meta("1 power-on", "0", ""));
    assert_eq!(
        site.lines("oven"),
        [
            "90-100 oven warning never joined: it was provisioned, but has never joined",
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
async fn a_new_term_and_a_jump_of_the_clock_are_gaps() {
    let (server, consensus) = crate::fake_consensus::server_of("dc1");
    consensus.view.send_modify(|view| view.last_contact = Some(Duration::ZERO));
    let (mut recorder, gaps) = (Recorder::new(server.clone()), || server.store().state().history().gaps());
    // The store's time is one second for each index.
    let mut at = async |second: u64| {
        consensus.index.store(second - 1, Ordering::Relaxed);
        recorder.step(second * 1000).await;
    };
    at(100).await;
    at(110).await;
    consensus.view.send_modify(|view| view.term += 1);
    at(115).await;
    at(120).await;
    at(500).await;
    assert_eq!(gaps(), [110_000..115_000, 120_000..500_000, 0..100_000]);

    // By the real clock, nobody has recorded for decades.
    let request = HistoryRequest { datacenter: "dc1".into(), ..<_>::default() };
    let reply: HistoryReply = Rpc::new(server.clone()).call("Internal.History", &request).await.unwrap();
    let entries = reply.history.unwrap().entries;
    assert_eq!(entries.iter().map(|it| (&*it.name, it.start, it.end)).collect::<Vec<_>>(), [("no data", 500_000, 0)]);
}
