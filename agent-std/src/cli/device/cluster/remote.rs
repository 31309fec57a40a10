//! The settings of remote boards: their heartbeat interval, and the servers that they call.

use agent_base::{
    feature::Feature,
    go_duration::parse_duration,
    model::{CRITICAL, HealthCheck},
    url::escape_path,
};
use agent_embedded::provision::{Ports, Settings};
use agent_health::remote::RemoteRecord;

use crate::cli::{
    client::{Client, ClientError},
    member::Member,
};

/// Bytes of the longest host name that firmware looks up.
const MAX_HOST: usize = 64;

/// Returns the mark of a remote board with this heartbeat interval.
///
/// # Errors
/// The interval is invalid.
pub fn ports(heartbeat: Option<&str>, low_bandwidth: bool) -> Result<Ports, String> {
    // Cellular routers often forget a connection after five idle minutes.
    let text = heartbeat.unwrap_or(if low_bandwidth { "4m" } else { "30s" }).trim();
    let interval = parse_duration(text).ok().filter(|_| !text.starts_with('-')).map(|it| it.duration());
    let seconds = interval.filter(|it| it.subsec_nanos() == 0).and_then(|it| it.as_secs().try_into().ok());
    seconds
        .and_then(Ports::remote)
        .ok_or_else(|| format!("heartbeat {text:?}: it must be 10s to 15m, in whole seconds"))
}

/// Checks the settings of a remote board.
///
/// # Errors
/// It could never connect with them, or they have a secret that it must not get.
pub fn check(settings: &Settings<'_>) -> Result<(), String> {
    if !settings.keys.is_empty() {
        return Err("a remote board gets no gossip key, and is no sleeping device: remove the key".to_owned());
    }
    if settings.token.is_empty() || settings.seeds.is_empty() {
        return Err("a remote board needs a token and seeds: pass -cluster".to_owned());
    }
    settings.seeds.iter().try_for_each(|seed| match seed.rsplit_once(':') {
        Some((host, _)) if host.contains(':') => Err(format!("seeds: {seed}: boards have no IPv6")),
        Some((host, _)) if host.len() > MAX_HOST => Err(format!("seeds: {host} has more than {MAX_HOST} bytes")),
        Some(_) => Ok(()),
        None => Err(format!("seeds: {seed} needs the port that remote boards call: 8300, or the servers' board_port")),
    })
}

/// Checks that all servers support remote boards, because each may become the leader.
///
/// # Errors
/// One does not.
pub fn check_servers(members: &[Member]) -> Result<(), String> {
    let is_old = |it: &&Member| it.is_server() && !it.has_left() && !it.peer().supports(Feature::REMOTE_BOARDS);
    let old: Vec<&str> = members.iter().filter(is_old).map(|server| server.name.as_str()).collect();
    if old.is_empty() {
        return Ok(());
    }
    let since = Feature::REMOTE_BOARDS.since;
    Err(format!("Remote boards need Lictor {since} on all servers. Upgrade these first: {}", old.join(", ")))
}

/// Returns the addresses that remote boards call, by the settings of the agent that answers.
///
/// # Errors
/// That agent is no server, or does not show its settings.
pub fn seeds(client: &Client, servers: &[&Member]) -> Result<Vec<String>, String> {
    let own = client.read("/v1/agent/self", &[]).map_err(|error| format!("Error reading board_addresses: {error}"))?;
    if own["Config"]["Server"] != true {
        return Err("Only servers know board_addresses: run this on one, or select one with -http-addr".to_owned());
    }
    let config = &own["DebugConfig"];
    let addresses: Vec<String> = serde_json::from_value(config["BoardAddresses"].clone()).unwrap_or_default();
    if !addresses.is_empty() {
        return Ok(addresses);
    }
    // The board_port of other servers is unknown here, but each announces its RPC port.
    Ok(servers.iter().map(|server| format!("{}:{}", server.addr, server.tag("port"))).collect())
}

/// Whether the node `name` is a remote board that still sends heartbeats.
///
/// # Errors
/// See [`status`].
pub fn is_live(client: &Client, name: &str) -> Result<bool, ClientError> {
    Ok(status(client, name)?.is_some_and(|status| status != CRITICAL))
}

/// Returns the status of the node `name`, if it is a remote board.
///
/// # Errors
/// Its checks cannot be read.
pub fn status(client: &Client, name: &str) -> Result<Option<String>, ClientError> {
    let checks: Vec<HealthCheck> = client.list(&format!("/v1/health/node/{}", escape_path(name)), &[])?;
    Ok(checks.into_iter().find(|check| RemoteRecord::of(check).is_some()).map(|check| check.status))
}
