//! The registrations of this agent: from its configuration, over HTTP, and over HTTP before its last restart.
//!
//! All code that changes registrations must hold the lock of [`PersistedRegistrations`], so that the core, the jobs of
//! its checks and the files agree.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
    time::Duration,
};

use agent_api::http::local::LocalError;
use agent_base::{msgpack, sync::lock};
use agent_config::{
    DeviceGateway, Settings,
    definition::{Check, CheckKind, Obstacle, Service},
    load::Definitions,
    secret::Secret,
};
use agent_core::{
    agent::{Agent, Command, CommandError},
    checks::Health,
    time::Instant,
};

use self::{
    persisted::{Entry, EntryKind, Key, PersistedRegistrations, with_reports},
    tidy::Live,
};
use super::{
    checks::{
        alias::{self, Alias},
        docker, grpc, http,
        last_results::LastResult,
        probe,
    },
    core_types::{HostCheck, with_check, with_service},
    local::{Local, ServiceChange, refused},
};
use crate::{
    InvalidConfig,
    driver::{HostJob, Script},
};

pub(crate) mod denied;
mod first_runs;
pub(crate) mod first_sync;
pub(crate) mod from_consul;
mod id_file;
pub(crate) mod persisted;
pub(crate) mod removals;
mod rpc_wire;
mod sidecar_ports;
mod sidecars;
mod stored;
pub(crate) mod tidy;
mod ttl_reports;
mod unsynced;
pub(crate) mod watched_ids;

/// Consul's `check_deregister_interval_min`. With a shorter time, a healthy service could be removed before its check
/// has run for the first time.
const DEREGISTER_MIN: Duration = Duration::from_secs(60);

/// What the core has registered from files, with the original definitions.
pub(super) type Configured = BTreeMap<Key, Entry>;

fn is_script(check: &Check) -> bool {
    check.kind.runs_program()
}

impl Local {
    /// Registers what the configuration defines, and what was registered over HTTP before the last stop. Invalid
    /// definitions are logged and left out.
    pub async fn register_all(&self) {
        let mut known = self.configured.lock().await;
        let mut persisted = self.shared.persisted.lock().await;
        self.shared.results.load(&self.config);
        let mut entries = persisted.load();
        sidecars::aim_checks(&mut entries, &self.config);
        let config = &*self.with_sidecars(&self.config, sidecar_ports::of_entries(&entries)).await;
        let mut invalid = log_invalid_definitions(&config.definitions, "it is left out");
        let services = Settings { checks: Vec::new(), ..config.clone() };
        self.add(&services, &config.definitions, &mut known).await;
        // As in Consul, definitions in the configuration take precedence.
        let mut defined = defined(config);
        defined.extend(sidecars::replaced(&entries, &defined));
        persisted.retain(|key| !defined.contains(key));
        entries.retain(|entry| persisted.has(&entry.key()));
        let (services, rest) = entries.into_iter().partition(|entry| matches!(entry, Entry::Service(_)));
        self.restore(services).await;
        // The services of these checks may have been registered over HTTP.
        invalid.extend(self.add(config, &config.definitions, &mut known).await);
        self.announce_config(&invalid).await;
        self.restore_checks(config, &mut persisted, rest).await;
        let mut removals = self.shared.removals.lock().await;
        removals.restore(config, &self.handle).await;
        removals.follow_config(config, &self.handle).await;
        drop(removals);
        self.tidy(&mut persisted).await;
        self.begin_first_runs().await;
    }

    /// Registers what `config` defines, except for items that are `known` with the same definition. If the core refuses
    /// an item, the log and the result name its file. Afterwards, `known` contains what the core has.
    pub(super) async fn add(
        &self,
        config: &Settings,
        from: &Definitions,
        known: &mut Configured,
    ) -> Vec<InvalidConfig> {
        let mut invalid = Vec::new();
        let mut refused = |kind: &str, id: &str, file: Option<&str>, error: LocalError| {
            let place = file.map(|file| format!("{file}: ")).unwrap_or_default();
            let text = format!("{place}{kind} {id:?} is not registered: {error}");
            log::error!("{text}");
            invalid.push(InvalidConfig { text, file: file.map(str::to_owned) });
        };
        let mut services = config.services.iter().peekable();
        while let Some(service) = services.next() {
            if self.watched_ids.has(&service.id) {
                log::warn!(
                    "a config file does not replace a watched host with the same ID. If that still exists, remove it with \
                     `lictor services deregister -checked-by=servers -id=ID`: service={:?}",
                    service.id
                );
            }
            let sidecar = services.next_if(|next| next.mesh.is_sidecar);
            let entries: Vec<Entry> = iter::once(service).chain(sidecar).flat_map(entries).collect();
            if entries.iter().any(|entry| known.get(&entry.key()) != Some(entry)) {
                match self.put_with_sidecar(self.with_token(service), sidecar.cloned(), false).await {
                    Ok(()) => known.extend(entries.into_iter().map(|entry| (entry.key(), entry))),
                    Err(error) => refused("service", &service.id, from.file_of_service(&service.id), error),
                }
            }
        }
        for check in &config.checks {
            let entry = Entry::Check(check.clone());
            if known.get(&entry.key()) != Some(&entry) {
                match self.put_check(check.clone()).await {
                    Ok(()) => drop(known.insert(entry.key(), entry)),
                    Err(error) => refused("check", &check.id, from.file_of_check(&check.id), error),
                }
            }
        }
        invalid
    }

    /// Returns a service from the settings with its token. What the agent has added itself is registered with its own token, like
    /// the agent's node: users' services may have fewer rights.
    fn with_token(&self, service: &Service) -> Service {
        let is_own = service.id == DeviceGateway::SERVICE && service.name == DeviceGateway::SERVICE;
        let token =
            if is_own && service.token.is_empty() { Secret::new(self.own.agent()) } else { service.token.clone() };
        Service { token, ..service.clone() }
    }

    /// Registers what the agent has added itself with its new token, whenever that changes.
    pub async fn follow_own_token(self: Arc<Self>) {
        let (mut changes, mut used) = (self.own.subscribe(), self.own.agent());
        while changes.changed().await.is_ok() {
            let token = self.own.agent();
            if token == std::mem::replace(&mut used, token.clone()) {
                continue;
            }
            let known = self.configured.lock().await;
            let _persisted = self.shared.persisted.lock().await;
            if let Some(Entry::Service(service)) = known.get(&(EntryKind::Service, DeviceGateway::SERVICE.to_owned()))
                && let Err(error) = self.put_service(self.with_token(service), false).await
            {
                log::error!("service {:?} keeps its former token: {error}", service.id);
            }
        }
    }

    /// Restores checks like [`Local::restore`]. If the service of a check is missing because its definition in `config`
    /// is invalid, the check waits for a reload with a valid one.
    pub(super) async fn restore_checks(
        &self,
        config: &Settings,
        persisted: &mut PersistedRegistrations,
        entries: Vec<Entry>,
    ) {
        let Ok(live) = Live::of(&self.handle).await else { return };
        let waits = |entry: &Entry| match entry {
            Entry::Check(check) => {
                config.definitions.refused_service(&check.service_id) && !live.services.contains(&check.service_id)
            }
            Entry::Service(_) | Entry::Ttl(_) => false,
        };
        let (waiting, entries) = with_reports(entries, waits);
        persisted.set_aside(waiting);
        self.restore(entries).await;
    }

    /// Registers what was registered over HTTP before the agent stopped, and restores the last reports for TTL checks.
    async fn restore(&self, entries: Vec<Entry>) {
        for entry in entries {
            let key = entry.key();
            let restored = match entry {
                Entry::Service(service) => self.put_service(service, false).await,
                Entry::Check(check) if is_script(&check) && !self.config.enable_script_checks => {
                    Err(LocalError::Failed("it runs a script, and enable_script_checks is false".to_owned()))
                }
                Entry::Check(check) => self.put_check(check).await,
                Entry::Ttl(report) => {
                    self.restore_report(report, ttl_reports::GRACE).await;
                    Ok(())
                }
            };
            if let Err(error) = restored {
                log::warn!(
                    "{:?} was registered over HTTP before the last stop, and could not be registered again: {error}",
                    key.1
                );
            }
        }
    }

    /// Registers or replaces a service and its checks; `replace` removes its other checks.
    pub(super) async fn put_service(&self, mut service: Service, replace: bool) -> Result<(), LocalError> {
        let name = &service.name;
        if name.len() > 63 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            log::warn!(
                "Service name will not be discoverable via DNS: use 1 to 63 letters, digits and dashes: service={name:?}"
            );
        }
        let mesh = msgpack::to_vec(&service.mesh).map_err(|error| LocalError::Failed(error.to_string()))?;
        service.checks.iter_mut().for_each(raise_deregister_time);
        let jobs: Vec<HostCheck> = service.checks.iter().map(|check| self.add_job(check)).collect();
        let keys = service.checks.iter().zip(&jobs).map(|(check, job)| (check.id.clone(), job.key)).collect();
        let changed = service.checks.iter().filter(|check| self.shared.results.is_changed(check));
        let changed: Vec<String> = changed.map(|check| check.id.clone()).collect();
        let states: Vec<_> =
            service.checks.iter().zip(&jobs).map(|(check, job)| self.first_state(check, job)).collect();
        let id = service.id.clone();
        let put = move |agent: &mut Agent<'_>, now| {
            with_service(&service, &jobs, |def| agent.register_in_mesh(now, def, &mesh))?;
            for ((check, job), state) in service.checks.iter().zip(&jobs).zip(&states) {
                begin_with(agent, now, check, job, state.as_ref())?;
                agent.set_failures_before_warning(&check.id, check.failures_before_warning);
            }
            changed.iter().for_each(|id| agent.run_check_by(now, id, now));
            if replace {
                let own: BTreeSet<&str> = service.checks.iter().map(|check| check.id.as_str()).collect();
                let all = agent.local().checks_of(&service.id).map(|check| check.id());
                let gone: Vec<String> = all.filter(|id| !own.contains(id)).map(str::to_owned).collect();
                for id in &gone {
                    let _ = agent.command(now, Command::DeregisterCheck { id });
                }
            }
            Ok::<_, CommandError>(())
        };
        let result = self.command(put).await.and_then(|put| put.map_err(refused));
        self.settle_jobs(keys, result.is_ok());
        self.shared.announce(ServiceChange::One(id));
        result
    }

    /// Registers or replaces a check.
    pub(super) async fn put_check(&self, mut check: Check) -> Result<(), LocalError> {
        raise_deregister_time(&mut check);
        let job = self.add_job(&check);
        let (id, key, service_id) = (check.id.clone(), job.key, check.service_id.clone());
        let is_changed = self.shared.results.is_changed(&check);
        let state = self.first_state(&check, &job);
        let result = self
            .command(move |agent, now| {
                put_alone(agent, now, &check, &job)?;
                if is_changed {
                    agent.run_check_by(now, &check.id, now);
                }
                begin_with(agent, now, &check, &job, state.as_ref())?;
                agent.set_failures_before_warning(&check.id, check.failures_before_warning);
                Ok::<_, CommandError>(())
            })
            .await;
        self.settle_jobs(vec![(id, key)], matches!(result, Ok(Ok(()))));
        result?.map_err(|error| match error {
            CommandError::Unknown => LocalError::Unknown(format!("ServiceID {service_id:?} does not exist")),
            other => refused(other),
        })
    }

    /// Whoever registers something over HTTP may look for it now. So new checks run, and the catalog is written even if
    /// the last attempt has just failed.
    pub(super) async fn show_at_once(&self, checks: Vec<String>) -> Result<(), LocalError> {
        self.command(move |agent, now| {
            for id in checks {
                if agent.local().check(&id).is_some_and(|check| check.output().is_empty()) {
                    agent.run_check_by(now, &id, now);
                }
            }
            agent.end_sync_pause(now);
        })
        .await
    }

    /// Removes a service and its checks from the core. It is not an error if the service is unknown.
    pub(super) async fn remove_service(&self, id: String) -> Result<(), LocalError> {
        self.command(move |agent, now| agent.command(now, Command::Deregister { id: &id }).is_ok()).await?;
        Ok(())
    }

    /// Removes a check from the core. It is not an error if the check is unknown.
    pub(super) async fn remove_check(&self, id: String) -> Result<(), LocalError> {
        self.command(move |agent, now| agent.command(now, Command::DeregisterCheck { id: &id }).is_ok()).await?;
        Ok(())
    }

    /// Updates a TTL check, and returns its TTL.
    pub(super) async fn tell_ttl(&self, id: String, health: Health, output: String) -> Result<Duration, LocalError> {
        let name = id.clone();
        let result = self
            .command(move |agent, now| {
                agent.command(now, Command::UpdateTtl { id: &name, health, output: &output })?;
                let ttl = agent.local().check(&name).map_or(0, |check| check.interval().as_micros());
                Ok::<_, CommandError>(Duration::from_micros(ttl))
            })
            .await?;
        result.map_err(|error| match error {
            CommandError::Unknown | CommandError::Invalid(_) => {
                LocalError::Unknown(format!("CheckID {id:?} does not have associated TTL"))
            }
            other => refused(other),
        })
    }

    /// Returns the state that a check has before its first run, unless it is the usual one. A check that can never run
    /// is critical, with the reason as its output. Others keep their last result over a short restart.
    fn first_state(&self, check: &Check, job: &HostCheck) -> Option<LastResult> {
        match &job.obstacle {
            Some(obstacle) => {
                Some(LastResult { health: Health::Critical, output: obstacle.why.clone(), left: Duration::MAX })
            }
            None => self.shared.results.begin(check),
        }
    }

    /// Keeps the results of checks for the next start, if it is soon.
    pub(super) async fn keep_results(&self) {
        self.shared.results.save(&self.config, &self.handle).await;
    }

    /// Stores the job of a check that the host runs. The core uses the job's key to ask for it. The key is 0 if the
    /// host does not run the check.
    fn add_job(&self, check: &Check) -> HostCheck {
        let scripts_run = self.config.enable_script_checks || self.config.enable_local_script_checks;
        let obstacle = match is_script(check) && !scripts_run {
            true => Some(Obstacle::scripts_off()),
            false => check.obstacle(),
        };
        let job = match &check.kind {
            _ if obstacle.is_some() => None,
            CheckKind::Script { args, .. } => {
                Some(HostJob::Script(Script { args: args.clone(), output_max: check.output_max_size }))
            }
            CheckKind::Alias { node, service } => Some(self.alias(check, node, service)),
            CheckKind::Http { .. } if check.hides_url_and_page => http::public_job(&check.kind, &self.security),
            CheckKind::Http { .. } => http::job(&check.kind, check.output_max_size, &self.security),
            CheckKind::Grpc { .. } => grpc::job(&check.kind, &self.security),
            CheckKind::Tcp { .. } | CheckKind::Probe { .. } => probe::job(&check.kind, &self.security),
            CheckKind::Docker { .. } => docker::job(&check.kind, check.output_max_size),
            _ => None,
        };
        HostCheck { key: job.map_or(0, |job| self.scripts.insert(job)), obstacle }
    }

    /// Removes the previous jobs of checks after the core has accepted the new ones. If the core has refused them,
    /// removes the new jobs, because the core continues to ask for the previous ones.
    fn settle_jobs(&self, jobs: Vec<(String, u32)>, accepted: bool) {
        let mut keys = lock(&self.shared.keys);
        for (id, key) in jobs {
            let useless = match (accepted, key) {
                (false, _) => Some(key),
                (true, 0) => keys.remove(&id),
                (true, _) => keys.insert(id, key),
            };
            if let Some(key) = useless {
                self.scripts.remove(key);
            }
        }
    }

    fn alias(&self, check: &Check, node: &str, service: &str) -> HostJob {
        let own_node = self.config.node_name.clone();
        let alias = Arc::new(Alias {
            id: check.id.clone(),
            node: if node.is_empty() { own_node.clone() } else { node.to_owned() },
            service: service.to_owned(),
            own_node,
            datacenter: self.config.datacenter.clone(),
            last_results: Default::default(),
        });
        let (handle, rpc, own, token) = (self.handle.clone(), self.rpc.clone(), self.own.clone(), check.token.clone());
        HostJob::CheckFunction(Arc::new(move |_| {
            let (alias, handle, rpc) = (alias.clone(), handle.clone(), rpc.clone());
            let token = if alias.is_local() {
                own.agent()
            } else if token.is_empty() {
                own.default()
            } else {
                token.expose().to_owned()
            };
            Box::pin(async move { alias::look(&alias, &handle, &rpc, token).await })
        }))
    }
}

/// Registers a check without the rest of its service.
fn put_alone(agent: &mut Agent<'_>, now: Instant, check: &Check, job: &HostCheck) -> Result<(), CommandError> {
    with_check(check, job, |def| match check.is_separate {
        true => agent.register_separate_check(now, def),
        false => agent.command(now, Command::RegisterCheck(def)).map(drop),
    })
}

/// Sets the state of a check before its first run. The core accepts such a report only for a TTL check, but a check
/// keeps its state when it is registered again. So we register the check with a TTL first.
fn begin_with(
    agent: &mut Agent<'_>,
    now: Instant,
    check: &Check,
    job: &HostCheck,
    state: Option<&LastResult>,
) -> Result<(), CommandError> {
    let Some(LastResult { health, output, left }) = state else { return Ok(()) };
    let ttl = Check {
        kind: CheckKind::Ttl(Duration::from_secs(1)),
        deregister_critical_after: Duration::ZERO,
        ..check.clone()
    };
    put_alone(agent, now, &ttl, &HostCheck { key: 0, obstacle: None })?;
    agent.command(now, Command::UpdateTtl { id: &check.id, health: *health, output })?;
    put_alone(agent, now, check, job)?;
    let left = u64::try_from(left.as_micros()).unwrap_or(u64::MAX);
    agent.run_check_by(now, &check.id, now + agent_core::time::Duration::from_micros(left));
    Ok(())
}

/// Logs the invalid definitions in files, and returns them.
pub(super) fn log_invalid_definitions(definitions: &Definitions, consequence: &str) -> Vec<InvalidConfig> {
    definitions.refused.iter().for_each(|refused| log::error!("{refused}; {consequence}"));
    let mut file = definitions.first_refused_file.clone();
    definitions.refused.iter().map(|text| InvalidConfig { text: text.clone(), file: file.take() }).collect()
}

/// Returns an entry for the service without its checks, and one for each check.
pub(super) fn entries(service: &Service) -> Vec<Entry> {
    let alone = Service { checks: Vec::new(), ..service.clone() };
    iter::once(Entry::Service(alone)).chain(service.checks.iter().cloned().map(Entry::Check)).collect()
}

/// Returns the keys of all items that the files of `config` define.
pub(super) fn defined(config: &Settings) -> BTreeSet<Key> {
    let services = config.services.iter().map(|service| (EntryKind::Service, service.id.clone()));
    let checks = config.services.iter().flat_map(|service| &service.checks).chain(&config.checks);
    services.chain(checks.map(|check| (EntryKind::Check, check.id.clone()))).collect()
}

/// Raises a time limit that is too short for the check to find the service healthy again.
fn raise_deregister_time(check: &mut Check) {
    let given = check.deregister_critical_after;
    if !given.is_zero() && given < DEREGISTER_MIN {
        log::warn!(
            "check {:?}: deregister_critical_service_after is {given:?}; the minimum, 1m, is used instead",
            check.id
        );
        check.deregister_critical_after = DEREGISTER_MIN;
    }
}

#[cfg(test)]
mod tests;
