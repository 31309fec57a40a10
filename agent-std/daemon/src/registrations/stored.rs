//! Reads the definition of one service back from its files. The core has no definitions of the checks that the host runs.

use agent_api::http::local::LocalError;
use agent_config::definition::{CheckKind, Service};

use super::{
    persisted::{Entry, EntryKind},
    tidy::with_checks,
};
use crate::local::Local;

impl Local {
    /// Returns a service with all its checks except a maintenance. `None` unless all of them have files.
    pub(crate) async fn read_stored(&self, id: &str) -> Result<Option<Service>, LocalError> {
        let persisted = self.shared.persisted.lock().await;
        let Some(Entry::Service(mut service)) = persisted.read(&(EntryKind::Service, id.to_owned()))? else {
            return Ok(None);
        };
        let id = id.to_owned();
        let keys = self.command(move |agent, _| with_checks(agent.local(), &id)).await?;
        for key in keys.iter().filter(|(kind, _)| *kind == EntryKind::Check) {
            let Some(Entry::Check(check)) = persisted.read(key)? else { return Ok(None) };
            if check.kind != CheckKind::Maintenance {
                service.checks.push(check);
            }
        }
        Ok(Some(service))
    }
}
