use agent_api::testing::Bench;
use agent_rpc::RpcError;

use super::*;
use crate::cli::{
    terminal::Terminal,
    tests::{Ran, run_at},
};

/// Runs a command whose standard error is a terminal.
fn at_terminal(product: Product, args: &[&str], env: &[(&str, &str)]) -> Ran {
    run_at(Terminal { has_hints: true, ..Terminal::default() }, product, args, env, "")
}

/// Returns the last line of standard error, and checks that it is missing without a terminal.
fn hint(args: &[&str], env: &[(&str, &str)]) -> String {
    let shown = at_terminal(Product::Lictor, args, env);
    let piped = run_at(Terminal::default(), Product::Lictor, args, env, "");
    let (before, last) = shown.err.trim_end().rsplit_once('\n').unwrap_or_default();
    assert_eq!((piped.code, piped.out, piped.err.trim_end()), (shown.code, shown.out, before.trim_end()), "{args:?}");
    last.strip_prefix("Hint: ").unwrap_or_else(|| panic!("{args:?}: {last}")).to_owned()
}

#[test]
fn mistyped_names_get_the_nearest_one() {
    for (args, wanted) in [
        (&["membres"][..], "there is no command membres. Did you mean lictor members?"),
        (&["kv", "gte", "x"], "there is no command kv gte. Did you mean lictor kv get?"),
        (&["operator", "raft", "list-peer"], {
            "there is no command operator raft list-peer. Did you mean lictor operator raft list-peers?"
        }),
        (&["members", "-detialed"], "did you mean -detailed?"),
        (&["members", "-http-adr=x"], "did you mean -http-addr?"),
    ] {
        assert_eq!(hint(args, &[]), wanted);
    }
    for args in [&["zzzzzz"][..], &["members", "-zzzzzz"], &["kv"], &["completoin"]] {
        assert!(!at_terminal(Product::Consul, args, &[]).err.contains("Hint: "), "{args:?}");
    }
}

#[test]
fn a_flag_after_data_is_named_without_its_value() {
    let wanted = "-token was taken as an argument. `kv put` needs its flags before all arguments";
    assert_eq!(hint(&["kv", "put", "a", "b", "--token=secret"], &[]), wanted);
    assert!(!at_terminal(Product::Lictor, &["kv", "put", "a", "b", "-5"], &[]).err.contains("Hint: "));
    let no_agent = [("CONSUL_HTTP_ADDR", "127.0.0.1:1")];
    assert!(hint(&["lock", "job", "tail", "-n", "5"], &no_agent).starts_with("is an agent running"));
}

#[test]
fn unknown_settings_get_the_nearest_one() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.hcl").display().to_string();
    for (text, wanted) in [
        ("boostrap_expect = 3", "did you mean bootstrap_expect?"),
        ("ports { htpp = 1 }", "did you mean ports.http?"),
        ("service { name = \"a\" prot = 1 }", "did you mean service.port?"),
    ] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(hint(&["validate", &file], &[]), wanted);
    }
    assert_eq!(nearest_key("checks[0].intervall").as_deref(), Some("checks[0].interval"));
    assert_eq!(nearest_key("zzzzzzzz"), None);
}

#[test]
fn an_agent_that_is_missing_or_has_no_folder() {
    // Nothing listens at port 1 of the loopback address.
    let hint_without_agent = hint(&["members"], &[("CONSUL_HTTP_ADDR", "127.0.0.1:1")]);
    assert!(hint_without_agent.starts_with("is an agent running there? `sudo lictor setup` makes"));
    assert!(hint(&["agent", "-bind=127.0.0.1", "-node=n"], &[]).contains("-data-dir=DIR"));
}

#[test]
fn help_for_a_command() {
    let ran = at_terminal(Product::Lictor, &["help", "kv", "put"], &[]);
    assert!(ran.code == 0 && ran.out.starts_with("Usage: lictor kv put"), "{ran:?}");
    assert_eq!(at_terminal(Product::Consul, &["help", "kv"], &[]).code, 127, "as Consul");
}

#[test]
fn rights_are_named_as_in_rules() {
    for (method, path, right) in [
        (Method::GET, "/v1/kv/a/b%20c", "key:read on a/b c"),
        (Method::PUT, "/v1/kv/a", "key:write on a"),
        (Method::GET, "/v1/kv/", "key:read"),
        (Method::PUT, "/v1/acl/token", "acl:write"),
        (Method::GET, "/v1/snapshot", "acl:write or snapshot:read"),
        (Method::PUT, "/v1/snapshot", "acl:write"),
        (Method::GET, "/v1/operator/keyring", "keyring:read"),
        (Method::GET, "/v1/operator/raft/configuration", "operator:read"),
        (Method::PUT, "/v1/event/fire/deploy", "event:write on deploy"),
        (Method::PUT, "/v1/agent/reload", "agent:write"),
        (Method::GET, "/v1/connect/ca/configuration", "operator:write"),
        (Method::POST, "/v1/connect/intentions", "intentions:write on the destination"),
        (Method::GET, "/v1/connect/intentions/check", "service:read on the destination"),
    ] {
        assert_eq!(missing_right(&method, path).as_deref(), Some(right), "{path}");
    }
    assert_eq!(missing_right(&Method::GET, "/v1/catalog/nodes"), None);
}

#[tokio::test]
async fn refused_and_leaderless_requests() {
    let bench = Bench::start().await;
    let ask = async |args: &'static [&'static str]| {
        let address = bench.address.to_string();
        tokio::task::spawn_blocking(move || hint(args, &[("CONSUL_HTTP_ADDR", &address)])).await.unwrap()
    };
    bench.cluster.answer("KVS.Get", Err(RpcError::endpoint("rpc error making call: Permission denied")));
    let wanted = "this needs a token with the permission key:read on a/b: see -token and CONSUL_HTTP_TOKEN";
    assert_eq!(ask(&["kv", "get", "a/b"]).await, wanted);
    assert!(ask(&["kv", "get", "-token=x", "a"]).await.starts_with("the token lacks the permission key:read on a: "));
    bench.cluster.replies.lock().unwrap().clear();
    bench.cluster.answer("KVS.Get", Err(RpcError::NoLeader));
    assert!(ask(&["kv", "get", "a"]).await.starts_with("check retry_join on every server"));
}

#[test]
fn servers_are_counted_by_what_gossip_says() {
    let found = |members: serde_json::Value| found_servers(&serde_json::from_value::<Vec<Member>>(members).unwrap());
    let server = |name: &str, status: u8, tags: serde_json::Value| serde_json::json!({ "Name": name, "Port": 8301, "Status": status, "Tags": tags });
    let alone = server("s1", 1, serde_json::json!({ "role": "consul", "expect": "3" }));
    let client = server("c1", 1, serde_json::json!({ "role": "node" }));
    let text = found(serde_json::json!([client, alone])).unwrap().to_string();
    assert!(text.starts_with("1 of 3 expected servers found: s1. Check retry_join"), "{text}");
    let old = |name, status| server(name, status, serde_json::json!({ "role": "consul" }));
    let text = found(serde_json::json!([old("s1", 1), old("s2", 4), old("s3", 4)])).unwrap().to_string();
    assert!(text.starts_with("1 of 3 expected servers found: s1. No answer: s2, s3."), "{text}");
    assert_eq!(found(serde_json::json!([client])), None);
}
