//! The metadata that comes with an agent's services, and who sees a node without it.

use super::*;

const ID: &str = "6f1e2d3c-0000-4000-8000-000000000001";

async fn token_with_role(rpc: &Rpc, policy: &str, role: &str) -> String {
    ask(rpc, "ACL.RoleSet", MASTER, json!({"Role": {"Name": role}})).await;
    let wanted = json!({"ACLToken": {"Policies": [{"Name": policy}], "Roles": [{"Name": role}]}, "Create": true});
    ask(rpc, "ACL.TokenSet", MASTER, wanted).await["SecretID"].as_str().unwrap().to_owned()
}

fn create_index(server: &Server) -> u64 {
    server.store().state().node("n1").unwrap().node.create_index
}

#[tokio::test]
async fn no_other_site_sees_a_service_that_arrives_before_the_metadata_of_its_node() {
    let (rpc, server) = closed().await;
    token(&rpc, "reader", r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#).await;
    let of_service = token(&rpc, "mqtt", r#"service "mqtt" { policy = "write" }"#).await;
    let acme = token_with_role(&rpc, "reader", "lictor-site-acme").await;
    let rival = token_with_role(&rpc, "reader", "lictor-site-rival").await;
    let finds = async |token: &str| {
        let reply = ask(&rpc, "Health.ServiceNodes", token, json!({"ServiceName": "mqtt"})).await;
        reply["Nodes"].as_array().is_some_and(|nodes| !nodes.is_empty())
    };
    let node = json!({"Node": "n1", "ID": ID, "Address": "10.0.0.1", "SkipNodeUpdate": true});
    let mut by_leader = node.clone();
    by_leader["Check"] = json!({"CheckID": "serfHealth", "Name": "alive", "Status": "passing"});
    assert_eq!(ask(&rpc, "Catalog.Register", MASTER, by_leader).await, json!({}));

    // Only a token that may write the node fills it in, and only once.
    for (token, claimed, stored) in [(&*of_service, "acme", ""), (MASTER, "acme", "acme"), (MASTER, "rival", "acme")] {
        let mut by_agent = node.clone();
        by_agent["NodeMeta"] = json!({"site": claimed});
        by_agent["Checks"] = json!([]);
        by_agent["Service"] = json!({"Service": "mqtt"});
        let reply = ask(&rpc, "Catalog.Register", token, by_agent).await;
        assert_eq!(reply, json!({"Index": create_index(&server)}));
        assert_eq!(server.store().state().node("n1").unwrap().site(), stored);
        assert_eq!((finds(&acme).await, finds(&rival).await), (stored == "acme", false));
    }
}

#[tokio::test]
async fn a_service_of_a_machine_may_have_the_token_of_a_board() {
    let (rpc, server) = closed().await;
    token(&rpc, "mqtt", r#"service "mqtt" { policy = "write" } node "n1" { policy = "write" }"#).await;
    let of_board = token_with_role(&rpc, "mqtt", "lictor-board").await;
    let meta = json!({"consul-network-segment": "", "site": "acme"});
    let mut request = json!({"Node": "n1", "ID": ID, "Address": "10.0.0.1", "SkipNodeUpdate": true, "NodeMeta": meta});
    request["Checks"] = json!([]);
    request["Service"] = json!({"Service": "mqtt"});
    let too_early = ask(&rpc, "Catalog.Register", &of_board, request.clone()).await;
    assert_eq!(too_early, "Permission denied", "the node would lack its site");
    request["Token"] = MASTER.into();
    // Callers that expect an empty reply can read the one for agents.
    let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
    let first = create_index(&server);
    assert_eq!(ask(&rpc, "Catalog.Register", &of_board, request.clone()).await, json!({"Index": first}));
    assert_eq!(server.store().state().node("n1").unwrap().site(), "acme");

    // A board's write is proposed by another task, so this deletion comes between its checks and its commit.
    let (reply, _) = tokio::join!(
        ask(&rpc, "Catalog.Register", &of_board, request),
        ask(&rpc, "Catalog.Deregister", MASTER, json!({"Node": "n1"})),
    );
    assert!(create_index(&server) > first);
    assert_eq!(reply, json!({"Index": create_index(&server)}));
    assert_eq!(server.store().state().node("n1").unwrap().site(), "acme");
}
