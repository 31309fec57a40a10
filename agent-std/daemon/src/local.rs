//! The agent as the HTTP API controls it ([`LocalAgent`]). Most methods run a closure in the driver, which owns the
//! state of the core. All other state, such as persisted registrations, is here.

mod reload;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_api::{
    dns,
    http::local::{Answers, Itself, LocalAgent, LocalError, Member, Question, UserEvent},
};
use agent_base::{
    BoxFuture, log_seldom,
    member::MemberInfo,
    model::{
        ByteString, Coordinate, EventFireRequest, HealthCheck, KeyringRequest, KeyringResponse, Map, NodeService,
        QueryOptions,
    },
    msgpack,
    sync::lock,
    watched::Trial,
};
use agent_config::{
    Settings,
    definition::{Check, Service},
};
use agent_core::{
    agent::{Agent, Command, CommandError},
    checks::Health,
    local as core_local,
    pool::{MemberStatus, Pool},
};
use agent_rpc::{Rpc, acl::own_tokens::OwnTokens, tls::Security};
use tokio::sync::{Notify, broadcast, watch};

use super::{
    SettingsReader,
    announcer::Announcer,
    checks::{last_results::LastResults, trial},
    core_types::{self, checks, member, service},
    events::{EventMessage, listen},
    join,
    members::Members,
    registrations::{
        self, Configured,
        persisted::{Entry, EntryKind, PersistedRegistrations, Report},
        watched_ids::WatchedIds,
    },
    shutdown::LeaveError,
    wan::Wan,
};
use crate::driver::{AgentKind, CommandFailed, Handle, Scripts};

/// Interval of alias checks.
pub(super) const ALIAS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time that an alias check waits for a server's answer.
pub(super) const ALIAS_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of changes of services that wait for a slow receiver.
const SERVICE_CHANGES: usize = 64;

/// In the section `agent` of `info`: the changed settings that a reload has read, but that only a restart applies. It
/// is missing if there are none.
pub const RESTART_FOR: &str = "restart_needed_for";

/// Adds the sections of `info` that come from other parts of the process.
pub type MoreStats = Arc<dyn Fn(&mut BTreeMap<String, BTreeMap<String, String>>) + Send + Sync>;

/// Returns what a server with these settings knows about alerts.
pub type ReadAlerts = Box<dyn Fn(&Settings) -> agent_api::http::local::Alerts + Send + Sync>;
/// Makes the leader send a test alert.
pub type TestLeaderAlerts = Box<dyn Fn() -> BoxFuture<'static, Result<Vec<String>, String>> + Send + Sync>;
/// Whether a server has a watched host with this ID.
pub type HasWatchedHost = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// This agent.
pub struct Local {
    pub(super) handle: Handle<AgentKind>,
    pub(super) scripts: Scripts,
    pub(super) rpc: Rpc,
    pub(super) config: Arc<Settings>,
    read: SettingsReader,
    /// What was last registered from files.
    pub(super) configured: tokio::sync::Mutex<Configured>,
    dns: watch::Sender<Arc<dns::Settings>>,
    /// The settings of the last reload, or those of the start if there was none.
    current: watch::Sender<Arc<Settings>>,
    more: MoreStats,
    /// `None` on a client.
    pub(super) alerts: Option<ReadAlerts>,
    /// `None` on a client.
    pub(super) test_leader_alerts: Option<TestLeaderAlerts>,
    /// `None` on a client.
    pub(super) has_watched_host: Option<HasWatchedHost>,
    pub(super) watched_ids: WatchedIds,
    wan: Option<Wan>,
    /// The agent's own tokens.
    pub(super) own: Arc<OwnTokens>,
    /// TLS settings of HTTPS checks: the certificate to present, and the authorities to trust.
    pub(super) security: Security,
    members: Members,
    /// Announces that a config file cannot be used.
    bad_config: Announcer,
    pub(super) shared: Arc<Shared>,
}

/// State that lasts longer than a single call.
pub(super) struct Shared {
    pub changes: watch::Sender<u64>,
    /// Which services were registered or deregistered. A receiver that lags must read all of them again.
    pub services: broadcast::Sender<ServiceChange>,
    pub events: Mutex<VecDeque<UserEvent>>,
    /// Key of the host's job for each check, by the check's ID.
    pub keys: Mutex<HashMap<String, u32>>,
    /// The persisted registrations from the HTTP API. All code that changes registrations must hold this lock.
    pub persisted: tokio::sync::Mutex<PersistedRegistrations>,
    /// Notified when a client asks this agent to leave.
    wish: Notify,
    /// How the agent's leave has ended, once it has.
    leave_result: watch::Sender<Option<Result<(), LeaveError>>>,
    /// The results of checks before and after a restart.
    pub results: LastResults,
    pub removals: tokio::sync::Mutex<registrations::removals::Removals>,
    /// The servers refuse the token of this agent's gateway for devices.
    pub is_powerless: watch::Sender<bool>,
}

/// The services that may have changed.
#[derive(Clone, Debug)]
pub(super) enum ServiceChange {
    /// The one with this ID.
    One(String),
    /// Any of them.
    Any,
}

impl Shared {
    /// Tells the receivers of [`Shared::services`], if there are any.
    pub fn announce(&self, change: ServiceChange) {
        let _ = self.services.send(change);
    }
}

impl Local {
    /// Creates the API of the agent behind `handle`. `wan` is the second pool of a server.
    pub fn new(
        handle: Handle<AgentKind>,
        wan: Option<Wan>,
        scripts: Scripts,
        rpc: Rpc,
        config: Arc<Settings>,
        read: SettingsReader,
        more: MoreStats,
    ) -> Self {
        let shared = Arc::new(Shared {
            changes: watch::Sender::new(0),
            services: broadcast::Sender::new(SERVICE_CHANGES),
            events: Mutex::default(),
            keys: Mutex::default(),
            persisted: tokio::sync::Mutex::new(PersistedRegistrations::new(&config)),
            wish: Notify::new(),
            leave_result: watch::Sender::new(None),
            results: LastResults::default(),
            removals: <_>::default(),
            is_powerless: watch::Sender::new(false),
        });
        let own = Arc::new(OwnTokens::new(&config));
        tokio::spawn(super::tokens::pass_to_core(own.clone(), handle.clone()));
        tokio::spawn(listen(handle.clone(), shared.clone(), config.clone()));
        tokio::spawn(registrations::tidy::follow(handle.clone(), scripts.clone(), shared.clone()));
        if !config.lictor.serf_only {
            tokio::spawn(registrations::denied::announce(handle.clone(), shared.is_powerless.subscribe()));
        }
        tokio::spawn(join::log_retries(handle.clone(), config.retry_join.clone()));
        let configured = tokio::sync::Mutex::default();
        let dns = watch::Sender::new(Arc::new(dns::Settings::new(&config, &config)));
        let current = watch::Sender::new(config.clone());
        let security = Security::default();
        let (members, bad_config) = (Members::default(), Announcer::new(&handle));
        Local {
            watched_ids: WatchedIds::load(&config),
            handle,
            scripts,
            rpc,
            config,
            read,
            configured,
            dns,
            current,
            more,
            alerts: None,
            test_leader_alerts: None,
            has_watched_host: None,
            wan,
            own,
            security,
            members,
            bad_config,
            shared,
        }
    }

    /// Sets the TLS settings of HTTPS checks.
    #[must_use]
    pub fn secured(self, security: Security) -> Self {
        Local { security, ..self }
    }

    /// Sets the table that knows what this agent has seen of other members.
    #[must_use]
    pub(super) fn with_members(self, members: Members) -> Self {
        Local { members, ..self }
    }

    /// Waits until a client asks this agent to leave (`/v1/agent/leave`).
    pub async fn told_to_leave(&self) {
        self.shared.wish.notified().await;
    }

    /// Answers the clients that have asked this agent to leave.
    pub fn answer_leave(&self, result: Result<(), LeaveError>) {
        self.shared.leave_result.send_replace(Some(result));
    }

    /// The DNS settings, as they are after the last reload.
    pub fn dns_settings(&self) -> watch::Receiver<Arc<dns::Settings>> {
        self.dns.subscribe()
    }

    /// Sets the servers that the DNS port asks for names outside the cluster's domain.
    pub fn use_recursors(&self, recursors: Vec<SocketAddr>) {
        self.dns.send_if_modified(|settings| {
            let is_new = settings.recursors != recursors;
            if is_new {
                *settings = Arc::new(dns::Settings { recursors, ..(**settings).clone() });
            }
            is_new
        });
    }

    /// Returns all settings as they were last read. Each part of the agent applies those that may change while it runs.
    pub fn settings(&self) -> watch::Receiver<Arc<Settings>> {
        self.current.subscribe()
    }

    /// Runs `job` inside the driver.
    pub(super) async fn command<T: Send + 'static>(
        &self,
        job: impl for<'m> FnOnce(&mut Agent<'m>, agent_core::time::Instant) -> T + Send + 'static,
    ) -> Result<T, LocalError> {
        self.handle.with(job).await.map_err(|stopped| LocalError::Failed(stopped.to_string()))
    }

    /// Fires an event in a plain Serf pool. No server is involved, and the message is the same as that of any Serf
    /// agent.
    async fn fire_plain(&self, event: UserEvent) -> Result<(), LocalError> {
        if [&event.node_filter, &event.service_filter, &event.tag_filter].iter().any(|filter| !filter.is_empty()) {
            return Err(LocalError::Failed("events of a plain serf pool have no filters: leave them out".to_owned()));
        }
        let payload = event.payload.unwrap_or_default().0;
        let fire = move |agent: &mut Agent<'_>, now| {
            agent.command(now, Command::UserEvent { name: &event.name, payload: &payload, coalesce: false }).map(|_| ())
        };
        self.command(fire).await?.map_err(refused)
    }
}

impl LocalAgent for Local {
    fn itself(&self) -> BoxFuture<'_, Itself> {
        Box::pin(async move {
            let looked = self.handle.with(|agent, _| {
                let pool = agent.pool();
                let coordinate = Coordinate::from(pool.coordinate());
                let checks = agent.local().checks().count();
                let ttls = agent.local().checks().filter(|check| check.judge() == core_local::Judge::Ttl).count();
                let mut stats = BTreeMap::new();
                stats.insert(
                    "agent".to_owned(),
                    section(&[
                        ("check_monitors", (checks - ttls).to_string()),
                        ("check_ttls", ttls.to_string()),
                        ("checks", checks.to_string()),
                        ("services", agent.local().services().count().to_string()),
                    ]),
                );
                stats.insert("serf_lan".to_owned(), serf_stats(pool));
                stats.insert("gossip_lan".to_owned(), counters(pool));
                (MemberInfo::from(&pool.local()), coordinate, stats)
            });
            let Ok((info, coordinate, mut stats)) = looked.await else { return Itself::default() };
            let mut unsent = vec![("gossip_lan", self.handle.unsent())];
            if let Some(wan) = &self.wan
                && let Ok((section, counters)) = wan.handle().with(|pool, _| (serf_stats(pool), counters(pool))).await
            {
                stats.insert("serf_wan".to_owned(), section);
                stats.insert("gossip_wan".to_owned(), counters);
                unsent.push(("gossip_wan", wan.handle().unsent()));
            }
            for (pool, count) in unsent {
                stats.entry(pool.to_owned()).or_default().insert("datagrams_unsent".to_owned(), count.to_string());
            }
            let waiting = self.current.borrow().given.needing_restart(&self.config.given);
            if !waiting.is_empty() {
                stats.entry("agent".to_owned()).or_default().insert(RESTART_FOR.to_owned(), waiting.join(", "));
            }
            (self.more)(&mut stats);
            let mut meta: BTreeMap<String, String> = self.current.borrow().node_meta.clone();
            meta.insert("consul-network-segment".to_owned(), String::new());
            Itself { member: member(info), coordinate: Some(coordinate), stats, meta }
        })
    }

    fn members(&self, wan: bool) -> BoxFuture<'_, Vec<Member>> {
        Box::pin(async move {
            let all = match (wan, &self.wan) {
                (false, _) => super::members::all(&self.handle).await.unwrap_or_default(),
                (true, Some(wan)) => wan.members().await,
                (true, None) => Vec::new(),
            };
            let told = |info: MemberInfo| {
                let findings = if wan { Vec::new() } else { self.members.findings_of(&info) };
                let texts: Vec<&str> = findings.iter().map(|finding| finding.text.as_str()).collect();
                let has_no_vote = !wan && !self.members.may_be_voter(&info);
                Member { trouble: texts.join("; "), findings, has_no_vote, ..member(info) }
            };
            all.into_iter().map(told).collect()
        })
    }

    fn servers(&self, wan: bool) -> BoxFuture<'_, Vec<Member>> {
        match wan {
            true => self.members(wan),
            false => {
                let servers = self.members.servers(&self.config.datacenter);
                Box::pin(std::future::ready(servers.into_iter().map(member).collect()))
            }
        }
    }

    fn services(&self) -> BoxFuture<'_, Map<NodeService>> {
        Box::pin(async move {
            let list = self.handle.with(|agent, _| agent.local().services().map(|s| service(&s)).collect::<Vec<_>>());
            list.await.unwrap_or_default().into_iter().map(|service| (service.id.clone(), service)).collect()
        })
    }

    fn checks(&self) -> BoxFuture<'_, Map<HealthCheck>> {
        Box::pin(async move {
            let all = checks(&self.handle, self.config.node_name.clone()).await;
            all.into_iter().map(|check| (check.check_id.clone(), check)).collect()
        })
    }

    fn service(&self, id: String) -> BoxFuture<'_, Option<NodeService>> {
        Box::pin(async move {
            let found = self.handle.with(move |agent, _| agent.local().service(&id).map(|it| service(&it)));
            found.await.ok().flatten()
        })
    }

    fn instances(&self, name: String) -> BoxFuture<'_, Vec<NodeService>> {
        Box::pin(async move {
            let list = self.handle.with(move |agent, _| {
                agent.local().services().filter(|it| it.name() == name).map(|it| service(&it)).collect()
            });
            let mut list: Vec<NodeService> = list.await.unwrap_or_default();
            list.sort_by(|one, other| one.id.cmp(&other.id));
            list
        })
    }

    fn check(&self, id: String) -> BoxFuture<'_, Option<HealthCheck>> {
        Box::pin(async move {
            let node = self.config.node_name.clone();
            let found = self.handle.with(move |agent, _| {
                agent.local().check(&id).map(|check| core_types::check(&node, agent.local(), &check))
            });
            found.await.ok().flatten()
        })
    }

    fn checks_for(&self, service_id: String) -> BoxFuture<'_, Vec<HealthCheck>> {
        Box::pin(core_types::checks_for(&self.handle, self.config.node_name.clone(), service_id))
    }

    fn events(&self) -> BoxFuture<'_, Vec<UserEvent>> {
        Box::pin(async move { lock(&self.shared.events).iter().cloned().collect() })
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    fn register_service(&self, mut service: Service, replace: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let mut persisted = self.shared.persisted.lock().await;
            let sidecar = self.sidecar_from(&mut service).await?;
            // The sidecar is written first. Without the file of its service, it is removed at the next start.
            let both = || sidecar.iter().chain([&service]);
            let entries: Vec<Entry> = both().flat_map(registrations::entries).collect();
            let mut touched = self.family(&service.id).await?;
            touched.extend(entries.iter().map(Entry::key));
            let put = self.put_with_sidecar(service.clone(), sidecar.clone(), replace).await;
            if put.is_ok() && replace {
                touched.extend(
                    persisted.take_back(|check| both().any(|it| check.service_id == it.id)).iter().map(Entry::key),
                );
            }
            self.tidy_only(touched, &mut persisted).await;
            if put.is_ok() {
                entries.into_iter().for_each(|entry| persisted.put(entry));
                self.show_at_once(both().flat_map(|it| &it.checks).map(|check| check.id.clone()).collect()).await?;
            }
            put.and(commit(persisted).await)
        })
    }

    fn deregister_service(&self, id: String) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let mut persisted = self.shared.persisted.lock().await;
            let mut touched = self.family(&id).await?;
            // This also deletes the files of checks that wait for a valid definition of the service.
            touched.extend(persisted.take_back(|check| check.service_id == id).iter().map(Entry::key));
            self.remove_service(id.clone()).await?;
            persisted.remove_again((EntryKind::Service, id));
            self.tidy_only(touched, &mut persisted).await;
            commit(persisted).await
        })
    }

    fn is_configured<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.configured.lock().await.contains_key(&(EntryKind::Service, id.to_owned())) })
    }

    fn stored_service<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Service>, LocalError>> {
        Box::pin(self.read_stored(id))
    }

    fn may_be_watched(&self, id: &str) -> bool {
        self.watched_ids.has(id) || self.has_watched_host.as_ref().is_some_and(|has| has(id))
    }

    fn note_watched<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), LocalError>> {
        let failed = |error| LocalError::Failed(format!("the folder watched in data_dir cannot be written: {error}"));
        Box::pin(async move { self.watched_ids.insert(id).await.map_err(failed) })
    }

    fn forget_watched<'a>(&'a self, id: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(self.watched_ids.remove(id))
    }

    fn try_check(&self, check: &Check) -> BoxFuture<'static, Trial> {
        trial::probe(check, &self.security)()
    }

    fn register_check(&self, check: Check) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let mut persisted = self.shared.persisted.lock().await;
            self.put_check(check.clone()).await?;
            self.show_at_once(vec![check.id.clone()]).await?;
            persisted.put(Entry::Check(check));
            commit(persisted).await
        })
    }

    fn deregister_check(&self, id: String) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let mut persisted = self.shared.persisted.lock().await;
            persisted.take_back(|check| check.id == id);
            self.remove_check(id.clone()).await?;
            persisted.remove_again((EntryKind::Check, id.clone()));
            self.tidy_only([(EntryKind::Check, id)].into(), &mut persisted).await;
            commit(persisted).await
        })
    }

    fn update_ttl(&self, id: String, health: Health, output: String) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let output = shorten(output, self.current.borrow().check_output_max_size as usize);
            // Update the check before writing the file. If the report had to wait for a slow disk, the TTL could
            // expire, and the check would become critical.
            let ttl = self.tell_ttl(id.clone(), health, output.clone()).await?;
            let mut persisted = self.shared.persisted.lock().await;
            let name = id.clone();
            if self.command(move |agent, _| agent.local().check(&name).is_none()).await? {
                // It was deregistered meanwhile, and nothing would remove the file.
                return Ok(());
            }
            persisted.put(Entry::Ttl(Report::new(id, health, output, ttl)));
            match commit(persisted).await {
                // If this report is lost, a restart cannot make the check look better than it is.
                Err(error) if health == Health::Passing => {
                    // While the disk is full, each report of each check fails.
                    log_seldom!(warn, "{error}");
                    Ok(())
                }
                result => result,
            }
        })
    }

    fn join(&self, address: String, wan: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let joined = match (wan, &self.wan) {
                (false, _) => join::logged(&self.handle, "LAN", &address).await,
                (true, Some(wan)) => join::logged(wan.handle(), "WAN", &address).await,
                (true, None) if self.config.server => {
                    let text = "the WAN pool is off: ports.serf_wan switches it on";
                    return Err(LocalError::Failed(text.to_owned()));
                }
                (true, None) => return Err(LocalError::Failed("Must be a server to join WAN cluster".to_owned())),
            };
            let ports = &self.config.ports;
            let port = if wan { ports.serf_wan } else { ports.serf_lan };
            joined.map_err(|why| {
                let why = join::unreached(&address, port.unwrap_or_default(), &why);
                LocalError::Failed(format!("1 error occurred:\n\t* Failed to join {why}\n\n"))
            })
        })
    }

    fn leave(&self) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            // The main task leaves the cluster, so that signals and HTTP requests have the same effect.
            let mut ended = self.shared.leave_result.subscribe();
            self.shared.wish.notify_one();
            // The wait also ends when the process ends.
            let _ = ended.wait_for(Option::is_some).await;
            let result = ended.borrow().unwrap_or(Err(LeaveError::NotAnnounced));
            result.map_err(|error| LocalError::Failed(error.to_string()))
        })
    }

    fn force_leave(&self, node: String, prune: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            // An agent that is alive does not accept that it has left. So this has no effect on the agent's own node,
            // as in Consul.
            let own = &self.config.node_name;
            if node == *own || node == format!("{own}.{}", self.config.datacenter) {
                log::info!("{node} is this agent, which has not left: use leave");
                return Ok(());
            }
            let name = node.clone();
            let failed = |error: CommandFailed| LocalError::Failed(error.to_string());
            let here = self
                .handle
                .finish(move |agent, now| agent.command(now, Command::ForceLeave { node: &name, prune }))
                .await;
            let here = match here {
                Ok(_) => true,
                Err(CommandFailed::Refused(CommandError::Unknown)) => false,
                Err(error) => return Err(failed(error)),
            };
            let there = match &self.wan {
                Some(wan) => wan.force_leave(&node, prune).await.map_err(failed)?,
                None => false,
            };
            if here || there {
                Ok(())
            } else {
                Err(LocalError::Unknown(format!("agent: No node found with name '{node}'")))
            }
        })
    }

    fn force_leave_wan(&self, node: String, prune: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            let wan = self.wan.as_ref().ok_or_else(|| LocalError::Failed("wan: this agent has no WAN pool".into()))?;
            let own = &self.config.node_name;
            let is_own = node == *own || node == format!("{own}.{}", self.config.datacenter);
            if is_own || wan.force_leave(&node, prune).await.map_err(|error| LocalError::Failed(error.to_string()))? {
                return Ok(());
            }
            Err(LocalError::Unknown(format!("agent: No node found with name '{node}' in the wan pool")))
        })
    }

    fn reload(&self) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(self.read_again())
    }

    fn keyring(&self, request: KeyringRequest) -> BoxFuture<'_, KeyringResponse> {
        Box::pin(async move { super::keyring::answer(&self.handle, &self.config.datacenter, &request).await })
    }

    fn ask(&self, question: Question) -> BoxFuture<'_, Result<Answers, LocalError>> {
        Box::pin(async move {
            let asked = super::query::ask(&self.handle, question).await;
            asked.map_err(|error| LocalError::Failed(error.to_string()))
        })
    }

    fn fire(&self, event: UserEvent, dc: String, token: String) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(async move {
            if self.config.lictor.serf_only {
                return self.fire_plain(event).await;
            }
            let message = EventMessage {
                id: event.id,
                name: event.name.clone(),
                payload: event.payload,
                node_filter: event.node_filter,
                service_filter: event.service_filter,
                tag_filter: event.tag_filter,
                version: event.version,
            };
            let payload = msgpack::to_vec(&message).map_err(|error| LocalError::Failed(error.to_string()))?;
            let request = EventFireRequest {
                datacenter: dc,
                name: event.name,
                payload: Some(ByteString(payload)),
                options: QueryOptions { allow_stale: true, token, ..QueryOptions::default() },
            };
            let fired: Result<agent_base::model::EventFireReply, _> =
                self.rpc.call("Internal.EventFire", &request).await;
            Ok(fired.map(drop)?)
        })
    }

    fn test_alerts(&self) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        Box::pin(async move {
            #[cfg(feature = "server")]
            if self.config.server {
                let settings = self.current.borrow().clone();
                return crate::notify::test(&settings, &self.security).await.map_err(LocalError::Failed);
            }
            let node = &self.config.node_name;
            Err(LocalError::Failed(format!("{node} is a client, and only servers send alerts: run this on a server")))
        })
    }

    fn test_alerts_of_leader(&self) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        let Some(test) = &self.test_leader_alerts else { return self.test_alerts() };
        Box::pin(async move { test().await.map_err(LocalError::Failed) })
    }

    fn alerts(&self) -> Option<agent_api::http::local::Alerts> {
        let settings = self.current.borrow().clone();
        self.alerts.as_ref().map(|read| read(&settings))
    }

    fn tokens(&self) -> Option<&OwnTokens> {
        Some(&self.own)
    }
}

/// Waits until the changes of registrations are on the disk, and lets other registrations go on meanwhile.
async fn commit(mut persisted: tokio::sync::MutexGuard<'_, PersistedRegistrations>) -> Result<(), LocalError> {
    let written = persisted.commit();
    drop(persisted);
    written.await
}

/// Returns the output of a check as Consul stores it, with at most `most` bytes of its text.
fn shorten(mut output: String, most: usize) -> String {
    let total = output.len();
    if total > most {
        output.truncate(output.floor_char_boundary(most));
        output.push_str(&format!(" ... (captured {} of {total} bytes)", output.len()));
    }
    output
}

/// Creates a section of `info` from names and values.
fn section(pairs: &[(&str, String)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect()
}

/// Returns all counters of a pool, and the number of members whose tags are currently missing.
fn counters(pool: &Pool<'_>) -> BTreeMap<String, String> {
    let all = pool.stats().each().chain([("members_without_tags", pool.without_tags())]);
    all.map(|(name, count)| (name.to_owned(), count.to_string())).collect()
}

/// Returns the section of `info` for a pool.
fn serf_stats(pool: &Pool<'_>) -> BTreeMap<String, String> {
    let (member_time, event_time, query_time) = pool.clocks();
    let count = |status| pool.members().filter(|member| member.status == status).count();
    let zero = || "0".to_owned();
    section(&[
        ("coordinate_resets", zero()),
        ("encrypted", pool.is_encrypted().to_string()),
        ("event_queue", zero()),
        ("event_time", event_time.to_string()),
        ("failed", count(MemberStatus::Failed).to_string()),
        ("health_score", pool.health_score().to_string()),
        ("intent_queue", pool.queued().to_string()),
        ("left", count(MemberStatus::Left).to_string()),
        ("member_time", member_time.to_string()),
        ("members", pool.members().count().to_string()),
        ("query_queue", zero()),
        ("query_time", query_time.to_string()),
    ])
}

pub(super) fn refused(error: CommandError) -> LocalError {
    LocalError::Failed(error.to_string())
}
