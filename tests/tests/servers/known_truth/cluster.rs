//! The cluster of a run: the servers, two clients and a board, on a network that can be cut.

use std::time::Duration;

use agent_tests::{
    Result,
    cluster::{Builder, Cluster, SETTLE_TIMEOUT},
    http::{Client, list},
    qemu::{Board, LM3S6965EVB},
    subject::Program,
    wait,
};
use serde_json::json;

use super::margins::AFTER;

/// The first client, with the checks and services. It keeps its power, because a restart would postpone the loss of a service.
pub const APP: &str = "app";
/// The second client, which loses its power.
pub const NAS: &str = "nas";
pub const BOARD: &str = "oven";
/// The check of the board's sensor.
pub const SENSOR: &str = "temperature";
/// A leader that needs longer for a write does not count as working.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Probes are large enough to use up the last block of a full disk within a second.
const PROBE_BYTES: usize = 1000;

pub fn start(builder: Builder<'_>) -> Result<(Cluster, Board)> {
    // Most pauses and cuts outlast this election timeout of 2 to 4 s.
    let settings = json!({"log_level": "info", "performance": {"raft_multiplier": 2}});
    let machine = |name: &str| json!({"node_name": name, "services": [{"name": service_of(name)}]});
    let named = builder.settings(settings).settings_of(move |_, host| machine(&format!("s{host}")));
    let mut cluster = named.cuttable().clocks().start()?;
    for name in [APP, NAS] {
        cluster.add_client(Program::Lictor, &machine(name))?;
    }
    let board = cluster.add_board(&LM3S6965EVB, BOARD)?;
    Ok((cluster, board))
}

/// The service that only this server or client has.
pub fn service_of(node: &str) -> String {
    format!("share-{node}")
}

/// Waits until all nodes are healthy, and only then enables alerts, so that a slow start causes none.
pub fn enable_alerts(cluster: &Cluster) -> Result<()> {
    wait::until("a healthy cluster", SETTLE_TIMEOUT, || {
        cluster.agents().try_for_each(|agent| cluster.shows_check(&agent.name, "serfHealth", "passing"))?;
        cluster.shows_check(BOARD, SENSOR, "passing")?;
        let critical = cluster.get("/v1/health/state/critical")?;
        wait::check(list(&critical).is_empty(), || critical.to_string())
    })?;
    // The servers get the receiver one after the other, and those without it are a problem meanwhile.
    cluster.enable_alerts("10m")?;
    wait::until("a receiver on all servers", SETTLE_TIMEOUT, || {
        let status = cluster.manage("status")?;
        wait::check(!status.contains("no alerts are sent"), || status)
    })?;
    cluster.enable_alerts(&format!("{}s", AFTER.as_secs()))
}

/// Returns the position of a server that leads and has just committed a write.
pub fn working_leader(cluster: &Cluster) -> Option<usize> {
    cluster.servers.iter().position(|server| {
        let http = Client::with_limit(server.http.address(), PROBE_TIMEOUT);
        let leads = || http.get("/v1/status/leader").is_ok_and(|leader| leader == server.rpc().to_string());
        server.is_running() && leads() && http.put("/v1/kv/probe", &"x".repeat(PROBE_BYTES)).is_ok()
    })
}
