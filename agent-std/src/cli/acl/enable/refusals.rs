//! The requests that would be refused if the cluster denied by default. While it does not, its agents list them in
//! keys.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use agent_config::AclDefault;
use agent_rpc::acl::{Question, RuleAuthorizer, Rules, TokenRules, WOULD_REFUSE};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;

use super::{Machine, Member, RETRY_INTERVAL, rights};
use crate::cli::{
    client::{Client, text},
    members::printable,
    table::{columns, row},
};

/// How long an agent that has just got its tokens may need to list its watches.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
const COLUMNS: [&str; 4] = ["Node", "Program", "From", "Needs"];

/// Returns the beginning of the keys in which an agent may list requests. With the key that has just this name, the
/// agent says that it does. That key has a value if somebody has deleted entries.
pub(super) fn prefix(node: &str) -> String {
    format!("{WOULD_REFUSE}{node}/")
}

/// Returns a table of these requests, with an explanation, and names the agents whose requests may be missing.
pub(super) fn list(client: &Client, members: &[Member], machines: &[Machine]) -> Result<String, String> {
    let deadline = Instant::now() + LISTING_TIMEOUT;
    let is_listing = |keys: &[Value], node: &str| keys.iter().any(|key| text(key, "Key") == prefix(node));
    let keys = loop {
        let found = client
            .find_object(&format!("/v1/kv/{WOULD_REFUSE}?recurse="))
            .map_err(|error| format!("Error reading the list of requests: {error}"))?;
        let keys = found.and_then(|keys| keys.as_array().cloned()).unwrap_or_default();
        if Instant::now() >= deadline || members.iter().all(|one| !one.is_alive() || is_listing(&keys, &one.name)) {
            break keys;
        }
        std::thread::sleep(RETRY_INTERVAL);
    };
    let entries: Vec<Value> = keys.iter().filter_map(entry).collect();
    let (mut refused, mut allowed) = (Vec::new(), Vec::new());
    for of_node in entries.chunk_by(|a, b| a["Node"] == b["Node"]) {
        let may = default_token(client, text(&of_node[0], "Node"))?;
        for entry in of_node {
            let is_allowed = question(entry).is_some_and(|question| question.ask(&may));
            if is_allowed { &mut allowed } else { &mut refused }.push(entry);
        }
    }
    let is_marked = |key: &Value, node: &str| text(key, "Key") == prefix(node) && !text(key, "Value").is_empty();
    let (mut said, since) = match machines.iter().any(|machine| keys.iter().any(|key| is_marked(key, &machine.name))) {
        true => (format!("Keys below {WOULD_REFUSE} were deleted, so earlier requests may be missing.\n\n"), "then"),
        false => (String::new(), "step 2"),
    };
    said += &match refused.is_empty() {
        true => format!(
            "Since {since}, no program has sent a request that would be refused. Before you continue, wait until \
                 every program has done its usual work, such as a nightly job.\n"
        ),
        false => format!(
            "These programs will be refused. To prevent that, give them a token with the permission that they need. \
             Reads of nodes, services and lists return nothing instead:\n\n\
             {}\n",
            table(&refused)
        ),
    };
    if !allowed.is_empty() {
        said += &format!(
            "\nThese keep their access, because the policy programs-NODE now has the permission:\n\n{}\n",
            table(&allowed)
        );
    }
    let silent: Vec<&str> =
        machines.iter().map(|machine| machine.name.as_str()).filter(|name| !is_listing(&keys, name)).collect();
    if !silent.is_empty() {
        said += &format!(
            "\nThe list is incomplete for these agents, which have not run with the acl.hcl of step 2, or are of an older \
             version: {}\n",
            printable(&silent.join(", "))
        );
    }
    Ok(said)
}

/// Deletes the list, which has served its purpose.
pub(super) fn forget(client: &Client) -> Result<(), String> {
    let deleted = client.delete(&format!("/v1/kv/{WOULD_REFUSE}?recurse="), &[]).map(drop);
    deleted.map_err(|error| format!("Error deleting the list of requests: {error}"))
}

fn entry(key: &Value) -> Option<Value> {
    serde_json::from_slice(&STANDARD.decode(text(key, "Value")).ok()?).ok().filter(Value::is_object)
}

/// Returns what the program of an entry needs, if it has used the agent's default token.
fn question(entry: &Value) -> Option<Question<'_>> {
    let fields = &entry["OfDefaultToken"];
    Question::parse(fields[0].as_str()?, fields[1].as_str()?, fields[2].as_str()?).ok()
}

/// Returns what programs without a token may do on a machine after step 3.
fn default_token(client: &Client, node: &str) -> Result<RuleAuthorizer, String> {
    let rules = Rules::parse(&rights::rules_of_programs(client, node)?, 0).unwrap_or_default();
    Ok(RuleAuthorizer::new(&TokenRules { policies: vec![Arc::new(rules)], ..<_>::default() }, "", AclDefault::Deny))
}

fn table(entries: &[&Value]) -> String {
    let mut rows = vec![row(COLUMNS)];
    for entry in entries {
        let cells = COLUMNS.map(|field| printable(text(entry, field)));
        rows.push(row(cells.each_ref().map(String::as_str)));
    }
    columns(&rows)
}
