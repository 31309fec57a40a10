//! Tests that the new outputs of boards share Raft writes, and that nothing else waits for them.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use agent_rpc::authorizer::{Authorizer, Tokens};
use agent_store::state::command::Command;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::*;

fn registration(node: &str, status: &str, output: &str) -> Value {
    let check = json!({"CheckID": "air", "ServiceID": "thermo", "Status": status, "Output": output});
    let service = json!({"ID": "thermo", "Service": "thermo"});
    json!({"Datacenter": "dc1", "Node": node, "Address": "10.0.0.1", "Service": service, "Check": check, "FromBoard": true})
}

/// Returns how long the reply has taken.
async fn register(rpc: &Rpc, request: Value) -> Duration {
    let (request, began): (RegisterRequest, _) = (serde_json::from_value(request).unwrap(), Instant::now());
    let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
    began.elapsed()
}

/// Returns the output that the store has right after the reply.
async fn report(server: &Server, node: &str, output: &str) -> String {
    register(&Rpc::new(server.clone()), registration(node, "passing", output)).await;
    server.store().state().node(node).unwrap().checks.get("air").unwrap().to_model().output
}

#[tokio::test(start_paused = true)]
async fn the_outputs_of_a_second_share_one_write() {
    let (server, consensus) = fake_consensus::server();
    for node in ["a", "b", "c"] {
        report(&server, node, "0").await;
    }
    let (began, index) = (Instant::now(), consensus.index.load(Relaxed));
    assert_eq!((report(&server, "a", "1").await.as_str(), began.elapsed()), ("1", Duration::ZERO));
    let stored = tokio::join!(report(&server, "a", "2"), report(&server, "b", "3"), report(&server, "c", "4"));
    assert_eq!(stored, ("2".into(), "3".into(), "4".into()));
    assert_eq!((consensus.index.load(Relaxed) - index, began.elapsed().as_secs()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn other_changes_do_not_wait() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server.clone());
    for output in ["0", "1"] {
        report(&server, "a", output).await;
    }
    let mut request = registration("a", "passing", "");
    let changes = [("/Check/Status", "warning"), ("/Address", "10.0.0.2"), ("/Service/Service", "other")];
    for (field, value) in changes.into_iter().chain([("/Check/CheckID", "new")]) {
        *request.pointer_mut(field).unwrap() = json!(value);
        request["Check"]["Output"] = json!(value);
        assert_eq!(register(&rpc, request.clone()).await, Duration::ZERO, "{field}");
    }
    for output in ["", "the first output"] {
        assert_eq!(register(&rpc, registration("b", "critical", output)).await, Duration::ZERO, "{output}");
    }
}

/// One token, which may do everything until it is deleted.
#[derive(Default)]
struct Deletable(AtomicBool);

impl Tokens for Deletable {
    fn authorizer(&self, _: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        if self.0.load(Relaxed) { Err(RpcError::endpoint("ACL not found")) } else { Ok(Arc::new(AllowAll)) }
    }
}

#[tokio::test(start_paused = true)]
async fn a_board_that_is_removed_meanwhile_stays_out_and_costs_the_others_nothing() {
    let ((open, consensus), token) = (fake_consensus::server(), Arc::new(Deletable::default()));
    let server = fake_consensus::guarded_by(&open, token.clone());
    for (node, output) in [("a", "0"), ("b", "0"), ("c", "0"), ("a", "1")] {
        report(&server, node, output).await;
    }
    let (rpc, index) = (Rpc::new(server.clone()), consensus.index.load(Relaxed));
    let is_refused = async |output| {
        let request: RegisterRequest = serde_json::from_value(registration("a", "passing", output)).unwrap();
        let reply: Result<Empty, _> = rpc.call("Catalog.Register", &request).await;
        reply.is_err()
    };
    let remove = async {
        sleep(Duration::from_millis(500)).await;
        token.0.store(true, Relaxed);
        let request = DeregisterRequest { node: "a".into(), ..<_>::default() };
        server.propose(Command::Deregister(request)).await.unwrap();
    };
    // The second call of the board waits for its turn.
    let (first, second, b, c, ()) =
        tokio::join!(is_refused("2"), is_refused("3"), report(&server, "b", "4"), report(&server, "c", "5"), remove);
    assert!(first && second && server.store().state().node("a").is_none());
    assert_eq!((b.as_str(), c.as_str(), consensus.index.load(Relaxed) - index), ("4", "5", 2));
}
