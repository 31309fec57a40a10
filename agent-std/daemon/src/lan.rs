//! Runs the core, which contains the LAN pool and the agent's services and checks.

use std::{net::SocketAddr, sync::Arc};

use agent_base::{feature::Feature, peer::Peer, sync::lock};
use agent_config::Settings;
use agent_core::{
    agent::Agent,
    config::{Config as CoreConfig, ConfigError, PoolConfig},
    dns::Rules,
    time::Duration as CoreDuration,
    wire::{crypt::Key, push_pull::Clocks},
};
use agent_rpc::acl::own_tokens::OwnTokens;
use tokio::task::{JoinHandle, JoinSet};

use super::{
    StartError,
    announcer::Publisher,
    core_types, filter_regex, join, keyring,
    serf_snapshot::{self, Snapshot},
    tags,
};
use crate::driver::{self, AgentHeap, AgentKind, Clock, Handle, Host, PoolSizes, Sockets};

/// Starts the core, and adds the tasks that save its members and keys to `tasks`. The returned `JoinHandle` belongs to
/// the task that drives the core.
///
/// # Errors
/// The core rejects its settings, or the keys on disk cannot be used.
pub(super) async fn start(
    config: &Arc<Settings>,
    node_id: &str,
    seed: [u8; 32],
    sockets: Sockets,
    host: Host,
    tasks: &mut JoinSet<()>,
) -> Result<(Handle<AgentKind>, JoinHandle<Result<(), ConfigError>>), StartError> {
    let (handle, inbox) = driver::channel::<AgentKind>();
    *lock(&handle.publisher) = Publisher::new(tags::delivery(config));
    let path = serf_snapshot::path(config, false);
    let snapshot = Snapshot::load(path.as_deref());
    let core = tokio::spawn(drive(Core::new(config, node_id, snapshot.clocks)?, seed, sockets, host, inbox));
    // If the core rejects its settings, the agent must not start: without its core, it would not be in any cluster.
    if let Err(stopped) = handle.with(|_, _| ()).await {
        return Err(match core.await {
            Ok(Err(refused)) => StartError::Core(refused),
            _ => StartError::Setting(stopped.to_string()),
        });
    }
    tasks.spawn(serf_snapshot::rejoin(handle.clone(), snapshot.seeds(config.rejoin_after_leave)));
    if let Some(path) = path {
        tasks.spawn(serf_snapshot::follow(handle.clone(), path));
    }
    if let Some(path) = keyring::path(config, false) {
        tasks.spawn(keyring::follow(handle.clone(), path));
    }
    Ok((handle, core))
}

/// The settings of the core. They are owned, so that the state machine can borrow them.
pub(super) struct Core {
    name: String,
    node_id: String,
    datacenter: String,
    domain: String,
    advertise: SocketAddr,
    tags: Vec<(&'static str, String)>,
    meta: Vec<(String, String)>,
    tagged: Vec<(String, String)>,
    keys: Vec<Key>,
    seeds: Vec<String>,
    clocks: Clocks,
    config: Arc<Settings>,
}

impl Core {
    pub fn new(config: &Arc<Settings>, node_id: &str, clocks: Clocks) -> Result<Self, StartError> {
        let Some(port) = config.ports.serf_lan else {
            return Err(StartError::Setting("ports.serf_lan cannot be off".into()));
        };
        let mut meta: Vec<(String, String)> = config.node_meta.clone().into_iter().collect();
        meta.push(("consul-network-segment".to_owned(), String::new()));
        Ok(Core {
            name: config.node_name.clone(),
            node_id: node_id.to_owned(),
            datacenter: config.datacenter.clone(),
            domain: config.domain.clone(),
            advertise: SocketAddr::new(config.advertise_addr, port),
            tags: tags::lan(config, node_id),
            meta,
            tagged: config.tagged_addresses.clone().into_iter().collect(),
            keys: keyring::load(config, false)?,
            seeds: config.retry_join.clone(),
            clocks,
            config: config.clone(),
        })
    }
}

/// Runs the core until all its handles are dropped.
///
/// # Errors
/// When the core rejects its settings. In this case, it has not run.
pub(super) async fn drive(
    core: Core,
    seed: [u8; 32],
    sockets: Sockets,
    host: Host,
    inbox: driver::Inbox<AgentKind>,
) -> Result<(), ConfigError> {
    let tags: Vec<(&str, &str)> = core.tags.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let meta: Vec<(&str, &str)> = core.meta.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let tagged: Vec<(&str, &str)> = core.tagged.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let seeds: Vec<&str> = core.seeds.iter().map(String::as_str).collect();
    let interval = CoreDuration::from_micros(join::pause(core.config.retry_interval).as_micros() as u64);
    let pool = PoolConfig {
        incarnation: serf_snapshot::incarnation(),
        // Packets are sent from the bound address. If we advertise the same one, pings need not contain it.
        advertise_in_pings: core.advertise.ip() != core.config.serf_lan,
        keys: &core.keys,
        verify_incoming: core.config.encrypt_verify_incoming,
        verify_outgoing: core.config.encrypt_verify_outgoing,
        label: &core.config.lictor.label,
        timing: core.config.gossip,
        seeds: &seeds,
        retry_join: interval,
        clocks: core.clocks,
        match_tag: filter_regex::matches,
        delegate_version: if core.config.lictor.serf_only { 5 } else { 4 },
        consul_rules: !core.config.lictor.serf_only,
        ..PoolConfig::lan(&core.name, core.advertise, &tags)
    };
    let config = CoreConfig {
        pool,
        node_id: &core.node_id,
        datacenter: &core.datacenter,
        domain: &core.domain,
        token: "",
        meta: &meta,
        tagged_addresses: &tagged,
        check_update_interval: CoreDuration::from_micros(core.config.check_update_interval.as_micros() as u64),
        sync_interval: CoreDuration::from_secs(60),
        sync: !core.config.lictor.serf_only,
        dns: Rules::new(&core.domain, &core.datacenter),
    };
    let tokens = OwnTokens::new(&core.config);
    let (agent_token, default_token) = (tokens.agent(), tokens.default());
    let clock = Clock::start();
    let mut heap = AgentHeap::new(PoolSizes::default());
    let networks = core_types::networks(&core.config.allowed_members.lan);
    let (regions, index) = heap.regions();
    let mut agent = Agent::new(&config, regions, seed, clock.now())?;
    agent.index_local(index)?;
    agent.admit_only(&networks);
    // The first read of the catalog may be encoded at once. Without a token, it would not see the services of this node.
    agent.set_tokens(clock.now(), &agent_token, &default_token);
    agent
        .order_writes(rand::random(), |server| Peer::from_tags(|name| server.tag(name)).supports(Feature::WRITE_ORDER));
    driver::run::<AgentKind>(agent, clock, sockets, host, inbox).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use agent_base::member::MemberInfo;
    use agent_config::load::Loaded;
    use agent_health::{Announced, Delivery};
    use serde_json::json;

    use super::*;
    use crate::{
        announcer::Announcer,
        driver::{PlainDial, Scripts},
        ports::gossip_sockets,
    };

    #[tokio::test]
    async fn a_receiver_is_announced_from_the_start_until_the_notifier_withdraws_it() {
        let keys =
            json!({"bind_addr": "127.0.0.1", "server": true, "lictor": {"notify": {"url": "http://127.0.0.1/"}}});
        let config = Arc::new(Settings::resolve(Loaded::from_json(keys).unwrap(), true).unwrap());
        let sockets = gossip_sockets(config.serf_lan, 0).await.unwrap();
        let host = Host { dial: Arc::new(PlainDial), scripts: Scripts::default() };
        let id = "adf4238a-882b-9ddc-4a9d-5b6758e4159e";
        let (handle, _core) = start(&config, id, [7; 32], sockets, host, &mut JoinSet::new()).await.unwrap();
        let delivery = || handle.with(|agent, _| Delivery::of(&MemberInfo::from(&agent.pool().local())));

        assert_eq!(delivery().await, Ok(Some(Delivery::Works)));
        assert!(Announcer::new(&handle).set([Announced::DiskFull]).await);
        assert_eq!(delivery().await, Ok(Some(Delivery::Works)));
        assert!(Announcer::of_delivery(&handle).set(None).await);
        assert_eq!(delivery().await, Ok(None));
    }
}
