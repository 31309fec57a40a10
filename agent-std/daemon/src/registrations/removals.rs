//! Remembers across a restart why services are gone, so that the servers can tell a lost one from a retired one.
//!
//! | file | has the IDs of | after a start, one that is not registered |
//! | --- | --- | --- |
//! | [`REAPED`] | services that `deregister_critical_service_after` has removed, until the catalog has removed them too | is lost |
//! | [`CONFIGURED`] | the services of config files, and former ones until the catalog has removed them too | is retired |

use std::collections::BTreeSet;

use agent_base::log_seldom;
use agent_config::Settings;

use super::id_file::IdFile;
use crate::driver::{AgentKind, Handle};

const REAPED: &str = "reaped-services.json";
const CONFIGURED: &str = "configured-services.json";

#[derive(Default)]
pub(crate) struct Removals {
    reaped: IdFile,
    configured: IdFile,
    /// The services that the config files define now, even if a definition is invalid.
    defined: BTreeSet<String>,
}

impl Removals {
    /// Reads the files, and passes the reaped services to the core. [`Removals::follow_config`] must come next.
    pub async fn restore(&mut self, config: &Settings, handle: &Handle<AgentKind>) {
        if let Err(error) = self.reaped.read(config, REAPED) {
            log::warn!("{REAPED} cannot be read, so a lost service may get no alert: {error}");
        }
        if let Err(error) = self.configured.read(config, CONFIGURED) {
            log::warn!("{CONFIGURED} cannot be read, so a retired service may count as lost: {error}");
        }
        self.defined = self.configured.ids().iter().cloned().collect();
        let ids = self.reaped.ids().to_vec();
        // An agent that has stopped syncs nothing.
        let _ = handle.with(move |agent, _| ids.iter().for_each(|id| agent.restore_reaped(id))).await;
    }

    /// Retires the services whose definitions were deleted, even if they had been reaped before.
    pub async fn follow_config(&mut self, config: &Settings, handle: &Handle<AgentKind>) {
        let former = std::mem::take(&mut self.defined);
        self.defined = config.services.iter().map(|service| service.id.clone()).collect();
        let may_be_any = config.definitions.refused_unknown_service(&former);
        self.defined.extend(former.iter().filter(|id| may_be_any || config.definitions.refused_service(id)).cloned());
        let deleted: Vec<String> = former.difference(&self.defined).cloned().collect();
        let _ = handle.with(move |agent, now| deleted.iter().for_each(|id| agent.retire_service(now, id))).await;
    }

    /// Whether the files must follow the next syncs.
    pub fn are_pending(&self) -> bool {
        !self.reaped.ids().is_empty() || self.configured.ids().iter().any(|id| !self.defined.contains(id))
    }

    /// Brings the files up to date with the core.
    pub async fn save(&mut self, handle: &Handle<AgentKind>) {
        let pending = handle.with(|agent, _| {
            let reaped = Vec::from_iter(agent.local().reaped_services().map(str::to_owned));
            (reaped, BTreeSet::from_iter(agent.local().retired_services().map(str::to_owned)))
        });
        let Ok((reaped, retired)) = pending.await else { return };
        let mut configured = self.defined.clone();
        configured.extend(self.configured.ids().iter().filter(|id| retired.contains(*id)).cloned());
        if let Err(error) = self.reaped.save(reaped).await {
            log_seldom!(warn, "{REAPED} cannot be written, so a restart may hide a lost service: {error}");
        }
        if let Err(error) = self.configured.save(Vec::from_iter(configured)).await {
            log_seldom!(warn, "{CONFIGURED} cannot be written, so a retired service may count as lost: {error}");
        }
    }
}
