//! Tests which methods accept which kind of token, with one table for all methods.

use std::collections::BTreeMap;

use agent_base::config_entry::ConfigEntry;

use super::*;

/// Each line has a method and one character for each kind of token. `+`: the method is carried out, or refused for a
/// reason other than the token. `-`: permission denied. `?`: ACL not found.
const TABLE: &str = include_str!("table.txt");

/// Returns the names of all RPC methods. They are read from the source code.
fn methods() -> Vec<&'static str> {
    let arms = |source: &'static str, begin: &str, end: &str| {
        let (_, arms) = source.split_once(begin).unwrap();
        let (arms, _) = arms.split_once(end).unwrap();
        arms.split('"').skip(1).step_by(2).filter(|text| text.contains('.'))
    };
    let all = arms(include_str!("../../endpoint/mod.rs"), "match method {", "_ => unsupported::refused");
    let acls = arms(include_str!("../../endpoint/acl/mod.rs"), "match call.method {", "_ => return None");
    let mut methods: Vec<_> = all.chain(acls).collect();
    methods.sort_unstable();
    methods.dedup();
    methods
}

/// Returns arguments that work for all methods. Each method uses those that it needs.
fn args(method: &str) -> Value {
    if method.starts_with("ACL.") {
        return json!({});
    }
    let op = if method == "KVS.Apply" { "set" } else { "create" };
    json!({
        "Node": "n", "ServiceName": "n", "State": "any", "Key": "n", "Prefix": "n", "Address": "10.0.0.1", "Name": "n",
        "QueryIDOrName": "n", "Query": {"Name": "n", "Service": {"Service": "n"}}, "Session": {"Node": "n"},
        "Coord": {"Vec": [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], "Error": 1.0, "Adjustment": 0.0, "Height": 0.1},
        "Op": op, "Kind": "service-defaults", "Operation": "list",
        "DirEnt": {"Key": "n"}, "Host": {"Service": {"ID": "nas", "Service": "nas"}},
    })
}

#[tokio::test]
async fn every_method_accepts_the_right_tokens() {
    const NAMES: [&str; 7] = ["agent", "event", "key", "node", "query", "service", "session"];
    let rules = |verdict: &str| {
        let named = NAMES.map(|name| format!("{name}_prefix \"\" {{ policy = \"{verdict}\" }}\n")).concat();
        format!("{named} keyring = \"{verdict}\" operator = \"{verdict}\"")
    };
    let (rpc, _) = closed().await;
    let reads = token(&rpc, "reads", &(rules("read") + " acl = \"read\"")).await;
    // This token may change everything except ACLs.
    let writes = token(&rpc, "writes", &rules("write")).await;
    let tokens = ["", NOBODY, "anonymous", &reads, &writes, MASTER];
    let register = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "n"}});
    ask(&rpc, "Catalog.Register", MASTER, register).await;
    let host = json!({"Node": "nas", "Address": "10.0.0.2", "NodeMeta": {"lictor-watch": "true"}, "Service": {"Service": "nas"}});
    ask(&rpc, "Catalog.Register", MASTER, host).await;
    let mut found = BTreeMap::new();
    for method in methods() {
        let mut row = String::new();
        for token in tokens {
            let answer = if ["ConfigEntry.Apply", "ConfigEntry.Delete"].contains(&method) {
                // The arguments of these methods cannot be written as JSON.
                let entry = ConfigEntry::named("service-defaults", "n");
                let (datacenter, token) = ("dc1".into(), token.into());
                let request = ConfigEntryRequest { datacenter, entry, token, ..<_>::default() };
                rpc.call(method, &request).await.unwrap_or_else(|error| error.to_string().into())
            } else {
                ask(&rpc, method, token, args(method)).await
            };
            row.push(match answer.as_str() {
                Some(text) if text.contains("Permission denied") => '-',
                Some("ACL not found") => '?',
                _ => '+',
            });
        }
        found.insert(method, row);
    }
    let rows = TABLE.lines().filter(|line| !line.starts_with('#'));
    let wanted: BTreeMap<_, _> =
        rows.map(|row| row.split_once(' ').unwrap()).map(|(name, row)| (name, row.trim().to_owned())).collect();
    let different: Vec<_> = found.iter().filter(|(method, row)| wanted.get(*method) != Some(row)).collect();
    assert!(different.is_empty() && found.len() == wanted.len(), "{different:#?}");
}
