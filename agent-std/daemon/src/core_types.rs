//! Converts services, checks and members between the core's types, which borrow their content, and those of the API.

use std::time::Duration;

use agent_api::http::local::Member;
use agent_base::{
    member::MemberInfo,
    model::{HealthCheck, NodeService, ServiceAddress, Weights},
    msgpack,
};
use agent_config::definition::{Check, CheckKind, Mesh, Obstacle, Service};
use agent_core::{
    checks::Health,
    local::{self as core_local, CheckDef, ServiceDef},
    net::Network,
    time::Duration as CoreDuration,
};
use ipnet::IpNet;

use super::local::{ALIAS_INTERVAL, ALIAS_TIMEOUT};
use crate::driver::{AgentKind, Handle};

/// Converts networks to the core's type.
pub(super) fn networks(given: &[IpNet]) -> Vec<Network> {
    given.iter().map(|network| Network { address: network.network(), prefix: network.prefix_len() }).collect()
}

/// Returns all checks of this agent, whose node is called `node`.
pub(super) async fn checks(handle: &Handle<AgentKind>, node: String) -> Vec<HealthCheck> {
    let list = handle.with(move |agent, _| agent.local().checks().map(|it| check(&node, agent.local(), &it)).collect());
    list.await.unwrap_or_default()
}

/// Returns the checks that count for the service `id`, sorted by their IDs: its own and those of the node.
pub(super) async fn checks_for(handle: &Handle<AgentKind>, node: String, id: String) -> Vec<HealthCheck> {
    let list = handle.with(move |agent, _| {
        let local = agent.local();
        let own = local.checks_of(&id).filter(|_| !id.is_empty());
        own.chain(local.checks_of("")).map(|it| check(&node, local, &it)).collect()
    });
    let mut list: Vec<HealthCheck> = list.await.unwrap_or_default();
    list.sort_by(|one, other| one.check_id.cmp(&other.check_id));
    list
}

/// What the core needs to know about a check besides its definition.
#[derive(Debug)]
pub(super) struct HostCheck {
    /// Key under which the host finds what to run. It is 0 if the host runs nothing.
    pub key: u32,
    /// Why the check can never run.
    pub obstacle: Option<Obstacle>,
}

/// Calls `give` with the service as the core's type.
pub(super) fn with_service<T>(service: &Service, jobs: &[HostCheck], give: impl FnOnce(&ServiceDef<'_>) -> T) -> T {
    let tags: Vec<&str> = service.tags.iter().map(String::as_str).collect();
    let meta: Vec<(&str, &str)> = service.meta.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let named: Vec<(&str, &str, u16)> = service
        .tagged_addresses
        .iter()
        .map(|(name, (address, port))| (name.as_str(), address.as_str(), *port))
        .collect();
    let checks: Vec<CheckDef<'_>> = service.checks.iter().zip(jobs).map(|(check, job)| def(check, job)).collect();
    give(&ServiceDef {
        id: &service.id,
        name: &service.name,
        tags: &tags,
        address: &service.address,
        port: service.port,
        meta: &meta,
        tagged_addresses: &named,
        weights: service.weights,
        enable_tag_override: service.enable_tag_override,
        token: service.token.expose(),
        checks: &checks,
    })
}

/// Calls `give` with the check as the core's type.
pub(super) fn with_check<T>(check: &Check, job: &HostCheck, give: impl FnOnce(&CheckDef<'_>) -> T) -> T {
    give(&def(check, job))
}

pub(super) fn member(info: MemberInfo) -> Member {
    let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] = info.vsn;
    Member {
        addr: info.address.ip().to_string(),
        port: info.address.port(),
        tags: info.tags.into_iter().collect(),
        status: info.status as u8,
        name: info.name,
        protocol_min,
        protocol_max,
        protocol_cur,
        delegate_min,
        delegate_max,
        delegate_cur,
        trouble: String::new(),
        findings: Vec::new(),
        has_no_vote: false,
    }
}

pub(super) fn service(service: &core_local::Service<'_>) -> NodeService {
    let (passing, warning) = service.weights();
    let named = |(name, address, port): (&str, &str, u16)| {
        (name.to_owned(), ServiceAddress { address: address.to_owned(), port: port.into() })
    };
    NodeService {
        id: service.id().to_owned(),
        service: service.name().to_owned(),
        tags: Some(service.tags().map(str::to_owned).collect()),
        address: service.address().to_owned(),
        tagged_addresses: Some(service.tagged_addresses().map(named).collect()),
        meta: Some(service.meta().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()),
        port: service.port().into(),
        weights: Some(Weights { passing: passing.into(), warning: warning.into() }),
        enable_tag_override: service.enable_tag_override(),
        ..mesh(service).into_service()
    }
}

/// Returns the part that a service has in the service mesh.
pub(super) fn mesh(service: &core_local::Service<'_>) -> Mesh {
    // The record was written from this type.
    msgpack::from_slice(service.record()).unwrap_or_default()
}

pub(super) fn check(node: &str, local: &core_local::Local<'_>, check: &core_local::Check<'_>) -> HealthCheck {
    let service = local.service(check.service_id());
    let tags = service.map(|service| service.tags().map(str::to_owned).collect()).unwrap_or_default();
    HealthCheck {
        node: node.to_owned(),
        check_id: check.id().to_owned(),
        name: check.name().to_owned(),
        status: check.health().as_str().to_owned(),
        notes: check.notes().to_owned(),
        output: check.output().to_owned(),
        service_id: check.service_id().to_owned(),
        service_name: check.service_name().to_owned(),
        service_tags: Some(tags),
        kind: check.kind().to_owned(),
        ..HealthCheck::default()
    }
}

fn core(span: Duration) -> CoreDuration {
    CoreDuration::from_micros(u64::try_from(span.as_micros()).unwrap_or(u64::MAX))
}

fn def<'a>(check: &'a Check, job: &HostCheck) -> CheckDef<'a> {
    // A check that can never run stays critical. Its service must not be deregistered because of that, so the time
    // after which this would happen is zero, which means never.
    let (kind, status, patience) = match &job.obstacle {
        Some(obstacle) => (core_local::CheckKind::Static { label: obstacle.kind }, Health::Critical, Duration::ZERO),
        None => (kind(&check.kind, job.key), check.status, check.deregister_critical_after),
    };
    CheckDef {
        id: &check.id,
        name: &check.name,
        notes: &check.notes,
        service_id: &check.service_id,
        token: check.token.expose(),
        status,
        kind,
        deregister_critical_after: core(patience),
        success_before_passing: check.success_before_passing,
        failures_before_critical: check.failures_before_critical,
    }
}

/// The core watches TTLs. For all other checks, it asks the host to run the job with this `key`.
fn kind(kind: &CheckKind, key: u32) -> core_local::CheckKind<'_> {
    match kind {
        CheckKind::Maintenance => core_local::CheckKind::Static { label: kind.as_str() },
        CheckKind::Ttl(ttl) => core_local::CheckKind::Ttl { ttl: core(*ttl) },
        _ => {
            let (interval, timeout) = kind.interval_and_timeout().unwrap_or((ALIAS_INTERVAL, ALIAS_TIMEOUT));
            core_local::CheckKind::Host { key, label: kind.as_str(), interval: core(interval), timeout: core(timeout) }
        }
    }
}
