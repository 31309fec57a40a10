//! Tests of the endpoints for the web UI: those of http.md §8, and our own lists.

use agent_rpc::RpcError;
use serde_json::{Value, json};

use crate::testing::{Bench, server_api};

fn check(node: &str, id: &str, service: &str, status: &str) -> Value {
    let name = if service.is_empty() { "" } else { "web" };
    json!({
        "Node": node, "CheckID": id, "Name": id, "ServiceID": service, "ServiceName": name, "Status": status, "Output": "<b>",
    })
}

/// Three nodes. The first one is the leader.
fn nodes() -> Value {
    json!({"Index": 7, "KnownLeader": true, "Dump": [
        {"ID": "aa-1", "Node": "s1", "Address": "10.0.0.1", "Meta": {"rack": "b"},
         "Services": [{"ID": "consul", "Service": "consul", "Port": 8300}], "Checks": [check("s1", "serfHealth", "", "passing")]},
        {"Node": "n2", "Address": "10.0.0.2", "Services": [
            {"ID": "web-1", "Service": "web", "Tags": ["v1", "eu"]}, {"ID": "web-2", "Service": "web", "Tags": ["v2", "eu"]},
         ], "Checks": [check("n2", "disk", "", "warning"), check("n2", "http", "web-1", "critical")]},
        {"Node": "n1", "Address": "10.0.0.3"},
    ]})
}

#[tokio::test]
async fn any_server_answers_if_there_is_no_leader() {
    let bench = Bench::start().await;
    for (method, target) in
        [("Internal.NodeDump", "nodes"), ("Internal.NodeInfo", "node/s1"), ("Internal.ServiceDump", "services")]
    {
        bench.cluster.answer(method, Err(RpcError::NoLeader));
        bench.cluster.answer(method, Ok(nodes()));
        assert_eq!(bench.get(&format!("/v1/internal/ui/{target}")).await.status, 200, "{target}");
        assert_eq!(bench.cluster.last().1["AllowStale"], true);
    }
}

/// Our own servers create the same lists as an agent does from the data of Consul's servers.
#[tokio::test]
async fn servers_and_agents_create_the_same_lists() {
    let (api, _) = server_api();
    for (node, status) in [("n1", "passing"), ("n2", "passing"), ("n2", "critical")] {
        let service = json!({"ID": "web-1", "Service": "web", "Tags": ["eu", node], "Port": 80});
        let meta = json!({"board": "esp32-c3", "rack": node});
        let request = json!({
            "Datacenter": "dc1", "Node": node, "Address": "10.0.0.1", "NodeMeta": meta, "Service": service,
            "Check": check(node, "http", "web-1", status),
        });
        let _: agent_base::model::Empty = api.rpc.call("Catalog.Register", &request).await.unwrap();
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move { crate::http::serve(listener, api).await.unwrap() });
    let get = async |target: &str| Bench::get_at(address, &format!("/v1/internal/ui/{target}")).await;
    for target in [
        "overview?x=1",
        "list/nodes?q=meta.rack:n",
        "list/nodes?sort=Size:desc&limit=1",
        "list/services?q=tag:n2+eu",
        "list/services?status=warning",
        "list/boards?q=board:esp",
    ] {
        let own = get(target).await;
        // Servers do not create filtered lists, so the agent creates this one.
        let made_here = get(&format!("{target}&filter=Node+!=+%22%22")).await;
        assert_eq!((own.status, own.json()), (200, made_here.json()), "{target}");
        assert_eq!(own.header("x-consul-index"), made_here.header("x-consul-index"));
        assert!(own.body.contains("critical") && own.body.len() > 100, "{target}: {}", own.body);
    }
    let row = &get("list/services").await.json()["Rows"][0];
    assert!(row["Since"].as_u64().unwrap() > 0 && row["Instances"] == 2, "{row}");
    server.abort();
}

/// The same nodes and a board.
fn with_board() -> Value {
    let mut nodes = nodes();
    let report =
        json!({"Node": "b1", "CheckID": "board", "Status": "passing", "Output": "reset=watchdog odd rssi=-80"});
    let meta = json!({"board": "esp32-c3", "firmware": "0.4"});
    let board = json!({"Node": "b1", "Address": "10.0.0.4", "Meta": meta, "Checks": [report]});
    nodes["Dump"].as_array_mut().unwrap().push(board);
    nodes
}

fn changes() -> Value {
    json!({"Transitions": [
        {"Node": "n2", "CheckID": "http", "UnixMillis": 500, "From": "passing", "To": "critical"},
        {"Node": "n2", "CheckID": "disk", "UnixMillis": 400, "From": "passing", "To": "warning"},
    ]})
}

async fn bench() -> Bench {
    let bench = Bench::start().await;
    bench.cluster.answer("Internal.NodeDump", Ok(nodes()));
    bench.cluster.answer("Status.Leader", Ok(json!("10.0.0.1:8300")));
    bench.cluster.answer("Internal.Listing", unknown());
    bench
}

/// The answer of Consul's servers, which do not have this method.
fn unknown() -> Result<Value, RpcError> {
    Err(RpcError::endpoint("rpc: can't find method Internal.Listing"))
}

fn names(answer: &Value) -> Vec<&str> {
    answer["Rows"].as_array().unwrap().iter().map(|row| row["Name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn nodes_and_services_are_shown_as_in_consul() {
    let bench = bench().await;
    bench.cluster.answer("Internal.NodeInfo", Ok(json!({"Index": 7, "Dump": [{"Node": "n1"}]})));
    bench.cluster.answer("Internal.NodeInfo", Ok(json!({"Index": 7, "Dump": []})));
    let instance = |node: &str, id: &str, tags: Value, meta: Value, status: &str| {
        json!({"Node": {"Node": node}, "Service": {"ID": id, "Service": "web", "Tags": tags, "Meta": meta},
               "Checks": [{"Status": status}, {"Status": "maintenance"}]})
    };
    bench.cluster.answer("Internal.ServiceDump", Ok(json!({"Nodes": [
        instance("n1", "web-1", json!(["v2", "eu"]), json!({"external-source": "nomad"}), "passing"),
        instance("n1", "web-2", json!(["v1", "eu"]), json!(null), "critical"),
        {"Node": {"Node": "n1"}, "Service": {"Service": "px", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "web"}}},
    ]})));
    let nodes = bench.get("/v1/internal/ui/nodes").await;
    assert_eq!((nodes.status, nodes.header("x-consul-index")), (200, "7"));
    assert_eq!(
        nodes.json()[2],
        json!({
            "ID": "", "Node": "n1", "Address": "10.0.0.3", "TaggedAddresses": null, "Meta": null, "Services": [], "Checks": [],
        })
    );
    assert_eq!(nodes.json()[1]["Checks"][0]["ServiceTags"], json!(null));
    assert_eq!(bench.get("/v1/internal/ui/node/n1").await.json()["Services"], json!([]));
    let gone = bench.get("/v1/internal/ui/node/n1").await;
    assert_eq!((gone.status, gone.body.as_str()), (404, ""));
    assert_eq!(bench.get("/v1/internal/ui/node/").await.body, "Missing node name");
    assert_eq!(
        bench.get("/v1/internal/ui/services").await.json(),
        json!([
            {"Kind": "connect-proxy", "Name": "px", "Tags": null, "Nodes": ["n1"], "InstanceCount": 1, "ProxyFor": ["web"],
             "ChecksPassing": 0, "ChecksWarning": 0, "ChecksCritical": 0, "ExternalSources": null, "GatewayConfig": {}},
            {"Name": "web", "Tags": ["eu", "v1", "v2"], "Nodes": ["n1", "n1"], "InstanceCount": 2, "ChecksPassing": 1,
             "ChecksWarning": 0, "ChecksCritical": 1, "ExternalSources": ["nomad"], "GatewayConfig": {}},
        ])
    );
}

#[tokio::test]
async fn lists_are_searched_sorted_and_paged() {
    let bench = bench().await;
    bench.cluster.answer("Internal.CheckTransitions", Ok(changes()));
    let list = async |what: &str| {
        let answer = bench.get(&format!("/v1/internal/ui/list/{what}")).await;
        assert_eq!(answer.status, 200, "{what}: {}", answer.body);
        answer.json()
    };
    let all = list("nodes").await;
    assert_eq!(names(&all), ["n2", "n1", "s1"], "the worst first");
    assert_eq!(
        (&all["Total"], &all["Matched"], &all["Counts"], &all["History"]),
        (&json!(3), &json!(3), &json!({"passing": 2, "warning": 0, "critical": 1}), &json!(true))
    );
    assert_eq!(
        all["Rows"][0],
        json!({
            "Name": "n2", "Status": "critical", "Since": 500, "Checks": {"passing": 0, "warning": 1, "critical": 1}, "ID": "",
            "Address": "10.0.0.2", "Services": 2, "Leader": false,
        })
    );
    assert_eq!(all["Rows"][2]["Leader"], json!(true));
    for (query, found) in [
        ("q=0.0.3", vec!["n1"]),
        ("q=service:web", vec!["n2"]),
        ("q=meta.rack:b", vec!["s1"]),
        ("q=AA-1", vec!["s1"]),
        ("status=passing,warning&sort=Name:desc", vec!["s1", "n1"]),
        ("sort=Size:desc&limit=1", vec!["n2"]),
        ("sort=Name&offset=2", vec!["s1"]),
        ("offset=99", vec![]),
    ] {
        assert_eq!(names(&list(&format!("nodes?{query}")).await), found, "{query}");
    }
    let services = list("services?q=tag:eu").await;
    assert_eq!((&services["Total"], &services["Matched"]), (&json!(2), &json!(1)));
    assert_eq!(
        services["Rows"],
        json!([{
            "Name": "web", "Status": "warning", "Since": 400, "Checks": {"passing": 0, "warning": 2, "critical": 1},
            "Instances": 2, "Healthy": 1, "Nodes": 1, "Tags": ["eu", "v1", "v2"], "TagCount": 3,
        }])
    );
    let bench = Bench::start().await;
    bench.cluster.answer("Internal.NodeDump", Ok(with_board()));
    bench.cluster.answer("Internal.Listing", unknown());
    bench.cluster.answer("Internal.CheckTransitions", Ok(changes()));
    let list = async |what: &str| bench.get(&format!("/v1/internal/ui/list/{what}")).await.json();
    let boards = list("boards?q=board:esp32").await;
    assert_eq!(
        (&boards["Total"], &boards["Groups"]),
        (&json!(1), &json!([{"esp32-c3": 1}, {"0.4": 1}, {"watchdog": 1}]))
    );
    assert_eq!(
        boards["Rows"],
        json!([{
            "Name": "b1", "Status": "passing", "Since": 0, "Checks": {"passing": 1, "warning": 0, "critical": 0},
            "Address": "10.0.0.4", "Board": "esp32-c3", "Firmware": "0.4", "Report": {"reset": "watchdog", "rssi": "-80"},
        }])
    );
    assert_eq!(list("boards?q=reset:power").await["Matched"], json!(0));
    for (target, status) in [
        ("list/boats", 404),
        ("list/nodes?limit=x", 400),
        ("list/nodes?sort=Colour", 400),
        ("list/nodes?status=bad", 400),
        (&*format!("list/nodes?q={}", "a".repeat(257)), 400),
    ] {
        assert_eq!(bench.get(&format!("/v1/internal/ui/{target}")).await.status, status, "{target}");
    }
}

#[tokio::test]
async fn the_overview_shows_problems() {
    let bench = bench().await;
    bench.cluster.answer("Internal.CheckTransitions", Ok(changes()));
    let overview = bench.get("/v1/internal/ui/overview").await.json();
    assert_eq!(overview["Nodes"], json!({"passing": 2, "warning": 0, "critical": 1}));
    assert_eq!(overview["Services"], json!({"passing": 1, "warning": 1, "critical": 0}));
    assert_eq!(overview["Checks"], json!({"passing": 1, "warning": 1, "critical": 1}));
    let web = json!([{"Name": "web", "Healthy": 1, "Instances": 2}]);
    let problem = |name: &str, service: &str, output: &str, since: u64| {
        json!({
            "Kind": "check", "Status": if name == "http" { "critical" } else { "warning" }, "Name": name, "Output": output, "ServiceName": service, "Nodes": ["n2"],
            "NodeCount": 1, "Checks": 1, "Services": web, "ServiceCount": 1, "Down": 0, "Since": since,
            "Targets": [{"Node": "n2", "Service": service, "Problem": name}],
        })
    };
    assert_eq!(overview["Problems"], json!([problem("http", "web", "<b>", 500), problem("disk", "", "<b>", 400)]));
    assert_eq!(overview["ProblemCount"], 2);
    assert_eq!(overview["Changes"].as_array().unwrap().len(), 2);
    assert_eq!(overview["Map"], json!(null), "only the web UI needs it");
    let overview = bench.get("/v1/internal/ui/overview?by=auto&limit=1").await.json();
    assert_eq!(overview["Problems"].as_array().unwrap().len(), 1);
    let group = json!({"Name": "", "Nodes": "pcp", "Names": ["n1", "n2", "s1"]});
    assert_eq!(overview["Map"], json!({"By": "name", "Keys": [], "Groups": [group]}));
}

/// Checks of different services that say the same have the same cause.
#[tokio::test]
async fn equal_outputs_are_one_problem() {
    let bench = Bench::start().await;
    let node = |name: &str, service: &str, output: &str| {
        let check = json!({
            "Node": name, "CheckID": "c", "Name": format!("check of {service}"), "ServiceID": service, "ServiceName": service,
            "Status": "critical", "Output": output,
        });
        json!({"Node": name, "Services": [{"ID": service, "Service": service}], "Checks": [check]})
    };
    let full = "disk 91 % full";
    let nodes = json!([node("n1", "api", full), node("n2", "web", full), node("n3", "db", ""), node("n4", "mail", "")]);
    bench.cluster.answer("Internal.NodeDump", Ok(json!({"Index": 7, "Dump": nodes})));
    bench.cluster.answer("Internal.Listing", unknown());
    bench.cluster.answer("Internal.CheckTransitions", Ok(json!({})));
    let problems = bench.get("/v1/internal/ui/overview").await.json()["Problems"].take();
    let text = |one: &Value, key: &str| one[key].as_str().unwrap().to_owned();
    let shown = problems
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (one["Nodes"].to_string(), text(one, "Name"), text(one, "Output")));
    let mut shown: Vec<_> = shown.collect();
    shown.sort();
    let problem = |nodes: Value, name: &str, output: &str| (nodes.to_string(), name.to_owned(), output.to_owned());
    // An empty output says nothing about the cause.
    let alone = [problem(json!(["n3"]), "check of db", ""), problem(json!(["n4"]), "check of mail", "")];
    assert_eq!(shown, [&[problem(json!(["n1", "n2"]), "", full)], &alone[..]].concat());
}

/// A node with one instance of the service `web`, and with these checks of the node: their ids and statuses.
fn node(name: &str, checks: &[(&str, &str)]) -> Value {
    let checks: Vec<_> = checks.iter().map(|(id, status)| check(name, id, "", status)).collect();
    json!({"Node": name, "Services": [{"ID": "web-1", "Service": "web"}], "Checks": checks})
}

/// Each cause is one problem, and explains the other failing checks.
#[tokio::test]
async fn causes_are_told_from_effects() {
    let bench = Bench::start().await;
    let mut failing = node("n3", &[]);
    for (id, status) in [("http", "critical"), ("_service_maintenance:web-1", "critical")] {
        let check = json!({
            "Node": "n3", "CheckID": id, "ServiceID": "web-1", "ServiceName": "web", "Status": status, "Notes": "update",
        });
        failing["Checks"].as_array_mut().unwrap().push(check);
    }
    let nodes = json!([
        node("n1", &[("serfHealth", "critical"), ("disk", "critical"), ("ping", "passing")]),
        node("n2", &[("_node_maintenance", "critical"), ("disk", "critical")]),
        failing,
        node("n4", &[("disk", "critical")]),
        node("n5", &[("disk", "critical")]),
        node("n6", &[("serfHealth", "passing")]),
    ]);
    bench.cluster.answer("Internal.NodeDump", Ok(json!({"Index": 7, "Dump": nodes})));
    bench.cluster.answer("Internal.Listing", unknown());
    bench.cluster.answer("Status.Leader", Ok(json!("")));
    bench.cluster.answer("Internal.CheckTransitions", Ok(json!({})));
    let overview = bench.get("/v1/internal/ui/overview").await.json();
    let problems: Vec<_> = overview["Problems"].as_array().unwrap().iter().collect();
    let shown =
        problems.iter().map(|one| [&one["Kind"], &one["Status"], &one["Name"], &one["Nodes"]].map(Value::to_string));
    let mut shown: Vec<_> = shown.map(|texts| texts.join(" ").replace('"', "")).collect();
    shown.sort();
    assert_eq!(
        shown,
        [
            "check critical disk [n4,n5]",
            "failed critical  [n1]",
            "maintenance maintenance  [n2]",
            "maintenance maintenance  [n3]"
        ]
    );
    assert!(problems.iter().all(|one| one["Services"] == json!([{"Name": "web", "Healthy": 1, "Instances": 6}])));
    assert_eq!(overview["Nodes"], json!({"passing": 1, "warning": 0, "critical": 3, "maintenance": 2}));
    let list = bench.get("/v1/internal/ui/list/nodes").await.json();
    assert_eq!(names(&list), ["n1", "n4", "n5", "n2", "n3", "n6"]);
    assert_eq!([&list["Rows"][0]["Failed"], &list["Rows"][1]["Failed"]], [&json!(true), &json!(null)]);
    let list = bench.get("/v1/internal/ui/list/nodes?status=maintenance").await.json();
    assert_eq!(names(&list), ["n2", "n3"]);
}

#[tokio::test]
async fn a_lost_leader_is_noticed() {
    let answer = |leader: bool, silent: i64| Ok(json!({"KnownLeader": leader, "LastContact": silent}));
    let lost = || Err(RpcError::NoLeader);
    // The first answer is that of any server, and the second one that of the leader.
    for (answers, leads, is_dated) in [
        (vec![answer(true, 0)], true, false),
        // A server still knows its leader for some seconds after the leader, or the majority, has gone.
        (vec![answer(true, 3_000_000_000), lost()], false, true),
        (vec![answer(true, 0), lost()], false, true),
        (vec![answer(false, 3_000_000_000)], false, true),
        // It has just started, and never heard of a leader.
        (vec![answer(false, i64::MAX)], false, false),
        (vec![lost()], false, false),
    ] {
        let bench = Bench::start().await;
        answers.into_iter().for_each(|answer| bench.cluster.answer("Health.NodeChecks", answer));
        let found = bench.get("/v1/internal/ui/list/leader").await.json();
        assert_eq!((&found["Leader"], found["Since"].as_u64() > Some(0)), (&json!(leads), is_dated), "{found}");
    }
}

#[tokio::test]
async fn findings_come_from_the_server_unless_it_is_older() {
    let finding = |kind| json!({"Kind": kind, "Status": "warning", "Node": "n2", "Text": "why"});
    let all = json!({"Findings": [finding("update"), finding("registration")], "Hidden": true, "Complete": true});
    let page =
        |version, page: &Value| Ok(json!({"Index": 1, "Version": version, "Model": 1, "Page": page.to_string()}));
    let own = json!({"Findings": [], "Hidden": false, "Complete": false});
    for (reply, query, expected) in [
        (page("0.2.0", &all), "", all.clone()),
        (
            page("0.2.0", &all),
            "?registrations",
            json!({"Findings": [finding("registration")], "Hidden": true, "Complete": true}),
        ),
        (page("", &json!({"Rows": []})), "", own.clone()),
        (unknown(), "", own),
    ] {
        let bench = Bench::start().await;
        bench.cluster.answer("Internal.Listing", reply);
        assert_eq!(bench.get(&format!("/v1/internal/ui/list/findings{query}")).await.json(), expected);
    }
}

#[tokio::test]
async fn servers_without_plots_are_named_as_the_reason() {
    let bench = Bench::start().await;
    bench.cluster.answer("Internal.Plots", Err(RpcError::endpoint("rpc: can't find method Internal.Plots")));
    assert_eq!(bench.get("/v1/internal/ui/list/plots?node=n1").await.status, 501);
    assert_eq!(bench.get("/v1/internal/ui/list/plots").await.status, 400);
}

#[tokio::test]
async fn users_share_the_list_of_all_nodes() {
    let bench = bench().await;
    bench.cluster.answer("Internal.CheckTransitions", Ok(changes()));
    let dumps =
        || bench.cluster.calls.lock().unwrap().iter().filter(|(method, _)| *method == "Internal.NodeDump").count();
    for query in ["?stale&q=n1", "?stale&q=n2&index=3", "?stale&sort=Name"] {
        assert_eq!(bench.get(&format!("/v1/internal/ui/list/nodes{query}")).await.header("x-consul-index"), "7");
    }
    assert_eq!(dumps(), 1);
    // Another token may have other rights, and a request that waits for a change needs a newer answer.
    for query in ["?stale&token=t", "?stale&index=7&wait=1s", ""] {
        let before = dumps();
        bench.get(&format!("/v1/internal/ui/list/nodes{query}")).await;
        assert_eq!(dumps(), before + 1, "{query}");
    }
}

#[tokio::test]
async fn consuls_servers_have_no_history() {
    let bench = bench().await;
    let unknown = "rpc: can't find method Internal.CheckTransitions";
    bench.cluster.answer("Internal.CheckTransitions", Err(RpcError::endpoint(unknown)));
    let list = bench.get("/v1/internal/ui/list/nodes").await.json();
    assert_eq!((&list["History"], &list["Rows"][0]["Since"]), (&json!(false), &json!(0)));
    assert_eq!(bench.get("/v1/internal/ui/overview").await.json()["Changes"], json!(null));
    let answer = bench.get("/v1/health/transitions?node=n1").await;
    assert_eq!(answer.status, 501);
    assert!(answer.body.contains("keep no history"), "{}", answer.body);
}

#[tokio::test]
async fn changes_of_checks() {
    let bench = bench().await;
    bench.cluster.answer("Internal.CheckTransitions", Ok(changes()));
    let answer =
        bench.get("/v1/health/transitions?node=n2&node=n3&service=web&check=http&limit=5&index=3&wait=1s").await;
    assert_eq!(
        answer.json()[1],
        json!({
            "Node": "n2", "CheckID": "disk", "Name": "", "ServiceID": "", "ServiceName": "", "UnixMillis": 400,
            "From": "passing", "To": "warning", "Output": "",
        })
    );
    let (_, args) = bench.cluster.last();
    assert_eq!(
        [&args["Nodes"], &args["ServiceName"], &args["CheckID"], &args["Limit"], &args["MinQueryIndex"]],
        [&json!(["n2", "n3"]), &json!("web"), &json!("http"), &json!(5), &json!(3)]
    );
}

#[tokio::test]
async fn folders_and_keys() {
    let bench = Bench::start().await;
    let keys = ["app/", "app/a", "app/b/", "app/b/x", "app/b/y", "app/Web"];
    bench.cluster.answer("KVS.ListKeys", Ok(json!({"Index": 9, "Keys": keys})));
    // One key was deleted in the meantime, so the others are read again.
    bench.cluster.answer("Txn.Read", Ok(json!({"Errors": [{"OpIndex": 0, "What": "key \"app/a\" doesn't exist"}]})));
    let entry = json!({"Key": "app/Web", "Value": "hello", "Flags": 3, "Session": "s", "ModifyIndex": 8});
    bench.cluster.answer("Txn.Read", Ok(json!({"Results": [{ "KV": entry }]})));
    let list = bench.get("/v1/internal/ui/list/keys?prefix=app/").await;
    assert_eq!(list.header("x-consul-index"), "9");
    assert_eq!(
        list.json(),
        json!({"Total": 5, "Matched": 3, "Rows": [
            {"Key": "app/b/", "Keys": 2},
            {"Key": "app/Web", "Keys": 0, "Size": 5, "Flags": 3, "Session": "s", "ModifyIndex": 8},
            {"Key": "app/a", "Keys": 0},
        ]})
    );
    let (_, args) = bench.cluster.last();
    assert_eq!(args["Ops"].as_array().unwrap().len(), 1);
    let found = bench.get("/v1/internal/ui/list/keys?prefix=app/&q=B/&limit=2").await.json();
    assert_eq!((&found["Matched"], found["Rows"][1]["Key"].as_str()), (&json!(3), Some("app/b/x")));
    assert_eq!(bench.get("/v1/internal/ui/list/keys?offset=x").await.status, 400);
}
