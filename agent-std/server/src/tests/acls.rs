//! Tests of `ACL` on a server with ACLs on.

use agent_store::acl_builtin::GLOBAL_MANAGEMENT;
use serde_json::{Value, json};

use super::*;
use crate::fake_consensus;

mod logins;
mod sites;
mod table;

pub(super) const MASTER: &str = "aaaaaaaa-0000-4000-8000-000000000001";
const NOBODY: &str = "11111111-1111-1111-1111-111111111111";

/// Creates a server with ACLs that denies access by default and has the initial tokens of a leader.
pub(super) async fn closed() -> (Rpc, Server) {
    let acl = json!({"default_policy": "deny", "tokens": {"initial_management": MASTER}});
    let server = fake_consensus::with_acls(json!({}), acl);
    begin(&server).await;
    (Rpc::new(server.clone()), server)
}

/// Waits until the leader has created its tokens.
async fn begin(server: &Server) {
    let task = tokio::spawn(crate::leader::acl::run(server.clone()));
    let done = async {
        while server.store().state().acl().token(MASTER).is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(20), done).await.unwrap();
    task.abort();
}

/// Calls a method with a token. Returns the text of an error like a reply.
pub(super) async fn ask(rpc: &Rpc, method: &'static str, token: &str, mut args: Value) -> Value {
    args["Datacenter"] = "dc1".into();
    args["Token"] = token.into();
    rpc.call(method, &args).await.unwrap_or_else(|error| error.to_string().into())
}

/// Creates a token with these rules and returns its secret.
pub(super) async fn token(rpc: &Rpc, name: &str, rules: &str) -> String {
    let policy = ask(rpc, "ACL.PolicySet", MASTER, json!({"Policy": {"Name": name, "Rules": rules}})).await;
    assert_eq!(policy["Name"], name, "{policy}");
    let wanted = json!({"ACLToken": {"Policies": [{"Name": name}]}, "Create": true});
    let token = ask(rpc, "ACL.TokenSet", MASTER, wanted).await;
    token["SecretID"].as_str().unwrap_or_else(|| panic!("{token}")).to_owned()
}

/// The texts are those of a Consul 1.8.7 server.
#[tokio::test]
async fn invalid_objects_are_refused_with_consuls_errors() {
    let (rpc, _) = closed().await;
    ask(&rpc, "ACL.PolicySet", MASTER, json!({"Policy": {"Name": "p1"}})).await;
    ask(&rpc, "ACL.RoleSet", MASTER, json!({"Role": {"Name": "r1"}})).await;
    let (token, policy, role) = (
        |token: Value| ("ACL.TokenSet", json!({"ACLToken": token})),
        |policy: Value| ("ACL.PolicySet", json!({"Policy": policy})),
        |role: Value| ("ACL.RoleSet", json!({"Role": role})),
    );
    let identity = "has an invalid name. Only alphanumeric characters, '-' and '_' are allowed";
    for ((method, args), why) in [
        (policy(json!({})), "Invalid Policy: no Name is set"),
        (
            policy(json!({"Name": "a b"})),
            "Invalid Policy: invalid Name. Only alphanumeric characters, '-' and '_' are allowed",
        ),
        (policy(json!({"Name": "P1"})), "Invalid Policy: A Policy with Name \"P1\" already exists"),
        (policy(json!({"Name": "x", "ID": NOBODY})), &format!("cannot find policy {NOBODY}")),
        (policy(json!({"Name": "x", "ID": "zz"})), "Policy ID invalid UUID"),
        (
            policy(json!({"Name": "global-management", "ID": GLOBAL_MANAGEMENT})),
            "Changing the Rules for the builtin global-management policy is not permitted",
        ),
        (
            ("ACL.PolicyDelete", json!({"PolicyID": GLOBAL_MANAGEMENT})),
            "Delete operation not permitted on the builtin global-management policy",
        ),
        (role(json!({})), "Invalid Role: no Name is set"),
        (role(json!({"Name": "R1"})), "Invalid Role: A Role with Name \"R1\" already exists"),
        (role(json!({"Name": "x", "ID": NOBODY})), &format!("cannot find role {NOBODY}")),
        (role(json!({"Name": "x", "Policies": [{"Name": "nope"}]})), "No such ACL policy with name \"nope\""),
        (
            role(json!({"Name": "x", "ServiceIdentities": [{}]})),
            "Service identity is missing the service name field on this role",
        ),
        (token(json!({"SecretID": "xx"})), "Invalid Token: SecretID is not a valid UUID"),
        (token(json!({"SecretID": MASTER})), "Invalid Token: SecretID is already in use"),
        (
            token(json!({"SecretID": "00000000-0000-0000-0000-000000000077"})),
            "Invalid Token: UUIDs with the prefix \"00000000-0000-0000-0000-0000000000\" are reserved",
        ),
        (token(json!({"Roles": [{"ID": NOBODY}]})), &format!("No such ACL role with ID \"{NOBODY}\"")),
        (
            token(json!({"ExpirationTTL": 10_000_000_000_u64})),
            "ExpirationTime cannot be less than 1m0s in the future (was 10s)",
        ),
        (
            token(json!({"ExpirationTTL": 48 * 3_600_000_000_000_u64})),
            "ExpirationTime cannot be more than 24h0m0s in the future (was 48h0m0s)",
        ),
        (token(json!({"ServiceIdentities": [{"ServiceName": "A"}]})), &format!("Service identity \"A\" {identity}")),
        (
            token(json!({"ServiceIdentities": [{"ServiceName": "a", "Datacenters": ["dc1"]}], "Local": true})),
            "Service identity \"a\" cannot specify a list of datacenters on a local token",
        ),
        (
            token(json!({"NodeIdentities": [{"NodeName": "a"}]})),
            "Node identity is missing the datacenter field on this token",
        ),
        (token(json!({"AuthMethod": "x"})), "AuthMethod field is disallowed outside of Login"),
        (token(json!({"AccessorID": NOBODY})), &format!("Cannot find token \"{NOBODY}\"")),
        (("ACL.TokenDelete", json!({"TokenID": "zz"})), "Accessor ID is missing or an invalid UUID"),
        (
            ("ACL.TokenDelete", json!({"TokenID": "00000000-0000-0000-0000-000000000002"})),
            "Delete operation not permitted on the anonymous token",
        ),
        (("ACL.TokenClone", json!({"ACLToken": {"AccessorID": NOBODY}})), "ACL not found"),
        (("ACL.BootstrapTokens", json!({})), "ACL bootstrap no longer allowed (reset index: 1)"),
        (("ACL.Logout", json!({})), "Permission denied"),
        (("ACL.Authorize", json!({"Requests": [{"Resource": "zz"}]})), "Invalid ACL resource requested: \"zz\""),
        (("ACL.Apply", json!({"Op": "set", "ACL": {"Type": "x"}})), "Invalid ACL Type"),
    ] {
        assert_eq!(ask(&rpc, method, MASTER, args.clone()).await, why, "{method} {args}");
    }
}

/// Vault, Nomad, Terraform and Consul's own command send these fields.
#[tokio::test]
async fn tokens_of_gos_clients_have_zero_times() {
    let (rpc, _) = closed().await;
    let zero = "0001-01-01T00:00:00Z";
    let wanted: AclToken =
        serde_json::from_value(json!({"Description": "x", "CreateTime": zero, "ExpirationTime": zero})).unwrap();
    let request = AclTokenRequest { datacenter: "dc1".into(), acl_token: wanted, create: true, token: MASTER.into() };
    let token: AclToken = rpc.call("ACL.TokenSet", &request).await.unwrap();
    assert_eq!(token.expiration_time, None);
    assert!(token.create_time > GoTime::default());
    // Accessor IDs are in lists and logs, so nobody may use one as a secret.
    for (field, other) in [("SecretID", &token.accessor_id), ("AccessorID", &token.secret_id)] {
        let refused = ask(&rpc, "ACL.TokenSet", MASTER, json!({"ACLToken": {field: other}, "Create": true})).await;
        assert_eq!(refused, format!("Invalid Token: {field} is already in use"));
    }
}

#[tokio::test]
async fn a_token_has_the_rights_of_its_policies_and_roles() {
    let (rpc, _) = closed().await;
    let read = async |token: &str| ask(&rpc, "KVS.Get", token, json!({"Key": "a/b"})).await.is_object();
    let secret = token(&rpc, "reader", "key_prefix \"a/\" { policy = \"read\" }").await;
    assert!(read(&secret).await && !read("").await && read(MASTER).await);
    // The anonymous token applies to all callers that have none.
    let everybody =
        json!({"ACLToken": {"AccessorID": "00000000-0000-0000-0000-000000000002", "Policies": [{"Name": "reader"}]}});
    assert_eq!(ask(&rpc, "ACL.TokenSet", MASTER, everybody).await["SecretID"], "anonymous");
    assert!(read("").await);
    let policy = &ask(&rpc, "ACL.PolicyRead", MASTER, json!({"PolicyName": "READER"})).await["Policy"];
    let changed = json!({"Policy": {"ID": policy["ID"], "Name": "reader", "Rules": "", "Datacenters": ["dc9"]}});
    assert!(ask(&rpc, "ACL.PolicySet", MASTER, changed).await.is_object());
    assert!(!read(&secret).await && !read("").await);
    // A role and an identity give rights too.
    let role = json!({"Role": {"Name": "admins", "Policies": [{"ID": GLOBAL_MANAGEMENT}]}});
    ask(&rpc, "ACL.RoleSet", MASTER, role).await;
    let own = ask(&rpc, "ACL.TokenRead", "", json!({"TokenID": secret, "TokenIDType": "secret"})).await;
    let id = &own["Token"]["AccessorID"];
    let admin = json!({"ACLToken": {"AccessorID": id, "Roles": [{"Name": "admins"}]}});
    assert_eq!(ask(&rpc, "ACL.TokenSet", MASTER, admin).await["Policies"], Value::Null);
    assert!(read(&secret).await);
    let question = |resource: &str, segment: &str| json!({"Requests": [{"Resource": resource, "Segment": segment, "Access": "write"}]});
    let service = json!({"ACLToken": {"AccessorID": id, "ServiceIdentities": [{"ServiceName": "web"}]}});
    ask(&rpc, "ACL.TokenSet", MASTER, service).await;
    assert_eq!(ask(&rpc, "ACL.Authorize", &secret, question("service", "web")).await[0]["Allow"], true);
    assert_eq!(ask(&rpc, "ACL.Authorize", &secret, question("service", "db")).await[0]["Allow"], false);
    assert_eq!(ask(&rpc, "ACL.TokenDelete", MASTER, json!({"TokenID": id})).await, *id);
    assert_eq!(ask(&rpc, "KVS.Get", &secret, json!({"Key": "a/b"})).await, "ACL not found");
}

#[tokio::test]
async fn secrets_are_shown_to_those_who_may_change_them() {
    let (rpc, server) = closed().await;
    let reader = token(&rpc, "reader", "acl = \"read\"").await;
    let id = server.store().state().acl().token(MASTER).unwrap().accessor_id.clone();
    let by_accessor = json!({"TokenID": id, "TokenIDType": "accessor"});
    let seen = ask(&rpc, "ACL.TokenRead", &reader, by_accessor.clone()).await;
    assert_eq!((&seen["Token"]["SecretID"], &seen["Redacted"]), (&json!("<hidden>"), &json!(true)));
    let batch = ask(&rpc, "ACL.TokenBatchRead", &reader, json!({"AccessorIDs": [id]})).await;
    assert_eq!((&batch["Tokens"][0]["SecretID"], &batch["Redacted"]), (&json!("<hidden>"), &json!(true)));
    assert!(!ask(&rpc, "ACL.TokenList", &reader, json!({})).await.to_string().contains(MASTER));
    assert_eq!(ask(&rpc, "ACL.TokenRead", MASTER, by_accessor).await["Token"]["SecretID"], MASTER);
    assert_eq!(ask(&rpc, "ACL.List", &reader, json!({})).await, "Permission denied");
    let debug = format!("{:?}", server.store().state());
    assert!(!debug.contains(MASTER), "{debug}");
}

/// A prepared query may be executed with a token that has more rights than its readers. The answers are those of a
/// Consul 1.8.7 server.
#[tokio::test]
async fn prepared_queries_do_not_reveal_their_tokens() {
    let (rpc, _) = closed().await;
    ask(&rpc, "Catalog.Register", MASTER, json!({"Node": "n", "Address": "10.0.0.1"})).await;
    let session = ask(&rpc, "Session.Apply", MASTER, json!({"Op": "create", "Session": {"Node": "n"}})).await;
    let create = async |token: &str, mut query: Value| {
        query["Service"] = json!({"Service": "web"});
        ask(&rpc, "PreparedQuery.Apply", token, json!({"Op": "create", "Query": query})).await
    };
    let named = create(MASTER, json!({"Name": "q", "Token": MASTER})).await;
    let nameless = create(MASTER, json!({"Session": session, "Token": MASTER})).await;
    let reader = token(&rpc, "reader", "query_prefix \"\" { policy = \"read\" }").await;
    let keeper = token(&rpc, "keeper", "acl = \"write\"").await;
    let (hidden, denied, unknown) = ("<hidden>", "Permission denied", "ACL not found");
    let both = [MASTER; 2].join(" ");
    for (who, list, by_id, explained) in [
        ("", "", [denied, hidden], [denied, denied]),
        (&reader, hidden, [hidden, hidden], [hidden, denied]),
        (&keeper, &both, [MASTER; 2], [MASTER; 2]),
        (NOBODY, unknown, [unknown; 2], [unknown; 2]),
    ] {
        let seen = async |method, args: Value| match ask(&rpc, method, who, args).await {
            Value::String(why) => why,
            answer => {
                let queries = answer["Queries"].as_array().cloned().unwrap_or_else(|| vec![answer["Query"].clone()]);
                queries.iter().map(|query| query["Token"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
            }
        };
        assert_eq!(seen("PreparedQuery.List", json!({})).await, list, "{who}");
        for (at, id) in [&named, &nameless].into_iter().enumerate() {
            assert_eq!(seen("PreparedQuery.Get", json!({"QueryID": id})).await, by_id[at], "{who} {at}");
            assert_eq!(seen("PreparedQuery.Explain", json!({"QueryIDOrName": id})).await, explained[at], "{who} {at}");
        }
    }
    // A template without a name answers all names.
    assert_eq!(create("", json!({"Template": {"Type": "name_prefix_match"}})).await, denied);
    assert_eq!(create(NOBODY, json!({"Session": session})).await, unknown);
}

/// Another datacenter executes the query too, when the first one has no instance.
#[tokio::test]
async fn prepared_queries_are_executed_with_their_own_token() {
    let (rpc, _) = closed().await;
    let web = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "web"}});
    ask(&rpc, "Catalog.Register", MASTER, web).await;
    for (token, instances) in [(MASTER, 1), ("", 0)] {
        let mut query = json!({"Name": "q", "Token": token, "Service": {"Service": "web"}});
        let id = ask(&rpc, "PreparedQuery.Apply", MASTER, json!({"Op": "create", "Query": query})).await;
        let here = ask(&rpc, "PreparedQuery.Execute", "", json!({"QueryIDOrName": id})).await;
        query["ID"] = id.clone();
        let there = ask(&rpc, "PreparedQuery.ExecuteRemote", "", json!({"Query": query})).await;
        for answer in [here, there] {
            assert_eq!(answer["Nodes"].as_array().map_or(0, Vec::len), instances, "{answer}");
        }
        ask(&rpc, "PreparedQuery.Apply", MASTER, json!({"Op": "delete", "Query": {"ID": id}})).await;
    }
}

/// Client agents do this for every token that a request contains.
#[tokio::test]
async fn agents_can_read_the_rights_of_a_token() {
    let (rpc, _) = closed().await;
    let secret = token(&rpc, "reader", "key \"a\" { policy = \"read\" }").await;
    let own = ask(&rpc, "ACL.TokenRead", &secret, json!({"TokenID": secret, "TokenIDType": "secret"})).await;
    let policy = &own["Token"]["Policies"][0];
    assert_eq!((&policy["Name"], &own["SourceDatacenter"]), (&json!("reader"), &json!("dc1")));
    let found = ask(&rpc, "ACL.PolicyResolve", &secret, json!({"PolicyIDs": [policy["ID"]]})).await;
    assert_eq!(found["Policies"][0]["Rules"], "key \"a\" { policy = \"read\" }");
    let foreign = json!({"PolicyIDs": [GLOBAL_MANAGEMENT]});
    assert_eq!(ask(&rpc, "ACL.PolicyResolve", &secret, foreign.clone()).await, "Permission denied");
    assert_eq!(ask(&rpc, "ACL.PolicyResolve", "", foreign).await, "ACL not found");
    assert_eq!(
        ask(&rpc, "ACL.TokenRead", "", json!({"TokenID": "x", "TokenIDType": "secret"})).await["Token"],
        Value::Null
    );
    // Agents from before Consul 1.4 expect all rules in one policy.
    let old = ask(&rpc, "ACL.GetPolicy", "", json!({"ACL": secret})).await;
    assert_eq!((&old["Parent"], &old["Policy"]["Keys"]), (&json!("deny"), &json!([{"Prefix": "a", "Policy": "read"}])));
    let again = ask(&rpc, "ACL.GetPolicy", "", json!({"ACL": secret, "ETag": old["ETag"]})).await;
    assert_eq!((&again["ETag"], &again["Policy"]), (&old["ETag"], &Value::Null));
    assert_eq!(ask(&rpc, "ACL.GetPolicy", "", json!({"ACL": MASTER})).await["Parent"], "manage");
}

#[tokio::test]
async fn tokens_from_before_consul_1_4_work() {
    let (rpc, _) = closed().await;
    let set = |rules: &str| json!({"Op": "set", "ACL": {"ID": "old", "Name": "o", "Type": "client", "Rules": rules}});
    assert_eq!(ask(&rpc, "ACL.Apply", MASTER, set("key \"a\" { policy = \"read\" }")).await, "old");
    // In those rules, every name is a prefix.
    assert!(ask(&rpc, "KVS.Get", "old", json!({"Key": "a/b"})).await.is_object());
    assert_eq!(ask(&rpc, "ACL.Apply", MASTER, set("")).await, "old");
    assert_eq!(ask(&rpc, "KVS.Get", "old", json!({"Key": "a/b"})).await, "Permission denied");
    assert_eq!(ask(&rpc, "ACL.Get", "", json!({"ACL": "old"})).await["ACLs"][0]["Name"], "o");
    assert_eq!(ask(&rpc, "ACL.Apply", MASTER, json!({"Op": "delete", "ACL": {"ID": "old"}})).await, "old");
    assert_eq!(ask(&rpc, "ACL.Get", "", json!({"ACL": "old"})).await["ACLs"], Value::Null);
}

#[tokio::test]
async fn a_reset_file_allows_another_bootstrap() {
    let directory = tempfile::tempdir().unwrap();
    let server = fake_consensus::with_acls(json!({"data_dir": directory.path()}), json!({"default_policy": "deny"}));
    let rpc = Rpc::new(server.clone());
    let first = ask(&rpc, "ACL.BootstrapTokens", "", json!({})).await;
    assert_eq!(first["Policies"][0]["Name"], "global-management", "{first}");
    let refused = "ACL bootstrap no longer allowed (reset index: 1)";
    assert_eq!(ask(&rpc, "ACL.BootstrapTokens", "", json!({})).await, refused);
    let file = directory.path().join("acl-bootstrap-reset");
    std::fs::write(&file, "7\n").unwrap();
    let wrong = ask(&rpc, "ACL.BootstrapTokens", "", json!({})).await;
    assert_eq!(wrong, "Invalid bootstrap reset index (specified 7, reset index: 1)");
    std::fs::write(&file, "1\n").unwrap();
    assert!(ask(&rpc, "ACL.BootstrapTokens", "", json!({})).await["SecretID"].is_string());
    assert!(!file.exists());
}

#[tokio::test]
async fn a_follower_asks_the_leader_before_it_refuses_a_token() {
    use agent_rpc::authorizer::{Resolver as _, Resource};
    use agent_store::consensus::ConsensusView;

    let (rpc, leader) = closed().await;
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap();
    let serving = tokio::spawn(listener::serve(port, leader, RpcLimits::default(), <_>::default()));
    // It has the first tokens, and receives nothing after them.
    let (lagging_rpc, lagging) = closed().await;
    let (_, consensus) = fake_consensus::server();
    consensus.view.send_replace(ConsensusView { leader: Some(address), ..<_>::default() });
    let config = fake_consensus::beside(&lagging, lagging.shared.config.tokens.clone());
    let follower = Server::new(ServerConfig { consensus, acls: lagging.shared.config.acls.clone(), ..config });
    let node = json!({"Node": "n1", "Address": "10.0.0.1"});
    ask(&lagging_rpc, "Catalog.Register", MASTER, node).await;

    let rules = r#"node_prefix "" { policy = "read" }"#;
    let nodes = async |secret: &str| {
        ask(&Rpc::new(follower.clone()), "Catalog.ListNodes", secret, json!({"AllowStale": true})).await
    };
    let first = token(&rpc, "first", rules).await;
    assert_eq!(nodes(&first).await["Nodes"][0]["Node"], "n1");
    assert_eq!(nodes(NOBODY).await, "ACL not found");
    let second = token(&rpc, "second", rules).await;
    let may = crate::primary_tokens::FetchingResolver(follower.clone()).resolve(&second).await.unwrap();
    assert_eq!([Resource::Node("n1"), Resource::Operator].map(|resource| may.reads(resource)), [true, false]);

    // The follower may have seen the deletion too when its tables change.
    let accessor = agent_rpc::authorizer::Tokens::accessor(&follower, &first).unwrap();
    ask(&rpc, "ACL.TokenDelete", MASTER, json!({"TokenID": accessor})).await;
    token(&lagging_rpc, "other", "").await;
    assert_eq!(nodes(&first).await, "ACL not found");
    serving.abort();
}
