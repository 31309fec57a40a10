//! Alias checks. Such a check has the health of another service, or of a whole node, in this datacenter.

use std::{collections::BTreeSet, sync::Mutex, time::Duration};

use agent_base::{
    model::{HealthCheck, HealthChecksReply, NodeRequest, NodeServicesReply, QueryOptions},
    sync::lock,
};
use agent_core::checks::Health;
use agent_rpc::{Rpc, RpcError};
use tokio::time::timeout;

use crate::{
    driver::{AgentKind, Handle},
    local::ALIAS_TIMEOUT,
};

/// How long a local alias waits for the leader's catalog. That covers an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(7);
/// How long it then waits for that of any server. Both end before the timeout of the run.
const FOLLOWER_TIMEOUT: Duration = ALIAS_TIMEOUT.saturating_sub(LEADER_TIMEOUT).saturating_sub(Duration::from_secs(1));

/// The target of an alias check.
pub(crate) struct Alias {
    /// ID of the alias check itself, whose own result must not count.
    pub id: String,
    /// Name of the node.
    pub node: String,
    /// ID of the service. If it is empty, only the checks of the node itself count.
    pub service: String,
    /// Name of this agent's node.
    pub own_node: String,
    /// Datacenter of both nodes.
    pub datacenter: String,
    /// What the catalog has last said about the local checks that only have their initial status.
    pub last_results: Mutex<Option<Vec<HealthCheck>>>,
}

/// Runs the check once, and returns its health and output. `token` is for the checks of the alias's node.
pub(crate) async fn look(alias: &Alias, handle: &Handle<AgentKind>, rpc: &Rpc, token: String) -> (Health, String) {
    let looked =
        if alias.is_local() { Ok(here(alias, handle, rpc, token).await) } else { elsewhere(alias, rpc, token).await };
    match looked {
        Ok(Some(checks)) => judge(alias, &checks),
        Ok(None) => (Health::Critical, format!("Service {} could not be found on node {}", alias.service, alias.node)),
        Err(error) => (Health::Critical, format!("Failure checking aliased node or service: {error}")),
    }
}

/// Returns the checks of this node that count, or `None` if the node does not have the service.
///
/// A check that only passes by its initial status has its last result in the catalog. That counts too, or the alias would end
/// a failure from before the start.
async fn here(alias: &Alias, handle: &Handle<AgentKind>, rpc: &Rpc, token: String) -> Option<Vec<HealthCheck>> {
    let presumed = presumed_checks(alias, handle).await;
    let last_results = last_results(alias, &presumed, rpc, token).await;
    if last_results.is_none() {
        let id = alias.id.clone();
        // This only fails if the agent stops.
        let _ = handle.with(move |agent, _| agent.presume_next_result(&id)).await;
    }
    let mut checks = crate::core_types::checks_for(handle, alias.own_node.clone(), alias.service.clone()).await;
    checks.extend(last_results.into_iter().flatten());
    // An alias of the node counts for all services anyway. If it also counted here, two aliases would keep each other critical.
    checks.retain(|check| !(check.service_id.is_empty() && check.kind == "alias"));
    let service = alias.service.clone();
    let exists = alias.is_seen(&checks)
        || handle.with(move |agent, _| agent.local().service(&service).is_some()).await.unwrap_or_default();
    exists.then_some(checks)
}

/// Returns the local checks with these IDs as the catalog has them. If no server answers, its last answer counts.
/// `None`: there has been none. That is no failure of the target, and the next run asks again.
async fn last_results(alias: &Alias, ids: &BTreeSet<String>, rpc: &Rpc, token: String) -> Option<Vec<HealthCheck>> {
    if ids.is_empty() {
        *lock(&alias.last_results) = None;
        return Some(Vec::new());
    }
    let read = async |allow_stale, limit| {
        let options = QueryOptions { allow_stale, token: token.clone(), ..QueryOptions::default() };
        let request = NodeRequest { datacenter: alias.datacenter.clone(), node: alias.node.clone(), options };
        let reply: HealthChecksReply = timeout(limit, rpc.call("Health.NodeChecks", &request)).await.ok()?.ok()?;
        Some(reply.health_checks.unwrap_or_default())
    };
    // The leader comes first, because a server that has just started may not have applied its log.
    let answer = match read(false, LEADER_TIMEOUT).await {
        None => read(true, FOLLOWER_TIMEOUT).await,
        answer => answer,
    };
    let mut results = lock(&alias.last_results);
    *results = answer.or(results.take());
    results.as_mut()?.retain(|check| ids.contains(&check.check_id));
    results.clone()
}

/// Returns the IDs of the local checks that count, and are only healthy by their initial status.
async fn presumed_checks(alias: &Alias, handle: &Handle<AgentKind>) -> BTreeSet<String> {
    let (id, service) = (alias.id.clone(), alias.service.clone());
    let found = handle.with(move |agent, _| {
        let local = agent.local();
        let followed = local.checks_of(&service).filter(|_| !service.is_empty()).chain(local.checks_of(""));
        let presumed = followed.filter(|check| check.id() != id && check.is_presumed_healthy());
        presumed.map(|check| check.id().to_owned()).collect()
    });
    found.await.unwrap_or_default()
}

/// Asks the servers for the checks of another node. Returns `None` if the node does not have the service.
async fn elsewhere(alias: &Alias, rpc: &Rpc, token: String) -> Result<Option<Vec<HealthCheck>>, RpcError> {
    let request = NodeRequest {
        datacenter: alias.datacenter.clone(),
        node: alias.node.clone(),
        options: QueryOptions { allow_stale: true, token, ..QueryOptions::default() },
    };
    let reply: HealthChecksReply = rpc.call("Health.NodeChecks", &request).await?;
    let checks = reply.health_checks.unwrap_or_default();
    if alias.is_seen(&checks) {
        return Ok(Some(checks));
    }
    let reply: NodeServicesReply = rpc.call("Catalog.NodeServices", &request).await?;
    let services = reply.node_services.and_then(|known| known.services).unwrap_or_default();
    Ok(services.contains_key(&alias.service).then_some(checks))
}

impl Alias {
    /// Whether its target is on this agent's node.
    pub fn is_local(&self) -> bool {
        self.node.eq_ignore_ascii_case(&self.own_node)
    }

    /// Whether `checks` are enough to tell that the target exists: the service has a check, or the alias is for a node
    /// only.
    fn is_seen(&self, checks: &[HealthCheck]) -> bool {
        self.service.is_empty() || checks.iter().any(|check| check.service_id == self.service)
    }
}

/// Returns the worst state among the checks of the node and of the service, with Consul's text.
fn judge(alias: &Alias, checks: &[HealthCheck]) -> (Health, String) {
    let counts = |check: &&HealthCheck| {
        check.check_id != alias.id && (check.service_id.is_empty() || check.service_id == alias.service)
    };
    let mut seen = (Health::Passing, "No checks found.".to_owned());
    for check in checks.iter().filter(counts) {
        let failing = || format!("Aliased check {:?} failing: {}", check.name, check.output);
        match check.status.as_str() {
            "passing" if seen.0 == Health::Passing => seen.1 = "All checks passing.".to_owned(),
            "passing" => {}
            "warning" => seen = (Health::Warning, failing()),
            _ => return (Health::Critical, failing()),
        }
    }
    seen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_of_node_and_service_counts_and_never_the_alias_itself() {
        let alias = Alias {
            id: "alias".into(),
            node: "n".into(),
            service: "db".into(),
            own_node: "n".into(),
            datacenter: "dc1".into(),
            last_results: Mutex::default(),
        };
        let check = |id: &str, service: &str, status: &str| HealthCheck {
            check_id: id.into(),
            name: id.into(),
            service_id: service.into(),
            status: status.into(),
            output: "why".into(),
            ..HealthCheck::default()
        };
        let of = |checks: &[HealthCheck]| judge(&alias, checks);
        assert_eq!(of(&[]), (Health::Passing, "No checks found.".into()));
        let (own, other) = (check("alias", "", "critical"), check("x", "web", "critical"));
        assert_eq!(of(&[own.clone(), other.clone()]), (Health::Passing, "No checks found.".into()));
        let good = check("a", "db", "passing");
        assert_eq!(of(&[own, other, good.clone()]), (Health::Passing, "All checks passing.".into()));
        let (warning, critical) = (check("b", "", "warning"), check("c", "db", "critical"));
        let failing = |name: &str| format!("Aliased check {name:?} failing: why");
        assert_eq!(of(&[warning.clone(), good.clone()]), (Health::Warning, failing("b")));
        assert_eq!(of(&[warning, critical, good]), (Health::Critical, failing("c")));
    }
}
