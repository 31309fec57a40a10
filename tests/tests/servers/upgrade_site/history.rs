//! Compares the history with what it has shown before.

use agent_tests::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    wait,
};
use serde_json::Value;

/// The nodes that have one problem throughout the upgrade.
const FAILING: [&str; 8] = ["fridge", "gate", "drawer", "lamp", "heater", "fan", "vent", "nas"];
/// What identifies an entry, and never changes.
const FIELDS: [&str; 7] = ["Type", "Kind", "Node", "Service", "Status", "Cause", "Start"];

#[derive(Default)]
pub struct History {
    /// The entries of the last stage.
    entries: Vec<Value>,
    /// How often the test has made `oven` crash.
    pub crashes: usize,
}

impl History {
    /// Checks that each server has all earlier entries unchanged, the outage of the node `recovered`, and no false one.
    pub fn is_kept(&mut self, cluster: &Cluster, recovered: &str) -> Result<()> {
        let mut newest = Vec::new();
        for server in &cluster.servers {
            newest = wait::until(&format!("the history of {}", server.name), SETTLE_TIMEOUT, || {
                let entries = read(server)?;
                self.compare(&entries, recovered)
                    .map_err(|error| format!("{error}, in {}", Value::from(entries.clone())))?;
                Ok(entries)
            })?;
        }
        self.entries = newest;
        Ok(())
    }

    /// Waits until all entries about `nodes` that were open have an end, and still their beginning.
    pub fn has_ended(&self, cluster: &Cluster, nodes: &[&str]) -> Result<()> {
        wait::until("the ends in the history", SETTLE_TIMEOUT, || {
            let entries = read(&cluster.servers[0])?;
            for earlier in self.entries.iter().filter(|entry| nodes.contains(&text(entry, "Node"))) {
                if earlier["Kind"] == "never-joined" && find(&entries, earlier).is_err() {
                    // The board has joined within its first minutes.
                    continue;
                }
                let entry = find(&entries, earlier)?;
                wait::check(entry["End"] != 0, || format!("it goes on: {entry}"))?;
            }
            Ok(())
        })
    }

    fn compare(&self, entries: &[Value], recovered: &str) -> Result<()> {
        for earlier in &self.entries {
            let entry = find(entries, earlier)?;
            wait::check(entry["End"] == earlier["End"], || format!("{earlier} has become {entry}"))?;
        }
        for node in FAILING {
            let open = of(entries, node).filter(|entry| entry["End"] == 0).count();
            wait::check(open == 1, || format!("{node} has {open} open entries"))?;
        }
        for node in ["oven", "pump"] {
            wait::check(of(entries, node).all(|entry| entry["Kind"] != "failed"), || format!("{node} has failed"))?;
        }
        let restarts = of(entries, "oven").filter(|entry| entry["Type"] == "restart").count();
        wait::check(restarts == 1 + self.crashes, || format!("oven has restarted {restarts} times"))?;
        let outages = of(entries, recovered).filter(|entry| entry["End"] != 0).count();
        wait::check(outages == 1, || format!("{recovered} has {outages} outages"))
    }
}

fn of<'a>(entries: &'a [Value], node: &str) -> impl Iterator<Item = &'a Value> {
    entries.iter().filter(move |entry| entry["Node"] == node)
}

/// Returns the server's own entries, without those about servers: a restart may count as a failure. Only old servers list
/// the short wait before a board has joined, and crash reports.
fn read(server: &Agent) -> Result<Vec<Value>> {
    let history = server.api().get("/v1/health/history?stale&limit=5000")?;
    let mut entries = list(&history["Entries"]).to_vec();
    entries.retain(|entry| !text(entry, "Node").starts_with("server-"));
    entries.retain(|entry| entry["Kind"] != "never-joined" || entry["Node"] == "drawer");
    entries.retain(|entry| entry["Kind"] != "crash");
    Ok(entries)
}

fn find<'a>(entries: &'a [Value], earlier: &Value) -> Result<&'a Value> {
    let found = entries.iter().find(|entry| FIELDS.iter().all(|field| entry[field] == earlier[field]));
    Ok(found.ok_or_else(|| format!("{earlier} is lost"))?)
}
