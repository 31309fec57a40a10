//! Tests that every method checks the rights of the request's token, and that lists only contain what the token may
//! read.

use std::sync::Arc;

use agent_base::config_entry::ConfigEntry;

use super::*;
use crate::fake_consensus::{self, Mine};

/// Creates two servers with the same store. Only the second one checks tokens. The store has one object of each kind
/// that belongs to `mine`, and one that does not.
async fn filled() -> (Rpc, Rpc) {
    let (everything, _) = fake_consensus::server();
    let guarded = fake_consensus::guarded_by(&everything, Arc::new(Mine));
    let (rpc, guarded) = (Rpc::new(everything), Rpc::new(guarded));
    for name in ["mine", "other"] {
        let service = NodeService { service: name.into(), tags: Some(vec!["t".into()]), ..<_>::default() };
        let check = HealthCheck { check_id: name.into(), service_id: name.into(), ..<_>::default() };
        let request = RegisterRequest {
            datacenter: "dc1".into(),
            node: name.into(),
            address: "10.0.0.1".into(),
            service: Some(service),
            check: Some(HealthCheck { status: PASSING.into(), ..check.clone() }),
            ..<_>::default()
        };
        let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
        // Change the check twice, so that there are changes to read.
        let check = HealthCheck { status: CRITICAL.into(), ..check };
        let changed = RegisterRequest { check: Some(check), ..request.clone() };
        for request in [changed, request] {
            let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
        }
        let _: bool = rpc.call("KVS.Apply", &set(&format!("{name}/a/b"), "x")).await.unwrap();
        let session = Session { node: name.into(), name: name.into(), ..<_>::default() };
        let request = SessionRequest { datacenter: "dc1".into(), op: "create".into(), session, ..<_>::default() };
        let _: String = rpc.call("Session.Apply", &request).await.unwrap();
        let query = PreparedQuery {
            name: name.into(),
            service: ServiceQuery { service: name.into(), ..<_>::default() },
            ..<_>::default()
        };
        let request = QueryRequest { datacenter: "dc1".into(), op: "create".into(), query, ..<_>::default() };
        let _: String = rpc.call("PreparedQuery.Apply", &request).await.unwrap();
        let _: bool = rpc.call("ConfigEntry.Apply", &entry("service-defaults", name, "")).await.unwrap();
    }
    (rpc, guarded)
}

fn entry(kind: &str, name: &str, token: &str) -> ConfigEntryRequest {
    let entry = ConfigEntry::named(kind, name);
    ConfigEntryRequest { datacenter: "dc1".into(), entry, token: token.into(), ..<_>::default() }
}

/// Returns arguments that work for all methods. Each method uses those that it needs.
fn args(name: &str, token: &str) -> serde_json::Value {
    serde_json::json!({
        "Datacenter": "dc1", "Token": token, "Node": name, "ServiceName": name, "State": "any", "Key": "", "Prefix": "",
        "Address": "10.0.0.1", "Name": name, "QueryIDOrName": name, "Query": {"Name": name, "Service": {"Service": name}},
        "Coord": {"Vec": [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], "Error": 1.0, "Adjustment": 0.0, "Height": 0.1},
        "Op": "create", "Kind": "service-defaults", "Session": {"Node": name}, "Operation": "list",
    })
}

/// Methods that list all objects of a kind.
const LISTS: &[&str] = &[
    "Catalog.ListNodes",
    "Catalog.ListServices",
    "Catalog.ServiceList",
    "ConfigEntry.List",
    "ConfigEntry.ListAll",
    "Coordinate.ListNodes",
    "Health.ChecksInState",
    "Internal.Listing",
    "Internal.NodeDump",
    "Internal.ServiceDump",
    "KVS.List",
    "KVS.ListKeys",
    "PreparedQuery.List",
    "Session.List",
];
/// Methods that read the objects with a given name.
const LOOKS: &[&str] = &[
    "Catalog.NodeServiceList",
    "Catalog.NodeServices",
    "Catalog.ServiceNodes",
    "Health.NodeChecks",
    "Health.ServiceChecks",
    "Health.ServiceNodes",
    "Internal.CheckTransitions",
    "Internal.NodeInfo",
    "PreparedQuery.Execute",
    "PreparedQuery.ExecuteRemote",
    "Session.NodeSessions",
];
/// Methods that return an error if the right is missing, not an empty answer.
const REFUSED: &[&str] = &[
    "Catalog.Deregister",
    "Catalog.GatewayServices",
    "Catalog.Register",
    "ConfigEntry.Get",
    "ConfigEntry.ResolveServiceConfig",
    "Coordinate.Node",
    "Coordinate.Update",
    "Internal.EventFire",
    "Internal.GatewayServiceDump",
    "Internal.KeyringOperation",
    "Operator.AutopilotGetConfiguration",
    "Operator.AutopilotSetConfiguration",
    "Operator.RaftGetConfiguration",
    "Operator.RaftRemovePeerByAddress",
    "Operator.RaftRemovePeerByID",
    "Operator.RaftTransferLeader",
    "Operator.ServerHealth",
    "Operator.Silence",
    "PreparedQuery.Apply",
    "PreparedQuery.Explain",
    "Session.Apply",
];
/// Methods that need other arguments. The tests below call them, or those of the mesh, the history, plots, remote boards
/// and watched hosts.
const OTHERS: &[&str] = &[
    "Board.Heartbeats",
    "Board.Poll",
    "Board.Request",
    "Board.Wake",
    "Catalog.EndLoss",
    "ConfigEntry.Apply",
    "ConfigEntry.Delete",
    "DiscoveryChain.Get",
    "Intention.Apply",
    "Intention.Check",
    "Intention.Get",
    "Intention.List",
    "Intention.Match",
    "Internal.Crashes",
    "Internal.History",
    "Internal.Plots",
    "Internal.Silences",
    "KVS.Apply",
    "KVS.Get",
    "PreparedQuery.Get",
    "Session.Get",
    "Session.Renew",
    "Txn.Apply",
    "Txn.Read",
    "Watch.Get",
    "Watch.Maintain",
    "Watch.Remove",
    "Watch.Set",
    "Watch.Try",
];
/// Methods that need no rights, or that always return nothing.
const OPEN: &[&str] = &[
    "ACL.ReplicationStatus",
    // It only returns Raft indexes.
    "Board.Late",
    "Catalog.ListDatacenters",
    "Coordinate.ListDatacenters",
    "FederationState.Get",
    "FederationState.List",
    "FederationState.ListMeshGateways",
    "Status.Leader",
    "Status.Peers",
    "Status.Member",
    "Status.Ping",
    "Status.RaftStats",
    "Status.Time",
    "Status.TokenIndex",
    // It only returns Raft indexes.
    "Watch.Unchecked",
];

/// A new method must be added to one of the lists. The test reads the source, because only that has all names.
#[test]
fn no_method_is_left_out() {
    let source = include_str!("../endpoint/mod.rs");
    let (_, arms) = source.split_once("match method {").unwrap();
    let (arms, _) = arms.split_once("_ => unsupported::refused").unwrap();
    let mut methods: Vec<&str> = arms.split('"').skip(1).step_by(2).filter(|text| text.contains('.')).collect();
    let mut listed = [LISTS, LOOKS, REFUSED, OTHERS, OPEN].concat();
    methods.sort_unstable();
    listed.sort_unstable();
    assert_eq!(methods, listed);
}

async fn ask(rpc: &Rpc, method: &'static str, name: &str, token: &str) -> Result<String, RpcError> {
    let reply: serde_json::Value = rpc.call(method, &args(name, token)).await?;
    Ok(reply.to_string())
}

#[tokio::test]
async fn lists_only_contain_what_the_token_may_read() {
    let (everything, guarded) = filled().await;
    for method in LISTS {
        let all = ask(&everything, method, "mine", "").await.unwrap();
        // No node has a coordinate yet.
        if *method != "Coordinate.ListNodes" {
            assert!(all.contains("mine") && all.contains("other"), "{method}: {all}");
        }
        let some = ask(&guarded, method, "mine", "mine").await.unwrap();
        assert!(some.contains("mine") == all.contains("mine") && !some.contains("other"), "{method}: {some}");
        let none = ask(&guarded, method, "mine", "").await.unwrap();
        assert!(!none.contains("mine") && !none.contains("other"), "{method}: {none}");
    }
    for method in LOOKS {
        for (name, token, sees) in [("mine", "mine", true), ("other", "mine", false), ("mine", "", false)] {
            let found = ask(&guarded, method, name, token).await.unwrap();
            // The answer to a query repeats the service's name.
            let found =
                found.replace(&format!(r#""Service":"{name}","#), "").replace(&format!(r#""Service":"{name}"}}"#), "}");
            assert_eq!(found.contains(name), sees, "{method} {name} {token:?}: {found}");
        }
    }
}

/// A folder is shown if the token can read a key in it.
#[tokio::test]
async fn folders_are_listed_by_the_keys_in_them() {
    let (_, guarded) = filled().await;
    let args = KeyListRequest { datacenter: "dc1".into(), separator: "n".into(), ..<_>::default() };
    let args = KeyListRequest { options: QueryOptions { token: "mine".into(), ..<_>::default() }, ..args };
    let reply: KeysReply = guarded.call("KVS.ListKeys", &args).await.unwrap();
    assert_eq!(serde_json::json!(reply.keys), serde_json::json!(["min"]), "the token may not read \"min\" itself");
}

#[tokio::test]
async fn calls_without_the_right_are_refused() {
    let (_, guarded) = filled().await;
    let refusal = async |method: &'static str, token: &str| {
        ask(&guarded, method, "other", token).await.map_err(|e| e.to_string())
    };
    for method in REFUSED {
        assert_eq!(refusal(method, "mine").await, Err("Permission denied".to_owned()), "{method}");
    }
    for method in [LISTS, LOOKS, REFUSED].concat() {
        assert_eq!(refusal(method, "stranger").await, Err("ACL not found".to_owned()), "{method}");
    }
    for (kind, name) in [("service-defaults", "other"), ("proxy-defaults", "global"), ("ingress-gateway", "mine")] {
        for method in ["ConfigEntry.Apply", "ConfigEntry.Delete"] {
            let refused = guarded.call::<_, serde_json::Value>(method, &entry(kind, name, "mine")).await.unwrap_err();
            assert_eq!(refused.to_string(), "Permission denied", "{method} {kind}");
        }
    }
    let mut write = set("other/a", "y");
    for op in ["set", "delete", "delete-tree", "cas", "lock", "unlock", "delete-cas"] {
        write.op = op.into();
        let refused = guarded.call::<_, bool>("KVS.Apply", &write).await.unwrap_err();
        assert_eq!(refused.to_string(), "Permission denied", "{op}");
    }
    let refused = guarded.call::<_, DirEntriesReply>("KVS.Get", &key("other/a/b")).await.unwrap_err();
    assert_eq!(refused.to_string(), "Permission denied");
    let snapshot = SnapshotRequest { datacenter: "dc1".into(), token: "mine".into(), ..<_>::default() };
    let refused = guarded.snapshot(snapshot, bytes::Bytes::new()).await.unwrap_err();
    assert_eq!(refused.to_string(), "Permission denied");
}

#[tokio::test]
async fn a_known_id_does_not_replace_the_right() {
    let (everything, guarded) = filled().await;
    let all = DcRequest { datacenter: "dc1".into(), ..<_>::default() };
    let sessions: SessionsReply = everything.call("Session.List", &all).await.unwrap();
    let queries: QueriesReply = everything.call("PreparedQuery.List", &all).await.unwrap();
    let (sessions, queries) = (sessions.sessions.unwrap(), queries.queries.unwrap());
    let refused = |why: &str| Err::<usize, _>(why.to_owned());
    for (name, token, [session, renewed, query]) in [
        ("mine", "mine", [Ok(1), Ok(1), Ok(1)]),
        ("other", "mine", [Ok(0), refused("Permission denied"), refused("Permission denied")]),
        ("mine", "stranger", ["ACL not found"; 3].map(refused)),
    ] {
        let options = QueryOptions { token: token.into(), ..<_>::default() };
        let session_id = sessions.iter().find(|session| session.name == name).unwrap().id.clone();
        let request = SessionSpecificRequest { session_id, options: options.clone(), ..<_>::default() };
        for (method, wanted) in [("Session.Get", session), ("Session.Renew", renewed)] {
            let reply = guarded.call::<_, SessionsReply>(method, &request).await;
            let found = reply.map(|reply| reply.sessions.unwrap().len()).map_err(|error| error.to_string());
            assert_eq!(found, wanted, "{method} {name} {token}");
        }
        let query_id = queries.iter().find(|query| query.name == name).unwrap().id.clone();
        let request = QuerySpecificRequest { query_id, options, ..<_>::default() };
        let reply = guarded.call::<_, QueriesReply>("PreparedQuery.Get", &request).await;
        let found = reply.map(|reply| reply.queries.unwrap().len()).map_err(|error| error.to_string());
        assert_eq!(found, query, "PreparedQuery.Get {name} {token}");
    }
    let session = sessions.into_iter().find(|session| session.name == "other").unwrap();
    let end = SessionRequest { op: "destroy".into(), session, token: "mine".into(), ..<_>::default() };
    let refused = guarded.call::<_, String>("Session.Apply", &end).await.unwrap_err();
    assert_eq!(refused.to_string(), "Permission denied");
}

#[tokio::test]
async fn a_redirect_needs_the_right_to_read_its_target() {
    let (_, guarded) = filled().await;
    for (target, wanted) in [("mine-2", Ok(())), ("other", Err("Permission denied".to_owned()))] {
        let redirect = serde_json::json!({"Kind": "service-resolver", "Name": "mine", "Redirect": {"Service": target}});
        let redirect = ConfigEntry::from_user(redirect).unwrap();
        let request = ConfigEntryRequest { entry: redirect, ..entry("", "", "mine") };
        let answer = guarded.call::<_, bool>("ConfigEntry.Apply", &request).await;
        assert_eq!(answer.map(drop).map_err(|error| error.to_string()), wanted, "{target}");
    }
}

#[tokio::test]
async fn transactions_need_the_rights_for_each_operation() {
    let (_, guarded) = filled().await;
    let op = |verb: &str, key: &str| TxnOp {
        kv: Some(TxnKvOp { verb: verb.into(), dir_ent: DirEntry { key: key.into(), ..<_>::default() } }),
        ..<_>::default()
    };
    let apply = |op: TxnOp| TxnRequest { datacenter: "dc1".into(), ops: Some(vec![op]), token: "mine".into() };
    let keys = |results: Option<Vec<TxnResult>>| -> Vec<String> {
        results.unwrap().into_iter().filter_map(|result| result.kv).map(|entry| entry.key.clone()).collect()
    };
    let reply: TxnReply = guarded.call("Txn.Apply", &apply(op("get-tree", ""))).await.unwrap();
    assert_eq!(keys(reply.results), ["mine/a/b"]);
    let reply: TxnReply = guarded.call("Txn.Apply", &apply(op("set", "other/x"))).await.unwrap();
    assert_eq!(reply.errors.unwrap()[0].what, "Permission denied");

    let read = |op: TxnOp, token: &str| TxnReadRequest {
        ops: Some(vec![op]),
        options: QueryOptions { token: token.into(), ..<_>::default() },
        ..<_>::default()
    };
    let reply: TxnReadReply = guarded.call("Txn.Read", &read(op("get-tree", ""), "mine")).await.unwrap();
    assert_eq!(keys(reply.results), ["mine/a/b"]);
    let reply: TxnReadReply = guarded.call("Txn.Read", &read(op("check-not-exists", "other/x"), "mine")).await.unwrap();
    assert_eq!(reply.errors.unwrap()[0].what, "Permission denied");
    let stranger = read(op("get-tree", ""), "stranger");
    let refused = guarded.call::<_, TxnReadReply>("Txn.Read", &stranger).await.unwrap_err();
    assert_eq!(refused.to_string(), "ACL not found");
}

/// Operations find services and checks by ID. The service name in a request may be wrong, so it must not decide which
/// rights are needed.
#[tokio::test]
async fn transactions_change_no_services_of_others() {
    let (rpc, guarded) = filled().await;
    // Register a service that the token may write, on a node that it may not write.
    let own = NodeService { id: "own".into(), service: "mine".into(), ..<_>::default() };
    let request = RegisterRequest {
        datacenter: "dc1".into(),
        node: "other".into(),
        address: "10.0.0.1".into(),
        service: Some(own),
        ..<_>::default()
    };
    let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
    let service = |verb: &str, id: &str, name: &str| TxnOp {
        service: Some(TxnServiceOp {
            verb: verb.into(),
            node: "other".into(),
            service: NodeService { id: id.into(), service: name.into(), ..<_>::default() },
        }),
        ..<_>::default()
    };
    let check = |verb: &str, id: &str, service_id: &str| {
        let check =
            HealthCheck { node: "other".into(), check_id: id.into(), service_id: service_id.into(), ..<_>::default() };
        TxnOp {
            check: Some(TxnCheckOp { verb: verb.into(), check: HealthCheck { status: PASSING.into(), ..check } }),
            ..<_>::default()
        }
    };
    let named = |mut op: TxnOp, service: &str| {
        op.check.as_mut().unwrap().check.service_name = service.into();
        op
    };
    for (op, is_allowed) in [
        // Without a service ID, this is a check of the node.
        (named(check("set", "new", ""), "mine"), false),
        (named(check("delete", "gone", "gone"), "mine"), true),
        (service("set", "other", "mine"), false),
        (service("delete", "other", "mine"), false),
        (service("delete", "other", ""), false),
        (service("set", "own", "other"), false),
        (service("set", "own", "mine"), true),
        (check("set", "new", ""), false),
        (check("set", "new", "other"), false),
        (check("set", "other", "own"), false),
        (check("delete", "other", "own"), false),
        (check("set", "new", "own"), true),
        (check("delete", "new", ""), true),
        (service("delete", "own", ""), true),
    ] {
        let request = TxnRequest { datacenter: "dc1".into(), ops: Some(vec![op.clone()]), token: "mine".into() };
        let reply: TxnReply = guarded.call("Txn.Apply", &request).await.unwrap();
        let errors: Vec<String> = reply.errors.into_iter().flatten().map(|error| error.what).collect();
        assert_eq!(errors, if is_allowed { vec![] } else { vec!["Permission denied".to_owned()] }, "{op:?}");
        let verb = op.service.as_ref().map(|op| &op.verb).or(op.check.as_ref().map(|op| &op.verb));
        let is_shown = is_allowed && verb.is_some_and(|verb| verb == "set");
        assert_eq!(reply.results.map_or(0, |all| all.len()), usize::from(is_shown), "{op:?}");
    }
}

/// What a client agent requests from a server without ACLs and without a service mesh.
#[tokio::test]
async fn disabled_features_answer_as_in_consul() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server);
    for (method, why) in [
        ("ACL.TokenRead", "ACL support disabled"),
        ("ACL.PolicyResolve", "ACL support disabled"),
        ("ACL.GetPolicy", "ACL not found"),
        ("ACL.Nope", "rpc: can't find method ACL.Nope"),
        ("ConnectCA.Roots", "Connect must be enabled in order to use this endpoint"),
        ("DiscoveryChain.Get", "Connect must be enabled in order to use this endpoint"),
        ("AutoEncrypt.Sign", "rpc: can't find service AutoEncrypt.Sign"),
    ] {
        assert_eq!(ask(&rpc, method, "a", "").await.unwrap_err().to_string(), why, "{method}");
    }
    for (method, part) in [
        ("Intention.List", r#""Intentions":[]"#),
        ("Intention.Check", r#"{"Allowed":true,"#),
        ("FederationState.Get", r#""State":null"#),
        ("FederationState.ListMeshGateways", r#""DatacenterNodes":{}"#),
        ("Internal.GatewayServiceDump", r#""Index":1"#),
        ("Intention.Match", r#""Matches":[]"#),
    ] {
        let reply = ask(&rpc, method, "a", "").await.unwrap();
        assert!(reply.contains(part), "{method}: {reply}");
    }
}

#[tokio::test]
async fn what_an_agent_has_observed_is_a_problem_if_the_token_may_read_the_node() {
    let (_, guarded) = filled().await;
    let page = async |list: &str, findings| {
        let observed = ["mine", "other"].map(|node| (node.to_owned(), format!("{node} is deaf"))).into();
        let options = QueryOptions { token: "mine".into(), ..<_>::default() };
        let request = ListingRequest { list: list.into(), findings, observed, options, ..<_>::default() };
        guarded.call::<_, ListingReply>("Internal.Listing", &request).await.unwrap().page
    };
    let own = r#"{"Kind":"gossip","Status":"warning","Node":"mine","Text":"mine is deaf"}"#;
    assert_eq!(page("", true).await, format!(r#"{{"Findings":[{own}],"Hidden":true,"Complete":true}}"#));
    let overview = page("overview", false).await;
    assert!(overview.contains("mine is deaf"), "{overview}");
    assert!(!overview.contains("other is deaf"), "{overview}");
}
