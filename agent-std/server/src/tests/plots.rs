//! Tests when a server takes samples of readings, and who may read its plots.

use agent_base::os::uptime;
use serde_json::{Value, json};

use super::*;
use crate::fake_consensus::Mine;

async fn register(rpc: &Rpc, mut request: Value) {
    (request["Datacenter"], request["Address"]) = (json!("dc1"), json!("10.0.0.1"));
    let request: RegisterRequest = serde_json::from_value(request).unwrap();
    let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
}

/// Registers a check of a board. Its ID is the name of its service.
async fn report(rpc: &Rpc, node: &str, service: &str, output: &str) {
    let check = json!({"CheckID": service, "ServiceID": service, "Status": "passing", "Output": output});
    let (meta, service) = (json!({"board": "pico-w"}), json!({"Service": service}));
    register(rpc, json!({"Node": node, "NodeMeta": meta, "Service": service, "Check": check})).await;
}

/// Returns the title, the present value and the known points of each plot of a node.
async fn plots(rpc: &Rpc, node: &str, token: &str) -> Value {
    let options = QueryOptions { token: token.into(), allow_stale: true, ..<_>::default() };
    let request = NodeRequest { datacenter: "dc1".into(), node: node.into(), options };
    let reply: ListingReply = rpc.call("Internal.Plots", &request).await.unwrap();
    let page: Value = serde_json::from_str(&reply.page).unwrap();
    let Some(plots) = page["Plots"].as_array() else { return page };
    let points = |plot: &Value| plot["Points"].as_array().unwrap().iter().filter_map(Value::as_f64).collect::<Vec<_>>();
    plots.iter().map(|plot| json!([plot["Title"], plot["Value"], points(plot)])).collect()
}

#[tokio::test(start_paused = true)]
async fn a_follower_takes_samples_unless_it_is_cut_off() {
    let (server, consensus) = fake_consensus::server();
    let rpc = Rpc::new(server.clone());
    report(&rpc, "oven", "air", "21.5 °C").await;
    let index = server.store().state().catalog_index();
    let follow = |seconds| {
        consensus
            .view
            .send_modify(|view| (view.is_leader, view.last_contact) = (false, Some(Duration::from_secs(seconds))));
    };
    let mut sampler = std::pin::pin!(crate::plots::run(server.clone()));

    follow(60);
    timeout(Duration::from_secs(150), &mut sampler).await.unwrap_err();
    assert_eq!(plots(&rpc, "oven", "").await, json!([]));
    follow(0);
    assert_eq!(plots(&rpc, "oven", "").await, json!([["air", 21.5, []]]));
    timeout(Duration::from_secs(60), &mut sampler).await.unwrap_err();
    assert_eq!(plots(&rpc, "OVEN", "").await, json!([["air", 21.5, [21.5]]]));
    follow(60);
    assert_eq!(plots(&rpc, "oven", "").await, json!([["air", null, [21.5]]]));
    assert_eq!(server.store().state().catalog_index(), index);
}

#[tokio::test]
async fn plots_need_the_rights_of_their_checks() {
    let (server, _) = fake_consensus::server();
    let guarded = fake_consensus::guarded_by(&server, Arc::new(Mine));
    let (rpc, reader) = (Rpc::new(server), Rpc::new(guarded.clone()));
    for (node, service) in [("mine", "mine"), ("mine", "other"), ("other", "mine")] {
        report(&rpc, node, service, "7").await;
    }
    guarded.shared.sample_readings(uptime()).await;
    assert_eq!(plots(&reader, "mine", "mine").await, json!([["mine", 7.0, [7.0]]]));
    for (node, token) in [("other", "mine"), ("mine", ""), ("mine-2", "mine")] {
        assert_eq!(plots(&reader, node, token).await, Value::Null, "{node} {token:?}");
    }
}

#[tokio::test]
async fn the_readings_of_a_device_depend_on_the_gateways() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server.clone());
    let check = json!({"CheckID": "device", "Status": "warning", "Output": "battery=7"});
    register(&rpc, json!({"Node": "door", "NodeMeta": {"device": "udp", "gateway": "gone"}, "Check": check})).await;
    server.shared.sample_readings(uptime()).await;
    assert_eq!(plots(&rpc, "door", "").await, json!([]));
    register(&rpc, json!({"Node": "other", "Service": {"Service": "device-gateway"}})).await;
    server.shared.sample_readings(uptime()).await;
    assert_eq!(plots(&rpc, "door", "").await, json!([["battery", 7.0, [7.0]]]));
}
