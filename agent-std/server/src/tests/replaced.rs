//! Tests that a write needs permission for what it replaces or deletes.

use serde_json::{Value, json};

use super::{
    acls::{MASTER, ask, closed, token},
    *,
};

const NAS_ID: &str = "11111111-1111-1111-1111-111111111111";
const DENIED: &str = "Permission denied";

/// Returns a server with the node `nas`, which has the services `db` and `thermo`, and the token of the board `oven`.
async fn site() -> (Rpc, Server, String) {
    let (rpc, server) = closed().await;
    for service in ["db", "thermo"] {
        let checks = json!([{"CheckID": service, "ServiceID": service, "Status": "passing"}, {"CheckID": "disk"}]);
        let node = json!({"Node": "nas", "ID": NAS_ID, "Address": "10.0.0.7", "Service": {"Service": service}, "Checks": checks});
        assert_eq!(ask(&rpc, "Catalog.Register", MASTER, node).await, json!({}));
    }
    let board = token(&rpc, "oven", r#"node "oven" { policy = "write" } service "thermo" { policy = "write" }"#).await;
    (rpc, server, board)
}

/// Returns the error of a transaction with one operation, or null.
async fn txn(rpc: &Rpc, token: &str, op: Value) -> Value {
    ask(rpc, "Txn.Apply", token, json!({"Ops": [op]})).await["Errors"][0]["What"].clone()
}

#[tokio::test]
async fn a_token_for_a_service_replaces_only_the_checks_of_that_service() {
    let (rpc, _, board) = site().await;
    for (id, is_allowed) in [
        ("serfHealth", false),
        ("_node_maintenance", false),
        ("_service_maintenance:db", false),
        ("_service_maintenance:later", false),
        ("db", false),
        ("disk", false),
        ("thermo", true),
        ("new", true),
        ("_service_maintenance:thermo", true),
    ] {
        let check = json!({"Node": "nas", "CheckID": id, "ServiceID": "thermo", "Status": "critical"});
        let registration = json!({"Node": "NAS", "SkipNodeUpdate": true, "Check": check});
        let registered = ask(&rpc, "Catalog.Register", &board, registration).await;
        assert_eq!(registered, if is_allowed { json!({}) } else { DENIED.into() }, "{id}");
        let error = txn(&rpc, &board, json!({"Check": {"Verb": "set", "Check": check}})).await;
        assert_eq!(error, if is_allowed { Value::Null } else { DENIED.into() }, "{id}");
        let removed = ask(&rpc, "Catalog.Deregister", &board, json!({"Node": "nas", "CheckID": id})).await;
        assert_eq!(removed == json!({}), is_allowed, "{id}: {removed}");
    }
}

#[tokio::test]
async fn a_check_belongs_to_the_present_name_of_its_service() {
    let (rpc, _, board) = site().await;
    let renamed = json!({"Node": "nas", "SkipNodeUpdate": true, "Service": {"ID": "thermo", "Service": "vault"}});
    assert_eq!(ask(&rpc, "Catalog.Register", MASTER, renamed).await, json!({}));
    assert_eq!(ask(&rpc, "Catalog.Deregister", &board, json!({"Node": "nas", "CheckID": "thermo"})).await, DENIED);
}

#[tokio::test]
async fn a_node_is_renamed_only_with_permission_for_both_names() {
    let (rpc, server, board) = site().await;
    let node = json!({"Node": "oven", "ID": NAS_ID, "Address": "10.0.0.9"});
    assert_eq!(ask(&rpc, "Catalog.Register", &board, node.clone()).await, DENIED);
    assert_eq!(txn(&rpc, &board, json!({"Node": {"Verb": "set", "Node": node}})).await, DENIED);
    assert!(server.store().state().node("nas").is_some());
    let both = token(&rpc, "both", r#"node "oven" { policy = "write" } node "nas" { policy = "write" }"#).await;
    assert_eq!(ask(&rpc, "Catalog.Register", &both, node).await, json!({}));
    assert_eq!(server.store().state().node_by_id(NAS_ID).unwrap().node.node, "oven");
}

#[tokio::test]
async fn a_recursive_delete_spares_the_keys_of_lictor() {
    let (rpc, server) = closed().await;
    let keys = token(&rpc, "keys", r#"key_prefix "" { policy = "write" }"#).await;
    let apply = async |token: &str, op: &str, key: &str| {
        ask(&rpc, "KVS.Apply", token, json!({"Op": op, "DirEnt": {"Key": key}})).await
    };
    // Only operations with a condition answer `true`.
    assert_eq!(apply(&keys, "delete-tree", "").await, false, "there is no such key yet");
    for key in ["app/a", "lictor/alerts", "lictor/devices/door"] {
        assert_eq!(apply(MASTER, "set", key).await, false);
    }
    for prefix in ["", "l", "lictor/", "lictor/a", "lictor/alerts"] {
        let in_txn = txn(&rpc, &keys, json!({"KV": {"Verb": "delete-tree", "DirEnt": {"Key": prefix}}})).await;
        assert_eq!(apply(&keys, "delete-tree", prefix).await, in_txn);
        assert!(
            in_txn.as_str().is_some_and(|why| why.starts_with(DENIED) && why.contains("operator:write")),
            "{prefix}"
        );
    }
    for verb in ["set", "cas", "delete", "delete-cas"] {
        assert_eq!(txn(&rpc, &keys, json!({"KV": {"Verb": verb, "DirEnt": {"Key": "lictor/alerts"}}})).await, DENIED);
    }
    assert_eq!(server.store().state().keys_below("").count(), 3);
    for (token, prefix) in [(keys.as_str(), "app/"), (&keys, "lictor/devices/"), (MASTER, "")] {
        assert_eq!(apply(token, "delete-tree", prefix).await, false, "{prefix}");
    }
    assert_eq!(server.store().state().keys_below("").count(), 0);
}

#[tokio::test]
async fn any_registration_of_a_board_moves_its_node_if_its_token_may_write_that() {
    let (rpc, server, board) = site().await;
    let of_service = token(&rpc, "thermo", r#"service "thermo" { policy = "write" }"#).await;
    let mut request = json!({
        "Node": "oven", "ID": NAS_ID.replace('1', "2"), "Address": "10.0.0.1", "TaggedAddresses": {},
        "NodeMeta": {"board": "pico-w"}, "Service": {"Service": "thermo"},
    });
    assert_eq!(ask(&rpc, "Catalog.Register", &board, request.clone()).await, json!({}));
    (request["Address"], request["NodeMeta"], request["SkipNodeUpdate"]) = ("10.0.0.2".into(), json!({}), true.into());
    for (token, address) in [(&of_service, "10.0.0.1"), (&board, "10.0.0.2")] {
        assert_eq!(ask(&rpc, "Catalog.Register", token, request.clone()).await, json!({}));
        let node = server.store().state().node("oven").unwrap().node.clone();
        assert_eq!(json!([node.address, node.meta]), json!([address, {"board": "pico-w"}]));
    }
}

#[tokio::test]
async fn only_a_token_that_may_write_a_lost_service_ends_its_loss() {
    let (rpc, server, board) = site().await;
    let reader = token(&rpc, "reader", r#"service "db" { policy = "read" }"#).await;
    ask(&rpc, "Catalog.Deregister", MASTER, json!({"Node": "nas", "ServiceID": "db", "Reason": "critical"})).await;
    let end = async |token: &str, node: &str| {
        ask(&rpc, "Catalog.EndLoss", token, json!({"Node": node, "ServiceID": "DB"})).await
    };
    assert_eq!([end(&board, "").await, end(&reader, "").await, end(MASTER, "oven").await], ["", DENIED, ""]);
    // A board may remove anything from its own node.
    ask(&rpc, "Catalog.Deregister", &board, json!({"Node": "oven", "ServiceID": "db", "Reason": "requested"})).await;
    assert!(server.store().state().history().loss("db").is_some());
    assert_eq!(end(MASTER, "").await, "db");
    assert!(server.store().state().history().loss("db").is_none());
}
