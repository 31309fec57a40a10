//! A server restarts and rejoins through a device, whose push/pull names only the device and one server.
//!
//! A Consul server stops rejoining at the first member that answers. The simulated server does the same here.

use agent_core::time::Duration;
use bumpalo::Bump;

use super::{
    cluster::Cluster,
    net::Conditions,
    pool::{Member, SERVERS, Setup, Size},
    scenarios::Report,
};

const SECOND: Duration = Duration::from_secs(1);
/// A device probes each member of its table at least every 32 s. The rest is time for lost packets.
const DEVICES_LIMIT: Duration = Duration::from_secs(60);
/// Other members are only passed on by chance, so they take longer.
const CLIENT_LIMIT: Duration = Duration::from_secs(120);
/// Bytes per second and device that the server may receive while it learns the members. Pings, their
/// records and the gossip about them need less than half of this.
const LOAD_LIMIT: f64 = 200.0;

/// One server, one client with a full table, and 24 devices (500 in the long run). The server restarts before any
/// member has declared it failed, so no device joins again.
pub fn through_a_device(seed: u64, long: bool) -> Result<Report, String> {
    const SERVER: usize = 0;
    const CLIENT: usize = SERVERS;
    let count = if long { 500 } else { 24 };
    let devices = CLIENT + 1..CLIENT + 1 + count;
    let bump = Bump::new();
    let mut cluster = Cluster::new(&bump, devices.end, Conditions::LAN, seed);
    let full = Setup { as_consul: true, ..Setup::new(Size::Full(2 * devices.end)) };
    cluster.start(SERVER, &full);
    for node in CLIENT..devices.end {
        cluster.start(node, &Setup { size: if node == CLIENT { full.size } else { Size::Device }, ..full.clone() });
        cluster.join(node, SERVER);
        cluster.pass(Duration::from_millis(100));
    }
    let knows_all = |cluster: &Cluster<'_>| cluster.count_alive(SERVER) == count + 2;
    cluster.until(SECOND, Duration::from_secs(120), knows_all).ok_or("the cluster does not come together")?;
    // Wait until the gossip about the joins has ended, because it would tell the server about the members.
    cluster.pass(Duration::from_secs(60));

    cluster.kill(SERVER);
    cluster.start(SERVER, &full);
    cluster.join(SERVER, devices.start);
    let received = cluster.world.load(SERVER).bytes[1];
    let known = |cluster: &Cluster<'_>| cluster.alive(SERVER).range(devices.clone()).count();
    let took = cluster
        .until(SECOND, DEVICES_LIMIT, |cluster| known(cluster) == count)
        .ok_or_else(|| format!("the server knows {} of {count} devices after a minute", known(&cluster)))?;
    let seconds = took.as_micros() as f64 / 1e6;
    let load = (cluster.world.load(SERVER).bytes[1] - received) / seconds / count as f64;
    if load > LOAD_LIMIT {
        return Err(format!("the server receives {load:.0} bytes per second and device"));
    }
    cluster.until(SECOND, CLIENT_LIMIT, knows_all).ok_or("the server does not learn of the client")?;
    if let Some(first) = cluster.false_failures.first() {
        return Err(format!("a running member was declared failed: {first:?}"));
    }
    let merged = cluster.world.machine(SERVER).map_or(0, |Member(pool)| pool.stats().merged);
    let figures = [
        ("devices", count as f64),
        ("all devices known, s", seconds),
        ("bytes received by the server per device, 1/s", load),
        ("push/pulls of the server", f64::from(merged)),
    ];
    Ok(Report::of(&cluster, &figures))
}
