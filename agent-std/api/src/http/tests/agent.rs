//! Tests of the agent's own endpoints (http.md §5) and of events.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use agent_base::{logging, product::Product};
use agent_rpc::{
    RpcError,
    authorizer::{AllowAll, Authorizer, Tokens},
};
use agent_server::fake_consensus::Mine;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::{http::local::Question, testing::Bench};

mod proxies;

/// Otherwise each of them would take longer with every service of the agent.
#[tokio::test]
async fn requests_about_one_service_or_check_do_not_copy_the_others() {
    let bench = Bench::start().await;
    for (path, body) in [
        ("service/register", json!({"Name": "web"})),
        ("check/register", json!({"Name": "ttl", "ServiceID": "web", "TTL": "5s"})),
        ("check/pass/ttl", json!({})),
        ("service/maintenance/web?enable=true", json!({})),
    ] {
        assert_eq!(bench.put(&format!("/v1/agent/{path}"), &body).await.status, 200, "{path}");
    }
    for (path, status) in [("service/web", 200), ("health/service/id/web", 503), ("health/service/name/web", 503)] {
        assert_eq!(bench.get(&format!("/v1/agent/{path}")).await.status, status, "{path}");
    }
    for path in ["check/deregister/ttl", "service/deregister/web"] {
        assert_eq!(bench.put(&format!("/v1/agent/{path}"), &json!({})).await.status, 200, "{path}");
    }
    assert_eq!(bench.local.listings.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn services() {
    let bench = Bench::start().await;
    let body = json!({"Name": "web", "ID": "w1", "Port": 80, "Check": {"TTL": "5s"}, "Tags": null});
    let answer = bench.put("/v1/agent/service/register?replace-existing-checks=true", &body).await;
    assert_eq!((answer.status, answer.body.as_str()), (200, ""));
    assert_eq!(bench.local.log(), ["service w1 replace=true"]);
    let services = bench.get("/v1/agent/services").await.json();
    assert_eq!(
        services["w1"],
        json!({
            "ID": "w1", "Service": "web", "Tags": [], "Meta": {}, "Port": 80, "Address": "",
            "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": false,
        })
    );
    let answer = bench.get("/v1/agent/service/w1").await;
    let hash = answer.header("x-consul-contenthash").to_owned();
    assert!(hash.len() == 16 && answer.json()["ContentHash"] == hash.as_str());
    let answer = bench.get("/v1/agent/service/zz").await;
    assert_eq!((answer.status, answer.body.as_str()), (404, "unknown service ID: zz"));

    // The request blocks as long as the hash is the same. A change wakes it up.
    let target = format!("/v1/agent/service/w1?hash={hash}&wait=60s");
    let (answer, _) = tokio::join!(bench.get(&target), async {
        while bench.local.changes.receiver_count() == 0 {
            tokio::task::yield_now().await;
        }
        bench.put("/v1/agent/service/register", json!({"Name": "web", "ID": "w1", "Port": 81})).await
    });
    assert_eq!(answer.json()["Port"], 81);
    let answer =
        bench.get(&format!("/v1/agent/service/w1?hash={}&wait=1ms", answer.header("x-consul-contenthash"))).await;
    assert_eq!(answer.status, 200, "the wait is over");

    assert_eq!(bench.put("/v1/agent/service/deregister/w1", "").await.status, 200);
    assert_eq!(bench.get("/v1/agent/services").await.body, "{}");
}

#[tokio::test]
async fn bad_registrations() {
    let bench = Bench::start().await;
    for (target, body, status, why) in [
        ("service", "", 400, "Request decode failed: EOF"),
        ("service", r#"{"Nam":1}"#, 400, "Request decode failed: json: unknown field \"Nam\""),
        ("service", "{}", 400, "Missing service name"),
        ("service", r#"{"Name":"a","Address":"0.0.0.0"}"#, 400, "Invalid service address"),
        ("check", r#"{"Name":"a","CheckID":"x"}"#, 400, "Request decode failed: json: unknown field \"CheckID\""),
        ("check", r#"{"Name":"a","HTTP":"http://x"}"#, 400, {
            "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks"
        }),
        ("check", r#"{"Name":"a","TTL":"5s","ServiceID":"x"}"#, 500, "ServiceID \"x\" does not exist"),
        ("check", r#"{"Name":"a","Args":["true"],"Interval":"5s"}"#, 500, {
            "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true"
        }),
    ] {
        let answer = bench.put(&format!("/v1/agent/{target}/register"), body).await;
        assert_eq!((answer.status, answer.body.as_str()), (status, why), "{body}");
    }
    assert!(bench.local.log().is_empty());
}

/// Old programs on Windows send Latin-1. As in Consul, the letters are replaced.
#[tokio::test]
async fn bodies_may_contain_latin_1() {
    let bench = Bench::start().await;
    for (target, body) in [
        ("agent/service/register", &b"{\"Name\":\"web\",\"Port\":80,\"Meta\":{\"place\":\"K\xf6ln\"}}"[..]),
        ("agent/check/register", b"{\"Name\":\"c\",\"Notes\":\"K\xf6ln\",\"TTL\":\"1m\"}"),
        ("agent/check/update/c", b"{\"Status\":\"passing\",\"Output\":\"K\xf6ln\"}"),
    ] {
        let answer = bench.send("PUT", &format!("/v1/{target}"), body).await;
        assert_eq!((answer.status, answer.body.as_str()), (200, ""), "{target}");
    }
    assert_eq!(bench.get("/v1/agent/service/web").await.json()["Meta"]["place"], "K\u{fffd}ln");
    assert_eq!(bench.local.log().last().unwrap(), "c is passing K\u{fffd}ln");

    bench.cluster.answer("Catalog.Register", Ok(json!({})));
    let body = b"{\"Node\":\"n\",\"Address\":\"1.2.3.4\",\"NodeMeta\":{\"place\":\"K\xf6ln\"}}";
    assert_eq!(bench.send("PUT", "/v1/catalog/register", body).await.body, "true");
    assert_eq!(bench.cluster.last().1["NodeMeta"]["place"], "K\u{fffd}ln");
    bench.cluster.answer("Txn.Apply", Ok(json!({"Results": [], "Errors": null})));
    let body = b"[{\"KV\":{\"Verb\":\"set\",\"Key\":\"K\xf6ln\",\"Value\":\"9g==\"}}]";
    assert_eq!(bench.send("PUT", "/v1/txn", body).await.status, 200);
    assert_eq!(bench.cluster.last().1["Ops"][0]["KV"]["DirEnt"]["Key"], "K\u{fffd}ln");
}

#[tokio::test]
async fn checks_and_health() {
    let bench = Bench::start().await;
    bench.put("/v1/agent/service/register", json!({"Name": "web", "Check": {"TTL": "5s", "Status": "passing"}})).await;
    bench.local.log();
    assert_eq!(bench.get("/v1/agent/health/service/id/web?format=text").await.body, "passing");
    assert_eq!(bench.put("/v1/agent/check/warn/service:web?note=hm", "").await.status, 200);
    assert_eq!(bench.local.log(), ["service:web is warning hm"]);
    let answer = bench.get("/v1/agent/health/service/name/web").await;
    assert_eq!((answer.status, answer.header("x-consul-reason")), (429, "warning"));
    assert_eq!(answer.json()[0]["AggregatedStatus"], "warning");
    bench.put("/v1/agent/check/update/service:web", json!({"Status": "critical", "Output": "o"})).await;
    assert_eq!(bench.get("/v1/agent/health/service/id/web").await.status, 503);
    let answer = bench.put("/v1/agent/check/update/service:web", json!({"Status": "bad"})).await;
    assert_eq!((answer.status, answer.body.as_str()), (400, "Invalid check status: 'bad'"));
    let answer = bench.put("/v1/agent/check/pass/zz", "").await;
    assert_eq!((answer.status, answer.body.as_str()), (500, "CheckID \"zz\" does not have associated TTL"));

    let answer = bench.get("/v1/agent/health/service/id/zz").await;
    assert_eq!(
        (answer.status, answer.body.as_str()),
        (404, { r#"{"AggregatedStatus":"critical","Service":null,"Checks":null}"# })
    );
    assert_eq!(bench.get("/v1/agent/health/service/id/zz?format=text").await.body, "\"ServiceId zz not found\"");
    let answer = bench.get("/v1/agent/health/service/name/zz").await;
    assert_eq!((answer.body.as_str(), answer.header("x-consul-reason")), ("[]", "ServiceName zz Not Found"));
    assert_eq!(bench.get("/v1/agent/checks").await.json()["service:web"]["ServiceTags"], json!([]));
}

#[tokio::test]
async fn maintenance() {
    let bench = Bench::start().await;
    for (target, status, why) in [
        ("/v1/agent/maintenance", 400, "Missing value for enable"),
        ("/v1/agent/maintenance?enable=x", 400, "Invalid value for enable: \"x\""),
        ("/v1/agent/service/maintenance/", 400, "Missing service ID"),
        ("/v1/agent/service/maintenance/zz?enable=true", 404, "No service registered with ID \"zz\""),
        ("/v1/agent/maintenance?enable=true&reason=because", 200, ""),
        // Without a reason, the check keeps the one that it has.
        ("/v1/agent/maintenance?enable=true", 200, ""),
    ] {
        let answer = bench.put(target, "").await;
        assert_eq!((answer.status, answer.body.as_str()), (status, why));
    }
    assert_eq!(bench.local.log(), ["check _node_maintenance false because"; 2]);
    bench.put("/v1/agent/service/register", json!({"Name": "web"})).await;
    let answer = bench.get("/v1/agent/health/service/id/web?format=text").await;
    assert_eq!((answer.status, answer.body.as_str()), (503, "maintenance"));
    bench.put("/v1/agent/maintenance?enable=false", "").await;
    assert_eq!(bench.get("/v1/agent/health/service/id/web").await.status, 200);
}

#[tokio::test]
async fn force_leave_only_deregisters_a_failed_node() {
    let denied = || Err(agent_rpc::RpcError::endpoint("Permission denied"));
    // Gossip knows `n2`, and not `x`.
    for (name, health, removal, status, last_call) in [
        ("x", "critical", Ok(json!({})), 200, "Catalog.Deregister"),
        ("x", "critical", denied(), 403, "Catalog.Deregister"),
        ("x", "passing", denied(), 500, "Health.NodeChecks"),
        ("n2", "critical", Ok(json!({})), 200, "Catalog.Deregister"),
        // The leader does not remove it either.
        ("n2", "critical", denied(), 500, "Health.NodeChecks"),
    ] {
        let bench = Bench::start().await;
        let checks = json!({"HealthChecks": [{"CheckID": "serfHealth", "Status": health}]});
        bench.cluster.answer("Health.NodeChecks", Ok(checks));
        bench.cluster.answer("Operator.RaftGetConfiguration", Ok(json!({})));
        bench.cluster.answer("Catalog.Deregister", removal);
        let answer = bench.put(&format!("/v1/agent/force-leave/{name}"), "").await;
        assert_eq!((answer.status, bench.cluster.last().0), (status, last_call), "{name} {health}");
    }
}

#[tokio::test]
async fn force_leave_needs_no_node_write_if_the_leader_removes_the_node() {
    let bench = Bench::start().await;
    let checks = json!({"HealthChecks": [{"CheckID": "serfHealth", "Status": "critical"}]});
    bench.cluster.answer("Health.NodeChecks", Ok(checks));
    bench.cluster.answer("Operator.RaftGetConfiguration", Ok(json!({})));
    bench.cluster.answer("Catalog.Deregister", Err(agent_rpc::RpcError::endpoint("Permission denied")));
    bench.cluster.answer("Health.NodeChecks", Ok(json!({})));
    assert_eq!(bench.put("/v1/agent/force-leave/n2", "").await.status, 200);
}

#[tokio::test]
async fn the_pool() {
    let bench = Bench::start().await;
    assert_eq!(bench.get("/v1/agent/members?segment=_all").await.json()[0]["Name"], "n1");
    assert_eq!(bench.get("/v1/agent/members?wan=1").await.body, "null", "a client is in no such pool");
    assert_eq!(bench.get("/v1/agent/members?wan=1&segment=x").await.body, "Cannot provide a segment with wan=true");
    assert_eq!(bench.put("/v1/agent/join/10.0.0.1:8301?wan=1", "").await.status, 200);
    bench.cluster.answer("Health.NodeChecks", Err(agent_rpc::RpcError::NoServers));
    assert_eq!(bench.put("/v1/agent/force-leave/n2?prune", "").await.status, 200);
    let answer = bench.put("/v1/agent/force-leave/x", "").await;
    assert_eq!((answer.status, answer.body.as_str()), (500, "agent: No node found with name 'x'"));
    bench.put("/v1/agent/reload", "").await;
    bench.put("/v1/agent/leave", "").await;
    let done = ["join 10.0.0.1:8301 wan=true", "force-leave n2 prune=true", "reload", "leave"];
    assert_eq!(bench.local.log(), done);
    let itself = bench.get("/v1/agent/self").await.json();
    assert_eq!((&itself["Config"]["NodeID"], &itself["Member"]["Name"]), (&json!("node-id"), &json!("n1")));
}

#[tokio::test]
async fn events() {
    let bench = Bench::start().await;
    assert_eq!(bench.get("/v1/event/list").await.body, "[]");
    let fire = async || {
        while bench.local.changes.receiver_count() == 0 {
            tokio::task::yield_now().await;
        }
        bench.put("/v1/event/fire/deploy?node=n.*&dc=dc2", "hi").await
    };
    // A request can also wait for the first event.
    let (first, fired) = tokio::join!(bench.get("/v1/event/list?index=1&wait=60s"), fire());
    assert_eq!(first.json().as_array().unwrap().len(), 1);
    let fired = fired.json();
    assert_eq!((&fired["Payload"], &fired["LTime"], &fired["NodeFilter"]), (&json!("aGk="), &json!(0), &json!("n.*")));
    assert_eq!(bench.local.log(), ["fire deploy dc2"]);
    let answer = bench.get("/v1/event/list?name=deploy").await;
    assert_eq!(answer.json()[0]["LTime"], 7);
    let index = answer.header("x-consul-index");
    // The request blocks as long as the index is the same.
    let target = format!("/v1/event/list?index={index}&wait=60s");
    let (answer, _) = tokio::join!(bench.get(&target), async {
        while bench.local.changes.receiver_count() == 0 {
            tokio::task::yield_now().await;
        }
        bench.put("/v1/event/fire/again", "").await
    });
    assert_eq!(answer.json().as_array().unwrap().len(), 2);
    for (target, status, why) in [
        ("/v1/event/fire/", 400, "Missing name"),
        ("/v1/event/fire/x?tag=a", 500, "Cannot provide tag filter without service filter"),
    ] {
        let answer = bench.put(target, "").await;
        assert_eq!((answer.status, answer.body.as_str()), (status, why));
    }
    assert!(
        bench.put("/v1/event/fire/x?node=(", "").await.body.starts_with("Invalid node filter: error parsing regexp: ")
    );
}

#[tokio::test]
async fn gossip_queries_have_their_filters() {
    let bench = Bench::start().await;
    let target = "/v1/agent/query/heat?node=n1&node=n2&tag=site%3D%5Enorth%3D1&relay-factor=2&ack=false";
    let answer = bench.put(target, "room 7").await.json();
    assert_eq!(answer, json!({"Acks": ["n1", "n2"], "Responses": {"n2": "MjEuNQ=="}}));
    let asked = Question {
        name: "heat".into(),
        payload: b"room 7".into(),
        nodes: vec!["n1".into(), "n2".into()],
        tags: vec![("site".into(), "^north=1".into())],
        ack: false,
        relay_factor: 2,
    };
    assert_eq!(bench.local.log(), [format!("{asked:?}")]);
    for (target, why) in [
        ("/v1/agent/query/", "Missing name"),
        ("/v1/agent/query/_serf_list-keys", "Queries cannot contain the '_serf_' prefix"),
        ("/v1/agent/query/%5Fserf_install-key", "Queries cannot contain the '_serf_' prefix"),
        ("/v1/agent/query/x?tag=web", "Invalid tag: \"web\": a tag filter is key=regexp"),
        ("/v1/agent/query/x?relay-factor=6", "Invalid relay-factor \"6\": it is the number of relays, 0 to 5"),
        ("/v1/agent/query/x?ack=perhaps", "Invalid ack \"perhaps\": use true or false"),
    ] {
        let answer = bench.put(target, "").await;
        assert_eq!((answer.status, answer.body.as_str()), (400, why));
    }
}

#[tokio::test]
async fn the_agents_own_endpoints_check_tokens() {
    let bench = Bench::guarded_by(std::sync::Arc::new(Mine)).await;
    let refused = (403, "Permission denied".to_owned());
    let put = async |target: &str, body: serde_json::Value| {
        let answer = bench.put(target, body).await;
        // Some answers also say which right is missing.
        (answer.status, answer.body.split(": Missing ").next().unwrap_or_default().to_owned())
    };
    for name in ["mine", "other"] {
        let service = json!({"Name": name, "Check": {"TTL": "5s"}});
        assert_eq!(put("/v1/agent/service/register", service.clone()).await, refused);
        let done = put("/v1/agent/service/register?token=mine", service).await;
        assert_eq!(done, if name == "mine" { (200, String::new()) } else { refused.clone() });
    }
    for target in [
        "service/deregister/mine",
        "service/maintenance/mine?enable=true",
        "check/register",
        "join/127.0.0.1",
        "leave",
        "reload",
        "force-leave/x",
        "maintenance?enable=true",
    ] {
        let body = if target == "check/register" { json!({"Name": "a", "TTL": "5s"}) } else { json!("") };
        assert_eq!(put(&format!("/v1/agent/{target}"), body).await, refused, "{target}");
    }
    for (target, shown) in [("services", "{}"), ("checks", "{}"), ("members", "[]")] {
        assert_eq!(bench.get(&format!("/v1/agent/{target}")).await.body, shown);
    }
    assert!(bench.get("/v1/agent/services?token=mine").await.json()["mine"].is_object());
    assert_eq!(bench.get("/v1/agent/self").await.status, 403);
    assert_eq!(bench.get("/v1/agent/services?token=stranger").await.body, "ACL not found");
}

#[tokio::test]
async fn the_log_is_streamed() {
    let bench = Bench::start().await;
    let answer = bench.get("/v1/agent/monitor?loglevel=z").await;
    assert_eq!((answer.status, answer.body.as_str()), (400, "Bad request: Unknown log level: z"));
    // The answer contains earlier lines as well as new ones.
    logging::open(&<_>::default(), log::LevelFilter::Info, false, Product::Lictor).unwrap();
    log::warn!(target: "follow-test", "before: a=1");
    for (query, lines) in [
        ("", ["[WARN]  follow-test: before: a=1\n", "[INFO]  follow-test: after: a=1\n"]),
        (
            "?logjson",
            [r#""@message":"before","@module":"follow-test""#, r#""@message":"after","@module":"follow-test""#],
        ),
    ] {
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        stream.write_all(format!("GET /v1/agent/monitor{query} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).await.unwrap();
        let mut heard = String::new();
        for (line, next) in lines.iter().zip(["after: a=1", "more"]) {
            while !heard.contains(line) {
                let mut room = [0; 4096];
                let count = timeout(Duration::from_secs(20), stream.read(&mut room)).await.expect("a line").unwrap();
                assert!(count > 0, "it has no end");
                heard.push_str(&String::from_utf8_lossy(&room[..count]));
            }
            log::info!(target: "follow-test", "{next}");
        }
        assert!(heard.starts_with("HTTP/1.1 200 OK\r\n") && heard.contains("\r\nTransfer-Encoding: chunked\r\n"));
    }
}

#[tokio::test]
async fn the_machine() {
    let bench = Bench::start().await;
    let host = bench.get("/v1/agent/host").await.json();
    for part in ["Memory", "CPU", "Host", "Disk", "CollectionTime"] {
        assert!(!host[part].is_null(), "{part}");
    }
    let bench = Bench::guarded_by(std::sync::Arc::new(Mine)).await;
    for path in ["host", "monitor"] {
        assert_eq!(bench.get(&format!("/v1/agent/{path}")).await.status, 403, "{path}");
    }
}

/// Accepts every token as often as its number says, as if the tokens were deleted then.
struct Limited(AtomicUsize);

impl Tokens for Limited {
    fn authorizer(&self, _: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        let left = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map(|_| Arc::new(AllowAll) as Arc<dyn Authorizer>).map_err(|_| RpcError::endpoint("ACL not found"))
    }
}

#[tokio::test]
async fn a_token_that_is_deleted_during_a_wait_gets_no_answer() {
    let tokens = Arc::new(Limited(usize::MAX.into()));
    let bench = Bench::guarded_by(tokens.clone()).await;
    bench.put("/v1/agent/service/register", json!({"Name": "web"})).await;
    let hash = bench.get("/v1/agent/service/web").await.header("x-consul-contenthash").to_owned();
    for target in [format!("/v1/agent/service/web?hash={hash}"), "/v1/event/list?index=1".to_owned()] {
        for (checks, status) in [(1, 403), (2, 200)] {
            tokens.0.store(checks, Ordering::SeqCst);
            assert_eq!(bench.get(&format!("{target}&wait=1ms")).await.status, status, "{target}");
        }
    }
    tokens.0.store(1, Ordering::SeqCst);
    let log = timeout(Duration::from_secs(20), bench.get("/v1/agent/monitor")).await;
    assert_eq!(log.expect("the log ends with the token").status, 200);
}
