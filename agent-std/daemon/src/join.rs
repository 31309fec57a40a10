//! Joins the pools that the configuration names. The rounds of `retry_join` are in `agent-core/src/pool/join.rs`.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use agent_core::agent::{Command, JoinError, Outcome};
use tokio::sync::{broadcast::error::RecvError, mpsc};

use super::StartError;
use crate::driver::{AgentKind, Handle, Machine as _, MachineKind};

/// How often we check whether there are other members.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for joining one address.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum time between two rounds. Without it, `retry_interval = "0s"` would keep a processor busy.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// Returns the time between two rounds for a configured interval.
pub fn pause(interval: Duration) -> Duration {
    interval.max(MIN_PAUSE)
}

/// Joins one address or name once.
///
/// # Errors
/// Why the join has reached no member.
pub async fn once<K: MachineKind>(handle: &Handle<K>, seed: &str) -> Result<(), String> {
    let seed = seed.to_owned();
    let joined =
        handle.finish(move |machine, now| machine.command(now, Command::Join { seed: &seed, ignore_old: true })).await;
    match joined {
        Ok(Outcome::Joined(_) | Outcome::Ok) => Ok(()),
        Ok(Outcome::Failed(why)) if why == JoinError::OtherPool.text() => {
            Err(copied_id(handle).await.unwrap_or_else(|| why.to_owned()))
        }
        Ok(Outcome::Failed(why)) => Err(why.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns Consul's message if a member of that pool has our node ID, and adds how to resolve the conflict.
async fn copied_id<K: MachineKind>(handle: &Handle<K>) -> Option<String> {
    let look = handle.with(|machine, _| {
        let pool = machine.pool();
        Some((pool.has_our_id()?.to_owned(), pool.local().tag("id")?.to_owned()))
    });
    let (member, id) = look.await.ok()??;
    Some(format!(
        "Member '{member}' has conflicting node ID '{id}' with this agent's ID (a copied machine has the file node-id of the \
         first: delete it from this agent's data_dir, or start this agent with -node-id and another UUID)"
    ))
}

/// Returns the error text for an address that a join could not reach. If an IP address refused the connection, this is
/// Consul's text. `port` is the default port for addresses without one.
pub fn unreached(address: &str, port: u16, why: &str) -> String {
    let at = address.parse::<SocketAddr>().or_else(|_| address.parse().map(|ip: IpAddr| SocketAddr::new(ip, port)));
    match at {
        Ok(at) if why == JoinError::ConnectionRefused.text() => {
            format!("{}: dial tcp {at}: connect: connection refused", at.ip())
        }
        _ => format!("{address}: {why}"),
    }
}

/// Like [`once`], with Consul's log lines. `pool` is LAN or WAN.
pub async fn logged<K: MachineKind>(handle: &Handle<K>, pool: &str, seed: &str) -> Result<(), String> {
    log::info!("({pool}) joining: {}_addresses=[{seed}]", pool.to_ascii_lowercase());
    let joined = once(handle, seed).await;
    match &joined {
        Ok(()) => log::info!("({pool}) joined: number_of_nodes=1"),
        Err(why) => log::warn!("({pool}) couldn't join: address={seed} error=\"{why}\""),
    }
    joined
}

/// Like [`once`], but with a timeout.
pub async fn within_timeout<K: MachineKind>(handle: &Handle<K>, seed: &str) -> Result<(), String> {
    let joined = tokio::time::timeout(JOIN_TIMEOUT, once(handle, seed)).await;
    joined.unwrap_or_else(|_| Err(format!("no answer in {JOIN_TIMEOUT:?}")))
}

/// Like [`within_timeout`], and logs why a join has failed. `pool` is LAN or WAN.
pub async fn tried<K: MachineKind>(handle: &Handle<K>, pool: &str, seed: &str) -> Result<(), String> {
    let joined = within_timeout(handle, seed).await;
    joined.inspect_err(|why| log::warn!("({pool}) couldn't join: address={seed} error=\"{why}\""))
}

/// Joins the addresses of the setting `name`. If none of them can be joined, the agent ends.
pub async fn at_start<K: MachineKind>(
    handle: &Handle<K>,
    pool: &str,
    name: &str,
    seeds: &[String],
) -> Result<(), StartError> {
    if seeds.is_empty() {
        return Ok(());
    }
    log::info!("({pool}) joining: {}_addresses=[{}]", pool.to_ascii_lowercase(), seeds.join(", "));
    let mut failures = Vec::new();
    for seed in seeds {
        if let Err(why) = tried(handle, pool, seed).await {
            failures.push(format!("Failed to join {seed}: {why}"));
        }
    }
    if failures.len() == seeds.len() {
        return Err(StartError::Setting(format!("no address of {name} answered: {}", failures.join("; "))));
    }
    log::info!("({pool}) joined: number_of_nodes={}", seeds.len() - failures.len());
    Ok(())
}

/// Logs the progress of `retry_join`, which the core carries out. The join is also complete if the agent reaches a
/// member from its last run before it reaches any of `seeds`.
pub async fn log_retries(handle: Handle<AgentKind>, seeds: Vec<String>) {
    if seeds.is_empty() {
        return;
    }
    log::info!("Joining cluster...: cluster=LAN");
    log::info!("(LAN) joining: lan_addresses=[{}]", seeds.join(", "));
    let mut notices = handle.subscribe();
    loop {
        match handle.with(|agent, _| agent.members().nth(1).is_some()).await {
            Ok(true) => break,
            Ok(false) => {}
            Err(_) => return,
        }
        if let Err(RecvError::Closed) = notices.recv().await {
            return;
        }
    }
    log::info!("(LAN) joined: number_of_nodes=1");
    log::info!("Join cluster completed. Synced with initial agents: cluster=LAN num_agents=1");
}

/// Stops the agent if no address of `retry_join` has answered in more than `most` rounds after the start.
pub async fn watch_seeds(handle: Handle<AgentKind>, most: u32, give_up: mpsc::Sender<&'static str>) {
    loop {
        let look = handle.with(|agent, _| (agent.pool().stats().seed_rounds, agent.members().nth(1).is_some()));
        match look.await {
            Ok((rounds, false)) if rounds > most => {
                // The receiver is gone if the agent is stopping already.
                let _ = give_up.send("max join LAN retry exhausted, exiting").await;
                return;
            }
            Ok((_, false)) => tokio::time::sleep(MEMBERS_INTERVAL).await,
            // We have met another member. From now on, the core retries without a limit.
            Ok((_, true)) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_always_a_pause_between_rounds() {
        assert_eq!([0, 1000].map(|ms| pause(Duration::from_millis(ms)).as_millis()), [100, 1000]);
    }

    #[test]
    fn errors_name_the_unreachable_address_as_consul_does() {
        let refused = JoinError::ConnectionRefused.text();
        for (address, why, shown) in [
            ("127.0.0.1:1", refused, "127.0.0.1: dial tcp 127.0.0.1:1: connect: connection refused"),
            ("::1", refused, "::1: dial tcp [::1]:8301: connect: connection refused"),
            ("127.0.0.1", "no answer", "127.0.0.1: no answer"),
        ] {
            assert_eq!(unreached(address, 8301, why), shown);
        }
        assert_eq!(unreached("db-1", 8301, refused), format!("db-1: {refused}"));
    }
}
