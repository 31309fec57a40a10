//! Decides whether the servers should check a service, or whether it needs this agent. Nothing is changed here.

use std::{pin::pin, time::Duration};

use agent_base::{
    model::{CRITICAL, HealthCheck},
    watched::{CheckedBy, FollowerFailure, Host, Trial, TrialReply},
};
use agent_config::definition::{Check, sidecar_id};
use agent_rpc::RpcError;
use tokio::time::timeout;

use super::{
    is_own,
    reach::Reach,
    read,
    register::{FORM_CHECK, FORM_META, Registration},
    request, require_new_servers,
};

const OVERRIDE: &str = "The flag -checked-by=servers overrides that";
pub(super) const ALREADY_WATCHED: &str =
    "the servers already watch a host with this ID. If it is the same one, deregister this service";
/// How long the leader's trial runs alone. Some devices only serve one connection at a time.
const HEAD_START: Duration = Duration::from_secs(2);

/// A host that the servers would accept.
pub(super) struct Accepted {
    pub host: Host,
    pub tried: TrialReply,
    pub reach: Reach,
}

/// Why a service does not go to the servers.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stays {
    /// It needs this agent.
    #[error("{0}")]
    Reason(String),
    /// The servers refuse it, or do not answer.
    #[error("{}", .0.to_string().trim_start_matches("rpc error making call: "))]
    Call(#[from] RpcError),
}

impl From<String> for Stays {
    fn from(why: String) -> Self {
        Stays::Reason(why)
    }
}

impl Registration<'_> {
    /// Runs the check on the leader, unless the service stays anyway.
    pub async fn try_on_servers(&mut self) -> Result<Accepted, Stays> {
        let mut host = self.service.to_watched_host()?;
        host.service.meta.get_or_insert_default().retain(|key, _| !FORM_META.contains(&key.as_str()));
        let check = &self.service.checks[0];
        self.require_nothing_else_here(check).await?;
        let (target, _) = check.endpoint().ok_or_else(|| "its URL cannot be read".to_owned())?;
        let reach = Reach::of(&target, self.api.settings.advertise_addr).await;
        if reach == Reach::ThisMachine {
            return Err(format!("{target} would be another host on each server").into());
        }
        let has_choice = self.wish == CheckedBy::Auto && !self.is_only_server().await;
        if has_choice {
            self.require_shared_view(&target, reach)?;
        }

        require_new_servers(self.api).await.map_err(RpcError::Endpoint)?;
        if self.former_host.is_none() {
            // The first look may not have waited for an election.
            self.former_host = read(self.api, self.ask, &self.service.id).await?;
        }
        self.require_free_id()?;
        let creator = self.former_host.as_ref().map_or(&self.api.settings.node_name, |former| &former.creator);
        let host = Host { creator: creator.clone(), site: self.site(), ..host };
        let request = request(self.ask, host);
        let on_leader = self.api.rpc.call("Watch.Try", &request);
        let tried = if has_choice { self.compare_trials(on_leader).await? } else { on_leader.await? };
        Ok(Accepted { host: request.host, tried, reach })
    }

    /// Returns the leader's result. If the check fails on a server, this agent's result says whether that lacks a route.
    async fn compare_trials(
        &mut self,
        on_leader: impl Future<Output = Result<TrialReply, RpcError>>,
    ) -> Result<TrialReply, Stays> {
        let mut on_leader = pin!(on_leader);
        let here = async { Ok(self.api.local.try_check(&self.service.checks[0]).await) };
        let (tried, own) = match timeout(HEAD_START, &mut on_leader).await.ok().transpose()? {
            Some(tried) if tried.trial.status != CRITICAL && tried.failing_follower.is_none() => return Ok(tried),
            Some(tried) => (tried, here.await?),
            // A dead host must not cost its timeout twice.
            None => tokio::try_join!(on_leader, here)?,
        };
        self.own_trial = Some(own.clone());
        self.require_reachable(&tried, &own)?;
        Ok(tried)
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

    fn require_shared_view(&self, target: &str, reach: Reach) -> Result<(), String> {
        let why = if !self.api.settings.server && !self.site().is_empty() {
            format!("that agent is at the site {}", self.site())
        } else if reach == Reach::OwnAddress || self.service.address == self.api.settings.advertise_addr.to_string() {
            "it has that agent's own address".to_owned()
        } else if reach == Reach::OtherNetwork {
            format!("{target} is behind a network interface that the cluster does not use")
        } else {
            return Ok(());
        };
        Err(format!("{why}. {OVERRIDE}"))
    }

    /// Several agents may run the same script, each for a host of its own. Servers count as one, so that any of them can
    /// change what another has created.
    fn require_free_id(&self) -> Result<(), String> {
        let Some(host) = &self.former_host else { return Ok(()) };
        // Only an interrupted move of this agent is completed.
        if self.is_move && !(is_own(self.api, host) && self.is_watched_already()) {
            return Err(ALREADY_WATCHED.to_owned());
        }
        let is_of_servers = self.api.settings.server && (!host.is_of_client || self.is_watched_already());
        if self.wish == CheckedBy::Auto && !is_own(self.api, host) && !is_of_servers {
            return Err(format!("another agent has created a watched host with this ID. {OVERRIDE}"));
        }
        Ok(())
    }

    /// A host that is down does not show whether the servers can reach it. Servers share their network, but a client may not.
    fn require_reachable(&self, tried: &TrialReply, own: &Trial) -> Result<(), String> {
        let on_leader = &tried.trial;
        let is_only_down = own.status == CRITICAL && (self.api.settings.server || self.is_watched_already());
        if on_leader.status == CRITICAL && !is_only_down {
            return Err(format!("the check fails on the leader ({}). {OVERRIDE}", on_leader.output));
        }
        // One follower's failure must not take an existing host out of the snapshots.
        if let Some(FollowerFailure { server, has_result: true, cause }) = &tried.failing_follower
            && own.status != CRITICAL
            && self.former_host.is_none()
        {
            return Err(format!("the check fails on {server} ({cause}). {OVERRIDE}"));
        }
        Ok(())
    }

    async fn is_only_server(&self) -> bool {
        let settings = &self.api.settings;
        settings.server && settings.bootstrap_expect <= 1 && self.api.local.servers(false).await.len() <= 1
    }
}
