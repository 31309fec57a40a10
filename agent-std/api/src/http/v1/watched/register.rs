//! A registration with `checked-by`. It runs the check once, and gives the service to the servers or to this agent.

use std::net::IpAddr;

use agent_base::{
    model::{CRITICAL, Empty, HealthCheck, NodeService, SERVICE_MAINTENANCE, is_maintenance},
    site,
    watched::{self, CheckedBy, Host, HostRequest, Report, Trial},
};
use agent_config::definition::{Check, MAX_WATCH_TIMEOUT, Service, sidecar_id};
use agent_rpc::RpcError;
use futures_util::future::join_all;

use super::{
    Api, ApiRequest, HttpError, also_watched, find, find_soon, is_of_other_client, is_own, place, reach::Reach, remove,
    require_new_servers,
};
use crate::http::v1::services::{begin_service_maintenance, register_here};

/// The service metadata in which the web UI's form keeps the target of a check that an agent runs. The keys of its options
/// begin with this one.
const FORM_TARGET: &str = "lictor-watch";
/// How the ID of such a check begins.
pub(super) const FORM_CHECK: &str = "watch:";
const OVERRIDE: &str = "The flag -checked-by=servers overrides that";
/// Maximum number of checks of one service that are tried.
const MAX_TRIALS: usize = 16;

/// A service whose token has been accepted.
pub(super) struct Registration<'a> {
    api: &'a Api,
    ask: &'a ApiRequest,
    service: Service,
    wish: CheckedBy,
    /// This agent's service with the same ID.
    former_service: Option<NodeService>,
    /// The watched host with the same ID.
    pub former_host: Option<Host>,
}

/// Why a service does not go to the servers.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stays {
    /// It needs this agent.
    #[error("{0}")]
    Reason(String),
    /// The servers refuse it, or do not answer.
    #[error(transparent)]
    Call(#[from] RpcError),
}

impl From<String> for Stays {
    fn from(why: String) -> Self {
        Stays::Reason(why)
    }
}

pub(in crate::http::v1) async fn register(
    api: &Api,
    ask: &ApiRequest,
    service: Service,
    wish: CheckedBy,
) -> Result<Report, HttpError> {
    let mut registration = Registration::new(api, ask, service, wish).await;
    let Service { address, checks, .. } = &registration.service;
    let is_about_host = !address.is_empty() && (!checks.is_empty() || registration.kept_check().is_some());
    if wish == CheckedBy::Agent || wish == CheckedBy::Auto && !is_about_host {
        return registration.give_to_agent().await;
    }
    match registration.try_on_servers().await {
        Ok(tried) => {
            let notes = registration.replacements();
            Ok(Report { notes, ..registration.give_to_servers(tried).await? })
        }
        // A second instance on this agent would hide that the watched host is unchanged.
        Err(Stays::Call(error)) if wish == CheckedBy::Servers || registration.former_host.is_some() => {
            Err(error.into())
        }
        Err(why) if wish == CheckedBy::Servers => Err(HttpError::bad(format!("The servers cannot check it: {why}"))),
        Err(why) => {
            let mut report = registration.give_to_agent().await?;
            let agent = &api.settings.node_name;
            report.notes.push(format!("The service stays with the agent {agent}, and no snapshot restores it: {why}."));
            Ok(report)
        }
    }
}

impl<'a> Registration<'a> {
    pub async fn new(api: &'a Api, ask: &'a ApiRequest, service: Service, wish: CheckedBy) -> Self {
        let former_service = api.local.service(service.id.clone()).await;
        let former_host = find_soon(api, ask, &service.id).await;
        Registration { api, ask, service, wish, former_service, former_host }
    }

    /// Returns the host to register, with the leader's result. It changes nothing.
    pub async fn try_on_servers(&mut self) -> Result<(Host, Trial), Stays> {
        let mut service = self.service.clone();
        service.checks.extend(self.kept_check());
        service.meta.retain(|key, _| !key.starts_with(FORM_TARGET));
        let host = Host { agent: self.api.settings.node_name.clone(), site: self.site(), ..service.to_watched_host()? };
        let check = &service.checks[0];
        self.require_nothing_else_here(check).await?;
        require_new_servers(self.api).await.map_err(RpcError::Endpoint)?;
        if self.former_host.is_none() {
            // The first look does not wait for an election.
            self.former_host = find(self.api, self.ask, &service.id).await?;
        }
        let request = HostRequest { host, token: self.ask.token.clone() };
        let on_leader = self.api.rpc.call("Watch.Try", &request);

        let (target, _) = check.endpoint().ok_or_else(|| "its URL cannot be read".to_owned())?;
        let reach = Reach::of(&target, self.api.settings.advertise_addr).await;
        if reach == Reach::ThisMachine {
            return Err(format!("{target} would be another host on each server").into());
        }
        let trial: Trial =
            if self.wish == CheckedBy::Servers || self.is_watched_already() || self.is_only_server().await {
                on_leader.await?
            } else {
                self.require_shared_view(&target, reach).await?;
                let (trial, own) = tokio::try_join!(on_leader, async { Ok(self.api.local.try_check(check).await) })?;
                self.require_same_result(&trial, &own)?;
                trial
            };
        Ok((request.host.clone(), trial))
    }

    /// Registers the watched host before this agent drops its own service, so that DNS has no gap.
    pub async fn give_to_servers(&self, (mut host, trial): (Host, Trial)) -> Result<Report, HttpError> {
        let id = &self.service.id;
        host.check = HealthCheck { status: trial.status.clone(), output: trial.output.clone(), ..host.check };
        host.maintenance = self.api.local.check(format!("{SERVICE_MAINTENANCE}{id}")).await.map(|check| check.notes);
        let request = HostRequest { host, token: self.ask.token.clone() };
        let _: Empty = self.api.rpc.call("Watch.Set", &request).await?;
        if self.former_service.is_some() {
            self.api.local.deregister_service(id.clone()).await?;
        }
        Ok(Report { watched: true, trials: vec![trial], notes: Vec::new() })
    }

    async fn give_to_agent(&self) -> Result<Report, HttpError> {
        let mut service = self.service.clone();
        if let Some(url) = service.meta.get_mut(FORM_TARGET).filter(|target| target.contains("://")) {
            *url = watched::public_url(url);
        }
        register_here(self.api, self.ask, service).await?;

        let Service { id, checks, .. } = &self.service;
        let is_quick = |check: &&Check| check.kind.interval_and_timeout().is_some_and(|it| it.1 <= MAX_WATCH_TIMEOUT);
        let tried =
            checks.iter().filter(is_quick).filter(|check| check.endpoint().is_some() && check.obstacle().is_none());
        let trials = join_all(tried.take(MAX_TRIALS).map(|check| self.api.local.try_check(check))).await;
        let mut notes = Vec::from_iter(checks.iter().filter_map(|check| Some(check.obstacle()?.why)));
        if self.wish == CheckedBy::Auto && self.service.address.is_empty() && self.checks_other_machine().await {
            let advice = "If it runs on another machine, add -address";
            notes.push(format!("DNS returns this node's address for {id}, and no snapshot restores it. {advice}."));
        }
        notes.extend(self.former_service.iter().map(|former| self.replacement(former)));
        if let Some(host) = &self.former_host {
            notes.push(self.take_over(host).await?);
        }
        if self.checks_here().await.is_empty() {
            notes.push(format!("{id} has no check, so it counts as healthy while this agent runs."));
        }
        Ok(Report { watched: false, trials, notes })
    }

    /// Removes the watched host if this agent's service replaces it. Returns the note.
    async fn take_over(&self, host: &Host) -> Result<String, HttpError> {
        let is_same = is_own(self.api, host) || self.is_watched_already();
        if !is_same || self.service.checks.is_empty() || remove(self.api, self.ask, &self.service.id).await.is_err() {
            return Ok(also_watched(host));
        }
        if let Some(reason) = &host.maintenance {
            begin_service_maintenance(self.api, self.ask, &self.service.id, reason).await?;
        }
        Ok(format!("This replaces the watched host {} at {}.", host.service.id, place(&host.service)))
    }

    /// Whether the servers already watch this address under this ID. Another site may have the same addresses.
    pub fn is_watched_already(&self) -> bool {
        let Some(host) = &self.former_host else { return false };
        let is_same_site = self.api.settings.server || host.site == self.site();
        is_same_site && host.service.address == self.service.address && !self.service.address.is_empty()
    }

    /// As on an agent, a registration without a check leaves the former one in place.
    fn kept_check(&self) -> Option<Check> {
        if !self.service.checks.is_empty() || !self.is_watched_already() {
            return None;
        }
        let stored = &self.former_host.as_ref()?.check;
        Some(Check { name: stored.name.clone(), ..Check::of_watched_host(&stored.definition).ok()? })
    }

    /// The former service of this agent is removed, so it must have nothing that the watched host lacks.
    async fn require_nothing_else_here(&self, check: &Check) -> Result<(), String> {
        let (local, id) = (&self.api.local, &self.service.id);
        if local.is_configured(id).await {
            return Err("a config file defines a service with this ID".to_owned());
        }
        // The form's check has another ID than that of the flags.
        let is_replaced = |known: &HealthCheck| known.check_id == check.id || known.check_id.starts_with(FORM_CHECK);
        if !self.checks_here().await.iter().all(is_replaced) || local.service(sidecar_id(id)).await.is_some() {
            return Err("it has other checks or a sidecar on this agent".to_owned());
        }
        Ok(())
    }

    async fn require_shared_view(&self, target: &str, reach: Reach) -> Result<(), String> {
        let is_foreign = match &self.former_host {
            Some(host) => is_of_other_client(self.api, host).await,
            None => false,
        };
        let why = if !self.api.settings.server && !self.site().is_empty() {
            format!("that agent is at the site {}", self.site())
        } else if is_foreign {
            "another client has registered a watched host with this ID".to_owned()
        } else if reach == Reach::OwnAddress || self.service.address == self.api.settings.advertise_addr.to_string() {
            "it has that agent's own address".to_owned()
        } else if reach == Reach::OtherNetwork {
            format!("{target} is behind a network interface that the cluster does not use")
        } else {
            return Ok(());
        };
        Err(format!("{why}. {OVERRIDE}"))
    }

    /// A host that is down does not show whether the servers can reach it. A client keeps such a host if it has it already.
    fn require_same_result(&self, on_leader: &Trial, own: &Trial) -> Result<(), String> {
        let is_established = self.former_service.is_some() && !self.api.settings.server;
        if on_leader.status == CRITICAL && (own.status != CRITICAL || is_established) {
            return Err(format!("the check fails on the leader ({}). {OVERRIDE}", on_leader.output));
        }
        Ok(())
    }

    async fn checks_other_machine(&self) -> bool {
        let Some((target, _)) = self.service.checks.first().and_then(Check::endpoint) else { return false };
        let is_loopback = target.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        !is_loopback && Reach::of(&target, self.api.settings.advertise_addr).await > Reach::OwnAddress
    }

    async fn is_only_server(&self) -> bool {
        let settings = &self.api.settings;
        settings.server && settings.bootstrap_expect <= 1 && self.api.local.servers(false).await.len() <= 1
    }

    fn site(&self) -> String {
        site::of(Some(&self.api.options.current().node_meta)).to_owned()
    }

    /// The checks that this agent has for the service, without its maintenance.
    async fn checks_here(&self) -> Vec<HealthCheck> {
        let mut checks = self.api.local.checks_for(self.service.id.clone()).await;
        checks.retain(|check| !check.service_id.is_empty() && !is_maintenance(&check.check_id));
        checks
    }

    fn replacements(&self) -> Vec<String> {
        let all = self.former_service.iter().chain(self.former_host.as_ref().map(|host| &host.service));
        all.map(|former| self.replacement(former)).collect()
    }

    fn replacement(&self, former: &NodeService) -> String {
        let is_same_place = former.address == self.service.address && former.port == i64::from(self.service.port);
        let advice = if is_same_place { "" } else { " A second instance needs its own ID." };
        format!("This replaces {} at {}.{advice}", former.id, place(former))
    }
}
