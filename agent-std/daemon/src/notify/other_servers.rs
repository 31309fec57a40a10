//! The calls between servers about alerts. Any server may become the leader, and then sends alerts by its own settings.
//!
//! - `Notify.Test` makes the leader send a test message.
//! - `Notify.Compare` tells the leader whether a server has the same settings. A receiver's URL can often be guessed from
//!   its hash. So the hash only goes to the addresses in Raft's configuration, and only servers get an answer.

use std::{cmp::Ordering, net::SocketAddr, sync::Arc, time::Duration};

use agent_base::{feature::Feature, member::MemberInfo, model::Empty, msgpack, text::hex};
use agent_config::{Receiver, Settings};
use agent_core::pool::MemberStatus;
use agent_health::{Finding, ProblemKind};
use agent_monitor::alerts::Style;
use agent_rpc::{Reply, RpcError};
use agent_server::listener::ServerMethods;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{Parts, deliver};
use crate::members::rpc_address;

const TEST: &str = "Notify.Test";
const COMPARE: &str = "Notify.Compare";
/// A server waits up to 30 s for the receiver, and 10 s for the heartbeat.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);
const COMPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(3);
const DIFFERS: &str = "its receiver or ui_url differs from that of other servers, so alerts depend on which one leads. \
                       Install the same alerts.hcl, 01-lan.hcl and ui.hcl on all servers, and reload them";

/// The reply of `Notify.Test`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct TestReport {
    pub lines: Vec<String>,
    pub has_failed: bool,
}

/// The arguments of `Notify.Compare`, and what each server compares them with.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Fingerprint {
    hash: String,
}

/// The reply of `Notify.Compare`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Comparison {
    /// `None` if the server has no receiver, which is another problem.
    is_same: Option<bool>,
}

/// Returns this server's side of the calls.
pub(crate) fn methods(parts: Parts) -> ServerMethods {
    Arc::new(move |method, args| match method {
        TEST => {
            let parts = parts.clone();
            Some(Box::pin(async move { Ok(Reply::new(test_as_leader(&parts).await)) }))
        }
        COMPARE => {
            let (theirs, settings) = (msgpack::from_request::<Fingerprint>(args), parts.settings());
            Some(Box::pin(async move {
                let theirs = theirs?;
                Ok(Reply::new(Comparison { is_same: Fingerprint::of(&settings).map(|own| own == theirs) }))
            }))
        }
        _ => None,
    })
}

/// Makes the leader send a test message. If that is impossible, this server sends it, and says so.
///
/// # Errors
/// See [`deliver::test`].
pub(crate) async fn test_through_leader(parts: &Parts) -> Result<Vec<String>, String> {
    let own = &parts.config.node_name;
    let leader = match parts.raft.status().leader {
        Some(leader) if leader.name == *own => return test_as_leader(parts).await.into_result(),
        Some(leader) => leader,
        None => {
            return test_instead(parts, "There is no leader, so no alerts are sent except the one about that").await;
        }
    };
    let name = &leader.name;
    match timeout(TEST_TIMEOUT, call::<TestReport>(parts, leader.address, TEST, &Empty {})).await {
        Ok(Ok(report)) => report.after(&format!("{name} is the leader, and sends the alerts")),
        Ok(Err(error)) => {
            let why = format!("The leader {name} was not tested, so run this command there, too: {error}");
            test_instead(parts, &why).await
        }
        Err(_) => Err(format!("The leader {name} has not answered within {TEST_TIMEOUT:?}")),
    }
}

/// Also names the servers that would send the message elsewhere.
async fn test_as_leader(parts: &Parts) -> TestReport {
    let mut report = deliver::report(&parts.settings(), &parts.security).await;
    let differing = differing_servers(parts).await;
    report.lines.extend(differing.iter().map(|name| format!("Warning: {name}: {DIFFERS}")));
    report
}

async fn test_instead(parts: &Parts, why: &str) -> Result<Vec<String>, String> {
    deliver::report(&parts.settings(), &parts.security).await.after(why)
}

/// While this server leads, keeps a finding in `found` for each server with other settings. It never ends by itself.
pub(crate) async fn compare(parts: Parts, found: watch::Sender<Vec<Finding>>) {
    let mut before = Vec::new();
    loop {
        let differing = differing_servers(&parts).await;
        // Servers are reloaded one after the other, so one comparison does not count.
        let lasting = differing.iter().filter(|name| before.contains(*name));
        found.send_replace(lasting.map(|name| Finding::new(ProblemKind::Alerts, name, DIFFERS)).collect());
        before = differing;
        sleep(INTERVAL).await;
    }
}

/// Returns the names of the servers in the minority. Those that are too old, or do not answer, are not counted.
async fn differing_servers(parts: &Parts) -> Vec<String> {
    let Parts { config, server, members, .. } = parts;
    let Some(own) = Fingerprint::of(&parts.settings()).filter(|_| server.consensus().view().is_leader) else {
        return Vec::new();
    };
    let is_comparable = |it: &MemberInfo| it.name != config.node_name && it.peer().supports(Feature::ALERT_CALLS);
    let in_raft = parts.raft.servers();
    let mut calls = JoinSet::new();
    for member in members.voters(&config.datacenter, MemberStatus::Alive).into_iter().filter(is_comparable) {
        let Some(voter) = in_raft.iter().find(|voter| Some(voter.address) == rpc_address(&member)) else { continue };
        let (parts, own, address) = (parts.clone(), own.clone(), voter.address);
        calls.spawn(async move {
            let reply = timeout(COMPARE_TIMEOUT, call::<Comparison>(&parts, address, COMPARE, &own)).await;
            Some((member.name, reply.ok()?.ok()?.is_same?))
        });
    }
    let (mut same, mut other) = (vec![config.node_name.clone()], Vec::new());
    for (name, is_same) in calls.join_all().await.into_iter().flatten() {
        if is_same { same.push(name) } else { other.push(name) }
    }
    other.sort();
    match same.len().cmp(&other.len()) {
        Ordering::Greater => other,
        Ordering::Less => same,
        Ordering::Equal => [same, other].concat(),
    }
}

async fn call<R: DeserializeOwned>(
    parts: &Parts,
    server: SocketAddr,
    method: &str,
    args: &impl Serialize,
) -> Result<R, RpcError> {
    let reply = parts.server.pool().call(server, method, &msgpack::to_vec(args)?).await?;
    Ok(msgpack::from_slice(&reply)?)
}

impl TestReport {
    /// Returns its lines, as an error if the test has failed.
    pub fn into_result(self) -> Result<Vec<String>, String> {
        if self.has_failed { Err(self.lines.join("\n")) } else { Ok(self.lines) }
    }

    /// Like [`TestReport::into_result`], with another first line.
    fn after(mut self, line: &str) -> Result<Vec<String>, String> {
        self.lines.insert(0, line.to_owned());
        self.into_result()
    }
}

impl Fingerprint {
    /// Servers of different versions compare it, so what it covers never changes. `None` without a receiver.
    fn of(settings: &Settings) -> Option<Self> {
        let notify = settings.notify.as_ref()?;
        let mut fields = match notify.receiver.as_ref()? {
            Receiver::Url(webhook) => vec![webhook.uri.to_string(), webhook.authorization.expose().to_owned()],
            Receiver::Program(args) => args.iter().map(|arg| arg.expose().to_owned()).collect(),
        };
        fields.push(super::shown::format_name(notify.format).to_owned());
        fields.push(Style::new(notify.format, settings).ui.unwrap_or_default());
        Some(Fingerprint { hash: hex(&Sha256::digest(fields.join("\0"))) })
    }
}
