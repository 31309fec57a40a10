//! Tests that the new outputs of boards share Raft writes, and that nothing else waits for them.

use std::sync::atomic::Ordering::Relaxed;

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

#[tokio::test(start_paused = true)]
async fn a_check_that_is_deleted_meanwhile_costs_no_other_output() {
    let (server, _) = fake_consensus::server();
    for (node, output) in [("a", "0"), ("b", "0"), ("a", "1")] {
        report(&server, node, output).await;
    }
    let delete = async {
        sleep(Duration::from_millis(500)).await;
        let request = DeregisterRequest { node: "a".into(), check_id: "air".into(), ..<_>::default() };
        server.propose(Command::Deregister(request)).await.unwrap();
    };
    let (a, b, ()) = tokio::join!(report(&server, "a", "2"), report(&server, "b", "3"), delete);
    assert_eq!([a, b], ["2", "3"]);
}
