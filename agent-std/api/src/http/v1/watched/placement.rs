//! Decides whether the servers should check a service, or whether it needs this agent. Nothing is changed here.

use agent_base::{
    model::{CRITICAL, HealthCheck},
    watched::{CheckedBy, Host, HostRequest, Trial},
};
use agent_config::definition::{Check, sidecar_id};
use agent_rpc::RpcError;

use super::{
    reach::Reach,
    read,
    register::{FORM_CHECK, FORM_META, Registration},
    require_new_servers,
};

const OVERRIDE: &str = "The flag -checked-by=servers overrides that";

/// A host that the servers would accept.
pub(super) struct Accepted {
    pub host: Host,
    /// The leader's result.
    pub trial: Trial,
    pub reach: Reach,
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

impl Registration<'_> {
    /// Runs the check on the leader, unless the service stays anyway.
    pub async fn try_on_servers(&mut self) -> Result<Accepted, Stays> {
        let mut host = self.service.to_watched_host()?;
        host.service.meta.get_or_insert_default().retain(|key, _| !FORM_META.contains(&key.as_str()));
        let host = Host { site: self.site(), ..host };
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
        let request = HostRequest { host, token: self.ask.token.clone() };
        let on_leader = self.api.rpc.call("Watch.Try", &request);
        let trial = if has_choice {
            self.require_free_id()?;
            let (trial, own) = tokio::try_join!(on_leader, async { Ok(self.api.local.try_check(check).await) })?;
            self.own_trial = Some(own.clone());
            self.require_reachable(&trial, &own)?;
            trial
        } else {
            on_leader.await?
        };
        Ok(Accepted { host: request.host.clone(), trial, reach })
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

    /// Several clients may run the same script, and each of them deregisters its own instance.
    fn require_free_id(&self) -> Result<(), String> {
        let is_foreign = self.former_host.is_some() && !self.is_noted();
        if is_foreign && !self.api.settings.server {
            return Err(format!("another agent has registered a watched host with this ID. {OVERRIDE}"));
        }
        Ok(())
    }

    /// A host that is down does not show whether the servers can reach it. Servers share their network, but a client may not.
    fn require_reachable(&self, on_leader: &Trial, own: &Trial) -> Result<(), String> {
        let is_only_down = own.status == CRITICAL && (self.api.settings.server || self.is_watched_already());
        if on_leader.status == CRITICAL && !is_only_down {
            return Err(format!("the check fails on the leader ({}). {OVERRIDE}", on_leader.output));
        }
        Ok(())
    }

    async fn is_only_server(&self) -> bool {
        let settings = &self.api.settings;
        settings.server && settings.bootstrap_expect <= 1 && self.api.local.servers(false).await.len() <= 1
    }
}
