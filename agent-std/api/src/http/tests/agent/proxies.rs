//! Tests of registrations for the service mesh. The answers are those of Consul 1.8.7.

use serde_json::Value;

use super::*;

const REGISTER: &str = "/v1/agent/service/register";

#[tokio::test]
async fn proxies_and_native_services_are_shown_as_consul_shows_them() {
    let bench = Bench::start().await;
    let proxy = json!({
        "destination_service_name": "web", "Config": {"A_b": {"c": [1, 2.5]}}, "meshgateway": {"mode": "local"},
        "Expose": {"Paths": [{"Path": "/h", "local_path_port": 1, "ListenerPort": 2, "ParsedFromCheck": false}]},
        "Upstreams": [
            {"destination_name": "db", "Datacenter": "dc2", "localBindPort": 1, "Config": {"k": 1}},
            {"DestinationType": "prepared_query", "DestinationName": "q", "LocalBindPort": 2, "Config": {}},
        ],
    });
    for body in [
        json!({"Name": "p", "Kind": "connect-proxy", "Port": 7, "Proxy": proxy}),
        json!({"Name": "native", "Connect": {"Native": true}}),
        json!({"Name": "plain", "Proxy": {"DestinationServiceName": "web"}, "Connect": {"SidecarService": null}}),
        json!({"Name": "gate", "Kind": "ingress-gateway"}),
    ] {
        assert_eq!(bench.put(REGISTER, &body).await.body, "", "{body}");
    }
    let wanted = json!({
        "DestinationServiceName": "web", "Config": {"A_b": {"c": [1, 2.5]}}, "MeshGateway": {"Mode": "local"},
        "Expose": {"Paths": [{"ListenerPort": 2, "Path": "/h", "LocalPathPort": 1, "ParsedFromCheck": false}]},
        "Upstreams": [
            {"DestinationType": "service", "DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 1,
                "Config": {"k": 1}, "MeshGateway": {}},
            {"DestinationType": "prepared_query", "DestinationName": "q", "LocalBindPort": 2, "MeshGateway": {}},
        ],
    });
    let all = bench.get("/v1/agent/services").await.json();
    let parts = |id: &str| ["Kind", "Proxy", "Connect"].map(|key| all[id][key].clone());
    assert_eq!(parts("p"), [json!("connect-proxy"), wanted.clone(), Value::Null]);
    assert_eq!(parts("native"), [Value::Null, Value::Null, json!({"Native": true})]);
    assert_eq!(parts("plain"), [Value::Null, Value::Null, Value::Null]);
    assert_eq!(parts("gate")[1], json!({"MeshGateway": {}, "Expose": {}}));
    assert_eq!(bench.get("/v1/agent/health/service/id/p").await.json()["Service"]["Proxy"], wanted);
    for (filter, id) in [("Proxy.Upstreams.DestinationName==db", "p"), ("Connect.Native==true", "native")] {
        let found = bench.get(&format!("/v1/agent/services?filter={filter}")).await.json();
        assert_eq!(found.as_object().unwrap().keys().collect::<Vec<_>>(), [id]);
    }

    // A proxy that waits for changes sees one of only its settings.
    let before = bench.get("/v1/agent/service/p").await;
    let body = json!({"Name": "p", "Kind": "connect-proxy", "Port": 7, "Proxy": {"DestinationServiceName": "web"}});
    let target = format!("/v1/agent/service/p?hash={}", before.header("x-consul-contenthash"));
    let both = async { tokio::join!(bench.get(&target), bench.put(REGISTER, body)) };
    let (after, _) = timeout(Duration::from_secs(20), both).await.unwrap();
    assert_eq!((&before.json()["Proxy"], &after.json()["Proxy"]["Upstreams"]), (&wanted, &Value::Null));
}

#[tokio::test]
async fn invalid_proxies_and_sidecars_are_refused() {
    let bench = Bench::start().await;
    for (body, why) in [
        (
            r#"{"Name":"n","Port":1,"Connect":{"SidecarService":{"Connect":{"SidecarService":{}}}}}"#,
            "A SidecarService cannot have a nested SidecarService",
        ),
        (
            r#"{"Name":"n","Port":1,"Connect":{"SidecarService":{"ID":"x"}}}"#,
            "A SidecarService cannot specify an ID as this is managed by the agent",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Port":1}"#,
            "Proxy.DestinationServiceName must be non-empty for Connect proxy services",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Proxy":{"DestinationServiceName":"web"}}"#,
            "Port must be set for a Connect proxy",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web"},"Connect":{"Native":true}}"#,
            "A Proxy cannot also be Connect Native, only typical services",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web",
                "Upstreams":[{"DestinationName":"x"}]}}"#,
            "upstream local bind port cannot be zero",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web",
                "Upstreams":[{"DestinationName":"x","LocalBindPort":1},{"DestinationName":"y","LocalBindPort":1}]}}"#,
            "upstreams cannot contain duplicates by local bind address and port; \"127.0.0.1:1\" is specified twice",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web",
                "Upstreams":[{"LocalBindPort":1}]}}"#,
            "upstream destination name cannot be empty",
        ),
        (
            r#"{"Name":"p","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"web",
                "Upstreams":[{"DestinationName":"x","DestinationType":"foo","LocalBindPort":6}]}}"#,
            "unknown upstream destination type: \"foo\"",
        ),
        (r#"{"Name":"g","Kind":"mesh-gateway"}"#, "Port must be non-zero for a mesh-gateway"),
    ] {
        let answer = bench.put(REGISTER, body).await;
        assert_eq!((answer.status, answer.body), (400, format!("1 error occurred:\n\t* {why}\n\n")));
    }
    let sidecar = |sidecar: Value| json!({"Name": "s", "Connect": {"SidecarService": sidecar}});
    let twice = json!([{"DestinationName": "x", "LocalBindPort": 1}, {"DestinationName": "x", "LocalBindPort": 2}]);
    for (body, status, why) in [
        (json!({"Name": "p", "Kind": "connect-proxy"}), 400, "2 errors occurred:\n\t* Proxy.Dest"),
        (sidecar(json!({"Proxy": {"Upstreams": twice}})), 400, r#"duplicates of [type="service", name="x", "#),
        (sidecar(json!({"Proxy": {"Config": 3}})), 400, "Invalid SidecarService: Invalid config"),
        (sidecar(json!({"Check": {"CheckID": "c", "Args": ["true"], "Interval": "1s"}})), 500, "Scripts are disabled"),
    ] {
        let answer = bench.put(REGISTER, body).await;
        assert!(answer.status == status && answer.body.contains(why), "{} {}", answer.status, answer.body);
    }
    assert_eq!(bench.local.log(), [""; 0]);
}

/// The token `all` may do everything; for the others see [`Mine`].
struct AllOrMine;

impl Tokens for AllOrMine {
    fn authorizer(&self, secret: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        if secret == "all" { Ok(Arc::new(AllowAll)) } else { Mine.authorizer(secret) }
    }
}

#[tokio::test]
async fn a_sidecar_needs_the_rights_to_its_name_and_its_destination() {
    let bench = Bench::guarded_by(Arc::new(AllOrMine)).await;
    let register = async |token: &str, body: Value| bench.put(&format!("{REGISTER}?token={token}"), body).await.body;
    let with = |sidecar: Value| json!({"Name": "mine", "Connect": {"SidecarService": sidecar}});
    let (missing, to_other) =
        ("Permission denied: Missing service:write on other", json!({"DestinationServiceName": "other"}));
    for body in [
        with(json!({"Name": "other"})),
        with(json!({"Proxy": to_other})),
        json!({"Name": "mine", "Kind": "connect-proxy", "Port": 1, "Proxy": to_other}),
    ] {
        assert_eq!(register("mine", body).await, missing);
    }
    assert_eq!(bench.local.log(), [""; 0]);
    assert_eq!(register("mine", with(json!({}))).await, "");
    assert_eq!(register("mine", with(json!({"Name": "other", "Token": "all"}))).await, "");
    // The sidecar would replace the service of somebody else.
    assert_eq!(register("all", json!({"Name": "other", "ID": "mine-sidecar-proxy"})).await, "");
    assert_eq!(register("mine", with(json!({}))).await, missing);
}
