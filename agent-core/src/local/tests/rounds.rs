//! What happens between the calls of a round, and when the catalog loses something.

use serde_json::json;

use super::*;
use crate::{api::SyncProblem, local::due::Due};

/// The check of [`web`].
const WEB: &str = "service:web-1";

/// A node with a service and the checks [`WEB`], `a` and `b`, which the catalog has as critical.
struct Synced {
    now: Instant,
    local: Local<'static>,
    sync: Sync,
    rng: Rng,
    server: Server,
}

impl Synced {
    fn new() -> Self {
        let (mut local, mut rng) = (Box::leak(Box::new(Memory::new(8, 8, 8192))).local(), Rng::from_seed(&[1; 32]));
        local.register(at(0), &mut rng, &web()).unwrap();
        for id in ["a", "b"] {
            local.register_check(at(0), &mut rng, &CheckDef { id, ..TTL }).unwrap();
        }
        let mut node = Synced { now: at(0), local, sync: Sync::new(at(0), FULL), rng, server: Server::default() };
        node.run();
        node.server.calls.clear();
        node
    }

    fn run(&mut self) {
        run(self.now, &mut self.sync, &mut self.local, &mut self.rng, &mut self.server);
    }

    fn wait(&mut self) {
        self.now = self.sync.due(&self.local, self.now);
    }

    fn report(&mut self, id: &str, health: Health, output: &str) {
        let index = self.local.check_index(id).unwrap();
        self.local.report(self.now, &mut self.rng, index, health, &Output::Parts(&[output]));
    }

    /// Begins a call that the fake server does not get.
    fn begin(&mut self) -> Call {
        let call = self.sync.next(self.now, &mut self.rng, 1, &mut self.local).unwrap();
        self.sync.emit(&mut Writer::new(&mut [0; 2048]), call, &us(), &mut self.local);
        call
    }

    fn end(&mut self, call: Call, error: &str) {
        self.sync.on_reply(self.now, &mut self.rng, 1, call, error, &mut self.local);
    }
}

#[test]
fn an_output_that_changes_while_the_status_is_sent_waits() {
    let mut node = Synced::new();
    node.report("a", Health::Passing, "1 litre");
    let call = node.begin();
    node.report("a", Health::Passing, "2 litres");
    node.end(call, "");
    node.run();
    assert!(node.server.calls.is_empty());
    (0..3).for_each(|slot| node.local.unschedule(slot));
    node.now = node.local.next_due();
    assert!((at(150)..=at(450)).contains(&node.now));
    assert_eq!(node.local.due_work(1, node.now), Some(Due::Synced));
    node.run();
    assert_eq!(node.server.checks["a"]["Output"], "2 litres");
}

#[test]
fn a_call_that_is_lost_is_repeated_after_the_others() {
    let mut node = Synced::new();
    node.report("a", Health::Passing, "");
    node.report("b", Health::Passing, "");
    node.begin();
    node.sync.on_failure(node.now, &mut node.rng, 1, &mut node.local);
    node.wait();
    node.run();
    let sent: Vec<_> = node.server.calls.iter().map(|(_, args)| &args["Checks"][0]["CheckID"]).collect();
    assert_eq!(sent, ["b", "a"]);
}

#[test]
fn changes_arrive_although_every_read_fails() {
    let mut node = Synced::new();
    node.server.errors.insert("NodeChecks", "too large".into());
    node.sync.on_command(node.now);
    node.report("a", Health::Passing, "");
    node.run();
    node.wait();
    node.run();
    assert_eq!(node.server.checks["a"]["Status"], "passing");
    assert_eq!(node.sync.problem(), Some(SyncProblem::Rejected));
}

#[test]
fn a_stale_read_does_not_cancel_a_change_or_a_removal() {
    let mut node = Synced::new();
    let old = json!({"HealthChecks": [node.server.checks["a"]]});
    node.server.canned.insert("NodeChecks", old);
    node.report("a", Health::Passing, "");
    node.run();
    node.report("a", Health::Critical, "");
    node.local.deregister_check("b").unwrap();
    node.sync.on_command(node.now);
    node.run();
    assert_eq!(node.server.checks["a"]["Status"], "critical");
    assert!(!node.server.checks.contains_key("b"));
}

#[test]
fn an_entry_that_is_rejected_all_the_time_does_not_delay_the_retry_of_another() {
    let mut node = Synced::new();
    node.server.errors.insert("Register", "failed inserting check".into());
    node.report("b", Health::Passing, "");
    for second in 0..=30 {
        node.now = at(second);
        node.report("a", [Health::Passing, Health::Warning][second as usize % 2], "");
        node.run();
    }
    assert!(node.server.calls.iter().filter(|(_, args)| args["Checks"][0]["CheckID"] == "b").count() >= 2);
}

#[test]
fn a_refusal_is_a_problem_although_the_check_has_changed_again() {
    for (error, problem) in [("Permission denied", SyncProblem::Denied), ("too large", SyncProblem::Rejected)] {
        let mut node = Synced::new();
        node.report("a", Health::Passing, "");
        let call = node.begin();
        node.report("a", Health::Warning, "");
        node.end(call, error);
        node.report("a", Health::Passing, "");
        assert_eq!(node.sync.next(node.now, &mut node.rng, 1, &mut node.local), None);
        assert_eq!(node.sync.problem(), Some(problem));
        node.run();
        assert_eq!(node.sync.problem(), None);
    }
}

#[test]
fn a_rejected_change_of_a_service_does_not_hold_back_its_check() {
    let mut node = Synced::new();
    node.local.register(node.now, &mut node.rng, &ServiceDef { tags: &["new"], ..web() }).unwrap();
    let call = node.begin();
    node.end(call, "too large");
    node.report(WEB, Health::Warning, "");
    node.run();
    assert_eq!(node.server.checks[WEB]["Status"], "warning");

    node.server.errors.insert("NodeServiceList", "No cluster leader".into());
    node.sync.on_command(node.now);
    node.report(WEB, Health::Critical, "");
    node.run();
    node.wait();
    node.run();
    assert_eq!(node.server.checks[WEB]["Status"], "critical", "also if the read fails");
}

#[test]
fn a_deleted_node_returns_with_its_metadata() {
    for changed in [WEB, "a"] {
        let mut node = Synced::new();
        let meta = core::mem::take(&mut node.server).node["Meta"].take();
        node.report(changed, Health::Warning, "");
        for _ in 0..10 {
            call(node.now, &mut node.sync, &mut node.local, &mut node.rng, &mut node.server);
            assert!(node.server.node.is_null() || node.server.node["Meta"] == meta, "{}", node.server.node);
        }
        assert_eq!(node.server.checks[changed]["Status"], "warning");
    }
}

#[test]
fn a_check_whose_service_is_denied_is_not_repeated_at_once() {
    let mut node = Synced::new();
    node.server.services.clear();
    node.local.register(node.now, &mut node.rng, &ServiceDef { token: "other", ..web() }).unwrap();
    let call = node.begin();
    node.end(call, "Permission denied");
    node.server.errors.insert("Register", "Permission denied".into());
    node.run();
    assert_eq!(node.server.take_methods(), ["NodeServiceList", "NodeChecks", "Register"]);
    node.server.errors.clear();
    node.report(WEB, Health::Warning, "");
    assert!(super::call(node.now, &mut node.sync, &mut node.local, &mut node.rng, &mut node.server));
    assert_eq!(node.sync.problem(), Some(SyncProblem::Denied), "a heartbeat may report it before the round ends");
    node.run();
    assert_eq!(node.server.take_methods(), ["Register"]);

    // Without its check, the service would count as healthy.
    node.sync.on_command(node.now);
    node.run();
    assert_eq!(node.server.take_methods(), ["NodeServiceList", "NodeChecks", "Register"]);
    assert_eq!(node.server.checks[WEB]["Status"], "warning");
}

#[test]
fn a_denial_because_of_a_deleted_node_is_repaired_at_once() {
    let mut node = Synced::new();
    node.server = Server::default();
    node.report(WEB, Health::Warning, "");
    let call = node.begin();
    node.end(call, "Permission denied");
    node.run();
    assert_eq!((&node.server.checks[WEB]["Status"], node.sync.problem()), (&json!("warning"), None));
}
