//! Chooses the ports of sidecars. A sidecar keeps its port for as long as it is registered, because its proxy may be
//! running already.
//!
//! A sidecar that came over HTTP has its port in its own file. The ports of those in the configuration are in [`FILE`].
//! Without it, a new definition would move the ports of all later ones at the next start.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
};

use agent_api::http::local::LocalError;
use agent_base::whole_file;
use agent_config::{Settings, definition::Service};

use super::sidecars::proxy_address;
use crate::{local::Local, registrations::persisted::Entry};

/// The file in the data directory. It exists only if the configuration has had a sidecar.
const FILE: &str = "sidecar-ports.json";
/// The first value in the file: the format of the rest.
const FORMAT: u8 = 1;

/// Ports by the IDs of services.
pub(crate) type Ports = BTreeMap<String, u16>;

impl Local {
    /// Returns the ports of all registered services.
    pub(crate) async fn ports(&self) -> Result<Ports, LocalError> {
        self.command(|agent, _| agent.local().services().map(|it| (it.id().to_owned(), it.port())).collect()).await
    }

    /// Removes the sidecar from a definition that came over HTTP, and returns it with its port and checks.
    ///
    /// # Errors
    /// No port is left. The text is Consul's.
    pub(crate) async fn sidecar_from(&self, service: &mut Service) -> Result<Option<Service>, LocalError> {
        let Some(mut sidecar) = service.take_sidecar() else { return Ok(None) };
        let mut ports = if sidecar.port == 0 { self.ports().await? } else { Ports::new() };
        ports.insert(service.id.clone(), service.port);
        self.complete(&mut sidecar, &mut ports)
            .map_err(|why| LocalError::Failed(format!("Bad request: Invalid SidecarService: {why}")))?;
        Ok(Some(sidecar))
    }

    /// Returns `config` with the ports and checks of its sidecars. `ports` has those of the services that are registered
    /// and stay. If no port is left for a sidecar, its service counts as an invalid definition.
    pub(crate) async fn with_sidecars<'c>(&self, config: &'c Settings, mut ports: Ports) -> Cow<'c, Settings> {
        if !config.services.iter().any(|service| service.mesh.is_sidecar) {
            return Cow::Borrowed(config);
        }
        let (mut config, saved) = (config.clone(), self.saved_ports());
        let is_open = |service: &Service| service.mesh.is_sidecar && service.port == 0;
        let given = config.services.iter().filter(|service| !is_open(service));
        ports.extend(given.map(|service| (service.id.clone(), service.port)));
        let defined: BTreeSet<&String> = config.services.iter().map(|service| &service.id).collect();
        let mut used: BTreeSet<u16> = ports.values().copied().collect();
        for (id, port) in &saved {
            let is_wanted = defined.contains(id) || config.definitions.refused_service(id);
            if is_wanted && !ports.contains_key(id) && used.insert(*port) {
                ports.insert(id.clone(), *port);
            }
        }
        let mut left_out = BTreeSet::new();
        for sidecar in config.services.iter_mut().filter(|service| service.mesh.is_sidecar) {
            if let Err(why) = self.complete(sidecar, &mut ports) {
                let owner = sidecar.sidecar_of().unwrap_or_default().to_owned();
                config.definitions.refuse_service(&owner, &why);
                left_out.extend([owner, sidecar.id.clone()]);
            }
        }
        config.services.retain(|service| !left_out.contains(&service.id));
        let sidecars: BTreeSet<&String> =
            config.services.iter().filter(|it| it.mesh.is_sidecar).map(|it| &it.id).collect();
        ports.retain(|id, _| {
            sidecars.contains(id) || (saved.contains_key(id) && config.definitions.refused_service(id))
        });
        if ports != saved {
            self.save_ports(ports).await;
        }
        Cow::Owned(config)
    }

    /// Gives a sidecar the port of its definition, or the one that it has in `ports`, or the lowest one that nothing
    /// has there. Adds the port to `ports`.
    fn complete(&self, sidecar: &mut Service, ports: &mut Ports) -> Result<(), String> {
        let (min, max) = (self.config.keys.ports.sidecar_min_port, self.config.keys.ports.sidecar_max_port);
        let port = match (sidecar.port, u16::try_from(min), u16::try_from(max)) {
            (0, Ok(min @ 1..), Ok(max @ 1..)) => {
                let own = ports.get(&sidecar.id).copied().filter(|port| (min..=max).contains(port));
                let lowest = || {
                    let used: BTreeSet<u16> =
                        ports.values().copied().filter(|port| (min..=max).contains(port)).collect();
                    (min..=max).find(|port| !used.contains(port))
                };
                own.or_else(lowest).ok_or_else(|| {
                    format!("no port provided for sidecar_service and none left in the configured range [{min}, {max}]")
                })?
            }
            (0, ..) => return Err("no port provided for sidecar_service and auto-assignment disabled in config".into()),
            (given, ..) => given,
        };
        ports.insert(sidecar.id.clone(), port);
        sidecar.complete_sidecar(port, proxy_address(&self.config));
        Ok(())
    }

    /// With `-dev`, nothing is written to disk.
    fn ports_file(&self) -> Option<PathBuf> {
        self.config.data_dir.as_ref().filter(|_| !self.config.dev).map(|data_dir| data_dir.join(FILE))
    }

    fn saved_ports(&self) -> Ports {
        let Some(path) = self.ports_file().filter(|path| path.exists()) else { return Ports::new() };
        match fs::read(&path).map(|bytes| serde_json::from_slice(&bytes)) {
            Ok(Ok((FORMAT, ports))) => ports,
            _ => {
                log::warn!("{} cannot be read: sidecars may get other ports than before", path.display());
                Ports::new()
            }
        }
    }

    async fn save_ports(&self, ports: Ports) {
        let Some(path) = self.ports_file() else { return };
        let write = move || -> io::Result<()> { whole_file::write(&path, &serde_json::to_vec(&(FORMAT, ports))?) };
        // Disks can be slow, and gossip must not wait for them.
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        if let Err(error) = written {
            log::warn!("{FILE}: {error}; sidecars may get other ports at the next start");
        }
    }
}

/// Returns the ports of the services among `entries`.
pub(super) fn of_entries(entries: &[Entry]) -> Ports {
    let port = |entry: &Entry| match entry {
        Entry::Service(service) => Some((service.id.clone(), service.port)),
        Entry::Check(_) | Entry::Ttl(_) => None,
    };
    entries.iter().filter_map(port).collect()
}
