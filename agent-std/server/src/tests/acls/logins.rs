//! Tests of tokens from a login, and of tokens from other datacenters.

use std::sync::{Arc, atomic::Ordering};

use agent_config::RpcLimits;
use agent_rpc::{
    acl::NOT_FOUND,
    authorizer::{AllowAll, Tokens},
};
use agent_store::state::AclChange;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};

use super::*;
use crate::{
    acl::published_keys::tests::{Documents, Signer},
    fake_consensus, listener,
};

#[tokio::test]
async fn a_login_gives_what_the_binding_rules_say() {
    let (rpc, _) = closed().await;
    let keys = rcgen::KeyPair::generate().unwrap();
    let config = json!({
        "JWTValidationPubKeys": [keys.public_key_pem()], "BoundAudiences": ["consul"],
        "ClaimMappings": {"job": "job"}, "ListClaimMappings": {"groups": "groups"},
    });
    let method = json!({"Name": "ci", "Type": "jwt", "MaxTokenTTL": 300_000_000_000_u64, "Config": config});
    assert_eq!(ask(&rpc, "ACL.AuthMethodSet", MASTER, json!({"AuthMethod": method})).await["Name"], "ci");
    let rule = |selector: &str, kind: &str, name: &str| json!({"BindingRule": {"AuthMethod": "ci", "Selector": selector, "BindType": kind, "BindName": name}});
    for (rule, why) in [
        (rule("zz", "service", "x"), "invalid Binding Rule: Selector is invalid: "),
        (
            rule("", "service", "a-${value.nope}"),
            "Invalid Binding Rule: invalid BindName: 1:5: unknown variable accessed",
        ),
        (rule("", "job", "x"), "Invalid Binding Rule: unknown BindType \"job\""),
    ] {
        let refused = ask(&rpc, "ACL.BindingRuleSet", MASTER, rule).await;
        assert!(refused.as_str().is_some_and(|text| text.starts_with(why)), "{refused}");
    }
    let mut templated = rule("value.job==Job", "templated-policy", "builtin/node");
    let refused = ask(&rpc, "ACL.BindingRuleSet", MASTER, templated.clone()).await;
    assert!(refused.as_str().is_some_and(|text| text.contains("needs the variable Name")), "{refused}");
    templated["BindingRule"]["BindVars"] = json!({"Name": "n-${value.job}"});
    for rule in [templated, rule("value.job==Job", "policy", "global-management")] {
        assert!(ask(&rpc, "ACL.BindingRuleSet", MASTER, rule).await["ID"].is_string());
    }
    let rules = [rule("\"deploy\" in list.groups", "service", "${value.job}"), rule("value.job==none", "role", "nope")];
    for rule in rules {
        assert!(ask(&rpc, "ACL.BindingRuleSet", MASTER, rule).await["ID"].is_string());
    }
    let key = EncodingKey::from_ec_pem(keys.serialize_pem().as_bytes()).unwrap();
    let now = jsonwebtoken::get_current_timestamp();
    let login = async |claims: Value| {
        let bearer = encode(&Header::new(Algorithm::ES384), &claims, &key).unwrap();
        ask(&rpc, "ACL.Login", "", json!({"Auth": {"AuthMethod": "ci", "BearerToken": bearer, "Meta": {"a": "1"}}}))
            .await
    };
    let job = login(json!({"aud": "consul", "exp": now + 60, "job": "Job"})).await;
    assert_eq!(
        job["TemplatedPolicies"],
        json!([{"TemplateName": "builtin/node", "TemplateVariables": {"Name": "n-job"}}])
    );
    assert_eq!(job["Policies"][0]["Name"], "global-management");
    let claims = |group: &str| json!({"aud": "consul", "exp": now + 60, "job": "Web", "groups": [group]});
    let token = login(claims("deploy")).await;
    let secret = token["SecretID"].as_str().unwrap();
    assert_eq!(token["ServiceIdentities"], json!([{"ServiceName": "web"}]));
    assert_eq!(
        (&token["Description"], &token["Local"]),
        (&json!("token created via login: {\"a\":\"1\"}"), &json!(true))
    );
    assert!(token["ExpirationTime"].is_string() || token["ExpirationTime"].is_array(), "{token}");
    assert_eq!(login(claims("other")).await, "Permission denied");
    // A missing claim is not the same as an empty one.
    let unnamed = rule("value.job == \"\" or \"job\" in value", "service", "unnamed");
    let unnamed = ask(&rpc, "ACL.BindingRuleSet", MASTER, unnamed).await;
    assert_eq!(login(json!({"aud": "consul", "exp": now + 60})).await, "Permission denied");
    assert_eq!(
        ask(&rpc, "ACL.BindingRuleDelete", MASTER, json!({"BindingRuleID": unnamed["ID"]})).await,
        unnamed["ID"]
    );
    let refused = login(json!({"aud": "consul", "exp": 1})).await;
    assert!(refused.as_str().unwrap().ends_with("token is expired (exp)"), "{refused}");
    assert_eq!(ask(&rpc, "ACL.Logout", secret, json!({})).await, true);
    assert_eq!(ask(&rpc, "ACL.Logout", secret, json!({})).await, NOT_FOUND);
    // When a method is deleted, its tokens and binding rules are deleted too.
    let token = login(claims("deploy")).await;
    assert_eq!(ask(&rpc, "ACL.AuthMethodDelete", MASTER, json!({"AuthMethodName": "ci"})).await, "ci");
    assert_eq!(ask(&rpc, "KVS.Get", token["SecretID"].as_str().unwrap(), json!({"Key": "a"})).await, NOT_FOUND);
    assert_eq!(ask(&rpc, "ACL.BindingRuleList", MASTER, json!({})).await["BindingRules"], json!([]));
}

/// A datacenter without its own tokens asks the primary one. If that does not answer, the down policy applies.
/// This is how Nomad's jobs get their tokens.
#[tokio::test]
async fn the_keys_of_an_auth_method_can_be_behind_a_url() {
    let (key, next, provider) = (Signer::new("1"), Signer::new("2"), Arc::<Documents>::default());
    let acl = json!({"default_policy": "deny", "tokens": {"initial_management": MASTER}});
    let server = fake_consensus::with_providers(json!({}), acl, provider.fetch());
    begin(&server).await;
    let rpc = Rpc::new(server.clone());
    let config = json!({"JWKSURL": "http://nomad/keys", "ClaimMappings": {"nomad_service": "nomad_service"}});
    let method = json!({"AuthMethod": {"Name": "nomad", "Type": "jwt", "Config": config}});
    // Nobody without the right to write ACLs can make the server send requests.
    assert_eq!(ask(&rpc, "ACL.AuthMethodSet", "", method.clone()).await, "Permission denied");
    assert_eq!(provider.requests.load(Ordering::Relaxed), 0);
    let refused = ask(&rpc, "ACL.AuthMethodSet", MASTER, method.clone()).await;
    let why = "Invalid Auth Method: error checking JWKSURL: fetching keys oidc: get keys failed: 404 Not Found";
    assert_eq!(refused, why);
    provider.publish("http://nomad/keys", &[&key]);
    // The settings are stored as they were given.
    assert_eq!(ask(&rpc, "ACL.AuthMethodSet", MASTER, method).await["Config"], config);
    let rule = json!({"AuthMethod": "nomad", "BindType": "service", "BindName": "${value.nomad_service}"});
    assert!(ask(&rpc, "ACL.BindingRuleSet", MASTER, json!({"BindingRule": rule})).await["ID"].is_string());
    let login = async |rpc: &Rpc, key: &Signer| {
        let claims = json!({"exp": jsonwebtoken::get_current_timestamp() + 60, "nomad_service": "web"});
        let auth = json!({"AuthMethod": "nomad", "BearerToken": key.sign(&claims)});
        ask(rpc, "ACL.Login", "", json!({ "Auth": auth })).await
    };
    assert_eq!(login(&rpc, &key).await["ServiceIdentities"], json!([{"ServiceName": "web"}]));
    assert_eq!(login(&rpc, &next).await, "error verifying token: failed to verify id token signature");
    provider.publish("http://nomad/keys", &[&next]);
    assert!(login(&rpc, &next).await["SecretID"].is_string());
}

#[tokio::test]
async fn tokens_of_the_primary_datacenter_work_in_others() {
    let (primary, server) = closed().await;
    let secret = token(&primary, "reader", "key_prefix \"a\" { policy = \"read\" }").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(listener::serve(listener, server, RpcLimits::default(), <_>::default()));
    let knows = |server: &Server, rpc: SocketAddr| {
        let there =
            WanServer { name: "s1".into(), datacenter: "dc1".into(), rpc: Some(rpc), alive: true, coordinate: None };
        server.router().replace(vec![there], None);
    };
    let elsewhere = |down: &str| {
        let acl = json!({"default_policy": "deny", "down_policy": down, "token_ttl": "1s"});
        fake_consensus::with_acls(json!({"datacenter": "dc2", "primary_datacenter": "dc1"}), acl)
    };
    let get = async |server: &Server, token: &str, key: &str| {
        let options = QueryOptions { token: token.into(), ..<_>::default() };
        let request = KeyRequest { key: key.into(), options, ..<_>::default() };
        let reply = Rpc::new(server.clone()).call::<_, DirEntriesReply>("KVS.Get", &request).await;
        reply.map_or_else(|error| error.to_string(), |_| "yes".into())
    };
    let there = elsewhere("extend-cache");
    knows(&there, address);
    assert_eq!(get(&there, &secret, "a").await, "yes");
    assert_eq!(get(&there, &secret, "b").await, "Permission denied");
    assert_eq!(get(&there, "", "a").await, "Permission denied");
    assert_eq!(get(&there, NOBODY, "a").await, NOT_FOUND);
    // If the datacenter has its own copy of the token's policy, the copy applies, and changes of it take effect at
    // once.
    let policy = ask(&primary, "ACL.PolicyRead", MASTER, json!({"PolicyName": "reader"})).await["Policy"].clone();
    for (rules, answer) in [("", "Permission denied"), ("key_prefix \"a\" { policy = \"read\" }", "yes")] {
        let id = policy["ID"].as_str().unwrap().to_owned();
        let copy = AclPolicy { id, name: "reader".into(), rules: rules.into(), ..<_>::default() };
        there.propose_acls(AclChange { policies: vec![copy], copied: true, ..<_>::default() }).await.unwrap();
        assert_eq!(get(&there, &secret, "a").await, answer);
    }
    // An operation on gossip keys is sent to every datacenter. A datacenter may not have seen the token of the request
    // before.
    let options = QueryOptions { token: MASTER.into(), ..<_>::default() };
    let list = KeyringRequest { operation: "list".into(), forwarded: true, options, ..<_>::default() };
    let reply: KeyringReply = Rpc::new(there.clone()).call("Internal.KeyringOperation", &list).await.unwrap();
    assert_eq!(reply.responses.map(|all| all.len()), Some(1));
    // Changes go to the primary datacenter.
    let wanted = json!({"Datacenter": "dc2", "Token": MASTER, "Policy": {"Name": "of-dc2"}});
    let made: Value = Rpc::new(there.clone()).call("ACL.PolicySet", &wanted).await.unwrap();
    let known = ask(&primary, "ACL.PolicyRead", MASTER, json!({"PolicyName": "of-dc2"})).await;
    assert_eq!(known["Policy"]["ID"], made["ID"]);
    // The cached rights expire before this read ends. Fetching the token again does not prolong the read.
    let (token, max_query_time) = (secret.clone(), Nanos(1_500_000_000));
    let options = QueryOptions { token, max_query_time, min_query_index: 7, ..<_>::default() };
    let (rpc, request) = (Rpc::new(there.clone()), KeyRequest { key: "a".into(), options, ..<_>::default() });
    let read = timeout(Duration::from_secs(20), rpc.call::<_, DirEntriesReply>("KVS.Get", &request));
    assert_eq!(read.await.expect("the read ends").unwrap().entries, None);
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    knows(&there, gone);
    task.abort();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(get(&there, &secret, "a").await, "yes", "what was said last still counts");
    for (down, answer) in [("allow", "yes"), ("deny", "Permission denied"), ("extend-cache", "Permission denied")] {
        let alone = elsewhere(down);
        knows(&alone, gone);
        assert_eq!(get(&alone, &secret, "a").await, answer, "{down}");
    }
}

/// The cache or the store still has the token, but no answer of the primary datacenter could make it valid again.
#[tokio::test]
async fn expired_tokens_are_unknown_without_the_primary_datacenter() {
    for is_stored in [false, true] {
        let acl = json!({"default_policy": "deny"});
        let alone = fake_consensus::with_acls(json!({"datacenter": "dc2", "primary_datacenter": "dc1"}), acl);
        let expiration_time = Some(GoTime::from_unix(Duration::ZERO));
        let [accessor_id, secret_id] = [MASTER, NOBODY].map(str::to_owned);
        let expired = AclToken { accessor_id, secret_id, expiration_time, ..<_>::default() };
        if is_stored {
            let change = AclChange { tokens: vec![expired], copied: true, ..<_>::default() };
            alone.propose_acls(change).await.unwrap();
        } else {
            alone.acls().unwrap().cache_token(&expired, Vec::new(), Vec::new()).unwrap();
        }
        let options = QueryOptions { token: NOBODY.into(), ..<_>::default() };
        let request = KeyRequest { key: "a".into(), options, ..<_>::default() };
        let refused = Rpc::new(alone).call::<_, DirEntriesReply>("KVS.Get", &request).await.unwrap_err();
        assert_eq!(refused.to_string(), NOT_FOUND, "{is_stored}");
    }
}

/// Requests without a token have to work from the start if the default policy allows everything.
#[tokio::test]
async fn the_default_policy_applies_to_unknown_tokens_without_the_primary_datacenter() {
    for (default, answer) in [("allow", None), ("deny", Some("Permission denied".to_owned()))] {
        let datacenters = json!({"datacenter": "dc2", "primary_datacenter": "dc1"});
        let alone = Rpc::new(fake_consensus::with_acls(datacenters, json!({"default_policy": default})));
        let request = KeyRequest { key: "a".into(), ..<_>::default() };
        let reply = alone.call::<_, DirEntriesReply>("KVS.Get", &request).await;
        assert_eq!(reply.err().map(|error| error.to_string()), answer, "{default}");
    }
}

/// The rules of such a policy could deny what the default policy allows.
#[tokio::test]
async fn a_policy_that_cannot_be_read_allows_nothing() {
    let (primary, server) = closed().await;
    let secret = token(&primary, "strange", "").await;
    let known = ask(&primary, "ACL.PolicyRead", MASTER, json!({"PolicyName": "strange"})).await;
    let id = known["Policy"]["ID"].as_str().unwrap().to_owned();
    let rules = "partition \"x\" { key \"a\" { policy = \"deny\" } }".to_owned();
    let policy = AclPolicy { id, name: "strange".into(), rules, ..<_>::default() };
    server.propose_acls(AclChange { policies: vec![policy], copied: true, ..<_>::default() }).await.unwrap();
    // Consul's servers return such a policy without reading it.
    let acls = server.acls().cloned();
    let open = Server::new(ServerConfig { acls, ..fake_consensus::beside(&server, Arc::new(AllowAll)) });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let rpc = Some(listener.local_addr().unwrap());
    let task = tokio::spawn(listener::serve(listener, open, RpcLimits::default(), <_>::default()));
    let datacenters = json!({"datacenter": "dc2", "primary_datacenter": "dc1"});
    let there = fake_consensus::with_acls(datacenters, json!({"default_policy": "allow"}));
    let one = WanServer { name: "s1".into(), datacenter: "dc1".into(), rpc, alive: true, coordinate: None };
    there.router().replace(vec![one], None);
    let options = QueryOptions { token: secret, ..<_>::default() };
    let request = KeyRequest { key: "a".into(), options, ..<_>::default() };
    let refused = Rpc::new(there).call::<_, DirEntriesReply>("KVS.Get", &request).await.unwrap_err();
    assert_eq!(refused.to_string(), "Permission denied");
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn many_requests_renew_a_cached_token_once() {
    let acl = json!({"default_policy": "deny", "down_policy": "async-cache"});
    let server = fake_consensus::with_acls(json!({"datacenter": "dc2", "primary_datacenter": "dc1"}), acl);
    let acls = server.acls().unwrap();
    let mut overdue = acls.overdue();
    let token = AclToken { secret_id: NOBODY.into(), ..<_>::default() };
    acls.cache_token(&token, Vec::new(), Vec::new()).unwrap();
    tokio::time::advance(Duration::from_secs(60)).await;
    for _ in 0..1000 {
        assert!(Tokens::authorizer(&server, NOBODY).is_ok());
    }
    assert_eq!(overdue.try_recv().as_deref(), Ok(NOBODY));
    assert!(overdue.try_recv().is_err());
    // Nobody has used the token for longer than its TTL, so the next request waits for the primary datacenter.
    tokio::time::advance(Duration::from_secs(36)).await;
    assert!(Tokens::authorizer(&server, NOBODY).is_err() && overdue.try_recv().is_err());
}
