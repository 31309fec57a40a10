//! A server's second gossip pool, which contains the servers of all datacenters (gossip.md §10.1).
//!
//! It uses the same gossip state machine as the LAN pool, but has no services, no checks and no DNS. Its members are
//! passed to the [`Router`], which finds the way for calls to other datacenters. Servers of one datacenter bring each
//! other into this pool: each joins all others that it knows from the LAN pool.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use agent_base::member::MemberInfo;
use agent_config::Settings;
use agent_core::{
    agent::{CommandError, Outcome},
    config::PoolConfig,
    pool::{MemberChange, MemberStatus, Pool},
    wire::{crypt::Key, push_pull::Clocks},
};
use agent_rpc::{Router, ServerInfo, WanServer};
use tokio::{
    sync::{broadcast::error::RecvError, mpsc, watch},
    task::{JoinHandle, JoinSet},
    time::{MissedTickBehavior, interval},
};

use super::{
    StartError, core_types, filter_regex, join, keyring,
    members::{Members, log_change, rpc_address},
    serf_snapshot::{self, Snapshot},
    tags,
};
use crate::driver::{
    self, Clock, CommandFailed, Handle, Host, Notice, PlainDial, PoolHeap, PoolKind, PoolSizes, Scripts, Sockets,
    Stopped,
};

/// Sizes for the servers of all datacenters together. The largest pools that Consul recommends are far smaller.
const SIZES: PoolSizes = PoolSizes { members: 1024, streams: 64 };
/// How often we check whether a server of the LAN pool is missing here (Consul's `SerfFloodInterval`).
const FLOOD_INTERVAL: Duration = Duration::from_secs(60);
/// How often the router gets the members' coordinates. They change with every probe, and there is one every 5 seconds.
const COORDINATES_INTERVAL: Duration = Duration::from_secs(5);

/// The running pool. Cheap to clone.
#[derive(Clone)]
pub struct Wan {
    handle: Handle<PoolKind>,
    datacenter: Arc<str>,
}

/// Everything that is needed to start the pool.
pub struct WanParts<'a> {
    /// The agent's configuration.
    pub config: &'a Arc<Settings>,
    /// Our node ID.
    pub node_id: &'a str,
    /// Fresh entropy.
    pub seed: [u8; 32],
    /// The open sockets.
    pub sockets: Sockets,
    /// Receives the locations of the other datacenters.
    pub router: Router,
    /// The LAN pool's members.
    pub members: Members,
    /// Changes whenever a server joins or leaves the LAN pool.
    pub servers: watch::Receiver<Vec<ServerInfo>>,
    /// Receives the reason when the agent should stop.
    pub give_up: mpsc::Sender<&'static str>,
}

impl Wan {
    /// Starts the pool, and spawns its background tasks in `tasks`. The returned `JoinHandle` belongs to the task that
    /// drives the pool.
    ///
    /// # Errors
    /// The keys on disk cannot be used.
    pub fn start(parts: WanParts<'_>, tasks: &mut JoinSet<()>) -> Result<(Wan, JoinHandle<()>), StartError> {
        let WanParts { config, node_id, seed, sockets, router, members, servers, give_up } = parts;
        let (handle, inbox) = driver::channel::<PoolKind>();
        let keys = keyring::load(config, true)?;
        let path = serf_snapshot::path(config, true);
        let known = Snapshot::load(path.as_deref());
        let core = Core { tags: tags::wan(config, node_id), keys, clocks: known.clocks, config: config.clone() };
        let machine = tokio::spawn(drive(core, seed, sockets, inbox));
        let wan = Wan { handle, datacenter: config.datacenter.as_str().into() };
        tasks.spawn(follow(wan.clone(), router));
        tasks.spawn(serf_snapshot::rejoin(wan.handle.clone(), known.seeds(config.rejoin_after_leave)));
        if let Some(path) = path {
            tasks.spawn(serf_snapshot::follow(wan.handle.clone(), path));
        }
        if let Some(path) = keyring::path(config, true) {
            tasks.spawn(keyring::follow(wan.handle.clone(), path));
        }
        tasks.spawn(flood(wan.clone(), config.clone(), members, servers));
        if !config.retry_join_wan.is_empty() {
            tasks.spawn(retry(wan.clone(), config.clone(), give_up));
        }
        Ok((wan, machine))
    }

    /// Returns the handle of the pool.
    pub fn handle(&self) -> &Handle<PoolKind> {
        &self.handle
    }

    /// All members, in any status.
    pub async fn members(&self) -> Vec<MemberInfo> {
        super::members::all(&self.handle).await.unwrap_or_default()
    }

    /// Marks a failed server as left. `node` is its name in this pool (`node.dc`) or, in our datacenter, its node name.
    /// Returns false if there is no server with that name.
    pub async fn force_leave(&self, node: &str, prune: bool) -> Result<bool, CommandFailed> {
        for name in [node.to_owned(), format!("{node}.{}", self.datacenter)] {
            let leave = move |pool: &mut Pool<'_>, now| pool.force_leave(now, &name, prune);
            match self.handle.finish(leave).await {
                Ok(_) => return Ok(true),
                Err(CommandFailed::Refused(CommandError::Unknown)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Leaves the pool, and records in its snapshot file that this server has left.
    pub async fn leave(&self, config: &Settings) -> bool {
        let left = self.handle.finish(|pool, now| pool.leave(now)).await;
        self.save_members(config).await;
        matches!(left, Ok(Outcome::Ok))
    }

    /// Writes the pool's snapshot file.
    pub async fn save_members(&self, config: &Settings) {
        if let Some(path) = serf_snapshot::path(config, true) {
            serf_snapshot::save(&self.handle, &path).await;
        }
    }

    /// Whether a server of another datacenter is alive.
    async fn knows_others(&self) -> Result<bool, Stopped> {
        let own = self.datacenter.clone();
        self.handle
            .with(move |pool, _| {
                let mut alive = pool.members().filter(|member| member.status == MemberStatus::Alive);
                alive.any(|member| member.tag("dc").is_some_and(|dc| *dc != *own))
            })
            .await
    }
}

/// The settings of the pool. They are owned here, because the pool borrows them.
struct Core {
    tags: Vec<(&'static str, String)>,
    keys: Vec<Key>,
    clocks: Clocks,
    config: Arc<Settings>,
}

async fn drive(core: Core, seed: [u8; 32], sockets: Sockets, inbox: driver::Inbox<PoolKind>) {
    let Core { tags, keys, clocks, config } = core;
    let tags: Vec<(&str, &str)> = tags.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let name = format!("{}.{}", config.node_name, config.datacenter);
    let advertise = SocketAddr::new(config.advertise_addr_wan, config.ports.serf_wan.unwrap_or_default());
    let pool = PoolConfig {
        incarnation: serf_snapshot::incarnation(),
        keys: &keys,
        verify_incoming: config.encrypt_verify_incoming,
        verify_outgoing: config.encrypt_verify_outgoing,
        label: &config.lictor.label,
        timing: config.gossip_wan,
        servers_only: true,
        clocks,
        match_tag: filter_regex::matches,
        ..PoolConfig::lan(&name, advertise, &tags)
    };
    let clock = Clock::start();
    let mut heap = PoolHeap::new(SIZES);
    let mut coordinates = vec![None; SIZES.members];
    let networks = core_types::networks(&config.allowed_members.wan);
    // This pool runs no scripts.
    let host = Host { dial: Arc::new(PlainDial), scripts: Scripts::default() };
    match Pool::new(&pool, heap.regions(), &seed, clock.now()) {
        Ok(mut pool) => {
            pool.keep_places(&mut coordinates);
            pool.admit_only(&networks);
            driver::run::<PoolKind>(pool, clock, sockets, host, inbox).await;
        }
        Err(error) => log::error!("the configuration of the WAN pool is invalid: {error}"),
    }
}

/// Keeps the router up to date with the pool, until the pool ends.
async fn follow(wan: Wan, router: Router) {
    let mut notices = wan.handle.subscribe();
    if let Ok(own) = wan.handle.with(|pool, _| MemberInfo::from(&pool.local())).await {
        log_event(MemberChange::Joined, &own);
    }
    let mut tick = interval(COORDINATES_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let looked = wan.handle.with(|pool, _| {
            let own = pool.coordinate().into();
            let servers = pool.members().enumerate().filter_map(|(at, member)| {
                // The first member is this server.
                let coordinate = if at == 0 { Some(&own) } else { None };
                let coordinate = coordinate.cloned().or_else(|| pool.place(member.name).map(Into::into));
                server(&MemberInfo::from(&member), coordinate)
            });
            (servers.collect(), own.clone())
        });
        let Ok((servers, own)) = looked.await else { return };
        router.replace(servers, Some(own));
        tokio::select! {
            _ = tick.tick() => {}
            notice = notices.recv() => match notice {
                Ok(Notice::Member(change, member)) => log_event(change, &member),
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
        }
    }
}

/// Logs what happened to a server, as Consul's servers do.
fn log_event(change: MemberChange, member: &MemberInfo) {
    log_change("agent.server.serf.wan", change, member);
    let event = match change {
        MemberChange::Joined => "member-join",
        MemberChange::Updated => "member-update",
        MemberChange::Failed => "member-failed",
        MemberChange::Left => "member-leave",
        MemberChange::Reaped => "member-reap",
    };
    let name = &member.name;
    log::info!(target: "agent.server", "Handled event for server in area: event={event} server={name} area=wan");
}

/// Returns the member as the router needs it, or `None` if it has left or is not a server.
fn server(member: &MemberInfo, coordinate: Option<agent_base::model::Coordinate>) -> Option<WanServer> {
    let datacenter = member.tag("dc").filter(|_| member.is_server())?;
    if member.status == MemberStatus::Left {
        return None;
    }
    let suffix = format!(".{datacenter}");
    Some(WanServer {
        name: member.name.strip_suffix(&suffix).unwrap_or(&member.name).to_owned(),
        datacenter: datacenter.to_owned(),
        rpc: rpc_address(member),
        alive: member.status == MemberStatus::Alive,
        coordinate,
    })
}

/// Joins the servers of the LAN pool that are missing here: at the start, whenever a server joins the LAN pool, and
/// every minute.
async fn flood(wan: Wan, config: Arc<Settings>, lan: Members, mut servers: watch::Receiver<Vec<ServerInfo>>) {
    let mut tick = interval(FLOOD_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            changed = servers.changed() => if changed.is_err() { return },
        }
        let known = wan.members().await;
        for server in lan.servers(&config.datacenter) {
            let name = format!("{}.{}", server.name, config.datacenter);
            let here = known.iter().any(|member| member.name == name && member.status == MemberStatus::Alive);
            if here || server.name == config.node_name {
                continue;
            }
            let port = server.tag("wan_join_port").and_then(|port| port.parse().ok());
            // A server whose WAN pool is off has no such tag, or its port is 0.
            let Some(port) = port.filter(|port| *port != 0) else { continue };
            let address = SocketAddr::new(server.address.ip(), port).to_string();
            log::debug!("joining {} of the LAN pool to the WAN pool at {address}", server.name);
            // `tried` has logged the failure, and we try again later.
            let _ = join::tried(&wan.handle, "WAN", &address).await;
        }
    }
}

/// Joins the configured addresses until there is a server of another datacenter, and again when none is left or a
/// datacenter has been forgotten. Names are looked up again each time.
async fn retry(wan: Wan, config: Arc<Settings>, give_up: mpsc::Sender<&'static str>) {
    let (mut failed, mut datacenters) = (0, BTreeSet::new());
    loop {
        let has_forgotten = has_forgotten(&mut datacenters, &wan.members().await);
        match wan.knows_others().await {
            Ok(true) => {
                failed = 0;
                for address in config.retry_join_wan.iter().filter(|_| has_forgotten) {
                    // `tried` has logged the failure, and we try again later.
                    let _ = join::tried(&wan.handle, "WAN", address).await;
                }
            }
            Ok(false) => {
                log::info!("(WAN) joining: wan_addresses=[{}]", config.retry_join_wan.join(", "));
                let mut joined = 0;
                for address in &config.retry_join_wan {
                    joined += u32::from(join::tried(&wan.handle, "WAN", address).await.is_ok());
                }
                failed = if joined > 0 { 0 } else { failed + 1 };
                if joined > 0 {
                    log::info!("(WAN) joined: number_of_nodes={joined}");
                } else {
                    log::warn!("(WAN) join failed, will retry: retry_interval={:?}", config.retry_interval_wan);
                }
                if config.retry_max_wan > 0 && failed > config.retry_max_wan {
                    // The receiver is gone if the agent is stopping already.
                    let _ = give_up.send("max join WAN retry exhausted, exiting").await;
                    return;
                }
            }
            Err(Stopped) => return,
        }
        tokio::time::sleep(join::pause(config.retry_interval_wan)).await;
    }
}

/// Updates the datacenters that belong to the pool, and returns whether one of them has no member any more. That happens
/// after a network partition that outlasts `reconnect_timeout_wan`. A datacenter whose servers have all left is removed.
fn has_forgotten(datacenters: &mut BTreeSet<String>, members: &[MemberInfo]) -> bool {
    let is_known = |datacenter: &String| members.iter().any(|member| member.tag("dc") == Some(datacenter));
    datacenters.retain(|datacenter| !is_known(datacenter));
    let has_forgotten = !datacenters.is_empty();
    let staying = members.iter().filter(|member| member.status != MemberStatus::Left);
    datacenters.extend(staying.filter_map(|member| Some(member.tag("dc")?.to_owned())));
    has_forgotten
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(status: MemberStatus, tags: &[(&str, &str)]) -> MemberInfo {
        MemberInfo {
            name: "s1.dc2".into(),
            address: "10.0.0.1:8302".parse().unwrap(),
            tags: tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            status,
            vsn: [1, 5, 2, 2, 5, 4],
        }
    }

    #[test]
    fn a_datacenter_is_missed_unless_it_has_left() {
        for (last, is_missed) in [(MemberStatus::Failed, true), (MemberStatus::Left, false)] {
            let mut datacenters = BTreeSet::new();
            for status in [MemberStatus::Alive, last] {
                assert!(!has_forgotten(&mut datacenters, &[member(status, &[("dc", "dc2")])]));
            }
            assert_eq!(has_forgotten(&mut datacenters, &[]), is_missed);
            assert!(!has_forgotten(&mut datacenters, &[member(MemberStatus::Alive, &[("dc", "dc2")])]));
        }
    }

    #[test]
    fn servers_that_have_not_left_are_routes() {
        let tags = [("role", "consul"), ("dc", "dc2"), ("port", "8300")];
        let found = server(&member(MemberStatus::Alive, &tags), None).unwrap();
        assert_eq!((found.name.as_str(), found.datacenter.as_str(), found.alive), ("s1", "dc2", true));
        assert_eq!(found.rpc, Some("10.0.0.1:8300".parse().unwrap()));
        assert!(!server(&member(MemberStatus::Failed, &tags), None).unwrap().alive);
        assert_eq!(server(&member(MemberStatus::Left, &tags), None), None);
        assert_eq!(server(&member(MemberStatus::Alive, &tags[1..]), None), None);
        assert_eq!(server(&member(MemberStatus::Alive, &tags[..2]), None).unwrap().rpc, None);
    }
}
