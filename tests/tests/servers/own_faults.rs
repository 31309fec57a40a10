//! A server reports its own faults: its disk, its lost data, its missing address and its receivers.

mod data;
mod disk;
mod hosts;
mod receivers;

use std::time::Duration;

use agent_tests::{
    Result,
    cli::{Outcome, has},
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    receiver::Receiver,
    wait,
};
use serde_json::{Value, json};

/// A wrong alert would arrive within this time, because `after` is 1 s.
const QUIET: Duration = Duration::from_secs(4);

/// Gives the servers a receiver and a heartbeat.
fn enable_alerts(cluster: &Cluster) -> Result<()> {
    let receiver = &cluster.receiver;
    if cluster.servers.len() > 1 {
        cluster.set_notify(&json!({"url": receiver.url("/")}))?;
        wait_until_settled(cluster)?;
    }
    cluster.set_notify(&json!({"url": receiver.url("/"), "heartbeat_url": receiver.url("/beat"), "after": "1s"}))?;
    wait_for_heartbeat(cluster, 0)
}

/// Waits until no server sees a problem. If `after` is 1 s, a server that has not registered since `acl enable` is an alert,
/// and so is one that is reloaded later than the others.
fn wait_until_settled(cluster: &Cluster) -> Result<()> {
    for server in &cluster.servers {
        server.wait_for_log("Synced node info")?;
    }
    for server in &cluster.servers {
        server.cli().with_token(&cluster.token).wait_for("status", &["No check fails"])?;
    }
    Ok(())
}

fn heartbeats(cluster: &Cluster) -> usize {
    cluster.receiver.requests().iter().filter(|request| request.head.starts_with("GET /beat ")).count()
}

fn wait_for_heartbeat(cluster: &Cluster, before: usize) -> Result<()> {
    wait::until("a heartbeat", SETTLE_TIMEOUT, || wait::check(heartbeats(cluster) > before, String::new))
}

/// Returns the alerts of all messages, each as its status and kind, and its JSON.
fn alerts(receiver: &Receiver) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for message in receiver.messages().iter().filter(|message| message["status"] != "test") {
        let name = |alert: &Value| format!("{} {}", text(message, "status"), text(alert, "kind"));
        all.extend(list(&message["alerts"]).iter().map(|alert| (name(alert), alert.clone())));
    }
    all
}

/// Checks that the receiver has got exactly these alerts, such as `firing address`. Returns the last one.
fn has_alerts(receiver: &Receiver, wanted: &[&str]) -> Result<Value> {
    let mut all = alerts(receiver);
    wait::check(all.iter().map(|(name, _)| name).eq(wanted), || format!("{all:?}"))?;
    Ok(all.pop().unwrap_or_default().1)
}

fn wait_for_alerts(receiver: &Receiver, wanted: &[&str]) -> Result<Value> {
    wait::until(&format!("{wanted:?}"), SETTLE_TIMEOUT, || has_alerts(receiver, wanted))
}

/// Checks that an alert is critical, and has the remedy.
fn advises_restore(alert: &Value) -> Result<()> {
    assert_eq!(alert["severity"], "critical");
    has(text(alert, "output"), "`sudo lictor setup -restore=FILE`")
}

/// Waits until `status` fails, and names this cause.
fn wait_for_failed_status(cluster: &Cluster, cause: &str) -> Result<Outcome> {
    wait::until(cause, SETTLE_TIMEOUT, || {
        let outcome = cluster.cli().outcome("status")?;
        has(&outcome.text(), cause)?;
        assert_eq!(outcome.code, 1, "{outcome:?}");
        Ok(outcome)
    })
}
