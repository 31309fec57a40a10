//! All fields and parameters of Consul's Go client (`api` 1.33), and what becomes of each. None is dropped in silence.

use agent_tests::{
    Result,
    cli::is_refused,
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::text,
    wait,
};
use serde_json::{Value, json};

/// A type of the client.
struct Type {
    /// Its name in Go.
    name: &'static str,
    /// Method and path of a request that contains it.
    request: &'static str,
    /// A valid body, and the JSON pointer to this type in it.
    body: (Value, &'static str),
    /// The path that returns it, and the JSON pointer to it in that answer. Without a path, the request itself returns it.
    /// `{}` in the path is the ID that the request has returned.
    read: (&'static str, &'static str),
    /// These fields are returned as they were written.
    stored: Value,
    /// These are refused by name, unless they are empty.
    refused: Value,
    /// These are accepted and have an effect, which other tests show. Or they are a type with a row of its own.
    used: Value,
    /// Only answers have these, so they mean nothing in a request.
    computed: Value,
}

const NODE_ID: &str = "11111111-2222-4333-8444-555555555555";

/// The table.
#[allow(clippy::too_many_lines, reason = "it is a table")]
fn types(public_key: &str) -> Vec<Type> {
    let tenants = json!({"Namespace": "a", "Partition": "a"});
    let with_tenants = |more: Value| joined(&tenants, &more);
    let indexes = json!({"CreateIndex": 1, "ModifyIndex": 1});
    let with_indexes = |more: Value| joined(&indexes, &more);
    let locality = json!({"Region": "eu", "Zone": "a"});
    let service = json!({
        "ID": "s1", "Tags": ["t"], "Port": 80, "Ports": [{"Name": "http", "Port": 80, "Default": true}],
        "Address": "10.0.0.1", "SocketPath": "/run/s", "TaggedAddresses": {"x": {"Address": "10.0.0.2", "Port": 1}},
        "EnableTagOverride": true, "Meta": {"k": "v"}, "Weights": {"Passing": 2, "Warning": 1}, "Locality": locality,
        "Connect": {"Native": true},
    });
    let proxy = |proxy: Value| {
        let proxy = joined(&json!({"DestinationServiceName": "web"}), &proxy);
        json!({"Kind": "connect-proxy", "Name": "p", "Port": 9, "Proxy": proxy})
    };
    let node = |more: Value| joined(&json!({"Node": "n", "Address": "10.0.0.3"}), &more);
    let query = |service: Value| json!({"Name": "NAME", "Service": joined(&json!({"Service": "web"}), &service)});
    let templates =
        json!([{"TemplateName": "builtin/node", "TemplateVariables": {"Name": "n"}, "Datacenters": ["dc1"]}]);
    let links = json!({
        "Description": "d", "Policies": [{"Name": "builtin/global-read-only"}], "TemplatedPolicies": templates,
        "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}],
        "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}],
    });
    let none = || json!({});
    let row = |name, request, body, read, [stored, refused, used, computed]: [Value; 4]| Type {
        name,
        request,
        body,
        read,
        stored,
        refused,
        used,
        computed,
    };
    const AGENT: &str = "PUT /v1/agent/service/register";
    const CATALOG: &str = "PUT /v1/catalog/register";
    const TXN: &str = "PUT /v1/txn";
    vec![
        row(
            "AgentServiceRegistration",
            AGENT,
            (json!({"Name": "s"}), ""),
            ("/v1/agent/service/s1", ""),
            [
                service.clone(),
                tenants.clone(),
                json!({"Kind": "", "Name": "s", "Check": {"TTL": "9s"}, "Checks": [{"TTL": "9s"}], "Proxy": {}}),
                none(),
            ],
        ),
        row(
            "AgentServiceConnectProxyConfig",
            AGENT,
            (proxy(none()), "/Proxy"),
            ("/v1/agent/service/p", "/Proxy"),
            [
                json!({
                    "DestinationServiceName": "web", "DestinationServiceID": "w", "LocalServiceAddress": "127.0.0.2",
                    "LocalServicePort": 8, "LocalServiceSocketPath": "/run/w", "Mode": "transparent", "Config": {"a": 1},
                    "TransparentProxy": {"OutboundListenerPort": 7, "DialedDirectly": true}, "MeshGateway": {"Mode": "local"},
                    "EnvoyExtensions": [{"Name": "builtin/lua"}],
                    "Expose": {"Checks": true, "Paths": [{"ListenerPort": 6, "Path": "/a", "LocalPathPort": 5, "Protocol": "http"}]},
                }),
                json!({"AccessLogs": {"Enabled": true}}),
                json!({"Upstreams": []}),
                none(),
            ],
        ),
        row(
            "Upstream",
            AGENT,
            (proxy(json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}]})), "/Proxy/Upstreams/0"),
            ("/v1/agent/service/p", "/Proxy/Upstreams/0"),
            [
                json!({
                    "DestinationType": "service", "DestinationNamespace": "default", "DestinationName": "db",
                    "Datacenter": "dc2", "LocalBindAddress": "127.0.0.3", "LocalBindPort": 2, "Config": {"a": 1},
                    "LocalBindSocketPath": "/run/db", "LocalBindSocketMode": "0600", "MeshGateway": {"Mode": "remote"},
                }),
                json!({"DestinationPartition": "a", "DestinationPeer": "a", "CentrallyConfigured": true}),
                none(),
                none(),
            ],
        ),
        row(
            "AgentCheckRegistration",
            "PUT /v1/agent/check/register",
            (json!({"ID": "c", "Name": "c", "UDP": "127.0.0.1:9", "Interval": "1h"}), ""),
            ("/v1/agent/checks", "/c"),
            [
                json!({"Name": "name", "Notes": "notes", "ServiceID": "s1"}),
                tenants.clone(),
                json!({
                    "ID": "d", "Timeout": "1s", "Status": "warning", "HTTP": "http://127.0.0.1:9", "Header": {"A": ["b"]},
                    "Method": "POST", "Body": "b", "TCP": "127.0.0.1:9", "TCPUseTLS": true, "TLSServerName": "a",
                    "TLSSkipVerify": true, "GRPC": "127.0.0.1:9", "GRPCUseTLS": true, "H2PING": "127.0.0.1:9",
                    "H2PingUseTLS": true, "SuccessBeforePassing": 2, "FailuresBeforeWarning": 1,
                    "FailuresBeforeCritical": 2, "DeregisterCriticalServiceAfter": "1h", "Shell": "/bin/sh",
                    "DockerContainerID": "box", "Args": [], "TTL": "", "AliasNode": "", "AliasService": "",
                }),
                none(),
            ],
        ),
        row(
            "CatalogRegistration",
            CATALOG,
            (node(none()), ""),
            ("/v1/catalog/service/web", "/0"),
            [
                json!({"ID": NODE_ID, "Node": "n", "Address": "10.0.0.4", "TaggedAddresses": {"wan": "10.0.0.5"},
                   "NodeMeta": {"k": "v"}, "Datacenter": "dc1"}),
                json!({"Partition": "a", "Locality": locality}),
                json!({"Service": {"Service": "web"}, "Check": {"Name": "c"}, "Checks": [{"Name": "c"}], "SkipNodeUpdate": true}),
                none(),
            ],
        ),
        row(
            "AgentService",
            CATALOG,
            (node(json!({"Service": {"Service": "s"}})), "/Service"),
            ("/v1/catalog/node/n", "/Services/s1"),
            [
                joined(&service, &json!({"Service": "s", "Proxy": {"Mode": "direct"}})),
                with_tenants(json!({"PeerName": "a"})),
                json!({"Kind": ""}),
                indexes.clone(),
            ],
        ),
        row(
            "AgentService in a transaction",
            TXN,
            (json!([{"Service": {"Verb": "set", "Node": "n", "Service": {"Service": "s"}}}]), "/0/Service/Service"),
            ("", "/Results/0/Service"),
            [
                service,
                with_tenants(json!({"PeerName": "a"})),
                indexes.clone(),
                json!({"ContentHash": "a", "Datacenter": "dc1"}),
            ],
        ),
        row(
            "HealthCheck",
            CATALOG,
            (node(json!({"Check": {"Name": "c"}})), "/Check"),
            ("/v1/health/node/n", "/0"),
            [
                json!({"Node": "n", "CheckID": "a", "Name": "name", "Status": "warning", "Notes": "notes", "Output": "o",
                   "ServiceID": "s1", "Type": "http"}),
                with_tenants(json!({"ExposedPort": 1, "PeerName": "a"})),
                json!({"Definition": {}}),
                with_indexes(json!({"ServiceName": "x", "ServiceTags": ["x"]})),
            ],
        ),
        row(
            "HealthCheckDefinition",
            CATALOG,
            (node(json!({"Check": {"Name": "a", "Definition": {}}})), "/Check/Definition"),
            ("/v1/health/node/n", "/0/Definition"),
            [
                json!({
                    "HTTP": "http://a", "Header": {"A": ["b"]}, "Method": "POST", "Body": "b", "TLSServerName": "a",
                    "TLSSkipVerify": true, "TCP": "a:1", "TCPUseTLS": true, "UDP": "a:2", "GRPC": "a:3", "OSService": "a",
                    "GRPCUseTLS": true, "Interval": "9s", "Timeout": "8s", "DeregisterCriticalServiceAfter": "1m0s",
                }),
                json!({"SessionName": "a"}),
                none(),
                none(),
            ],
        ),
        row(
            "Node",
            TXN,
            (json!([{"Node": {"Verb": "set", "Node": {"Node": "t", "Address": "10.0.0.6"}}}]), "/0/Node/Node"),
            ("", "/Results/0/Node"),
            [
                json!({"ID": NODE_ID.replace('1', "9"), "Node": "u", "Address": "10.0.0.7", "Datacenter": "dc1",
                       "TaggedAddresses": {"wan": "10.0.0.8"}, "Meta": {"k": "v"}}),
                json!({"Partition": "a", "PeerName": "a", "Locality": locality}),
                indexes.clone(),
                none(),
            ],
        ),
        row(
            "CatalogDeregistration",
            "PUT /v1/catalog/deregister",
            (json!({"Node": "t"}), ""),
            ("", ""),
            [
                none(),
                tenants.clone(),
                // The client says that `Address` is obsolete.
                json!({"Node": "u", "Address": "10.0.0.7", "Datacenter": "dc1", "ServiceID": "a", "CheckID": "a"}),
                none(),
            ],
        ),
        row(
            "KVTxnOp",
            TXN,
            (json!([{"KV": {"Verb": "set", "Key": "k"}}]), "/0/KV"),
            ("/v1/kv/key", "/0"),
            [
                json!({"Key": "key", "Value": "dg==", "Flags": 3}),
                tenants.clone(),
                json!({"Verb": "get-or-empty", "Index": 1, "Session": ""}),
                none(),
            ],
        ),
        row(
            "SessionEntry",
            "PUT /v1/session/create",
            (none(), ""),
            ("/v1/session/info/{}", "/0"),
            [
                json!({"Name": "s", "Node": "n", "LockDelay": 2_000_000_000, "Behavior": "delete", "TTL": "1h",
                   "NodeChecks": [], "ServiceChecks": [{"ID": "passing"}]}),
                json!({"Namespace": "a"}),
                json!({"Checks": ["serfHealth"]}),
                json!({"ID": NODE_ID, "CreateIndex": 1}),
            ],
        ),
        row(
            "PreparedQueryDefinition",
            "POST /v1/query",
            (query(none()), ""),
            ("/v1/query/{}", "/0"),
            [
                json!({"Name": "q", "Token": "t", "DNS": {"TTL": "9s"},
                   "Template": {"Type": "name_prefix_match", "Regexp": "a", "RemoveEmptyTags": true}}),
                none(),
                json!({"ID": "", "Session": ""}),
                none(),
            ],
        ),
        row(
            "ServiceQuery",
            "POST /v1/query",
            (query(none()), "/Service"),
            ("/v1/query/{}", "/0/Service"),
            [
                json!({"Service": "db", "Near": "_ip", "IgnoreCheckIDs": ["a"], "OnlyPassing": true, "Tags": ["t"],
                   "NodeMeta": {"k": "v"}, "ServiceMeta": {"k": "v"}, "Connect": true,
                   "Failover": {"NearestN": 1, "Datacenters": ["dc2"]}}),
                with_tenants(json!({"SamenessGroup": "a"})),
                none(),
                none(),
            ],
        ),
        row(
            "QueryFailoverTarget",
            "POST /v1/query",
            (query(json!({"Failover": {"Targets": [{"Datacenter": "dc2"}]}})), "/Service/Failover/Targets/0"),
            ("/v1/query/{}", "/0/Service/Failover/Targets/0"),
            [json!({"Datacenter": "dc3"}), with_tenants(json!({"Peer": "a"})), none(), none()],
        ),
        row(
            "ACLPolicy",
            "PUT /v1/acl/policy",
            (json!({"Name": "NAME"}), ""),
            ("", ""),
            [
                json!({"Name": "team/p", "Description": "d", "Rules": "mesh = \"write\" peering = \"read\"", "Datacenters": ["dc1"]}),
                tenants.clone(),
                json!({"ID": ""}),
                with_indexes(json!({"Hash": "YQ=="})),
            ],
        ),
        row(
            "ACLRole",
            "PUT /v1/acl/role",
            (json!({"Name": "NAME"}), ""),
            ("", ""),
            [
                joined(&links, &json!({"Name": "r"})),
                tenants.clone(),
                json!({"ID": ""}),
                with_indexes(json!({"Hash": "YQ=="})),
            ],
        ),
        row(
            "ACLToken",
            "PUT /v1/acl/token",
            (none(), ""),
            ("", ""),
            [
                joined(
                    &links,
                    &json!({"AccessorID": NODE_ID, "SecretID": NODE_ID.replace('1', "9"), "Roles": [{"Name": "r"}]}),
                ),
                with_tenants(json!({"AuthMethodNamespace": "a", "AuthMethod": "a", "Rules": "a"})),
                json!({"Local": true, "ExpirationTTL": "1h", "ExpirationTime": null}),
                with_indexes(json!({"Hash": "YQ==", "CreateTime": "2026-01-01T00:00:00Z"})),
            ],
        ),
        row(
            "ACLAuthMethod",
            "PUT /v1/acl/auth-method",
            (json!({"Name": "m", "Type": "jwt", "Config": {"JWTValidationPubKeys": [public_key]}}), ""),
            ("", ""),
            [
                json!({"Name": "m", "Type": "jwt", "DisplayName": "M", "Description": "d", "MaxTokenTTL": "5m0s",
                       "TokenLocality": "global", "Config": {"JWTValidationPubKeys": [public_key]}}),
                with_tenants(json!({"NamespaceRules": [{"Selector": "a"}], "TokenNameFormat": "a"})),
                none(),
                indexes.clone(),
            ],
        ),
        row(
            "ACLBindingRule",
            "PUT /v1/acl/binding-rule",
            (json!({"AuthMethod": "m", "BindType": "policy", "BindName": "team/p"}), ""),
            ("", ""),
            [
                json!({"Description": "d", "AuthMethod": "m", "Selector": "value.a==b", "BindType": "templated-policy",
                       "BindName": "builtin/service", "BindVars": {"Name": "web"}}),
                tenants.clone(),
                json!({"ID": ""}),
                indexes.clone(),
            ],
        ),
        row(
            "AutopilotConfiguration",
            "PUT /v1/operator/autopilot/configuration",
            (none(), ""),
            ("/v1/operator/autopilot/configuration", ""),
            [
                json!({"CleanupDeadServers": true, "LastContactThreshold": "1s", "MaxTrailingLogs": 9, "MinQuorum": 1,
                       "ServerStabilizationTime": "9s", "RedundancyZoneTag": "a", "DisableUpgradeMigration": true,
                       "UpgradeVersionTag": "b"}),
                none(),
                none(),
                indexes.clone(),
            ],
        ),
        row(
            "Intention",
            "PUT /v1/connect/intentions/exact?source=a&destination=b",
            (json!({"Action": "deny"}), ""),
            ("/v1/connect/intentions/exact?source=a&destination=b", ""),
            [
                json!({"Description": "d", "SourceNS": "default", "SourceName": "a", "DestinationNS": "default",
                       "DestinationName": "b", "SourceType": "consul", "Action": "allow", "DefaultAddr": "a",
                       "DefaultPort": 1, "Meta": {"k": "v"}}),
                json!({"SourcePartition": "a", "DestinationPartition": "a", "SourcePeer": "a", "SourceSamenessGroup": "a",
                       "Permissions": [{"Action": "allow"}]}),
                json!({"ID": ""}),
                with_indexes(json!({"Precedence": 1, "Hash": "YQ==", "CreatedAt": "0001-01-01T00:00:00Z",
                                    "UpdatedAt": "0001-01-01T00:00:00Z"})),
            ],
        ),
        row(
            "ServiceIntentionsConfigEntry",
            "PUT /v1/config",
            (json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}), ""),
            ("/v1/config/service-intentions/db", ""),
            [
                json!({"Kind": "service-intentions", "Name": "db", "Meta": {"k": "v"}}),
                with_tenants(json!({"JWT": {"Providers": [{"Name": "a"}]}})),
                none(),
                indexes.clone(),
            ],
        ),
        row(
            "SourceIntention",
            "PUT /v1/config",
            (
                json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "a", "Action": "deny"}]}),
                "/Sources/0",
            ),
            ("/v1/config/service-intentions/db", "/Sources/0"),
            [
                json!({"Name": "web", "Action": "allow", "Type": "consul", "Description": "d"}),
                with_tenants(json!({"Peer": "a", "SamenessGroup": "a", "Permissions": [{"Action": "allow"}],
                                    "LegacyID": NODE_ID, "LegacyCreateTime": "a", "LegacyUpdateTime": "a"})),
                json!({"LegacyMeta": {"k": "v"}}),
                json!({"Precedence": 1}),
            ],
        ),
    ]
}

fn joined(first: &Value, second: &Value) -> Value {
    Value::Object([first, second].into_iter().flat_map(|it| it.as_object().unwrap().clone()).collect())
}

/// Whether `answer` has all that `written` has.
fn has(answer: &Value, written: &Value) -> bool {
    match written {
        Value::Object(fields) => fields.iter().all(|(name, value)| has(&answer[name], value)),
        Value::Array(items) => items.iter().enumerate().all(|(at, item)| has(&answer[at], item)),
        _ => answer == written,
    }
}

/// Returns what Go sends for a field that is not set.
fn zero(value: &Value) -> Value {
    match value {
        Value::Bool(_) => false.into(),
        Value::Number(_) => 0.into(),
        Value::String(_) => "".into(),
        Value::Array(_) => json!([]),
        Value::Null | Value::Object(_) => Value::Null,
    }
}

fn start() -> Result<Cluster> {
    Cluster::secure().settings(json!({"connect": {"enabled": true}})).start()
}

#[test]
fn each_field_is_stored_used_or_refused() -> Result<()> {
    let cluster = start()?;
    let check = json!({"Node": "n", "Address": "10.0.0.3", "Service": {"Service": "web"},
                       "Check": {"Name": "passing", "Status": "passing", "ServiceID": "web"}});
    cluster.put("/v1/catalog/register", &check)?;
    let mut requests = 0;
    let mut problems = Vec::new();
    for row in types(&rcgen::KeyPair::generate()?.public_key_pem()) {
        let Type { name, request, body: (body, at), read: (path, found_at), .. } = &row;
        let (method, target) = request.split_once(' ').unwrap();
        let mut send = |fields: Value| {
            let mut body = body.clone();
            let own = body.pointer_mut(at).unwrap();
            *own = joined(own, &fields);
            requests += 1;
            // Some objects need a name that no other one has.
            let body = body.to_string().replace("NAME", &format!("name-{requests}"));
            cluster.request(method, target, &body).map_err(|error| error.to_string())
        };
        let each = |fields: &Value| fields.as_object().unwrap().clone();
        let answer = send(row.stored.clone()).unwrap_or_else(|why| panic!("{name}: {why}"));
        let read =
            if path.is_empty() { Ok(answer.clone()) } else { cluster.get(&path.replace("{}", text(&answer, "ID"))) };
        let read = read.unwrap_or_else(|why| panic!("{name}: {why}"));
        let found = read.pointer(found_at).unwrap_or(&Value::Null);
        let lost = each(&row.stored).into_iter().filter(|(field, value)| !has(&found[field], value));
        problems.extend(lost.map(|(field, _)| format!("{name}.{field} is not in {found}")));
        for (field, value) in each(&row.refused) {
            match (send(json!({ &field: value })), send(json!({ &field: zero(&value) }))) {
                (Err(why), Ok(_)) if why.contains(&field) => {}
                other => problems.push(format!("{name}.{field}, and the same if it is empty: {other:?}")),
            }
        }
        for (field, value) in each(&row.used).into_iter().chain(each(&row.computed)) {
            problems.extend(send(json!({ &field: value })).err().map(|why| format!("{name}.{field}: {why}")));
        }
    }
    wait::check(problems.is_empty(), || problems.join("\n"))
}

/// The client's `QueryOptions`, `MembersOpts` and `ACLTokenFilterOptions`. The options of Consul 1.8.7 have other tests.
#[test]
fn each_parameter_is_used_or_refused() -> Result<()> {
    let cluster = start()?;
    for (path, parameter) in [
        ("/v1/catalog/services", "ns=a"),
        ("/v1/catalog/services", "partition=a"),
        ("/v1/health/service/web", "peer=a"),
        ("/v1/query/web/execute", "peer=a"),
        ("/v1/health/service/web", "sameness-group=a"),
        ("/v1/health/connect/web", "merge-central-config="),
        ("/v1/session/list", "filter=Name==a"),
        ("/v1/acl/tokens", "filter=Local==true"),
        ("/v1/query", "filter=Name==a"),
    ] {
        let why = cluster.get(&format!("{path}?{parameter}")).unwrap_err().to_string();
        let name = parameter.split('=').next().unwrap();
        assert!(why.contains("status 400") && why.contains(&format!("{name:?}")), "{why}");
    }
    cluster.get("/v1/catalog/services?ns=default&partition=default&peer=&global=true")?;
    let members =
        |filter: &str| cluster.get(&format!("/v1/agent/members?filter={filter}")).unwrap().as_array().unwrap().len();
    assert_eq!([members("Tags.role==consul"), members("Status==4")], [1, 0]);
    is_refused(cluster.request("PUT", "/v1/agent/force-leave/nobody.dc2?wan=1", ""), "in the wan pool")?;
    for token in [
        json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
        json!({"TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}}]}),
        json!({"TemplatedPolicies": [{"TemplateName": "builtin/node", "TemplateVariables": {"Name": "web"}}]}),
    ] {
        cluster.put("/v1/acl/token", &token)?;
    }
    assert_eq!(cluster.get("/v1/acl/tokens?servicename=web")?.as_array().unwrap().len(), 2);
    Ok(())
}

#[test]
fn the_newer_fields_of_a_service_reach_the_catalog_and_survive_a_restart() -> Result<()> {
    let mut cluster = start()?;
    let fields = json!({"SocketPath": "/run/web", "Locality": {"Region": "eu", "Zone": "a"},
                        "Ports": [{"Name": "http", "Port": 80, "Default": true}]});
    cluster.put("/v1/agent/service/register", &joined(&fields, &json!({"Name": "web"})))?;
    let check = json!({"Name": "c", "Definition": {"UDP": "a:1", "TLSServerName": "a"}});
    let node = json!({"Node": "n", "Address": "10.0.0.3", "Check": check});
    cluster.put("/v1/catalog/register", &node)?;
    cluster.restart()?;
    for (path, at, wanted) in [
        ("/v1/agent/service/web", "", &fields),
        ("/v1/health/service/web", "/0/Service", &fields),
        ("/v1/health/node/n", "/0", &check),
    ] {
        wait::until(path, SETTLE_TIMEOUT, || {
            let found = cluster.get(path)?;
            wait::check(found.pointer(at).is_some_and(|found| has(found, wanted)), || found.to_string())
        })?;
    }
    Ok(())
}
