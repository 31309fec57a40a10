//! Registers and removes a sidecar together with its service.
//!
//! The core and the files have a sidecar as a service of its own. Its ID and
//! [`Mesh::is_sidecar`](agent_config::definition::Mesh::is_sidecar) say to which service it belongs. A proxy that was
//! registered by itself stays, whatever its ID is.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use agent_api::http::local::LocalError;
use agent_config::{
    Settings,
    definition::{Check, CheckKind, Service, owner_id, sidecar_id},
};
use agent_core::{
    agent::{Agent, Command},
    time::Instant,
};

use crate::{
    core_types::mesh,
    local::Local,
    registrations::persisted::{Entry, EntryKind, Key},
};

impl Local {
    /// Registers or replaces a service and its sidecar, which has its port and checks by now. Without `sidecar`, an
    /// earlier one is removed. `replace` removes the other checks of both.
    ///
    /// # Errors
    /// The core has refused one of them. If they are new, neither is registered then.
    pub(crate) async fn put_with_sidecar(
        &self,
        service: Service,
        sidecar: Option<Service>,
        replace: bool,
    ) -> Result<(), LocalError> {
        let (service_id, id) = (service.id.clone(), sidecar_id(&service.id));
        let wanted = id.clone();
        let before = self.command(move |agent, _| agent.local().service(&wanted).map(|known| mesh(&known))).await?;
        let Some(sidecar) = sidecar else {
            self.put_service(service, replace).await?;
            if before.is_some_and(|before| before.is_sidecar) {
                self.remove_sidecar_of(&service_id).await?;
            }
            return Ok(());
        };
        // The sidecar is first, because it is the one with the longer ID and the larger record.
        let refused = |error| LocalError::Failed(format!("Invalid SidecarService: {error}"));
        self.put_service(sidecar, replace).await.map_err(refused)?;
        let result = self.put_service(service, replace).await;
        if result.is_err() && before.is_none() {
            self.remove_service(id).await?;
        }
        result
    }

    /// Removes the sidecar of a service that stays. Consul keeps it, so the log says this.
    pub(crate) async fn remove_sidecar_of(&self, service_id: &str) -> Result<(), LocalError> {
        let id = sidecar_id(service_id);
        log::info!("{id:?} is deregistered, because the service {service_id:?} no longer has a sidecar_service");
        self.remove_service(id).await
    }
}

/// Returns the address at which a proxy listens if it has none of its own.
pub(super) fn proxy_address(config: &Settings) -> IpAddr {
    if config.bind_addr.is_unspecified() { config.advertise_addr } else { config.bind_addr }
}

/// Lets the default checks of the stored sidecars in `entries` dial the address at which their proxies listen now. The
/// agent may have had another address when it stored them, and Consul has stored 127.0.0.1.
pub(super) fn aim_checks(entries: &mut [Entry], config: &Settings) {
    let sidecars = entries.iter().filter_map(|entry| match entry {
        Entry::Service(service) if service.mesh.is_sidecar && service.address.is_empty() => Some(service.clone()),
        _ => None,
    });
    let sidecars: Vec<Service> = sidecars.collect();
    let checks = entries.iter().enumerate().filter_map(|(at, entry)| match entry {
        Entry::Check(check) => Some(((check.id.clone(), check.name.clone()), at)),
        _ => None,
    });
    let checks: BTreeMap<(String, String), usize> = checks.collect();
    for mut sidecar in sidecars {
        sidecar.complete_sidecar(sidecar.port, proxy_address(config));
        let position = |default: &Check| checks.get(&(default.id.clone(), default.name.clone())).copied();
        if let [listening, alias] = &sidecar.checks[..]
            && let (Some(at), Some(_)) = (position(listening), position(alias))
            && let Entry::Check(Check { kind: CheckKind::Tcp { target, .. }, .. }) = &mut entries[at]
            && let CheckKind::Tcp { target: wanted, .. } = &listening.kind
        {
            target.clone_from(wanted);
        }
    }
}

/// Removes those sidecars among `keys` whose service was deregistered, by its owner or because it was critical for too
/// long. Returns their keys and those of their checks.
pub(super) fn remove_orphans(agent: &mut Agent<'_>, now: Instant, keys: &BTreeSet<Key>) -> Vec<Key> {
    let mut removed = Vec::new();
    for (_, id) in keys.iter().filter(|(kind, _)| *kind == EntryKind::Service) {
        let local = agent.local();
        let has_no_owner = owner_id(id).is_some_and(|owner| local.service(owner).is_none());
        if has_no_owner && local.service(id).is_some_and(|service| mesh(&service).is_sidecar) {
            removed.extend(super::tidy::with_checks(local, id));
            let _ = agent.command(now, Command::Deregister { id });
        }
    }
    removed
}

/// Returns the keys of the sidecars in `entries` whose service is now `defined` in a file, and those of their checks.
pub(super) fn replaced(entries: &[Entry], defined: &BTreeSet<Key>) -> Vec<Key> {
    let is_defined = |id: &str| defined.contains(&(EntryKind::Service, id.to_owned()));
    let mut sidecars = BTreeSet::new();
    // Services come before their checks.
    let is_replaced = |entry: &&Entry| match entry {
        Entry::Service(service) if service.sidecar_of().is_some_and(is_defined) => {
            // If the file has a sidecar, too, checks that were added to it stay.
            !is_defined(&service.id) && sidecars.insert(service.id.clone())
        }
        Entry::Check(check) => sidecars.contains(&check.service_id),
        Entry::Service(_) | Entry::Ttl(_) => false,
    };
    entries.iter().filter(is_replaced).map(Entry::key).collect()
}
