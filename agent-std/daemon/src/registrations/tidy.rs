//! Removes what a deregistered service or check leaves behind: its sidecar, its job, its last result and its files.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use agent_api::http::local::LocalError;
use agent_base::sync::lock;
use agent_config::definition::sidecar_id;
use agent_core::local as core_local;
use tokio::sync::broadcast::error::RecvError;

use super::{
    persisted::{EntryKind, Key, PersistedRegistrations},
    sidecars,
};
use crate::{
    driver::{AgentKind, Handle, Notice, Scripts, Stopped},
    local::{Local, ServiceChange, Shared},
};

/// Time between a change in the core and the cleanup after it, so that one cleanup handles several changes.
const DELAY: Duration = Duration::from_secs(1);
/// Time between two checks whether the catalog has removed the services that were reaped or retired.
const REMOVALS_INTERVAL: Duration = Duration::from_secs(5);

impl Local {
    /// Returns the keys of a service, of its sidecar and of the checks that both have now: all that a change of the
    /// service can remove.
    pub(crate) async fn family(&self, id: &str) -> Result<BTreeSet<Key>, LocalError> {
        let ids = [id.to_owned(), sidecar_id(id)];
        self.command(move |agent, _| ids.iter().flat_map(|id| with_checks(agent.local(), id)).collect()).await
    }

    /// Cleans up after those of `keys` that the core does not have. The caller commits `persisted`.
    pub(crate) async fn tidy_only(&self, keys: BTreeSet<Key>, persisted: &mut PersistedRegistrations) {
        clean(&self.handle, &self.scripts, &self.shared, keys, persisted).await;
    }

    /// Cleans up after everything that the core does not have.
    pub(crate) async fn tidy(&self, persisted: &mut PersistedRegistrations) {
        clean_all(&self.handle, &self.scripts, &self.shared, persisted).await;
    }
}

/// Returns the keys of a service and of its checks.
pub(super) fn with_checks(local: &core_local::Local<'_>, id: &str) -> Vec<Key> {
    // An empty ID would stand for the node.
    let checks = local.checks_of(id).filter(|_| !id.is_empty());
    checks.map(|check| (EntryKind::Check, check.id().to_owned())).chain([(EntryKind::Service, id.to_owned())]).collect()
}

async fn clean_all(
    handle: &Handle<AgentKind>,
    scripts: &Scripts,
    shared: &Shared,
    persisted: &mut PersistedRegistrations,
) {
    let services =
        handle.with(|agent, _| agent.local().services().map(|it| (EntryKind::Service, it.id().to_owned())).collect());
    let Ok(mut keys): Result<BTreeSet<Key>, _> = services.await else { return };
    let mut checks = shared.results.ids();
    checks.extend(lock(&shared.keys).keys().cloned());
    keys.extend(checks.into_iter().map(|id| (EntryKind::Check, id)));
    keys.extend(persisted.keys().cloned());
    clean(handle, scripts, shared, keys, persisted).await;
    shared.announce(ServiceChange::Any);
    // The reason must be durable before the registration is gone.
    shared.removals.lock().await.save(handle).await;
    if let Err(error) = persisted.commit().await {
        log::error!("{error}");
    }
}

async fn clean(
    handle: &Handle<AgentKind>,
    scripts: &Scripts,
    shared: &Shared,
    mut keys: BTreeSet<Key>,
    persisted: &mut PersistedRegistrations,
) {
    let gone = handle.with(move |agent, now| {
        let removed = sidecars::remove_orphans(agent, now, &keys);
        keys.extend(removed);
        keys.retain(|(kind, id)| match kind {
            EntryKind::Service => agent.local().service(id).is_none(),
            EntryKind::Check | EntryKind::Ttl => agent.local().check(id).is_none(),
        });
        keys
    });
    // An agent that has stopped has nothing to remove.
    let Ok(gone) = gone.await else { return };
    for (kind, id) in gone {
        match kind {
            EntryKind::Service => shared.announce(ServiceChange::One(id.clone())),
            EntryKind::Check => {
                if let Some(job) = lock(&shared.keys).remove(&id) {
                    scripts.remove(job);
                }
                shared.results.forget(&id);
                persisted.remove((EntryKind::Ttl, id.clone()));
            }
            EntryKind::Ttl => {}
        }
        persisted.remove((kind, id));
    }
}

/// Cleans up after the core, which removes services on its own when they have been critical for too long.
pub(crate) async fn follow(handle: Handle<AgentKind>, scripts: Scripts, shared: Arc<Shared>) {
    let mut notices = handle.subscribe();
    loop {
        let is_pending = shared.removals.lock().await.are_pending();
        let notice = tokio::select! {
            notice = notices.recv() => notice,
            () = tokio::time::sleep(REMOVALS_INTERVAL), if is_pending => Ok(Notice::Local),
        };
        match notice {
            Ok(Notice::Local | Notice::Lagged) | Err(RecvError::Lagged(_)) => {}
            Ok(_) => continue,
            Err(RecvError::Closed) => return,
        }
        tokio::time::sleep(DELAY).await;
        notices = notices.resubscribe();
        if handle.with(|agent, _| agent.take_reaped()).await == Ok(true) {
            let mut persisted = shared.persisted.lock().await;
            clean_all(&handle, &scripts, &shared, &mut persisted).await;
        } else if is_pending {
            shared.removals.lock().await.save(&handle).await;
        }
    }
}

/// IDs of all services and checks in the core.
pub(crate) struct Live {
    pub services: HashSet<String>,
    checks: HashSet<String>,
}

impl Live {
    pub(crate) async fn of(handle: &Handle<AgentKind>) -> Result<Self, Stopped> {
        let live = handle.with(|agent, _| {
            let local = agent.local();
            let services = local.services().map(|service| service.id().to_owned()).collect();
            Live { services, checks: local.checks().map(|check| check.id().to_owned()).collect() }
        });
        live.await
    }

    pub(crate) fn has(&self, (kind, id): &Key) -> bool {
        match kind {
            EntryKind::Service => self.services.contains(id),
            EntryKind::Check | EntryKind::Ttl => self.checks.contains(id),
        }
    }
}
