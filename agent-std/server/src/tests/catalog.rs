//! Tests of registrations, and of reads of the catalog.

use agent_store::{consensus::Consensus as _, state::command};
use serde_json::{Value, json};

use super::*;
use crate::fake_consensus;

#[tokio::test]
async fn services_are_found_by_their_address_alone() {
    let bench = Bench::start().await;
    for (node, address) in [("a", "10.9.9.9"), ("b", ""), ("c", "10.9.9.8")] {
        let service = NodeService { service: format!("s-{node}"), address: address.into(), ..<_>::default() };
        let request =
            RegisterRequest { node: node.into(), address: "10.0.0.1".into(), service: Some(service), ..<_>::default() };
        bench.local().call::<_, Empty>("Catalog.Register", &request).await.unwrap();
    }
    let find = ServiceRequest { service_address: "10.9.9.9".into(), ..<_>::default() };
    let reply: ServiceNodesReply = bench.local().call("Catalog.ServiceNodes", &find).await.unwrap();
    let names: Vec<_> = reply.service_nodes.unwrap().into_iter().map(|found| found.service_name).collect();
    assert_eq!(names, ["s-a"]);
    let nothing = bench.local().call::<_, ServiceNodesReply>("Catalog.ServiceNodes", &ServiceRequest::default()).await;
    assert_eq!(nothing.unwrap_err().to_string(), "Must provide service name");
}

#[tokio::test]
async fn answers_for_dns_have_the_worst_status_instead_of_checks_and_tags() {
    let rpc = Rpc::new(fake_consensus::server().0);
    let check = |id: &str, service: &str, status: &str| HealthCheck {
        check_id: id.into(),
        service_id: service.into(),
        status: status.into(),
        output: "a long text".into(),
        ..<_>::default()
    };
    let other = NodeService { service: "db".into(), ..<_>::default() };
    for (node, checks) in [
        ("n1", vec![check("a", "web", PASSING), check("b", "db", CRITICAL)]),
        ("n2", vec![check("a", "", WARNING), check("b", "web", PASSING)]),
        ("n3", vec![check("a", "", WARNING), check("b", "web", CRITICAL), check("c", "web", WARNING)]),
    ] {
        let first = RegisterRequest { service: Some(other.clone()), ..web(node, "") };
        for request in [first, RegisterRequest { checks: Some(checks), ..web(node, "v1") }] {
            let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
        }
    }
    let statuses = |nodes: Option<Vec<CheckServiceNode>>| {
        let mut nodes = nodes.unwrap();
        nodes.sort_by_key(|instance| instance.node.node.clone());
        assert!(nodes.iter().all(|instance| instance.service.tags.is_none()));
        Vec::from_iter(nodes.into_iter().map(|instance| instance.checks.unwrap()))
    };
    let wanted =
        [PASSING, WARNING, CRITICAL].map(|status| vec![HealthCheck { status: status.into(), ..<_>::default() }]);
    let request = ServiceRequest { brief: true, ..service("web") };
    let reply: CheckServiceNodesReply = rpc.call("Health.ServiceNodes", &request).await.unwrap();
    assert_eq!(statuses(reply.nodes), wanted);
    let query = PreparedQuery { service: ServiceQuery { service: "web".into(), ..<_>::default() }, ..<_>::default() };
    let request = QueryExecuteRemoteRequest { query, brief: true, ..<_>::default() };
    let reply: QueryExecuteReply = rpc.call("PreparedQuery.ExecuteRemote", &request).await.unwrap();
    assert_eq!(statuses(reply.nodes), wanted[..2]);
}

#[tokio::test]
async fn look_ups_with_thousands_of_tags_find_the_right_instances() {
    let rpc = Rpc::new(fake_consensus::server().0);
    let tags = |form: fn(usize) -> String| Vec::from_iter((0..5000).map(form));
    let mut request = web("n1", "");
    request.service.as_mut().unwrap().tags = Some(tags(|n| format!("{}{n}", ["a", "B", "_"][n % 3])));
    let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
    let all = tags(|n| format!("{}{n}", ["A", "b", "_"][n % 3]));
    let with = |tags: &[String], last: &str| [tags, &[last.to_owned()]].concat();
    for (tags, count) in [(with(&all, "a0"), 1), (with(&all, "a1"), 0)] {
        let request = ServiceRequest { service_tags: Some(tags), tag_filter: true, ..service("web") };
        let reply: ServiceNodesReply = rpc.call("Catalog.ServiceNodes", &request).await.unwrap();
        assert_eq!(reply.service_nodes.unwrap().len(), count);
    }
    let others = tags(|n| format!("!c{n}"));
    for (tags, count) in [(with(&all, "!a1"), 1), (with(&all, "a1"), 0), (with(&others, "!b1"), 0)] {
        let service = ServiceQuery { service: "web".into(), tags: Some(tags), ..<_>::default() };
        let request =
            QueryExecuteRemoteRequest { query: PreparedQuery { service, ..<_>::default() }, ..<_>::default() };
        let reply: QueryExecuteReply = rpc.call("PreparedQuery.ExecuteRemote", &request).await.unwrap();
        assert_eq!(reply.nodes.unwrap().len(), count);
    }
}

#[tokio::test]
async fn no_gateway_serves_a_service() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server);
    let _: Empty = rpc.call("Catalog.Register", &web("n1", "v1")).await.unwrap();
    let request = ServiceRequest { ingress: true, ..service("web") };
    let reply: CheckServiceNodesReply = rpc.call("Health.ServiceNodes", &request).await.unwrap();
    assert_eq!(reply.nodes, Some(vec![]));
}

#[tokio::test]
async fn queries_for_the_mesh_return_proxies() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server);
    let proxy = Proxy { destination_service_name: "web".into(), ..<_>::default() };
    let sidecar =
        NodeService { kind: "connect-proxy".into(), service: "sidecar".into(), port: 1, proxy, ..<_>::default() };
    for request in [web("n1", "v1"), RegisterRequest { service: Some(sidecar), ..web("n1", "") }] {
        let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
    }
    for (by_query, by_request, wanted) in [(false, false, "web"), (true, false, "sidecar"), (false, true, "sidecar")] {
        let service = ServiceQuery { service: "web".into(), connect: by_query, ..<_>::default() };
        let query = PreparedQuery { service, ..<_>::default() };
        let request = QueryExecuteRemoteRequest { query, connect: by_request, ..<_>::default() };
        let reply: QueryExecuteReply = rpc.call("PreparedQuery.ExecuteRemote", &request).await.unwrap();
        let names: Vec<_> = reply.nodes.unwrap().into_iter().map(|found| found.service.service).collect();
        assert_eq!(names, [wanted]);
    }
    let nameless = QueryExecuteRemoteRequest { connect: true, ..<_>::default() };
    let reply: QueryExecuteReply = rpc.call("PreparedQuery.ExecuteRemote", &nameless).await.unwrap();
    assert_eq!(reply.nodes, Some(vec![]));
}

#[tokio::test]
async fn a_proxy_must_be_valid_and_needs_the_right_to_its_destination() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(fake_consensus::guarded_by(&server, std::sync::Arc::new(fake_consensus::Mine)));
    let upstreams = |upstream| Some(vec![upstream]);
    for (destination, upstreams, why) in [
        ("mine", upstreams(serde_json::json!({"destination_name": "db", "local_bind_port": 1})), None),
        ("other", None, Some("Permission denied")),
        ("", None, Some("Proxy.DestinationServiceName must be non-empty")),
        ("mine", upstreams(serde_json::json!({"DestinationName": "db"})), Some("local bind port cannot be zero")),
    ] {
        let proxy = Proxy { destination_service_name: destination.into(), upstreams, ..<_>::default() };
        let service =
            NodeService { kind: CONNECT_PROXY.into(), service: "mine-proxy".into(), port: 1, proxy, ..<_>::default() };
        let request = RegisterRequest { service: Some(service.clone()), token: "mine".into(), ..web("mine", "") };
        let registered = rpc.call::<_, Empty>("Catalog.Register", &request).await.err().map(|error| error.to_string());
        let op = serde_json::json!({"Service": {"Verb": "set", "Node": "mine", "Service": service}});
        let request = serde_json::json!({"Datacenter": "dc1", "Token": "mine", "Ops": [op]});
        let done: TxnReply = rpc.call("Txn.Apply", &request).await.unwrap();
        for error in [registered, done.errors.unwrap_or_default().pop().map(|error| error.what)] {
            assert_eq!(error.is_some(), why.is_some(), "{destination}: {error:?}");
            assert!(error.unwrap_or_default().contains(why.unwrap_or_default()), "{why:?}");
        }
    }
}

#[tokio::test]
async fn malformed_registrations_are_refused() {
    let bench = Bench::start().await;
    let node = || RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..<_>::default() };
    let service = |service: NodeService| RegisterRequest { service: Some(service), ..node() };
    let check = |id: &str| HealthCheck { check_id: id.into(), ..<_>::default() };
    let web = || NodeService { service: "web".into(), ..<_>::default() };
    let deep = |levels| service(NodeService { proxy: Proxy::nested(levels), ..web() });
    let sidecar_service = Proxy::nested(33).config.and_then(|mut config| config.remove("a"));
    let connect = Connect { sidecar_service, ..<_>::default() };
    let meta = Some(Map::from([("k".to_owned(), "v".repeat(64 << 10))]));
    let begin = "v".repeat(64);
    let long = format!("Couldn't load metadata pair ('k', '{begin}…'): Value is too long (limit: 512 characters)");
    for (request, why) in [
        (
            RegisterRequest { node: "a\nb".into(), ..node() },
            "node name \"a\\nb\" has control characters: leave them out",
        ),
        (RegisterRequest { node: "n".repeat(1025), ..node() }, "node name has 1025 bytes: use at most 1024"),
        (RegisterRequest { node_meta: meta.clone(), ..node() }, "node metadata has 65537 bytes: use at most 65536"),
        (service(NodeService { service: "s\0".into(), ..<_>::default() }), {
            "service name \"s\\0\" has control characters: leave them out"
        }),
        (service(NodeService { service: "s".into(), meta, ..<_>::default() }), { &long }),
        (RegisterRequest { check: Some(check("c")), checks: Some(vec![check("c")]), ..node() }, {
            "check ID \"c\" is in the registration twice: give each an ID of its own"
        }),
        (RegisterRequest { id: "x".into(), ..node() }, "Bad node ID: uuid string is wrong length"),
        (deep(33), "Proxy.Config has more than 32 levels: use fewer"),
        (service(NodeService { connect, ..web() }), "Connect has more than 32 levels: use fewer"),
    ] {
        let error = bench.local().call::<_, Empty>("Catalog.Register", &request).await.unwrap_err();
        assert_eq!(error.to_string(), why);
    }
    // Transactions refuse them too.
    let (odd, verb) = (|| "a\nb".to_owned(), || "set".to_owned());
    let named_oddly = Some(TxnNodeOp { verb: verb(), node: Node { node: odd(), ..<_>::default() } });
    let unwanted =
        Some(TxnServiceOp { verb: verb(), node: "n".into(), service: NodeService { service: odd(), ..web() } });
    let named = Some(TxnCheckOp { verb: verb(), check: HealthCheck { node: odd(), ..check("c") } });
    for (op, what) in [
        (TxnOp { node: named_oddly, ..<_>::default() }, "node"),
        (TxnOp { service: unwanted, ..<_>::default() }, "service"),
        (TxnOp { check: named, ..<_>::default() }, "node"),
    ] {
        let request = TxnRequest { datacenter: "dc1".into(), ops: Some(vec![op]), ..<_>::default() };
        let reply: TxnReply = bench.local().call("Txn.Apply", &request).await.unwrap();
        let why = format!("{what} name \"a\\nb\" has control characters: leave them out");
        assert_eq!(reply.errors.unwrap()[0].what, why);
    }
    assert_eq!(bench.server.store().state().nodes().count(), 0);
    // Unusual names are accepted, because users may need them.
    let odd =
        RegisterRequest { node: "Näme mit / und \"".into(), checks: Some(vec![check("a"), check("b")]), ..node() };
    bench.local().call::<_, Empty>("Catalog.Register", &odd).await.unwrap();
    bench.local().call::<_, Empty>("Catalog.Register", &deep(32)).await.unwrap();
}

/// Agents of later versions register a service again whenever the servers do not return everything that they sent.
#[tokio::test]
async fn fields_of_later_versions_are_returned() {
    let bench = Bench::start().await;
    let ports = json!([{"Name": "admin", "Port": 9000}, {"Name": "http", "Port": 8080, "Default": true}]);
    let service = json!({
        "ID": "web", "Service": "web", "Port": 0, "Ports": ports, "SocketPath": "/run/web", "PeerName": "",
        "Locality": {"Region": "eu", "Zone": "a"}, "Proxy": {"Mode": "transparent", "TransparentProxy": {}},
        "Connect": {"PeerMeta": {"SNI": ["x"]}},
    });
    let request = json!({"Datacenter": "dc1", "Node": "n1", "Address": "10.0.0.1", "Service": service});
    let read = json!({"Datacenter": "dc1", "Node": "n1", "ServiceName": "web"});
    let mut index = None;
    for _ in 0..2 {
        let _: Empty = bench.client().call("Catalog.Register", &request).await.unwrap();
        let services: Value = bench.client().call("Catalog.NodeServiceList", &read).await.unwrap();
        let found = &services["NodeServices"]["Services"][0];
        assert_eq!((&found["Port"], &found["Ports"], &found["SocketPath"]), (&json!(8080), &ports, &json!("/run/web")));
        assert_eq!((&found["Locality"]["Zone"], &found["Proxy"]["Mode"]), (&json!("a"), &json!("transparent")));
        assert_eq!((&found["Connect"]["PeerMeta"]["SNI"][0], found.get("PeerName")), (&json!("x"), None));
        let index = index.get_or_insert(found["ModifyIndex"].clone());
        assert_eq!(found["ModifyIndex"], *index, "the second registration changes nothing");
    }
    let health: Value = bench.client().call("Health.ServiceNodes", &read).await.unwrap();
    assert_eq!(health["Nodes"][0]["Service"]["Port"], 8080);
    let flat: Value = bench.client().call("Catalog.ServiceNodes", &read).await.unwrap();
    let found = &flat["ServiceNodes"][0];
    assert_eq!((&found["ServicePort"], &found["ServicePorts"]), (&json!(8080), &ports));
    assert_eq!(found["ServiceSocketPath"], "/run/web");
}

/// Earlier versions accepted such services, up to the nesting depth that the log allows.
#[tokio::test]
async fn deep_services_that_are_stored_are_shown() {
    let bench = Bench::start().await;
    let service = NodeService { id: "web".into(), proxy: Proxy::nested(61), ..web("n1", "").service.unwrap() };
    let stored = command::registration(&RegisterRequest { service: Some(service), ..web("n1", "") }).unwrap();
    bench.consensus.propose(stored).await.unwrap();
    let request = serde_json::json!({"Datacenter": "dc1", "Node": "n1", "ServiceName": "web"});
    for method in ["Health.ServiceNodes", "Catalog.ServiceNodes", "Catalog.NodeServiceList", "Internal.NodeDump"] {
        let reply: Result<serde_json::Value, _> = bench.client().call(method, &request).await;
        assert!(reply.is_ok(), "{method} {reply:?}");
    }
}

/// Released agents only know this text as a reason to try again.
#[tokio::test]
async fn a_write_that_raft_cannot_confirm_says_that_there_is_no_leader() {
    use std::sync::atomic::Ordering::Relaxed;
    let bench = Bench::start().await;
    for (fault, cause) in [(&bench.consensus.busy, "raft is busy"), (&bench.consensus.seconds, "timed out")] {
        fault.store(1000, Relaxed);
        for method in ["Catalog.Register", "Catalog.Deregister"] {
            let request = serde_json::json!({"Node": "n1", "Address": "10.0.0.1"});
            let reply: Result<Empty, _> = bench.local().call(method, &request).await;
            let error = reply.unwrap_err().to_string();
            assert!(error.starts_with("No cluster leader") && error.contains(cause), "{method}: {error}");
        }
        fault.store(0, Relaxed);
    }
}

#[tokio::test]
async fn a_write_that_a_later_one_of_the_same_run_has_overtaken_is_refused() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server.clone());
    let write = async |method, run: u64, count: u64, status: &str| {
        let args = json!({
            "Node": "app", "Address": "10.0.0.2", "CheckID": "uplink", "Sequence": run << 32 | count,
            "Check": {"CheckID": "uplink", "Status": status},
        });
        let is_taken = rpc.call::<_, Value>(method, &args).await.is_ok();
        let state = server.store().state();
        (is_taken, state.node("app").unwrap().checks.get("uplink").unwrap().status().to_owned())
    };
    for (method, run, count, status, is_taken, stored) in [
        ("Catalog.Register", 7, 1, WARNING, true, WARNING),
        ("Catalog.Register", 7, 4, PASSING, true, PASSING),
        ("Catalog.Register", 7, 2, CRITICAL, false, PASSING),
        ("Catalog.Deregister", 7, 3, CRITICAL, false, PASSING),
        // Consul's agents and boards send no number.
        ("Catalog.Register", 0, 0, WARNING, true, WARNING),
        ("Catalog.Register", 5, 1, CRITICAL, true, CRITICAL),
    ] {
        assert_eq!(write(method, run, count, status).await, (is_taken, stored.to_owned()), "{method} {run} {count}");
    }
}
