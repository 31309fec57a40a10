//! Symptoms: the failing checks and the findings that nothing else explains. [Problems](crate::Problem) are groups of
//! symptoms with the same cause, and alerts follow each symptom by itself.

use std::collections::HashMap;

use agent_base::{
    listed::{CheckView, NodeView},
    model::{CRITICAL, NODE_MAINTENANCE, SERF_HEALTH, WARNING, is_maintenance},
};
use serde::{Deserialize, Serialize};

use crate::{
    Finding, Health,
    rows::{MAINTENANCE, has_failed, is_maintained, severity},
};

/// The kinds of causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// The servers have no leader.
    NoLeader,
    /// The other members do not reach a node.
    Failed,
    /// The cluster has fewer servers than it should, or one of them does not follow the leader.
    Servers,
    /// The servers form more than one cluster.
    Split,
    /// The disk of a server is full.
    Disk,
    /// Nodes cannot register.
    Registration,
    /// ACLs refuse some services or checks of a node.
    Refused,
    /// An agent cannot use a config file.
    Config,
    /// The certificate of an agent ends.
    Certificate,
    /// The root certificate of the cluster ends.
    Root,
    /// A server runs without the service mesh.
    Mesh,
    /// An agent has seen a duplicate name or ID, or a link that works in one direction only.
    Gossip,
    /// A gateway cannot connect to its MQTT broker.
    Broker,
    /// No gateway tracks the deadline of a device.
    Unheard,
    /// A board crashes again and again, or has rolled back because of that.
    CrashLoop,
    /// A board lags behind the wanted release, or cannot get one.
    Update,
    /// Some alerts would not be sent.
    Alerts,
    /// A server cannot deliver alerts.
    Delivery,
    /// The leader cannot call `heartbeat_url`.
    Heartbeat,
    /// A node or a service is in maintenance.
    Maintenance,
    /// A check fails. A kind that only later versions know is read as this one.
    #[default]
    #[serde(other)]
    Check,
}

impl ProblemKind {
    /// A few words for tables and messages.
    pub fn title(self) -> &'static str {
        match self {
            ProblemKind::NoLeader => "no leader",
            ProblemKind::Failed => "no answer",
            ProblemKind::Servers => "servers",
            ProblemKind::Split => "split cluster",
            ProblemKind::Disk => "disk full",
            ProblemKind::Registration => "registration",
            ProblemKind::Refused => "token refused",
            ProblemKind::Config => "config file",
            ProblemKind::Certificate => "certificate",
            ProblemKind::Root => "root certificate",
            ProblemKind::Mesh => "service mesh",
            ProblemKind::Gossip => "gossip",
            ProblemKind::Broker => "MQTT broker",
            ProblemKind::Unheard => "no gateway",
            ProblemKind::CrashLoop => "crash loop",
            ProblemKind::Update => "OTA update",
            ProblemKind::Alerts => "alerts",
            ProblemKind::Delivery => "alert delivery",
            ProblemKind::Heartbeat => "heartbeat",
            ProblemKind::Maintenance => "maintenance",
            ProblemKind::Check => "check",
        }
    }
}

/// One thing that is wrong.
#[derive(Clone, Copy)]
pub struct Symptom<'a> {
    pub kind: ProblemKind,
    /// `critical` or `warning`. It is `maintenance` for a maintenance, and for everything on a node in maintenance.
    pub status: &'static str,
    /// Empty if it concerns the whole cluster.
    pub node: &'a str,
    /// The name of the check's service. Empty if there is none.
    pub service: &'a str,
    /// The name of the check, or the title of another kind.
    pub name: &'a str,
    /// The output of the check, the reason of a maintenance, or the text of a finding.
    pub output: &'a str,
    /// The check that shows it.
    pub check: Option<CheckView<'a>>,
    pub(crate) finding: Option<&'a Finding>,
}

impl Symptom<'_> {
    /// Whether a maintenance explains it.
    pub fn is_planned(&self) -> bool {
        self.status == MAINTENANCE
    }
}

/// Why an earlier symptom is not there any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// It has ended.
    Recovered,
    /// Its node or check is no longer in the catalog.
    Removed,
    /// Nobody can tell: its node has failed, or there is a maintenance.
    Unknown,
}

impl Health<'_> {
    /// Returns all symptoms. A failed node or a maintenance explains the other failing checks there.
    pub fn symptoms(&self) -> Vec<Symptom<'_>> {
        let mut found = Vec::new();
        let mut planned = Vec::new();
        for node in self.nodes {
            let failing = || node.checks.iter().copied().filter(|check| severity(check.status()) > 0);
            let maintenance = failing().find(|check| check.id() == NODE_MAINTENANCE);
            planned.extend(maintenance.map(|_| node.name));
            if let Some(check) = failing().find(|check| check.id() == SERF_HEALTH && has_failed(node)) {
                let failed = of_check(ProblemKind::Failed, node, check);
                found.push(maintenance.map_or(failed, |it| Symptom {
                    status: MAINTENANCE,
                    output: it.notes(),
                    ..failed
                }));
            } else if let Some(check) = maintenance {
                found.push(of_check(ProblemKind::Maintenance, node, check));
            } else {
                for check in failing().filter(|check| check.id() != SERF_HEALTH) {
                    if is_maintenance(check.id()) {
                        found.push(of_check(ProblemKind::Maintenance, node, check));
                    } else if !is_maintained(node, check.service_id()) {
                        found.push(of_check(ProblemKind::Check, node, check));
                    }
                }
            }
        }
        planned.sort_unstable();
        found.extend(self.findings().map(|finding| Symptom {
            kind: finding.kind,
            status: if planned.binary_search(&finding.node.as_str()).is_ok() { MAINTENANCE } else { finding.status },
            node: &finding.node,
            service: "",
            name: finding.kind.title(),
            output: &finding.text,
            check: None,
            finding: Some(finding),
        }));
        found
    }

    /// Returns a function that says why a node, or its check with this ID, has no symptom. The ID may be empty.
    pub fn absence(&self) -> impl Fn(&str, &str) -> Absence + '_ {
        let nodes: HashMap<&str, &NodeView<'_>> = self.nodes.iter().map(|node| (node.name, node)).collect();
        move |name, id| {
            let Some(node) = nodes.get(name) else {
                return if name.is_empty() { Absence::Recovered } else { Absence::Removed };
            };
            let find = |id: &str| node.checks.iter().find(|check| check.id() == id);
            match find(id) {
                _ if has_failed(node) || find(NODE_MAINTENANCE).is_some() => Absence::Unknown,
                Some(check) if is_maintained(node, check.service_id()) => Absence::Unknown,
                None if !id.is_empty() => Absence::Removed,
                _ => Absence::Recovered,
            }
        }
    }
}

fn of_check<'a>(kind: ProblemKind, node: &NodeView<'a>, check: CheckView<'a>) -> Symptom<'a> {
    let (status, name, output) = match kind {
        ProblemKind::Failed => (CRITICAL, kind.title(), ""),
        ProblemKind::Maintenance => (MAINTENANCE, kind.title(), check.notes()),
        _ => {
            let status = if check.status() == WARNING { WARNING } else { CRITICAL };
            (status, if check.name().is_empty() { check.id() } else { check.name() }, check.output())
        }
    };
    let service = check.service_name();
    Symptom { kind, status, node: node.name, service, name, output, check: Some(check), finding: None }
}
