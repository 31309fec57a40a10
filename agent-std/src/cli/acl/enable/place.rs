//! Makes sure that the folder belongs to the agent's cluster, before anything is changed. In another place, the command
//! would use up the bootstrap, and make tokens that no agent gets.

use std::{fs, net::SocketAddr, path::Path};

use agent_rpc::acl::{WOULD_REFUSE, own_tokens::digest};
use bytes::Bytes;
use hyper::Method;
use serde_json::Value;

use super::{ANONYMOUS_SECRET, Member};
use crate::cli::{
    client::{Client, ClientError},
    cluster::folder::{self, GOSSIP_KEY, MANAGEMENT},
    members::printable,
};

/// What the agent says about a token.
#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AgentToken {
    has_token: bool,
    matches: bool,
}

/// Checks the folder. `members` are those that the token may see, and `has_token` says whether the user has given one.
///
/// # Errors
/// This is the wrong place. The text says where to run the command.
pub(super) fn check(client: &Client, folder: &Path, members: &[Member], has_token: bool) -> Result<(), String> {
    let Some(why) = objection(client, folder, members, has_token)? else { return Ok(()) };
    Err(format!(
        "{why}\n\n\
         Nothing was changed. Run this command where `cluster create` or the first `acl enable` wrote the cluster \
         directory, or pass that directory with -dir. -http-addr selects another agent."
    ))
}

/// Notes in the cluster where its folder is. The last step deletes this key.
///
/// # Errors
/// The key cannot be written.
pub(super) fn remember(client: &Client, folder: &Path) -> Result<(), String> {
    let path = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let path = Value::from(path.display().to_string());
    let written = client.put(&format!("/v1/kv/{WOULD_REFUSE}"), &[], path.to_string());
    written.map(drop).map_err(|error| format!("Error writing the key {WOULD_REFUSE}: {error}"))
}

fn objection(client: &Client, folder: &Path, members: &[Member], has_token: bool) -> Result<Option<String>, String> {
    let (shown, management) = (folder.display(), folder.join(MANAGEMENT));
    if management.exists() {
        match client.token_of(&folder::secret(&management, || Ok(String::new()))?) {
            Ok(_) => return Ok(None),
            Err(ClientError::Status { status: 403, .. }) if !has_token => {
                return Ok(Some(format!(
                    "The cluster does not know the token in {}. Either the directory belongs to another cluster, or \
                     the servers have lost their data: then restore a snapshot.",
                    management.display()
                )));
            }
            Err(_) => {}
        }
    }
    let (names, configs) = (folder::machines(folder), folder::configs(folder)?);
    if !configs.is_empty() && !folder.join(GOSSIP_KEY).exists() && !folder.join("consul-agent-ca.pem").exists() {
        return Ok(Some(format!(
            "{shown} has the files of machines, but is not the directory that `cluster create` wrote."
        )));
    }
    let mut secrets = Vec::new();
    for name in &names {
        secrets.extend(folder::acls(folder, name)?.and_then(|acls| acls.tokens).map(|tokens| tokens.agent));
    }
    if secrets.iter().any(|secret| agent_token(client, secret).matches || client.token_of(secret).is_ok()) {
        return Ok(None);
    }
    let another = Some(format!("{shown} belongs to another cluster than this agent."));
    let agent_has_token = agent_token(client, "").has_token;
    if !secrets.is_empty() && agent_has_token {
        return Ok(another);
    }
    // Older agents, and those without a token, are recognised by the servers' addresses or by the members' names.
    if !configs.is_empty() {
        let peers = client
            .list::<Value>("/v1/status/peers", &[])
            .map_err(|error| format!("Error reading the servers: {error}"))?;
        let mut peers = peers.iter().filter_map(|peer| peer.as_str()?.parse::<SocketAddr>().ok());
        let is_ours = peers.any(|peer| configs.iter().any(|config| config.address == Some(peer.ip())));
        return Ok(another.filter(|_| !is_ours));
    }
    if !names.is_empty() && !members.is_empty() {
        return Ok(another.filter(|_| members.iter().all(|member| !names.contains(&member.name))));
    }
    // An empty folder says that the user wants to begin here.
    let is_wanted = !names.is_empty() || fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
    match client.ask_as(ANONYMOUS_SECRET, Method::GET, &format!("/v1/kv/{WOULD_REFUSE}?raw=")) {
        Ok(path) if !is_wanted => Ok(Some(format!(
            "`acl enable` was started with the directory {}. If that is lost, create the empty directory {shown}.",
            path_in(&path)
        ))),
        Err(ClientError::Status { status: 403, .. }) if !is_wanted || agent_has_token && !has_token => {
            Ok(Some(format!(
                "The cluster denies by default already, and the directory {shown} does not have the tokens of its \
                 agents. If no other directory has them, start with an empty one, and pass the management token if \
                 there is one."
            )))
        }
        Ok(_) | Err(ClientError::Status { status: 403 | 404, .. }) => Ok(None),
        Err(error) => Err(format!("Error reading a key: {error}")),
    }
}

/// Older agents do not answer this, and count as having no token.
fn agent_token(client: &Client, secret: &str) -> AgentToken {
    let answer = client.read("/v1/internal/ui/list/agent-token", &[("digest", &digest(secret))]);
    answer.ok().and_then(|answer| serde_json::from_value(answer).ok()).unwrap_or_default()
}

fn path_in(value: &Bytes) -> String {
    printable(&serde_json::from_slice::<String>(value).unwrap_or_default())
}
