//! Reads what the model of [`agent_health`] needs, for commands that list statuses. The findings come from the
//! agent. Only Consul's agents and older ones of Lictor have none, so the commands read the members' tags there.

use agent_base::model::{HealthCheck, Map, NodeInfo, NodeService, StoredEntry};
use agent_health::{
    Finding, Findings, Health,
    versions::{self, Versions},
};
use serde::Deserialize;

use super::{
    client::{Client, ClientError},
    context::Context,
    member::Member,
};

/// What commands say if ACLs have hidden something.
pub(super) const HIDDEN: &str = "ACLs hide nodes or services from this token, and their problems, too. To see all, use a \
                                 token with node:read and service:read for all names: see -token and -token-file.";
/// The endpoint that returns [`Findings`].
pub(super) const FINDINGS: &str = "/v1/internal/ui/list/findings";

/// The nodes and findings that the token may see.
pub(super) struct Snapshot {
    pub nodes: Vec<NodeInfo>,
    /// Sorted by node.
    pub findings: Vec<Finding>,
    pub lost: Vec<StoredEntry>,
    pub is_partial: bool,
    /// Whether a server has gathered the findings, see [`Findings::complete`].
    pub is_complete: bool,
}

/// The fields of `/v1/internal/ui/nodes` that statuses depend on. Others differ between versions of Consul.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Node {
    node: String,
    address: String,
    meta: Option<Map<String>>,
    services: Option<Vec<Service>>,
    checks: Option<Vec<Check>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    service: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    check_id: String,
    name: String,
    status: String,
    #[serde(rename = "Type")]
    kind: String,
    notes: String,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Notes {
    pub hidden: bool,
    leader: bool,
}

impl From<Node> for NodeInfo {
    fn from(Node { node, address, meta, services, checks }: Node) -> Self {
        let service = |Service { id, service }| NodeService { id, service, ..NodeService::default() };
        let check = |Check { check_id, name, status, kind, notes, output, service_id, service_name }| {
            let (node, rest) = (node.clone(), HealthCheck::default());
            HealthCheck { node, check_id, name, status, kind, notes, output, service_id, service_name, ..rest }
        };
        let checks = checks.map(|all| all.into_iter().map(check).collect());
        let services = services.map(|all| all.into_iter().map(service).collect());
        NodeInfo { node, address, meta, services, checks, ..NodeInfo::default() }
    }
}

/// Returns the versions of members, for an agent of 0.1.0, which only counts them.
pub(super) fn versions_of(members: &[Member]) -> Versions {
    let present = members.iter().filter(|member| member.is_alive() || member.has_failed());
    let present = present.map(|member| versions::Member {
        name: &member.name,
        peer: member.peer(),
        is_server: member.is_server(),
        is_alive: member.is_alive(),
    });
    Versions::new(present.collect())
}

/// Returns what the live members of `datacenter` announce. That is the value of the flag.
pub(super) fn announced(members: Vec<Member>, datacenter: Option<&str>) -> Findings {
    let mut findings = Vec::new();
    for member in members.into_iter().filter(|member| member.is_alive() && member.is_in(datacenter)) {
        findings.extend(Finding::announced(&member.name, member.all_tags(), true));
    }
    Findings { findings, ..Findings::default() }
}

impl Snapshot {
    /// Combines the answers of an agent.
    pub fn new(nodes: Vec<NodeInfo>, Findings { mut findings, lost, hidden, complete }: Findings) -> Self {
        findings.sort_by(|a, b| a.node.cmp(&b.node));
        // Each datacenter has at least one node.
        Snapshot { is_partial: hidden || nodes.is_empty(), is_complete: complete, nodes, findings, lost }
    }

    /// Returns the findings of a node.
    pub fn findings_of(&self, node: &str) -> &[Finding] {
        let rest = &self.findings[self.findings.partition_point(|finding| *finding.node < *node)..];
        &rest[..rest.partition_point(|finding| finding.node == node)]
    }

    /// Reads the catalog and the findings. Warns if the result is incomplete or may be out of date. `datacenter` is the
    /// value of that flag.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn read(context: &mut Context<'_>, client: &Client, datacenter: Option<&str>) -> Result<Self, ClientError> {
        // Consul's agents have none of Lictor's own routes.
        let is_stale = client.get::<Notes>("/v1/internal/ui/list/leader", &[]).is_ok_and(|notes| !notes.leader);
        let stale: &[_] = if is_stale { &[("stale", "")] } else { &[] };
        let nodes: Option<Vec<Node>> = client.get("/v1/internal/ui/nodes", stale)?;
        let findings = client.get(FINDINGS, stale).unwrap_or_else(|_| {
            let notes = client.get::<Notes>("/v1/internal/ui/list/nodes", &[("limit", "1"), ("stale", "")]);
            let members = client.get("/v1/agent/members", &[]).unwrap_or_else(|error| {
                let warning = "Warning: members that cannot register may be missing or look healthy";
                context.complain(&format!("{warning}: {error}"));
                Vec::new()
            });
            Findings { hidden: notes.is_ok_and(|notes| notes.hidden), ..announced(members, datacenter) }
        });
        let snapshot = Snapshot::new(nodes.into_iter().flatten().map(Into::into).collect(), findings);
        if is_stale {
            context.complain("Warning: the cluster has no leader, so these are the last known states.");
        }
        if snapshot.is_partial {
            context.complain(HIDDEN);
        }
        Ok(snapshot)
    }

    /// Calls `read` with the model.
    pub fn with<T>(&self, read: impl FnOnce(&Health<'_>) -> T) -> T {
        let nodes: Vec<_> = self.nodes.iter().map(Into::into).collect();
        read(&Health::new(&nodes, self.findings.clone(), self.is_partial).with_lost(&self.lost))
    }
}
