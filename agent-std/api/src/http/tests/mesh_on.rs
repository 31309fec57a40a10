//! Tests of what an agent adds to the servers' part in the service mesh.

use std::{sync::Arc, time::Duration};

use agent_config::Mesh;
use agent_rpc::{Rpc, RpcError};
use agent_server::fake_consensus;
use agent_store::authority::key;
use hyper::Method;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    http::Api,
    testing::{Bench, Local, api},
};

const LEAF: &str = "/v1/agent/connect/ca/leaf/web";
const EXACT: &str = "/v1/connect/intentions/exact?source=web&destination=db";

fn agent(of_servers: Mesh, settings: Value) -> (Api, JoinSet<()>) {
    let (server, tasks) = fake_consensus::with_mesh(&fake_consensus::server().0, of_servers);
    (api(Rpc::new(server), Arc::new(Local::default()), settings), tasks)
}

async fn ask(api: &Api, method: Method, target: &str, body: Value) -> (u16, Value) {
    let answer = api.ask_own(method, target, "", body.to_string().into()).await;
    (answer.status, serde_json::from_slice(&answer.body).unwrap_or_default())
}

async fn get(api: &Api, target: &str) -> Value {
    ask(api, Method::GET, target, Value::Null).await.1
}

async fn authorize(api: &Api) -> Value {
    let caller = json!({"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"});
    ask(api, Method::POST, "/v1/agent/connect/authorize", caller).await.1
}

#[tokio::test]
async fn a_blocking_read_gets_the_certificate_of_a_new_root() {
    let (api, _tasks) = agent(Mesh::default(), json!({"connect": {"test_ca_leaf_root_change_spread": "1ms"}}));
    let (first, same) = tokio::join!(get(&api, LEAF), get(&api, LEAF));
    assert_eq!(first, same);
    let later = format!("{LEAF}?index={}", first["ModifyIndex"]);
    assert_eq!(get(&api, &format!("{later}&wait=20ms")).await, first);
    let config =
        json!({"Provider": "consul", "Config": {"PrivateKey": key::generate().unwrap().1, "ActivationDelay": "0s"}});
    let both =
        async { tokio::join!(get(&api, &later), ask(&api, Method::PUT, "/v1/connect/ca/configuration", config)) };
    let (second, (status, _)) = timeout(Duration::from_secs(30), both).await.unwrap();
    assert!(status == 200 && second["ModifyIndex"].as_u64() > first["ModifyIndex"].as_u64(), "{status}");
    assert_ne!(second["PrivateKeyPEM"], first["PrivateKeyPEM"]);
}

#[tokio::test]
async fn a_certificate_is_only_given_to_the_token_that_it_was_signed_for() {
    let (server, _) = fake_consensus::server();
    let guarded = fake_consensus::guarded_by(&server, Arc::new(fake_consensus::Mine));
    let (server, _tasks) = fake_consensus::with_mesh(&guarded, Mesh::default());
    // This agent has no ACLs of its own, so only the servers know who may do what.
    let api = api(Rpc::new(server), Arc::new(Local::default()), json!({}));
    for (token, status) in [("mine", 200), ("", 403), ("stranger", 403), ("mine", 200)] {
        let answer = api.ask_own(Method::GET, "/v1/agent/connect/ca/leaf/mine", token, <_>::default()).await;
        assert_eq!(answer.status, status, "{token:?}");
    }
}

#[tokio::test]
async fn an_intention_is_written_by_its_names() {
    let (api, _tasks) = agent(Mesh::default(), json!({}));
    let wildcard = json!({"SourceName": "*", "DestinationName": "db", "Action": "deny"});
    assert_eq!(ask(&api, Method::POST, "/v1/connect/intentions", wildcard).await.0, 200);
    assert_eq!(ask(&api, Method::GET, EXACT, Value::Null).await.0, 404);
    let mut ids = Vec::new();
    for action in ["allow", "deny"] {
        assert_eq!(ask(&api, Method::PUT, EXACT, json!({"Action": action})).await, (200, json!(true)));
        let found = get(&api, EXACT).await;
        assert_eq!(found["Action"], action);
        ids.push(found["ID"].clone());
    }
    assert_eq!(ids[0], ids[1]);
    // A rule about HTTP would be stored as one about all connections.
    assert_eq!(ask(&api, Method::PUT, EXACT, json!({"Permissions": [{"Action": "deny"}]})).await.0, 400);
    for _ in 0..2 {
        assert_eq!(ask(&api, Method::DELETE, EXACT, Value::Null).await, (200, json!(true)));
    }
    assert_eq!(get(&api, "/v1/connect/intentions?filter=SourceName==web").await, json!([]));
    assert_eq!(get(&api, "/v1/connect/intentions").await[0]["SourceName"], "*");
}

#[tokio::test]
async fn authorize_knows_a_change_when_a_blocking_match_does() {
    let (api, _tasks) = agent(Mesh::default(), json!({}));
    assert_eq!(authorize(&api).await["Authorized"], true);
    let later = "/v1/connect/intentions/match?by=destination&name=db&cached&index=1";
    let both = async { tokio::join!(get(&api, later), ask(&api, Method::PUT, EXACT, json!({"Action": "deny"}))) };
    let (rules, _) = timeout(Duration::from_secs(30), both).await.unwrap();
    assert_eq!((rules["db"].as_array().unwrap().len(), &authorize(&api).await["Authorized"]), (1, &json!(false)));
}

#[tokio::test]
async fn a_default_that_denies_counts_wherever_it_is_set() {
    let by_setting = "Default behavior configured by default_intention_policy";
    for (of_servers, own, wanted) in
        [(Some(false), "", false), (Some(false), "allow", false), (None, "deny", false), (Some(true), "", true)]
    {
        let mesh = Mesh { allows_by_default: of_servers, ..Mesh::default() };
        let (api, _tasks) = agent(mesh, json!({"default_intention_policy": own}));
        assert_eq!(authorize(&api).await, json!({"Authorized": wanted, "Reason": by_setting}));
        let checked = get(&api, "/v1/connect/intentions/check?source=web&destination=db&explain").await;
        assert_eq!(checked, json!({"Allowed": wanted, "Reason": by_setting}));
        assert_eq!(get(&api, "/v1/connect/intentions/match?by=destination&name=db").await, json!({"db": null}));
    }
}

#[tokio::test]
async fn requests_beyond_the_limits_are_refused() {
    let (api, _tasks) = agent(Mesh::default(), json!({}));
    let status = async |target: String| ask(&api, Method::GET, &target, Value::Null).await.0;
    let leaf = |length| format!("/v1/agent/connect/ca/leaf/{}", "a".repeat(length));
    assert_eq!([status(leaf(1024)).await, status(leaf(1025)).await], [200, 400]);
    let matching = |count| format!("/v1/connect/intentions/match?by=source{}", "&name=a".repeat(count));
    assert_eq!([status(matching(256)).await, status(matching(257)).await], [200, 500]);
}

#[tokio::test]
async fn secrets_of_consuls_servers_are_hidden_and_stay() {
    let bench = Bench::start().await;
    let stored = json!({"Provider": "vault", "Config": {"Token": "xyzzy", "Address": "a"}});
    bench.cluster.answer("ConnectCA.ConfigurationGet", Ok(stored.clone()));
    bench.cluster.answer("ConnectCA.ConfigurationSet", Ok(Value::Null));
    let shown = bench.get("/v1/connect/ca/configuration").await;
    assert_eq!(shown.json()["Config"], json!({"Token": "hidden", "Address": "a"}));
    assert_eq!(bench.put("/v1/connect/ca/configuration", shown.body).await.status, 200);
    assert_eq!(bench.cluster.last().1["Config"]["Config"], stored["Config"]);
    // Without an answer of the servers, nobody is let in.
    bench.cluster.answer("Intention.Match", Err(RpcError::NoServers));
    let caller = json!({"Target": "db", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/web"});
    assert_eq!(bench.send("POST", "/v1/agent/connect/authorize", caller.to_string()).await.status, 500);
}
