//! Measures idle agents: three servers and a client of each side, at the same time.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{SIDES, cluster, proc::Usage, table::Table};
use crate::{Result, cluster::Cluster};

/// Pause after the last member is seen. Then elections, first registrations and their log lines are over.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// Names of the figures for servers and for a client: processor time, switches, resident and private memory, threads.
const NAMES: [[&str; 5]; 2] = [
    ["idle server: CPU", "idle server: switches", "idle server: RSS", "idle server: private", "idle server: threads"],
    ["idle client: CPU", "idle client: switches", "idle client: RSS", "idle client: private", "idle client: threads"],
];

/// Watches both clusters for `span`.
pub fn run(table: &mut Table, span: Duration) -> Result<()> {
    let mut clusters = Vec::new();
    for side in SIDES {
        clusters.push((side, cluster(side).servers(3).clients(1).start()?));
    }
    thread::sleep(QUIET_TIME);
    let read = |cluster: &Cluster| cluster.agents().map(|agent| Usage::of(agent.id())).collect::<Result<Vec<_>>>();
    let mut before = Vec::new();
    for (_, cluster) in &clusters {
        before.push((Instant::now(), read(cluster)?));
    }
    thread::sleep(span);
    for ((side, cluster), (since, before)) in clusters.iter().zip(before) {
        let (after, minutes) = (read(cluster)?, since.elapsed().as_secs_f64() / 60.0);
        for (host, (before, after)) in before.iter().zip(after).enumerate() {
            let [cpu, switches, resident, private, threads] = NAMES[usize::from(host == 3)];
            table.put(cpu, "s/min", *side, (after.cpu - before.cpu) / minutes);
            table.put(switches, "1/s", *side, (after.switches - before.switches) / minutes / 60.0);
            table.put(private, "MiB", *side, after.private);
            table.put(resident, "MiB", *side, after.resident);
            table.put(threads, "", *side, after.threads);
        }
    }
    Ok(())
}
