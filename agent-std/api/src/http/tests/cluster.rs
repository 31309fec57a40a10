//! Tests of reads and writes through the cluster (http.md §1.1–§1.3, §2, §3, §6, §7).

use agent_rpc::RpcError;
use serde_json::{Value, json};

use crate::testing::{Bench, HttpResponse};

#[tokio::test]
async fn headers_of_reads() {
    let bench = Bench::start().await;
    let meta = json!({"Index": 9, "LastContact": 15_000_000, "KnownLeader": true});
    bench.cluster.answer("Catalog.ListNodes", Ok(meta.clone()));
    bench.cluster.answer("KVS.Get", Ok(json!({"Index": 0})));
    let answer = bench.get("/v1/catalog/nodes?stale").await;
    assert_eq!((answer.status, answer.body.as_str()), (200, "[]"));
    for (name, value) in [
        ("x-consul-index", "9"),
        ("x-consul-knownleader", "true"),
        ("x-consul-lastcontact", "15"),
        ("x-consul-effective-consistency", "stale"),
    ] {
        assert_eq!(answer.header(name), value);
    }
    assert_eq!(bench.get("/v1/catalog/nodes").await.header("x-consul-effective-consistency"), "leader");
    assert_eq!(bench.get("/v1/catalog/nodes?consistent").await.header("x-consul-effective-consistency"), "consistent");
    let answer = bench.get("/v1/kv/none").await;
    assert_eq!((answer.status, answer.body.as_str()), (404, ""));
    assert_eq!((answer.header("x-consul-index"), answer.header("x-consul-knownleader")), ("1", "false"));
    assert_eq!(answer.header("x-consul-effective-consistency"), "");
}

#[tokio::test]
async fn cached_answers_have_cache_headers() {
    async fn ask(bench: &Bench, target: &str, control: &str) -> HttpResponse {
        let header = if control.is_empty() { String::new() } else { format!("Cache-Control: {control}\r\n") };
        bench.raw(format!("GET {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}\r\n").as_bytes()).await
    }
    let bench = Bench::start().await;
    bench.cluster.answer("Health.ServiceNodes", Ok(json!({"Index": 7})));
    bench.cluster.answer("Catalog.ListDatacenters", Ok(json!(["dc1"])));
    bench.cluster.answer("Catalog.ListNodes", Ok(json!({"Index": 7})));
    let cache = async |target: &str, control: &str| {
        let answer = ask(&bench, target, control).await;
        assert_eq!(answer.status, 200, "{target} {}", answer.body);
        [answer.header("x-cache").to_owned(), answer.header("age").to_owned()]
    };
    let (miss, hit, none) = (["MISS", ""], ["HIT", "0"], ["", ""]);
    assert_eq!(cache("/v1/health/service/web", "").await, none);
    assert_eq!(cache("/v1/health/service/web?cached", "").await, miss);
    // As in Consul, requests share an entry even if they allow different ages.
    assert_eq!(cache("/v1/health/service/web?cached&stale", "max-age=0, must-revalidate").await, hit);
    assert_eq!(cache("/v1/health/service/web?cached&tag=a", "").await, miss);
    assert_eq!(cache("/v1/health/service/web?cached&index=7&wait=10ms", "").await, miss);
    assert_eq!(cache("/v1/health/service/web?cached&index=6&wait=10ms", "").await, hit);
    let (_, args) = bench.cluster.calls.lock().unwrap()[1].clone();
    assert_eq!((&args["AllowStale"], args.get("MinQueryIndex")), (&json!(true), None), "any server may answer");
    assert_eq!(cache("/v1/catalog/datacenters?cached", "").await, miss);
    assert_eq!(cache("/v1/catalog/datacenters?cached", "").await, hit);
    assert_eq!(cache("/v1/catalog/datacenters?cached", "must-revalidate").await, miss);
    assert_eq!(cache("/v1/catalog/datacenters?cached", "max-age=0").await, miss);
    assert_eq!(cache("/v1/catalog/nodes?cached", "").await, none, "has no cache in Consul either");
    for target in ["/v1/health/service/web", "/v1/catalog/datacenters?cached"] {
        let answer = ask(&bench, target, "max-age=x").await;
        assert_eq!((answer.status, answer.body.as_str()), (400, "Invalid Cache-Control header."), "{target}");
    }
    let stats = bench.get("/v1/agent/self").await.json()["Stats"]["cache"].clone();
    assert_eq!((stats["entries"].as_str(), stats["hits"].as_str()), (Some("3"), Some("3")), "{stats}");
}

#[tokio::test]
async fn options_reach_the_servers() {
    let bench = Bench::start_with(json!({"max_query_time": "10s", "default_query_time": "4s"})).await;
    bench.cluster.answer("Health.ServiceNodes", Ok(json!({"Index": 1})));
    for (query, wanted) in [
        ("?index=7&wait=2s", json!({"MinQueryIndex": 7, "MaxQueryTime": 2_000_000_000_u64})),
        ("?index=7", json!({"MinQueryIndex": 7, "MaxQueryTime": 4_000_000_000_u64})),
        ("?index=7&wait=11s", json!({"MinQueryIndex": 7, "MaxQueryTime": 10_000_000_000_u64})),
        ("?wait=2s", json!({"MinQueryIndex": null})),
        ("?stale", json!({"AllowStale": true})),
        ("?consistent", json!({"RequireConsistent": true})),
        ("?max_stale=5s", json!({"AllowStale": true, "MaxStaleDuration": 5_000_000_000_u64})),
        ("?max_stale=0s", json!({"AllowStale": null})),
        ("?max_stale=", json!({"AllowStale": null})),
        ("?dc=dc9", json!({"Datacenter": "dc9"})),
        ("?datacenter=dc9", json!({"Datacenter": "dc9"})),
        ("?partition=default", json!({"Datacenter": "dc1"})),
        ("?tag=a&tag=b", json!({"ServiceTags": ["a", "b"], "TagFilter": true, "Datacenter": "dc1"})),
        ("?node-meta=k:v", json!({"NodeMetaFilters": {"k": "v"}})),
        ("?filter=Service.Port==80", json!({"Filter": "Service.Port==80"})),
        ("?near=_agent", json!({"Source": {"Datacenter": "dc1", "Node": "n1"}})),
    ] {
        assert_eq!(bench.get(&format!("/v1/health/service/web{query}")).await.status, 200, "{query}");
        let (_, args) = bench.cluster.last();
        for (name, value) in wanted.as_object().unwrap() {
            assert_eq!(args.get(name).unwrap_or(&Value::Null), value, "{query} {name}");
        }
    }
    for (query, why) in [
        ("?wait=5&index=1", "Invalid wait time"),
        ("?index=x", "Invalid index"),
        ("?max_stale=x", "Invalid max_stale value \"x\""),
        ("?stale&consistent", "Cannot specify ?stale with ?consistent, conflicting semantics."),
        ("?cached&consistent", "Cannot specify ?cached with ?consistent, conflicting semantics."),
        ("?passing=maybe", "Invalid value for ?passing"),
    ] {
        let answer = bench.get(&format!("/v1/health/service/web{query}")).await;
        assert_eq!((answer.status, answer.body.as_str()), (400, why), "{query}");
    }
}

/// If these parameters were ignored, the answers would be wrong.
#[tokio::test]
async fn unsupported_parameters_of_newer_versions_are_refused() {
    let bench = Bench::start().await;
    for (method, target, name) in [
        ("GET", "/v1/health/service/web?peer=east", "peer"),
        ("GET", "/v1/kv/a?partition=blue", "partition"),
        ("GET", "/v1/session/list?filter=Name==a", "filter"),
        ("DELETE", "/v1/config/service-defaults/web?cas=7", "cas"),
    ] {
        let answer = bench.send(method, target, "").await;
        let wanted = format!("Bad request: Invalid query parameter: {name:?} - ");
        assert!(answer.status == 400 && answer.body.starts_with(&wanted), "{target}: {answer:?}");
    }
}

#[tokio::test]
async fn discovery_max_stale_allows_stale_reads() {
    let bench = Bench::start_with(json!({"discovery_max_stale": "5s"})).await;
    for method in ["Catalog.ListNodes", "KVS.Get"] {
        bench.cluster.answer(method, Ok(json!({"Index": 1})));
    }
    let stale = async |target: &str| {
        bench.get(target).await;
        let (_, args) = bench.cluster.last();
        let stale = args.get("AllowStale").and_then(Value::as_bool).unwrap_or_default();
        (stale, args.get("MaxStaleDuration").and_then(Value::as_u64).unwrap_or_default())
    };
    assert_eq!(stale("/v1/catalog/nodes").await, (true, 5_000_000_000));
    assert_eq!(stale("/v1/catalog/nodes?leader").await, (false, 0));
    assert_eq!(stale("/v1/catalog/nodes?stale").await, (true, 0));
    assert_eq!(stale("/v1/kv/a").await, (false, 0));
}

/// An agent that is not a server sends the wait as it was requested, because the servers' settings limit the waits of
/// all clients.
#[tokio::test]
async fn servers_limit_how_long_reads_wait() {
    let waits = async |settings: Value, query: &str| {
        let bench = Bench::start_with(settings).await;
        bench.cluster.answer("KVS.Get", Ok(json!({"Index": 1})));
        bench.get(&format!("/v1/kv/a?index=7{query}")).await;
        bench.cluster.last().1.get("MaxQueryTime").map_or(0, |wait| wait.as_u64().unwrap() / 1_000_000_000)
    };
    assert_eq!(waits(json!({}), "").await, 0, "as long as the server likes");
    assert_eq!(waits(json!({}), "&wait=20m").await, 1200);
    assert_eq!(waits(json!({"server": true}), "").await, 300);
    assert_eq!(waits(json!({"server": true}), "&wait=20m").await, 600);
}

#[tokio::test]
async fn a_stale_answer_is_requested_again() {
    let bench = Bench::start().await;
    bench.cluster.answer("Session.List", Ok(json!({"LastContact": 6_000_000_000_u64})));
    bench.cluster.answer("Session.List", Ok(json!({"LastContact": 0, "Index": 3})));
    assert_eq!(bench.get("/v1/session/list?max_stale=5s").await.header("x-consul-index"), "3");
    assert_eq!(bench.cluster.last().1.get("AllowStale"), None);
    assert_eq!(bench.cluster.calls.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn errors_of_the_cluster() {
    let bench = Bench::start().await;
    bench.cluster.answer("Catalog.Register", Err(RpcError::endpoint("rpc error making call: Must provide node")));
    bench.cluster.answer("Catalog.ListServices", Err(RpcError::NoLeader));
    bench.cluster.answer("KVS.Get", Err(RpcError::endpoint("Permission denied")));
    let answer = bench.put("/v1/catalog/register", "{}").await;
    assert_eq!((answer.status, answer.body.as_str()), (500, "rpc error making call: Must provide node"));
    let answer = bench.get("/v1/catalog/services").await;
    assert_eq!((answer.status, answer.body.as_str()), (500, "No cluster leader"));
    assert_eq!(bench.get("/v1/kv/a").await.status, 403);
}

#[tokio::test]
async fn keys_and_values() {
    let bench = Bench::start().await;
    let entry = json!({"Key": "a", "Value": "hi", "Flags": 3, "LockIndex": 0, "CreateIndex": 4, "ModifyIndex": 5});
    bench.cluster.answer("KVS.Get", Ok(json!({"Index": 5, "Entries": [entry]})));
    let answer = bench.get("/v1/kv/a").await;
    assert_eq!(answer.body, r#"[{"LockIndex":0,"Key":"a","Flags":3,"Value":"aGk=","CreateIndex":4,"ModifyIndex":5}]"#);
    let answer = bench.get("/v1/kv/a?raw").await;
    assert_eq!((answer.body.as_str(), answer.header("content-type")), ("hi", "text/plain"));
    assert_eq!((answer.header("x-content-type-options"), answer.header("x-consul-index")), ("nosniff", "5"));
    bench.cluster.answer("KVS.ListKeys", Ok(json!({"Keys": null})));
    assert_eq!(bench.get("/v1/kv/p/?keys&seperator=/").await.status, 404);
    assert_eq!(bench.cluster.last().1["Seperator"], "/");
    assert_eq!(bench.get("/v1/kv/?keys").await.body, "[]");

    bench.cluster.answer("KVS.Apply", Ok(json!(false)));
    for (method, query, op, body) in [
        ("PUT", "", "set", "true"),
        ("PUT", "?cas=3", "cas", "false"),
        ("PUT", "?acquire=s", "lock", "false"),
        ("PUT", "?release=s", "unlock", "false"),
        ("DELETE", "", "delete", "true"),
        ("DELETE", "?cas=3", "delete-cas", "false"),
        ("DELETE", "?recurse", "delete-tree", "true"),
    ] {
        let answer = bench.send(method, &format!("/v1/kv/a%2Fb{query}"), "x").await;
        assert_eq!((answer.status, answer.body.as_str()), (200, body), "{method} {query}");
        let (_, args) = bench.cluster.last();
        assert_eq!((&args["Op"], &args["DirEnt"]["Key"]), (&json!(op), &json!("a/b")));
    }
    for (method, target, status, why) in [
        ("GET", "/v1/kv/", 400, "Missing key name"),
        ("PUT", "/v1/kv/", 400, "Missing key name"),
        ("PUT", "/v1/kv/a?cas=1&token=secret&acquire=b", 400, "Conflicting flags: acquire=b&cas=1"),
        ("DELETE", "/v1/kv/a?recurse&cas=1", 400, "Conflicting flags: cas=1&recurse="),
        ("PUT", "/v1/kv/a?ns=team", 400, {
            "Bad request: Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature"
        }),
        ("PUT", "/v1/kv/a?cas=x", 500, "strconv.ParseUint: parsing \"x\": invalid syntax"),
        ("PUT", "/v1/kv/a?flags=99999999999999999999", 500, {
            "strconv.ParseUint: parsing \"99999999999999999999\": value out of range"
        }),
    ] {
        let answer = bench.send(method, target, "").await;
        assert_eq!((answer.status, answer.body.as_str()), (status, why), "{target}");
    }
}

/// Consul's Go client adds the namespace of its settings to every request.
#[tokio::test]
async fn the_default_namespace_is_accepted_and_others_where_there_are_none() {
    let bench = Bench::start().await;
    bench.cluster.answer("KVS.Get", Ok(json!({"Index": 5})));
    bench.cluster.answer("Catalog.ListNodes", Ok(json!({"Index": 5})));
    let status = async |path: &str, query: &str, name: &str| {
        let headers = format!("Host: localhost\r\nConnection: close\r\nX-Consul-Namespace: {name}\r\n");
        bench.raw(format!("GET {path}{query} HTTP/1.1\r\n{headers}\r\n").as_bytes()).await.status
    };
    for (path, own, other) in [
        ("/v1/kv/a", 404, 400),
        ("/v1/agent/services", 200, 400),
        ("/v1/session/create", 405, 405),
        ("/v1/agent/self", 200, 200),
        ("/v1/agent/members", 200, 200),
        ("/v1/catalog/nodes", 200, 200),
    ] {
        assert_eq!([status(path, "?ns=default", "").await, status(path, "", "default").await], [own; 2], "{path}");
        assert_eq!([status(path, "?ns=team", "").await, status(path, "", "team").await], [other; 2], "{path}");
    }
}

#[tokio::test]
async fn sessions() {
    let bench = Bench::start().await;
    bench.cluster.answer("Session.Apply", Ok(json!("id-1")));
    assert_eq!(bench.put("/v1/session/create", "").await.body, r#"{"ID":"id-1"}"#);
    let session = bench.cluster.last().1["Session"].clone();
    assert_eq!((&session["Node"], &session["Behavior"]), (&json!("n1"), &json!("release")));
    assert_eq!((&session["LockDelay"], &session["NodeChecks"]), (&json!(15_000_000_000_u64), &json!(["serfHealth"])));
    bench.put("/v1/session/create", r#"{"lockdelay": 5, "Checks": [], "Unknown": 1}"#).await;
    let session = bench.cluster.last().1["Session"].clone();
    assert_eq!((&session["LockDelay"], &session["NodeChecks"]), (&json!(5_000_000_000_u64), &json!([])));
    for (body, node_checks, checks) in [
        (r#"{"Checks": ["disk"]}"#, json!(["serfHealth"]), json!(["disk"])),
        (r#"{"Checks": ["serfHealth"]}"#, json!(["serfHealth"]), json!(null)),
        (r#"{"NodeChecks": ["disk"]}"#, json!(["disk"]), json!(null)),
        (r#"{"NodeChecks": [], "Checks": ["disk"]}"#, json!([]), json!(["disk"])),
        (r#"{"nodeChecks": null, "LockDelay": 15.0}"#, json!([]), json!(null)),
        (r#"{"Checks": null}"#, json!([]), json!(null)),
    ] {
        bench.put("/v1/session/create", body).await;
        let session = bench.cluster.last().1["Session"].clone();
        assert_eq!((&session["NodeChecks"], &session["Checks"]), (&node_checks, &checks), "{body}");
    }
    assert_eq!(bench.put("/v1/session/create", r#"{"LockDelay": "x"}"#).await.status, 400);
    assert_eq!(bench.put("/v1/session/destroy/id-1", "").await.body, "true");
    assert_eq!(bench.cluster.last().1["Op"], "destroy");
    bench.cluster.answer("Session.Renew", Ok(json!({"Sessions": null})));
    let answer = bench.put("/v1/session/renew/zz", "").await;
    assert_eq!((answer.status, answer.body.as_str()), (404, "Session id 'zz' not found"));
}

#[tokio::test]
async fn registrations_and_lists() {
    let bench = Bench::start().await;
    bench.cluster.answer("Catalog.Register", Ok(json!({})));
    let body = json!({"node": "n", "Address": "1.2.3.4", "Service": {"service": "web", "Port": 80}, "Token": null});
    assert_eq!(bench.put("/v1/catalog/register", &body).await.body, {
        "Request decode failed: json: unknown field \"Token\""
    });
    let body = json!({"node": "n", "Address": "1.2.3.4", "Service": {"service": "web", "Port": 80}});
    assert_eq!(bench.put("/v1/catalog/register", &body).await.body, "true");
    let (_, args) = bench.cluster.last();
    assert_eq!(
        (&args["Node"], &args["Service"]["Service"], &args["Datacenter"]),
        (&json!("n"), &json!("web"), &json!("dc1"))
    );

    // Client libraries send these fields since 1.10 and 1.14.
    let definition = json!({"TCP": "127.0.0.1:1", "IntervalDuration": "5s", "TLSServerName": "", "UDP": ""});
    let check = json!({"CheckID": "c", "Name": "c", "ExposedPort": 0, "Definition": definition});
    let body = json!({"Node": "n", "Address": "1.2.3.4", "Check": check, "Checks": [check]});
    assert_eq!(bench.put("/v1/catalog/register", &body).await.body, "true");
    assert_eq!(bench.cluster.last().1["Checks"][0]["Definition"]["TCP"], "127.0.0.1:1");

    // Consul's documentation writes these names in lower case. They are accepted in any case.
    for (name, port) in [("address", "port"), ("ADDRESS", "Port")] {
        for node in ["Node", "node"] {
            let lan = json!({"lan": {name: "127.0.0.1", port: 8000}});
            let body = json!({node: "n", "Address": "1.2.3.4", "Service": {"Service": "web", "TaggedAddresses": lan}});
            assert_eq!(bench.put("/v1/catalog/register", &body).await.body, "true");
            let stored = &bench.cluster.last().1["Service"]["TaggedAddresses"];
            assert_eq!(stored, &json!({"lan": {"Address": "127.0.0.1", "Port": 8000}}));
        }
    }

    let check = |status: &str| json!({"CheckID": "c", "Status": status});
    let nodes = json!([{"Checks": [check("passing")]}, {"Checks": [check("passing"), check("warning")]}]);
    bench.cluster.answer("Health.ServiceNodes", Ok(json!({"Nodes": nodes, "Index": 2})));
    assert_eq!(bench.get("/v1/health/service/web").await.json().as_array().unwrap().len(), 2);
    let passing = bench.get("/v1/health/service/web?passing").await.json();
    assert_eq!(passing.as_array().unwrap().len(), 1);
    assert_eq!((&passing[0]["Service"]["Tags"], &passing[0]["Checks"][0]["ServiceTags"]), (&json!([]), &json!([])));
    bench.cluster.answer("Catalog.NodeServices", Ok(json!({"NodeServices": null, "Index": 2})));
    assert_eq!(bench.get("/v1/catalog/node/zz").await.body, "null");
    for (target, why) in [
        ("/v1/health/service/", "Missing service name"),
        ("/v1/health/node/", "Missing node name"),
        ("/v1/health/state/", "Missing check state"),
        ("/v1/catalog/node/", "Missing node name"),
    ] {
        let answer = bench.get(target).await;
        assert_eq!((answer.status, answer.body.as_str()), (400, why));
    }
}

#[tokio::test]
async fn transactions() {
    let bench = Bench::start().await;
    let results = json!([{"KV": {"Key": "a", "CreateIndex": 3, "ModifyIndex": 3}}]);
    bench.cluster.answer("Txn.Apply", Ok(json!({"Results": results, "Errors": null})));
    bench.cluster.answer("Txn.Read", Ok(json!({"Results": null, "Errors": [{"OpIndex": 0, "What": "no"}]})));
    let answer = bench.put("/v1/txn", r#"[{"kv": {"verb": "cas", "Key": "a", "Value": "MQ==", "Index": 7}}]"#).await;
    assert_eq!((answer.status, &answer.json()["Results"][0]["KV"]["Key"]), (200, &json!("a")));
    let (method, args) = bench.cluster.last();
    let entry = &args["Ops"][0]["KV"]["DirEnt"];
    assert_eq!((method, &entry["Value"], &entry["ModifyIndex"]), ("Txn.Apply", &json!("1"), &json!(7)));

    let answer = bench.put("/v1/txn", &json!([{"KV": {"Verb": "get", "Key": "a"}}])).await;
    assert_eq!((answer.status, bench.cluster.last().0), (409, "Txn.Read"));
    assert_eq!(answer.json()["Errors"][0]["What"], "no");
    assert_eq!((answer.header("x-consul-knownleader"), answer.header("x-consul-index")), ("false", ""));

    let service = json!({"Service": "web", "TaggedAddresses": {"lan": {"address": "127.0.0.1", "port": 8000}}});
    bench.put("/v1/txn", &json!([{"Service": {"Verb": "set", "Node": "n", "Service": service}}])).await;
    let stored = &bench.cluster.last().1["Ops"][0]["Service"]["Service"]["TaggedAddresses"];
    assert_eq!(stored, &json!({"lan": {"Address": "127.0.0.1", "Port": 8000}}));

    let answer = bench.put("/v1/txn", "{").await;
    assert_eq!((answer.status, answer.body.as_str()), (400, "Failed to parse body: unexpected EOF"));
    let many = json!(vec![json!({"KV": {"Verb": "get", "Key": "a"}}); 65]);
    let answer = bench.put("/v1/txn", &many).await;
    assert_eq!((answer.status, answer.body.as_str()), (413, "Transaction contains too many operations (65 > 64)"));
}

#[tokio::test]
async fn failed_reads_have_index_headers_except_for_keys() {
    let bench = Bench::start().await;
    bench.cluster.answer("Catalog.ListNodes", Err(RpcError::endpoint("No path to datacenter")));
    bench.cluster.answer("KVS.Get", Err(RpcError::endpoint("No path to datacenter")));
    let answer = bench.get("/v1/catalog/nodes?dc=x").await;
    assert_eq!((answer.status, answer.header("x-consul-index")), (500, "1"));
    assert_eq!(bench.get("/v1/kv/a?dc=x").await.header("x-consul-index"), "");
}

#[tokio::test]
async fn the_leader_answers_if_a_reply_exceeds_max_stale() {
    let bench = Bench::start().await;
    bench.cluster.answer("Catalog.ListNodes", Ok(json!({"Index": 1, "LastContact": 6_000_000_000_u64})));
    bench.cluster.answer("Catalog.ListNodes", Ok(json!({"Index": 2, "LastContact": 0})));
    let answer = bench.get("/v1/catalog/nodes?max_stale=5s").await;
    assert_eq!((answer.header("x-consul-index"), answer.header("x-consul-lastcontact")), ("2", "0"));
    let calls = bench.cluster.calls.lock().unwrap().clone();
    let stale: Vec<_> = calls.iter().map(|(_, args)| args["AllowStale"] == json!(true)).collect();
    assert_eq!(stale, [true, false]);

    for method in ["PreparedQuery.Execute", "Txn.Read"] {
        bench.cluster.answer(method, Ok(json!({"LastContact": 6_000_000_000_u64})));
        bench.cluster.answer(method, Ok(json!({"LastContact": 0})));
    }
    let query = bench.get("/v1/query/web/execute?max_stale=5s").await;
    let read = bench.send("PUT", "/v1/txn?max_stale=5s", r#"[{"KV": {"Verb": "get", "Key": "a"}}]"#).await;
    assert_eq!([query.header("x-consul-lastcontact"), read.header("x-consul-lastcontact")], ["0"; 2]);
}

#[tokio::test]
async fn operator_answers() {
    let bench = Bench::start().await;
    let server = json!({"ID": "i", "Name": "s1", "SerfStatus": 1, "LastContact": 5_000_000, "Healthy": true});
    bench.cluster.answer("Operator.ServerHealth", Ok(json!({"Healthy": false, "Servers": [server]})));
    let answer = bench.get("/v1/operator/autopilot/health").await;
    let row = &answer.json()["Servers"][0];
    assert_eq!((answer.status, &row["SerfStatus"], &row["LastContact"]), (429, &json!("alive"), &json!("5ms")));
    for (query, why) in [
        ("", "Bad request: Must specify either ?id with the server's ID or ?address with IP:port of peer to remove"),
        ("?id=a&address=b", "Bad request: Must specify only one of ?id or ?address"),
    ] {
        let answer = bench.send("DELETE", &format!("/v1/operator/raft/peer{query}"), "").await;
        assert_eq!((answer.status, answer.body.as_str()), (400, why));
    }
    bench.cluster.answer("Operator.AutopilotSetConfiguration", Ok(json!(false)));
    let body = json!({"cleanupDeadServers": true, "LastContactThreshold": "1s"});
    assert_eq!(bench.put("/v1/operator/autopilot/configuration", &body).await.body, "true");
    let (_, args) = bench.cluster.last();
    assert_eq!(args["Config"]["LastContactThreshold"], json!(1_000_000_000));
    assert_eq!(bench.put("/v1/operator/autopilot/configuration?cas=7", &body).await.body, "false");
    assert_eq!(bench.put("/v1/operator/autopilot/configuration?cas=x", &body).await.status, 400);
}

#[tokio::test]
async fn prepared_queries() {
    let bench = Bench::start().await;
    bench.cluster.answer("PreparedQuery.Apply", Ok(json!("uuid")));
    let answer = bench.send("POST", "/v1/query", r#"{"name": "q", "Service": {"service": "web"}}"#).await;
    assert_eq!((answer.status, answer.json()), (200, json!({"ID": "uuid"})));
    assert_eq!(bench.cluster.last().1["Query"]["Service"]["Service"], "web");
    assert_eq!(bench.put("/v1/query/uuid", &json!({"Name": "q"})).await.body, "");
    assert_eq!(
        (&bench.cluster.last().1["Op"], &bench.cluster.last().1["Query"]["ID"]),
        (&json!("update"), &json!("uuid"))
    );
    bench.cluster.answer("PreparedQuery.Execute", Err(RpcError::endpoint("rpc error making call: Query not found")));
    let answer = bench.get("/v1/query/a/b/execute").await;
    assert_eq!((answer.status, answer.body.as_str()), (404, "rpc error making call: Query not found"));
    assert_eq!(bench.cluster.last().1["QueryIDOrName"], "a/b");
    // Queries near `_ip` need this address.
    assert_eq!(bench.cluster.last().1["Source"], json!({"Ip": "127.0.0.1"}));
    bench.raw(b"GET /v1/query/a/execute HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: ::ffff:10.0.0.9, b\r\nConnection: close\r\n\r\n").await;
    assert_eq!(bench.cluster.last().1["Source"]["Ip"], "10.0.0.9");
    let answer = bench.get("/v1/query/a/execute?limit=x").await;
    assert_eq!((answer.status, answer.body.as_str()), (500, "Bad limit: strconv.Atoi: parsing \"x\": invalid syntax"));
    bench.get("/v1/query/a/execute?connect=true").await;
    assert_eq!(bench.cluster.last().1["Connect"], true);
    assert_eq!(bench.get("/v1/query/a/execute?connect=x").await.status, 500);
    let answer = bench.send("OPTIONS", "/v1/query/a/explain", "").await;
    assert_eq!((answer.header("allow"), answer.body.as_str()), ("OPTIONS,GET", "{}"));
    assert_eq!(bench.send("PUT", "/v1/query/a/explain", "").await.header("allow"), "GET");
}
