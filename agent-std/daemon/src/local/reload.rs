//! Applies changed settings to a running agent when its files are read again (config.md §6).
//!
//! This module changes services, checks, and all settings that no other part of the agent owns. The other parts follow
//! [`Local::settings`] and apply the settings that they own. All other changes take effect at the next start.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use agent_api::{dns, http::local::LocalError};
use agent_base::{config_entry::ConfigEntry, model::ConfigEntryRequest};
use agent_config::{Settings, definition::Check};
use agent_health::Announced;
use agent_rpc::RpcError;

use super::Local;
use crate::InvalidConfig;
use crate::registrations::{
    defined, log_invalid_definitions,
    persisted::{Entry, EntryKind, Key},
    tidy::Live,
};

/// Maximum length of the file name in [`Announced::BadConfig`], in bytes.
const MAX_FILE_NAME: usize = 48;

impl Local {
    /// Reads the files again and applies what may change.
    ///
    /// # Errors
    /// The files are invalid, and nothing has changed. Or some services or checks in them are, and everything else is
    /// applied.
    pub(super) async fn read_again(&self) -> Result<(), LocalError> {
        log::info!("Reloading configuration...");
        let invalid = match (self.read)() {
            Ok((config, warnings)) => {
                warnings.iter().chain(&config.warnings).for_each(|warning| log::warn!("{warning}"));
                self.apply(config).await.unwrap_or_else(|error| vec![error.to_string().into()])
            }
            Err(invalid) => vec![invalid],
        };
        self.announce_config(&invalid).await;
        let texts: Vec<String> = invalid.into_iter().map(|one| one.text).collect();
        if texts.is_empty() { Ok(()) } else { Err(LocalError::Failed(texts.join("\n"))) }
    }

    /// Tells the other members whether a config file cannot be used. They only learn its name, because an error may quote
    /// its content.
    pub(crate) async fn announce_config(&self, invalid: &[InvalidConfig]) {
        let file = invalid.iter().find_map(|one| Path::new(one.file.as_ref()?).file_name()?.to_str());
        let file = file.filter(|name| name.len() <= MAX_FILE_NAME).map(str::to_owned);
        self.bad_config.set((!invalid.is_empty()).then_some(Announced::BadConfig(file))).await;
    }

    /// Applies what may change, and returns the definitions that were left out.
    async fn apply(&self, config: Settings) -> Result<Vec<InvalidConfig>, LocalError> {
        let before = self.current.borrow().clone();
        let mut invalid = match self.apply_definitions(&config).await {
            Ok(invalid) => invalid,
            Err(error) => {
                if let Err(another) = self.apply_definitions(&before).await {
                    log::error!("the previous services and checks could not all be restored: {another}");
                }
                return Err(error);
            }
        };
        if config.node_meta != before.node_meta {
            self.set_meta(&config).await?;
        }
        self.keep_output(&config).await?;
        self.rpc.set_limit(config.rpc_rate);
        self.own.reload(&config).await;
        if self.config.server {
            for entry in &config.config_entries {
                if let Err(error) = self.bootstrap_entry(entry).await {
                    log::error!("config_entries.bootstrap: {}/{} is left out: {error}", entry.kind(), entry.name());
                    // Each call waits for a leader. A signal to stop the agent has to wait for the end of the reload.
                    if error.is_no_leader() {
                        break;
                    }
                }
            }
        }
        let mut dns = dns::Settings::new(&self.config, &config);
        if !config.recursors.is_empty() && config.recursors == before.recursors {
            // The recursors are the same, so the addresses that were looked up for their names are still valid.
            dns.recursors.clone_from(&self.dns.borrow().recursors);
        }
        self.dns.send_replace(Arc::new(dns));
        let waiting = config.given.needing_restart(&self.config.given);
        self.current.send_replace(Arc::new(config));
        if !waiting.is_empty() {
            log::warn!("the configuration is reloaded, but these changes need a restart: {}", waiting.join(", "));
        } else if invalid.is_empty() {
            log::info!("the configuration is reloaded, and all changes are in use");
        }
        if !invalid.is_empty() {
            let rest = "Everything else is reloaded. What was registered under these IDs before stays as it is";
            let restart =
                (!waiting.is_empty()).then(|| format!("These changes need a restart: {}", waiting.join(", ")));
            invalid.extend([rest.to_owned()].into_iter().chain(restart).map(InvalidConfig::from));
        }
        Ok(invalid)
    }

    /// Replaces the services and checks that come from files with those of `config`. Unchanged ones keep their state.
    /// Those that were registered over HTTP stay, unless `config` defines them, too: as at the start, the configuration
    /// takes precedence. If a definition is invalid now, its previous registration stays. So a typing error takes no
    /// service out of use. Returns the definitions that were left out.
    pub(in super::super) async fn apply_definitions(
        &self,
        config: &Settings,
    ) -> Result<Vec<InvalidConfig>, LocalError> {
        let mut known = self.configured.lock().await;
        let mut persisted = self.shared.persisted.lock().await;
        // An item from a file may have been registered again over HTTP. It then stays when the file no longer has it.
        known.retain(|key, _| !persisted.has(key));
        let mut ports = self.ports().await?;
        // The ports of services that are no longer in the files are free.
        let services: BTreeSet<&String> = config.services.iter().map(|service| &service.id).collect();
        ports.retain(|id, _| {
            !known.contains_key(&(EntryKind::Service, id.clone()))
                || config.definitions.refused_service(id)
                || services.contains(id)
        });
        let config = &*self.with_sidecars(config, ports).await;
        let mut invalid = log_invalid_definitions(&config.definitions, "what was registered before stays as it is");
        let defined = defined(config);
        let stays = |(key, entry): &(&Key, &Entry)| {
            let service = match entry {
                Entry::Service(service) => service.id.as_str(),
                Entry::Check(check) => check.service_id.as_str(),
                Entry::Ttl(_) => "",
            };
            defined.contains(*key)
                || config.definitions.refused_service(service)
                || key.0 == EntryKind::Check && config.definitions.refused_check(&key.1)
        };
        // A check that moves to another service keeps its state if it moves before its old service is removed.
        let moves = |check: &Check| match known.get(&(EntryKind::Check, check.id.clone())) {
            Some(Entry::Check(before)) => before.service_id != check.service_id,
            _ => false,
        };
        if config.services.iter().flat_map(|service| &service.checks).chain(&config.checks).any(moves) {
            self.add(config, &config.definitions, &mut known).await;
        }
        let gone: Vec<Key> = known.iter().filter(|entry| !stays(entry)).map(|(key, _)| key.clone()).collect();
        for (kind, id) in gone {
            let owner = match known.get(&(kind, id.clone())) {
                Some(Entry::Service(service)) => service.sidecar_of(),
                _ => None,
            };
            match (kind, owner.filter(|owner| defined.contains(&(kind, (*owner).to_owned())))) {
                (EntryKind::Service, Some(owner)) => self.remove_sidecar_of(owner).await?,
                (EntryKind::Service, None) => self.remove_service(id).await?,
                (EntryKind::Check | EntryKind::Ttl, _) => self.remove_check(id).await?,
            }
        }
        let live = Live::of(&self.handle).await.map_err(|stopped| LocalError::Failed(stopped.to_string()))?;
        // Items that were deregistered are registered again, and so are checks that were removed together with their
        // service.
        known.retain(|key, _| live.has(key));
        invalid.extend(self.add(config, &config.definitions, &mut known).await);
        let mut waiting = persisted.take_back(|_| true);
        persisted.retain(|key| !known.contains_key(key));
        waiting.retain(|entry| persisted.has(&entry.key()));
        self.restore_checks(config, &mut persisted, waiting).await;
        self.shared.removals.lock().await.follow_config(config, &self.handle).await;
        self.tidy(&mut persisted).await;
        self.begin_first_runs().await;
        Ok(invalid)
    }

    /// Sets whether the output of checks is stored or discarded, as `config` says.
    pub(crate) async fn keep_output(&self, config: &Settings) -> Result<(), LocalError> {
        let discard = config.discard_check_output;
        self.command(move |agent, _| agent.discard_output(discard)).await
    }

    /// Updates the metadata of the node in the catalog from `config`.
    async fn set_meta(&self, config: &Settings) -> Result<(), LocalError> {
        let own = config.node_meta.iter().map(|(key, value)| (leak(key), leak(value)));
        let meta: &'static [(&str, &str)] = own.chain([("consul-network-segment", "")]).collect::<Vec<_>>().leak();
        self.command(move |agent, now| agent.set_meta(now, meta)).await
    }

    /// Writes a configuration entry unless there is one with its name. The leader does the same at its start.
    async fn bootstrap_entry(&self, entry: &ConfigEntry) -> Result<(), RpcError> {
        let request = ConfigEntryRequest {
            datacenter: self.config.datacenter.clone(),
            op: "upsert-cas".into(),
            entry: entry.clone().at(0, 0),
            token: self.own.strongest(),
        };
        self.rpc.call::<_, bool>("ConfigEntry.Apply", &request).await.map(|_| ())
    }
}

/// The core borrows its settings and lives as long as the process, so this memory is never freed. Operators make such
/// changes by hand, and not often.
fn leak(text: &str) -> &'static str {
    Box::leak(text.into())
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    };

    use agent_api::http::local::LocalAgent as _;
    use agent_base::BoxFuture;
    use agent_config::{
        GivenSettings, Rate, Settings,
        load::{Format, parse},
    };
    use agent_core::wire::push_pull::Clocks;
    use agent_rpc::{Caller, Reply, Rpc};
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        SettingsReader,
        driver::{self, AgentKind, Host, PlainDial, Scripts},
        lan::{Core, drive},
        ports::gossip_sockets,
    };

    fn settings(more: Value) -> Settings {
        let mut all = json!({ "node_name": "n", "bind_addr": "127.0.0.1", "server": true });
        for (key, value) in more.as_object().unwrap() {
            all[key] = value.clone();
        }
        let value = parse(all.to_string().as_bytes(), Format::Json).unwrap();
        Settings::resolve(agent_config::load::Loaded::from_json(value).unwrap(), true).unwrap()
    }

    /// The methods that were called on the servers, and the rate limit for calls.
    #[derive(Clone, Default)]
    struct RecordingCaller(Arc<Mutex<(Vec<&'static str>, Option<Rate>)>>);

    impl Caller for RecordingCaller {
        fn call(&self, method: &'static str, _: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
            self.0.lock().unwrap().0.push(method);
            Box::pin(async { Ok(Reply::new(true)) })
        }

        fn set_limit(&self, rate: Option<Rate>) {
            self.0.lock().unwrap().1 = rate;
        }
    }

    /// Starts an agent that reads its configuration with `read` at a reload.
    async fn start(first: Arc<Settings>, read: SettingsReader, rpc: Rpc) -> Local {
        let (handle, inbox) = driver::channel::<AgentKind>();
        let host = Host { dial: Arc::new(PlainDial), scripts: Scripts::default() };
        let core = Core::new(&first, "adf4238a-882b-9ddc-4a9d-5b6758e4159e", Clocks::default()).unwrap();
        tokio::spawn(drive(core, [7; 32], gossip_sockets(first.serf_lan, 0).await.unwrap(), host, inbox));
        Local::new(handle, None, Scripts::default(), rpc, first, read, Arc::new(|_| {}))
    }

    /// Servers without a leader. Counts the calls.
    #[derive(Clone, Default)]
    struct NoLeader(Arc<AtomicUsize>);

    impl Caller for NoLeader {
        fn call(&self, _: &'static str, _: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { Err(RpcError::NoLeader) })
        }
    }

    #[tokio::test]
    async fn changes_that_need_a_restart_are_named() {
        let given = |settings: Settings, keys: Value| Settings {
            given: GivenSettings::of(keys.as_object().unwrap()),
            ..settings
        };
        let first = given(settings(json!({})), json!({ "encrypt": "a", "leave_on_terminate": false }));
        let next = given(
            settings(json!({ "leave_on_terminate": true })),
            json!({ "encrypt": "b", "ports": { "http": 1 }, "leave_on_terminate": true }),
        );
        let read: SettingsReader = Arc::new(move || Ok((next.clone(), Vec::new())));
        let local = start(Arc::new(first), read, Rpc::new(RecordingCaller::default())).await;
        let waiting = async || local.itself().await.stats["agent"].get(crate::RESTART_FOR).cloned();
        let action = || crate::shutdown::HandledSignal::Terminate.wish(&local.settings().borrow());
        assert_eq!((waiting().await, action()), (None, crate::shutdown::SignalAction::Stop));
        local.reload().await.unwrap();
        assert_eq!(waiting().await.as_deref(), Some("encrypt, ports.http"));
        assert_eq!(action(), crate::shutdown::SignalAction::Leave);
    }

    #[tokio::test]
    async fn a_reload_waits_for_a_leader_only_once() {
        let entries = ["a", "b", "c"].map(|name| json!({ "kind": "service-defaults", "name": name }));
        let all = settings(json!({ "config_entries": { "bootstrap": entries } }));
        let (asked, next) = (NoLeader::default(), all.clone());
        let local =
            start(Arc::new(all), Arc::new(move || Ok((next.clone(), Vec::new()))), Rpc::new(asked.clone())).await;
        local.reload().await.unwrap();
        assert_eq!(asked.0.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_reload_applies_changes_and_an_error_changes_nothing() {
        let first = Arc::new(settings(json!({ "node_meta": { "rack": "1" } })));
        let next = settings(json!({
            "node_meta": { "rack": "2" },
            "limits": { "rpc_rate": 5, "rpc_max_burst": 7 },
            "config_entries": { "bootstrap": [{ "kind": "service-defaults", "name": "web" }] }
        }));
        let is_broken = Arc::new(AtomicBool::new(true));
        let broken = is_broken.clone();
        let read: SettingsReader = Arc::new(move || match broken.load(Ordering::Relaxed) {
            true => Err("no such file".to_owned().into()),
            false => Ok((next.clone(), Vec::new())),
        });
        let asked = RecordingCaller::default();
        let local = start(first, read, Rpc::new(asked.clone())).await;
        let rack = async || local.itself().await.meta["rack"].clone();

        let error = local.reload().await.unwrap_err().to_string();
        assert!(error.contains("no such file"), "{error}");
        assert_eq!((rack().await.as_str(), asked.0.lock().unwrap().0.len()), ("1", 0));

        let is_announced = async || local.members(false).await[0].trouble.contains("config file cannot be used");
        assert!(is_announced().await);

        is_broken.store(false, Ordering::Relaxed);
        local.reload().await.unwrap();
        assert!(!is_announced().await);
        assert_eq!(rack().await, "2");
        assert_eq!(local.settings().borrow().node_meta["rack"], "2");
        let asked = asked.0.lock().unwrap();
        assert_eq!(asked.0, ["ConfigEntry.Apply"]);
        assert_eq!(asked.1, Some(Rate { per_second: 5.0, burst: 7 }));
    }
}
