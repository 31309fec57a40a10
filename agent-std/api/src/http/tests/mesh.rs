//! Tests of requests about the service mesh while it is off. The answers are those of Consul without Connect.

use hyper::Method;
use serde_json::json;
use tokio::net::TcpListener;

use crate::{
    http::serve,
    testing::{Bench, server_api},
};

#[tokio::test]
async fn lists_of_the_mesh_are_empty() {
    let (api, _store) = server_api();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move { serve(listener, api).await });
    for (path, wanted) in [
        ("connect/intentions", json!([])),
        ("connect/intentions/match?by=source&name=web&name=db", json!({"db": null, "web": null})),
        ("connect/intentions/check?source=a&destination=web", json!({"Allowed": true})),
        ("catalog/gateway-services/web", json!([])),
        ("health/ingress/web", json!([])),
        ("internal/ui/gateway-services-nodes/web", json!([])),
    ] {
        let answer = Bench::get_at(address, &format!("/v1/{path}")).await;
        assert_eq!((answer.status, answer.json()), (200, wanted), "{path}");
    }
    for (path, status, why) in [
        ("connect/intentions/7b0c0c3a-6d5a-4b58-9f1b-0d1f5b0c0c3a", 404, "Intention not found"),
        ("connect/intentions/match?name=web", 500, "required query parameter 'by' not set"),
        ("connect/intentions/match?by=x&name=a", 500, "'by' parameter must be one of 'source' or 'destination'"),
        ("connect/intentions/check?source=a", 500, "required query parameter 'destination' not set"),
        ("catalog/gateway-services/", 400, "Missing gateway name"),
        ("connect/ca/roots", 500, "Connect must be enabled in order to use this endpoint"),
    ] {
        let answer = Bench::get_at(address, &format!("/v1/{path}")).await;
        assert_eq!((answer.status, answer.body.as_str()), (status, why), "{path}");
    }
    server.abort();
}

#[tokio::test]
async fn intentions_cannot_be_created() {
    let answer = server_api().0.ask_own(Method::POST, "/v1/connect/intentions", "", "{}".into()).await;
    let why = "Connect must be enabled in order to use this endpoint";
    assert_eq!((answer.status, &answer.body[..]), (500, why.as_bytes()));
}

/// Consul's servers may have intentions. An agent shows them as its servers send them.
#[tokio::test]
async fn intentions_of_other_servers_are_shown() {
    let bench = Bench::start().await;
    let intention = json!({"ID": "i", "SourceName": "a", "DestinationName": "b", "Action": "allow", "Hash": "x"});
    bench.cluster.answer("Intention.List", Ok(json!({"Intentions": [intention], "Index": 7})));
    bench.cluster.answer("Intention.Get", Ok(json!({"Intentions": [intention], "Index": 7})));
    let answer = bench.get("/v1/connect/intentions").await;
    assert_eq!((&answer.json()[0]["Action"], answer.header("x-consul-index")), (&json!("allow"), "7"));
    assert_eq!(bench.get("/v1/connect/intentions/i").await.json()["SourceName"], "a");
}
