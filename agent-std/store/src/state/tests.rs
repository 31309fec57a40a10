//! Tests of the replicated store: commands, indexes, blocking reads, and snapshots.

use std::time::Duration;

use agent_base::model::*;
use proptest::prelude::*;

use super::*;

mod mesh_reads;
mod sites;

/// Applies commands at the indexes 1, 2, 3 and so on, one second apart.
#[derive(Default)]
struct Bench {
    store: Store,
    index: u64,
}

impl Bench {
    fn run(&mut self, command: Command) -> Outcome {
        self.index += 1;
        Outcome::decode(&self.store.apply(self.index, self.index * 1000, &command.encode().unwrap())).unwrap()
    }

    fn ok(&mut self, command: Command) -> Outcome {
        let outcome = self.run(command);
        assert_eq!(outcome.error, "");
        outcome
    }

    fn kv(&mut self, op: &str, entry: DirEntry) -> Outcome {
        self.run(Command::Kvs(KvsRequest { op: op.into(), dir_ent: entry, ..<_>::default() }))
    }

    fn session(&mut self, id: &str, node: &str) {
        let session = Session {
            id: id.into(),
            node: node.into(),
            lock_delay: Nanos(10_000_000_000),
            node_checks: Some(vec![SERF_HEALTH.into()]),
            ..<_>::default()
        };
        self.ok(Command::Session(SessionRequest { op: "create".into(), session, ..<_>::default() }));
    }
}

fn node(name: &str, id: &str) -> RegisterRequest {
    let serf = HealthCheck { check_id: SERF_HEALTH.into(), status: PASSING.into(), ..<_>::default() };
    RegisterRequest {
        node: name.into(),
        id: id.into(),
        address: "10.0.0.1".into(),
        check: Some(serf),
        ..<_>::default()
    }
}

fn service(node_name: &str, name: &str) -> RegisterRequest {
    let service = NodeService { id: name.into(), service: name.into(), port: 80, ..<_>::default() };
    let checks = vec![HealthCheck {
        check_id: format!("service:{name}"),
        service_id: name.into(),
        status: PASSING.into(),
        ..<_>::default()
    }];
    RegisterRequest { service: Some(service), checks: Some(checks), skip_node_update: true, ..node(node_name, "") }
}

fn register(request: RegisterRequest) -> Command {
    Command::Register(Box::new(request))
}

fn entry(key: &str, value: &str) -> DirEntry {
    DirEntry { key: key.into(), value: Some(value.into()), ..<_>::default() }
}

const S1: &str = "aaaaaaaa-0000-4000-8000-000000000001";
const S2: &str = "aaaaaaaa-0000-4000-8000-000000000002";

#[test]
fn an_unchanged_registration_changes_no_index() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "id-a")));
    bench.ok(register(service("A", "web")));
    let before = bench.store.state();
    bench.ok(register(node("a", "id-a")));
    bench.ok(register(service("a", "web")));
    let after = bench.store.state();
    assert_eq!(before.indexes, after.indexes);
    assert_eq!(before.instances("WEB").0, after.instances("web").0);
    assert_eq!(after.node("A").unwrap().checks.len(), 2);
    let check = after.node("a").unwrap().checks.get("service:web").unwrap().to_model();
    assert_eq!((check.service_name.as_str(), check.node.as_str()), ("web", "a"));
}

#[test]
fn a_service_has_its_own_index() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "")));
    bench.ok(register(service("a", "web")));
    let web = bench.store.state().instances("web").0;
    bench.ok(register(node("b", "")));
    bench.ok(register(service("b", "db")));
    assert_eq!(bench.store.state().instances("web").0, web, "another service does not move it");
    let mut failing = node("a", "");
    failing.check.as_mut().unwrap().status = CRITICAL.into();
    bench.ok(register(failing));
    assert!(bench.store.state().instances("web").0 > web, "a check of its node does");
    let gone = DeregisterRequest { node: "a".into(), service_id: "web".into(), ..<_>::default() };
    bench.ok(Command::Deregister(gone));
    let state = bench.store.state();
    assert_eq!((state.instances("web").0, state.instances("web").1.count()), (bench.index, 0));
    assert_eq!(state.node("a").unwrap().checks.len(), 1, "its check went with it");
}

#[test]
fn many_instances_have_the_same_checks_as_each_alone() {
    let mut bench = Bench::default();
    for (node, id) in [("a", "x"), ("a", "y"), ("a", "z"), ("b", "y"), ("c", "y"), ("c", "x")] {
        let check = |name: &str, service_id: &str| HealthCheck {
            check_id: name.into(),
            service_id: service_id.into(),
            ..HealthCheck::default()
        };
        // The order of the checks' ids is not that of their services, and `z` has no check.
        let mut checks = vec![check("m", "")];
        checks.extend(["z", "a"].iter().filter(|_| id != "z").map(|first| check(&format!("{first}-{id}"), id)));
        bench.ok(register(RegisterRequest { checks: Some(checks), ..service(node, id) }));
    }
    let state = bench.store.state();
    let all: Vec<_> = state.nodes().flat_map(|node| node.services.iter().map(move |one| (node, &**one))).collect();
    for found in [all.clone(), all.iter().rev().copied().collect(), state.instances("y").1.collect()] {
        let alone: Vec<_> = found.iter().map(|(node, service)| node.instance(service)).collect();
        assert!(alone.iter().any(|instance| instance.checks.as_ref().is_some_and(|checks| checks.len() >= 3)));
        assert_eq!(NodeEntry::instances(&found), alone);
    }
}

#[test]
fn a_refused_registration_leaves_no_trace() {
    let mut bench = Bench::default();
    let mut request = node("q9", "");
    request.check = Some(HealthCheck { check_id: "c".into(), service_id: "nosuch".into(), ..<_>::default() });
    let outcome = bench.run(register(request));
    assert_eq!(outcome.error, "failed inserting check: Missing service registration on node \"q9\"");
    assert!(bench.store.state().node("q9").is_none());
    let damaged = Outcome::decode(&bench.store.apply(9, 9, &[1, 1, 0x91])).unwrap();
    assert!(damaged.error.contains("damaged"), "{}", damaged.error);
}

#[test]
fn a_live_node_keeps_its_name_and_its_id() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "id-a")));
    bench.ok(register(service("a", "web")));
    let outcome = bench.run(register(node("A", "id-x")));
    assert_eq!(
        outcome.error,
        "failed inserting node: Error while renaming Node ID: \"id-x\" (10.0.0.1): \
         Node name A is reserved by node id-a with name a (10.0.0.1)"
    );
    let outcome = bench.run(register(node("b", "ID-A")));
    assert!(outcome.error.contains("Node ID is reserved by node a (10.0.0.1), which is alive"), "{}", outcome.error);
    assert_eq!(bench.store.state().instances("web").1.count(), 1);
    let mut failed = node("a", "id-a");
    failed.check.as_mut().unwrap().status = CRITICAL.into();
    bench.ok(register(failed));
    bench.ok(register(node("b", "ID-A")));
    let state = bench.store.state();
    assert!(state.node("a").is_none() && state.instances("web").1.count() == 0);
    assert_eq!(state.node("b").unwrap().node.create_index, 1, "the same node under a new name");
    let mut dead = node("b", "ID-A");
    dead.check.as_mut().unwrap().status = CRITICAL.into();
    bench.ok(register(dead));
    bench.ok(register(node("b", "id-y")));
    assert!(bench.store.state().node_by_name_or_id("id-y").is_some());
    assert!(bench.store.state().node_by_name_or_id("id-a").is_none());
}

#[test]
fn keys_behave_as_in_consul() {
    let mut bench = Bench::default();
    assert!(!bench.kv("set", entry("a/b", "1")).done);
    let first = bench.store.state().kv("a/b").0;
    bench.kv("set", entry("a/b", "1"));
    assert_eq!(bench.store.state().kv("a/b").0, first, "equal value moves nothing");
    assert!(!bench.kv("cas", entry("a/b", "2")).done, "0 means: must not exist");
    assert!(bench.kv("cas", DirEntry { modify_index: first, ..entry("a/b", "2") }).done);
    assert!(bench.kv("cas", entry("a/c", "1")).done);
    bench.kv("set", entry("b", "1"));
    let (index, tree) = bench.store.state().kv_tree("a/").map_tree();
    assert_eq!((index, tree), (5, vec!["a/b".to_owned(), "a/c".to_owned()]), "b does not move a/");
    assert!(!bench.kv("delete-cas", DirEntry { modify_index: 1, ..entry("a/c", "") }).done);
    assert!(bench.kv("delete-cas", entry("nope", "")).done);
    bench.kv("delete-tree", entry("a/", ""));
    assert_eq!(bench.store.state().kv_tree("a/").map_tree(), (bench.index, vec![]));
    bench.kv("set", entry("a/b/1", "1"));
    bench.kv("delete", entry("a/b/1", ""));
    bench.kv("set", entry("a/b/2", "1"));
    bench.kv("delete-tree", entry("a/", ""));
    assert_eq!(bench.store.state().kv_tree("a/b/").map_tree(), (bench.index, vec![]), "it went with a larger tree");
    let outcome = bench.kv("bogus", entry("a", ""));
    assert_eq!(outcome.error, "Invalid KVS operation 'bogus'");
}

#[test]
fn a_key_knows_who_has_written_it_and_when() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "")));
    bench.session(S1, "a");
    let by = |accessor: &str, value: &str| DirEntry {
        modify_accessor_id: AccessorId::parse(accessor),
        // Only the servers' clocks count.
        modify_time: GoTime::from_unix(Duration::from_secs(1)),
        session: S1.into(),
        lock_index: 1,
        ..entry("k", value)
    };
    let seen = |bench: &Bench| {
        let state = bench.store.state();
        let entry = state.kv("k").1.unwrap();
        (entry.modify_accessor_id, entry.modify_time)
    };
    bench.kv("lock", by(S1, "1"));
    let first = seen(&bench);
    assert_eq!(first.0, AccessorId::parse(S1));
    bench.kv("set", by(S2, "1"));
    assert_eq!(seen(&bench), first, "this write has changed nothing");
    bench.kv("set", by(S2, "2"));
    let second = seen(&bench);
    assert!(second.0 == AccessorId::parse(S2) && second.1 > first.1);
    bench.ok(Command::Session(SessionRequest {
        op: "destroy".into(),
        session: Session { id: S1.into(), ..<_>::default() },
        ..<_>::default()
    }));
    let state = bench.store.state();
    assert_eq!(state.kv("k").1.unwrap().session, "", "the lock has ended");
    assert_eq!(seen(&bench), second, "nobody has written the key");

    // All later versions must read this file, so it must never be replaced.
    let stored = Store::default();
    stored.restore(&mut &include_bytes!("../../tests/snapshot-with-writers")[..]).unwrap();
    let state = stored.state();
    let entry = state.kv("k").1.unwrap();
    assert_eq!((entry.modify_accessor_id, entry.modify_time), second);
}

#[test]
fn tombstones_expire_and_indexes_never_decrease() {
    let mut bench = Bench::default();
    bench.kv("set", entry("a/1", "v"));
    bench.kv("set", entry("a/2", "v"));
    bench.kv("delete", entry("a/2", ""));
    let gone = bench.index;
    let mut delete_at = |seconds: u64| {
        bench.index = gone + seconds - 1;
        bench.kv("set", entry("b", "v"));
        bench.kv("delete", entry("b", ""));
        let state = bench.store.state();
        assert_eq!(state.kv_tree("a/").0, gone, "after {seconds} s");
        state.tombstones.contains_key("a/2")
    };
    assert!(delete_at(14 * 60 + 50), "within 15 min");
    assert!(delete_at(15 * 60 + 10), "they are looked through once a minute");
    assert!(!delete_at(16 * 60));
    assert_eq!(bench.store.state().tombstones.len(), 1);
}

#[test]
fn tombstones_expire_after_a_clock_that_was_ahead() {
    const YEAR: u64 = 365 * 86_400_000;
    let (store, mut index) = (Store::default(), 0);
    for (key, time) in [("wrong", 2 * YEAR), ("old", YEAR), ("new", YEAR + 3_600_000)] {
        for op in ["set", "delete"] {
            index += 1;
            let request = KvsRequest { op: op.into(), dir_ent: entry(key, "v"), ..<_>::default() };
            store.apply(index, time, &Command::Kvs(request).encode().unwrap());
        }
    }
    let state = store.state();
    assert_eq!(["wrong", "old", "new"].map(|key| state.tombstones.contains_key(key)), [false, false, true]);
    assert!(state.kv_tree("old").0 >= 4, "the index of a deletion never decreases");
}

trait MapTree {
    fn map_tree(self) -> (u64, Vec<String>);
}

impl MapTree for (u64, Vec<&Arc<DirEntry>>) {
    fn map_tree(self) -> (u64, Vec<String>) {
        (self.0, self.1.into_iter().map(|entry| entry.key.clone()).collect())
    }
}

#[test]
fn locks_belong_to_sessions_and_end_with_their_node() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "")));
    bench.session(S1, "a");
    bench.session(S2, "a");
    let with = |session: &str| DirEntry { session: session.into(), ..entry("lock", "x") };
    assert!(bench.kv("lock", with(S1)).done && bench.kv("lock", with(S1)).done);
    assert!(!bench.kv("lock", with(S2)).done && !bench.kv("unlock", with(S2)).done);
    let state = bench.store.state();
    let held = state.kv("lock").1.unwrap();
    assert_eq!((held.lock_index, held.session.as_str()), (1, S1));
    assert_eq!(bench.kv("lock", with("x")).error, "failed session lookup: index error: UUID must be 36 characters");
    let unknown = "aaaaaaaa-0000-4000-8000-00000000000f";
    assert_eq!(bench.kv("lock", with(unknown)).error, format!("invalid session {unknown:?}"));
    let mut failing = node("a", "");
    failing.check.as_mut().unwrap().status = CRITICAL.into();
    bench.ok(register(failing));
    let state = bench.store.state();
    assert_eq!(state.sessions().count(), 0, "both sessions depend on serfHealth");
    assert_eq!(state.kv("lock").1.unwrap().session, "");
    let late = bench.kv("unlock", with(S1));
    assert_eq!((late.done, late.error.as_str()), (false, ""), "who tidies up after the end is no error");
    bench.ok(register(node("a", "")));
    bench.session(S2, "a");
    assert!(bench.store.is_delayed("lock") && !bench.store.is_delayed("other"));
    assert!(bench.kv("lock", with(S2)).done, "whoever leads has judged the delay before the log");
}

#[test]
fn transactions_are_all_or_nothing() {
    let mut bench = Bench::default();
    let op = |verb: &str, entry: DirEntry| TxnOp {
        kv: Some(TxnKvOp { verb: verb.into(), dir_ent: entry }),
        ..<_>::default()
    };
    let good = bench.ok(Command::Txn(vec![op("set", entry("t", "hi")), op("get", entry("t", ""))])).txn.unwrap();
    let results = good.results.unwrap();
    assert_eq!(results[0].kv.as_ref().unwrap().value, None);
    assert_eq!(results[1].kv.as_ref().unwrap().value, Some("hi".into()));
    let check = DirEntry { modify_index: 5, ..entry("nokey", "") };
    let bad = bench.ok(Command::Txn(vec![op("check-index", check), op("set", entry("never", "1"))])).txn.unwrap();
    let errors = bad.errors.unwrap();
    assert_eq!(
        (errors[0].op_index, errors[0].what.as_str()),
        (0, "failed to check index, key \"nokey\" doesn't exist")
    );
    assert!(bench.store.state().kv("never").1.is_none());

    // The node with this id now has another name, so it must not be deleted.
    let id = "aaaaaaaa-0000-4000-8000-000000000001".to_owned();
    bench.ok(register(RegisterRequest { id: id.clone(), ..node("new", "") }));
    let old = Node { id, node: "old".into(), ..<_>::default() };
    let delete = TxnNodeOp { verb: "delete".into(), node: old };
    bench.ok(Command::Txn(vec![TxnOp { node: Some(delete), ..<_>::default() }]));
    assert!(bench.store.state().node("new").is_some());

    // `delete-cas` fails for something that does not exist, because there is no index to compare.
    bench.ok(register(node("a", "")));
    let verb = || "delete-cas".to_owned();
    let (absent, none) = (Node { node: "b".into(), ..<_>::default() }, TxnOp::default);
    for gone in [
        TxnOp { node: Some(TxnNodeOp { verb: verb(), node: absent }), ..none() },
        TxnOp {
            service: Some(TxnServiceOp { verb: verb(), node: "a".into(), service: NodeService::default() }),
            ..none()
        },
        TxnOp {
            check: Some(TxnCheckOp { verb: verb(), check: HealthCheck { node: "a".into(), ..<_>::default() } }),
            ..none()
        },
    ] {
        let errors = bench.ok(Command::Txn(vec![op("set", entry("never", "1")), gone])).txn.unwrap().errors.unwrap();
        assert!(errors[0].what.ends_with("index is stale"), "{errors:?}");
    }
    assert!(bench.store.state().kv("never").1.is_none());
}

#[test]
fn the_last_changes_of_a_check_are_kept() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "")));
    bench.ok(register(service("a", "web")));
    let set = |bench: &mut Bench, status: &str, output: &str| {
        let mut request = service("a", "web");
        for check in request.checks.iter_mut().flatten() {
            (check.status, check.output) = (status.into(), output.into());
        }
        bench.ok(register(request));
    };
    let kept = |bench: &Bench| bench.store.state().node("a").unwrap().transitions("service:web").to_vec();
    assert_eq!(kept(&bench), [], "its first registration is no change");
    set(&mut bench, PASSING, "another output is none either");
    assert_eq!(kept(&bench), []);
    let long = "ü".repeat(1000);
    set(&mut bench, CRITICAL, &long);
    let first = Transition {
        unix_millis: bench.index * 1000,
        from: PASSING.into(),
        to: CRITICAL.into(),
        output: "ü".repeat(256),
    };
    assert_eq!(kept(&bench), [first]);
    for round in 0..20 {
        set(&mut bench, if round % 2 == 0 { PASSING } else { CRITICAL }, &round.to_string());
    }
    let outputs: Vec<String> = kept(&bench).into_iter().map(|change| change.output).collect();
    assert_eq!(outputs, (4..20).map(|round| round.to_string()).collect::<Vec<_>>(), "the last 16");
    bench.ok(Command::Deregister(DeregisterRequest {
        node: "a".into(),
        check_id: "service:web".into(),
        ..<_>::default()
    }));
    assert_eq!(kept(&bench), []);
}

#[test]
fn a_history_begins_with_the_registration() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "")));
    bench.ok(register(service("a", "web")));
    let set = |bench: &mut Bench, status: &str| {
        let mut request = service("a", "web");
        request.checks.iter_mut().flatten().for_each(|check| check.status = status.into());
        bench.ok(register(request));
    };
    let periods = |store: &Store| {
        let state = store.state();
        let node = state.node("a").unwrap();
        let check = node.checks.get("service:web").unwrap();
        let all: Vec<_> = node.periods(check).map(|(at, status)| (at, status.map(str::to_owned))).collect();
        (all, node.registration(check).map(|first| (first.unix_millis, first.from, first.to)))
    };
    let passing = (2000, Some(PASSING.to_owned()));
    let first = Some((2000, String::new(), PASSING.to_owned()));
    assert_eq!(periods(&bench.store), (vec![passing.clone()], first.clone()));
    set(&mut bench, CRITICAL);
    assert_eq!(periods(&bench.store), (vec![passing, (3000, Some(CRITICAL.to_owned()))], first));

    // All later versions must read this file, so it must never be replaced.
    let stored = Store::default();
    stored.restore(&mut &include_bytes!("../../tests/snapshot-with-registrations")[..]).unwrap();
    assert_eq!(periods(&stored), periods(&bench.store));

    (0..16).for_each(|round| set(&mut bench, if round % 2 == 0 { PASSING } else { CRITICAL }));
    let (all, registration) = periods(&bench.store);
    assert_eq!((all.len(), &all[0], registration), (17, &(2000, None), None), "nobody knows its first status any more");
}

#[test]
fn a_snapshot_gives_the_same_state() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "id-a")));
    bench.ok(register(service("a", "web")));
    // The checks keep the earlier spelling of the node's name.
    bench.ok(register(RegisterRequest { check: None, ..node("A", "id-a") }));
    let mut changed = service("a", "web");
    changed.checks.iter_mut().flatten().for_each(|check| check.status = CRITICAL.into());
    bench.ok(register(changed));
    bench.session(S1, "a");
    bench.kv("lock", DirEntry { session: S1.into(), ..entry("k", "v") });
    bench.kv("set", entry("gone", "v"));
    bench.kv("delete", entry("gone", ""));
    let coord = Coordinate { vec: Some(vec![0.5; 8]), error: 1.5, ..<_>::default() };
    let update = CoordinateRequest { node: "a".into(), coord: Some(coord), ..<_>::default() };
    bench.ok(Command::Coordinates(vec![update]));
    let mut snapshot = Vec::new();
    bench.store.state().write_snapshot(&mut snapshot).unwrap();
    let other = Store::default();
    other.restore(&mut &snapshot[..]).unwrap();
    let mut again = Vec::new();
    other.state().write_snapshot(&mut again).unwrap();
    assert_eq!(snapshot, again);
    // The derived tables are restored too: the end of the session has the same effect on both stores.
    let end =
        SessionRequest { op: "destroy".into(), session: Session { id: S1.into(), ..<_>::default() }, ..<_>::default() };
    let end = Command::Session(end).encode().unwrap();
    for store in [&bench.store, &other] {
        store.apply(50, 50_000, &end);
        assert_eq!(store.state().kv("k").1.unwrap().session, "");
        assert_eq!(store.state().instances("web").1.count(), 1);
    }
    for at in 0..snapshot.len() {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 0x10;
        assert!(Store::default().restore(&mut &damaged[..]).is_err(), "byte {at}");
        assert!(Store::default().restore(&mut &snapshot[..at]).is_err(), "cut at {at}");
    }
}

/// Results and snapshots nest a service deeper than its registration does.
#[test]
fn the_deepest_allowed_service_can_be_stored() {
    let mut bench = Bench::default();
    let deep = |levels| {
        let mut request = service("a", "web");
        request.service.as_mut().unwrap().proxy = Proxy::nested(levels);
        request
    };
    assert!(register(deep(62)).encode().is_err(), "servers of earlier versions could not read it");
    bench.ok(register(deep(61)));
    let wanted = NodeService { id: "web".into(), ..<_>::default() };
    let get = TxnServiceOp { verb: "get".into(), node: "a".into(), service: wanted };
    let done = bench.ok(Command::Txn(vec![TxnOp { service: Some(get), ..<_>::default() }])).txn.unwrap();
    let stored = bench.store.state().node("a").unwrap().services.get("web").unwrap().to_model();
    assert_eq!(done.results.unwrap()[0].service.as_deref(), Some(&stored));

    let mut snapshot = Vec::new();
    bench.store.state().write_snapshot(&mut snapshot).unwrap();
    let other = Store::default();
    other.restore(&mut &snapshot[..]).unwrap();
    assert_eq!(other.state().node("a").unwrap().services.get("web").unwrap().to_model(), stored);

    let result =
        TxnResult { service: Some(Box::new(NodeService { proxy: Proxy::nested(99), ..stored })), ..<_>::default() };
    let reply = TxnReply { results: Some(vec![result]), ..<_>::default() };
    let sent = Outcome { txn: Some(reply), ..Outcome::default() }.encode();
    let why = "carried out, but the result cannot be sent: msgpack: nested too deep";
    assert_eq!(Outcome::decode(&sent).unwrap().error, why);
}

#[tokio::test]
async fn a_check_wakes_the_readers_of_both_names_of_its_service() {
    let store = Store::default();
    let index = std::cell::Cell::new(0);
    let apply = |command: Command| {
        index.set(index.get() + 1);
        let done = store.apply(index.get(), 1000, &command.encode().unwrap());
        assert_eq!(Outcome::decode(&done), Ok(Outcome::default()));
    };
    let named = |name: &str| {
        let mut request = service("a", "s");
        request.service.as_mut().unwrap().service = name.into();
        request
    };
    let rename = |name: &str| apply(register(RegisterRequest { checks: None, ..named(name) }));
    let watch = |name: &str| store.watch(vec![Interest::Topic(Topic::Service(name.into()))]);
    let is_woken = async |mut watch: Watch<'_>| {
        let now = std::future::ready(());
        tokio::select! { biased; () = watch.changed() => true, () = now => false }
    };
    apply(register(named("web")));
    rename("db");
    let web = watch("web");
    apply(register(named("db")));
    assert!(is_woken(web).await, "its check is no longer there");

    rename("new");
    let (old, new) = (watch("db"), watch("new"));
    let check_id = "service:s".into();
    apply(Command::Deregister(DeregisterRequest { node: "a".into(), check_id, ..<_>::default() }));
    assert!(is_woken(old).await && is_woken(new).await);
    assert_eq!(store.state().instances("new").0, index.get());
}

#[tokio::test]
async fn a_write_only_wakes_the_reads_that_it_concerns() {
    let mut bench = Bench::default();
    bench.ok(register(node("a", "")));
    let store = std::mem::take(&mut bench.store);
    let key = |key: &str| Interest::Topic(Topic::Key(key.into()));
    let mut concerned = [
        store.watch(vec![key("a/b")]),
        store.watch(vec![Interest::Prefix("a/".into())]),
        store.watch(vec![Interest::Prefix("".into())]),
    ];
    let mut others =
        [store.watch(vec![key("a/c")]), store.watch(vec![Interest::Prefix("b".into()), Interest::Topic(Topic::Nodes)])];
    let set = Command::Kvs(KvsRequest { op: "set".into(), dir_ent: entry("a/b", "1"), ..<_>::default() });
    store.apply(9, 9, &set.encode().unwrap());
    for watch in &mut concerned {
        watch.changed().await;
    }
    for watch in &mut others {
        let now = std::future::ready(());
        tokio::select! { biased; () = watch.changed() => panic!("woken without need"), () = now => {} }
    }
    drop((concerned, others));
    assert_eq!(store.watches.len(), 0, "nothing is left of watches that are gone");
}

proptest! {
    #[test]
    fn the_list_of_services_matches_the_nodes(
        steps in proptest::collection::vec(("[ab]", "[12]", "web|Web|db", "[xyz]{0,3}", any::<bool>()), 0..20),
    ) {
        let mut bench = Bench::default();
        for (on, id, name, tags, leaves) in steps {
            let gone = DeregisterRequest { node: on.clone(), service_id: id.clone(), ..<_>::default() };
            let tags = Some(tags.chars().map(String::from).collect());
            let mut request = node(&on, "");
            request.service = Some(NodeService { id, service: name, tags, ..<_>::default() });
            bench.ok(if leaves { Command::Deregister(gone) } else { register(request) });
        }
        let state = bench.store.state();
        let listed = state.services_of(|_, _| true);
        prop_assert_eq!(state.services(), listed.clone());
        let mut snapshot = Vec::new();
        state.write_snapshot(&mut snapshot).unwrap();
        bench.store.restore(&mut &snapshot[..]).unwrap();
        prop_assert_eq!(bench.store.state().services(), listed);
    }

    #[test]
    fn no_log_entry_panics(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
        let store = Store::default();
        let mut known = 0;
        for kind in 0..=u8::MAX {
            let command = [&[1, kind], &bytes[..]].concat();
            known += u8::from(store.carry_out(1, 1, &Bytes::copy_from_slice(&command)).is_ok());
        }
        prop_assert!((9..255).contains(&known), "{known} kinds");
        let _ = store.restore(&mut &bytes[..]);
    }
}

#[test]
fn an_archive_of_a_later_version_is_an_unknown_command() {
    let mut snapshot = Vec::new();
    State::default().write_snapshot(&mut snapshot).unwrap();
    // The kind of the first record comes after the magic bytes and the format version.
    snapshot[5] = 250;
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut packed, &snapshot).unwrap();
    let bytes = packed.finish().unwrap().into();
    let piece = RestorePiece { id: "r".into(), number: 0, last: true, octets: bytes };
    let done = Store::default().carry_out(1, 0, &Command::Restore(piece).encode().unwrap().into());
    assert!(matches!(done, Err(command::CommandError::Unknown { kind: 250, .. })));
}
