//! Starts the parts of an agent, one function for each. `serve` calls them in this order.

use std::{sync::Arc, time::Duration};

use agent_api::dns;
use agent_base::{logging, product::Product};
use agent_config::Settings;
use agent_core::config::ConfigError;
use agent_health::Announced;
use agent_rpc::{Client, Pool, Router, Rpc, ServerInfo, tls::Security};
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::{mpsc, watch},
    task::{JoinHandle, JoinSet},
};

use super::{
    SettingsReader, StartError,
    announcer::Announcer,
    certificate::Certificate,
    cloud_join, http_and_dns, join, lan,
    local::Local,
    members::{self, Members},
    ports::WebPorts,
    random_seed, recursors, server,
    server::Running,
    stats::more_stats,
    systemd,
    wan::{self, Wan},
};
use crate::driver::{AgentKind, Handle, Host, Scripts, Sockets};

/// Interval at which a client distributes its calls over the servers again. Consul waits 2 to 3 minutes.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(150);

/// What several parts need to start.
pub(super) struct Startup {
    pub config: Arc<Settings>,
    pub node_id: String,
    pub product: Product,
    pub security: Security,
    /// Fresh entropy.
    pub seed: [u8; 32],
    /// Counters of the gateway for devices that sleep, if this agent is one.
    pub devices: Option<Arc<agent_devices::Stats>>,
}

/// The components that a server works with.
pub struct ServerParts {
    /// The port for remote boards, already open.
    pub board_port: Option<TcpListener>,
    /// The agent's configuration.
    pub config: Arc<Settings>,
    /// The core.
    pub handle: Handle<AgentKind>,
    /// The member table.
    pub members: Members,
    /// Publishes the servers that are alive.
    pub servers: watch::Sender<Vec<ServerInfo>>,
    /// The WAN pool, unless it is off.
    pub wan: Option<Wan>,
    /// The routes to other datacenters.
    pub router: Router,
    /// The connections to other servers.
    pub pool: Pool,
    /// How connections are secured.
    pub security: Security,
}

/// The gossip pools, and what other parts learn from them.
pub(super) struct Gossip {
    /// The LAN pool, and with it the agent's services and checks.
    pub lan: Handle<AgentKind>,
    /// The WAN pool, unless it is off. Only servers have it.
    pub wan: Option<Wan>,
    members: Members,
    /// The live servers of this datacenter.
    servers: watch::Receiver<Vec<ServerInfo>>,
    /// The routes to other datacenters.
    router: Router,
    lan_core: JoinHandle<Result<(), ConfigError>>,
    wan_core: Option<JoinHandle<()>>,
}

impl Gossip {
    /// Ends the tasks that drive the pools.
    pub fn abort(&self) {
        self.lan_core.abort();
        if let Some(core) = &self.wan_core {
            core.abort();
        }
    }
}

/// What the agent needs to call servers.
pub(super) struct Calls {
    /// The connections to servers.
    pool: Pool,
    /// The server, if this agent is one.
    pub running: Option<Arc<Running>>,
    rpc: Rpc,
}

impl Startup {
    /// Starts the gossip pools, and joins the members that `retry_join` finds. Also returns the sender of the list
    /// of servers, for [`Startup::calls`]. `give_up` receives the reason when the agent should stop.
    pub async fn gossip(
        &self,
        lan: Sockets,
        wan: Option<Sockets>,
        host: Host,
        give_up: &mpsc::Sender<&'static str>,
        tasks: &mut JoinSet<()>,
    ) -> Result<(Gossip, watch::Sender<Vec<ServerInfo>>), StartError> {
        let Startup { config, node_id, .. } = self;
        let (lan, lan_core) = lan::start(config, node_id, self.seed, lan, host, tasks).await?;
        tasks.spawn(super::certificate_end::announce(lan.clone(), self.security.clone()));
        if let Some(data_dir) = &config.data_dir {
            // A server announces its clock itself, because it also compares it with those of the others.
            let announcer = (!config.server).then(|| Announcer::new(&lan));
            tasks.spawn(super::latest_time::follow(data_dir.clone(), self.security.clone(), announcer));
        }
        if let Some(obstacle) = config.mesh.obstacle {
            // These settings only change with a restart.
            Announcer::new(&lan).set([Announced::MeshOff(obstacle.key().to_owned())]).await;
        }
        let members = Members::default();
        let (servers_out, servers) = watch::channel(Vec::<ServerInfo>::new());
        let router = Router::new(&config.datacenter);
        if config.retry_max > 0 && !config.retry_join.is_empty() {
            tasks.spawn(join::watch_seeds(lan.clone(), config.retry_max, give_up.clone()));
        }
        let (wan, wan_core) = match wan {
            Some(sockets) => {
                let parts = wan::WanParts {
                    config,
                    node_id,
                    seed: random_seed()?,
                    sockets,
                    router: router.clone(),
                    members: members.clone(),
                    servers: servers.clone(),
                    give_up: give_up.clone(),
                };
                let (wan, core) = Wan::start(parts, tasks)?;
                (Some(wan), Some(core))
            }
            None => (None, None),
        };
        cloud_join::start(config, &lan, wan.as_ref(), give_up, tasks);
        if config.lictor.announce {
            tasks.spawn(cloud_join::mdns::announce(config.clone(), node_id.clone()));
        }
        Ok((Gossip { lan, wan, members, servers, router, lan_core, wan_core }, servers_out))
    }

    /// Starts RPC. A server answers calls itself or forwards them, and a client sends them to servers. `listener` is
    /// the RPC port, which only servers have.
    pub async fn calls(
        &self,
        gossip: &Gossip,
        servers: watch::Sender<Vec<ServerInfo>>,
        listener: Option<TcpListener>,
        board_port: Option<TcpListener>,
        tasks: &mut JoinSet<()>,
    ) -> Result<Calls, StartError> {
        let Startup { config, node_id, security, seed, .. } = self;
        let pool = Pool::secured(config.bind_addr, security.clone());
        tasks.spawn(pool.clone().reap());
        let Some(listener) = listener else {
            let names = (config.node_name.clone(), config.datacenter.clone());
            tasks.spawn(members::follow(gossip.lan.clone(), gossip.members.clone(), names, servers, None));
            let client = Arc::new(Client::new(pool.clone(), gossip.servers.clone()).limited(config.rpc_rate));
            tasks.spawn(rebalance(client.clone()));
            return Ok(Calls { pool, running: None, rpc: Rpc::new(client) });
        };
        let raft_seed = u64::from_le_bytes(std::array::from_fn(|i| seed[i] ^ seed[i + 8]));
        let parts = ServerParts {
            board_port,
            config: config.clone(),
            handle: gossip.lan.clone(),
            members: gossip.members.clone(),
            servers,
            wan: gossip.wan.clone(),
            router: gossip.router.clone(),
            pool: pool.clone(),
            security: security.clone(),
        };
        let running = Arc::new(server::start(parts, node_id, raft_seed, listener).await?);
        let rpc = running.rpc();
        Ok(Calls { pool, running: Some(running), rpc })
    }

    /// Registers this agent's services and checks. `read` is used for reloads.
    pub async fn local(
        &self,
        gossip: &Gossip,
        calls: &Calls,
        scripts: Scripts,
        read: SettingsReader,
        tasks: &mut JoinSet<()>,
    ) -> Result<Arc<Local>, StartError> {
        let Startup { config, security, .. } = self;
        let stats = more_stats(config, calls.running.clone(), gossip.servers.clone(), self.devices.clone());
        let (lan, wan) = (gossip.lan.clone(), gossip.wan.clone());
        let mut local = Local::new(lan, wan, scripts, calls.rpc.clone(), config.clone(), read, stats);
        if let Some(running) = calls.running.clone() {
            let server = running.clone();
            local.has_watched_host = Some(Box::new(move |id| server.has_watched_host(id)));
            let server = running.clone();
            local.test_leader_alerts = Some(Box::new(move || Box::pin(server.clone().test_alerts())));
            local.alerts = Some(Box::new(move |settings| running.alerts(settings)));
        }
        let local = Arc::new(local.secured(security.clone()).with_members(gossip.members.clone()));
        local.keep_output(config).await.map_err(|error| StartError::Setting(error.to_string()))?;
        if calls.running.is_none() {
            let certificate = Certificate {
                settings: local.settings(),
                servers: gossip.servers.clone(),
                pool: calls.pool.clone(),
                security: security.clone(),
                tokens: local.own.clone(),
                lan: Some(gossip.lan.clone()),
            };
            tasks.spawn(certificate.run());
        }
        local.register_all().await;
        Ok(local)
    }

    /// Starts the tasks that apply settings and tokens when they change.
    pub fn follow_settings(&self, local: &Arc<Local>, calls: &Calls, tasks: &mut JoinSet<()>) {
        tasks.spawn(logging::follow(local.settings(), |settings| settings.log_level));
        tasks.spawn(self.security.clone().follow(local.settings()));
        if let Some(running) = &calls.running {
            tasks.spawn(super::tokens::pass_to_server(local.own.clone(), running.clone()));
            tasks.spawn(running.clone().send_alerts(local.settings()));
            tasks.spawn(running.clone().follow_blocked_endpoints(local.settings()));
            tasks.spawn(running.clone().announce_boards(local.settings(), local.own.clone()));
        }
        tasks.spawn(recursors::follow(local.clone()));
        tasks.spawn(local.clone().repeat_first_runs());
        tasks.spawn(local.clone().store_reports());
        if !self.config.lictor.serf_only {
            tasks.spawn(local.clone().announce_unsynced());
        }
        if self.config.devices.is_some() {
            tasks.spawn(local.clone().follow_own_token());
        }
    }

    /// Starts the gateway for devices that sleep, and for those behind an MQTT broker. `socket` is where the former
    /// report.
    pub fn hear_devices(&self, socket: Option<UdpSocket>, gossip: &Gossip, local: &Local, tasks: &mut JoinSet<()>) {
        let config = &self.config;
        // Servers notice it, too, if nobody looks after the devices of a broker any more.
        let stats = match &self.devices {
            Some(stats) => stats.clone(),
            None if config.server && !config.lictor.serf_only => Arc::default(),
            None => return,
        };
        let members = gossip.members.clone();
        let site = config.lictor.devices.as_ref().and_then(|devices| agent_base::site::parse(&devices.site).ok());
        let parts = agent_devices::Parts {
            node_name: config.node_name.clone(),
            datacenter: config.datacenter.clone(),
            address: config.advertise_addr,
            check_update_interval: config.check_update_interval,
            site: site.unwrap_or_default(),
            rpc: local.rpc.clone(),
            tokens: local.own.clone(),
            stats,
            powerless: Arc::new(move || members.powerless_gateways()),
            is_powerless: local.shared.is_powerless.clone(),
        };
        match config.mqtt.clone() {
            Some(broker) => {
                let (problems, changes) = watch::channel(agent_devices::BrokerProblems::default());
                tasks.spawn(announce_broker(changes, gossip.lan.clone()));
                tasks.spawn(agent_devices::read_broker(parts.clone(), broker, self.security.clone(), problems))
            }
            None => tasks.spawn(agent_devices::watch_abandoned(parts.clone())),
        };
        let Some(socket) = socket else { return };
        tasks.spawn(async move {
            if let Err(error) = agent_devices::run(parts, socket).await {
                log::error!("the gateway for devices has ended: {error}");
            }
        });
    }

    /// Keeps systemd informed about the agent.
    pub fn inform_systemd(&self, gossip: &Gossip, calls: &Calls, tasks: &mut JoinSet<()>) {
        let rpc = Some(calls.rpc.clone()).filter(|_| !self.config.lictor.serf_only);
        tasks.spawn(systemd::show_status(gossip.lan.clone(), gossip.members.clone(), rpc));
        tasks.spawn(systemd::feed_watchdog(gossip.lan.clone()));
    }

    /// Starts the servers for HTTP, HTTPS and DNS. The DNS ports close when the returned value is dropped.
    pub fn http_and_dns(
        &self,
        ports: WebPorts,
        gossip: &Gossip,
        calls: &Calls,
        local: &Arc<Local>,
        tasks: &mut JoinSet<()>,
    ) -> Result<Vec<dns::Server>, StartError> {
        let parts = http_and_dns::ApiParts {
            config: &self.config,
            node_id: &self.node_id,
            product: self.product,
            handle: &gossip.lan,
            rpc: calls.rpc.clone(),
            local,
            running: calls.running.as_ref(),
            security: &self.security,
        };
        parts.serve(ports, tasks)
    }
}

async fn rebalance(client: Arc<Client>) {
    loop {
        tokio::time::sleep(REBALANCE_INTERVAL).await;
        client.rebalance().await;
    }
}

/// Announces to the other members why the gateway's MQTT devices are out of date.
async fn announce_broker(mut changes: watch::Receiver<agent_devices::BrokerProblems>, handle: Handle<AgentKind>) {
    let announcer = Announcer::new(&handle);
    while changes.changed().await.is_ok() {
        let problems = changes.borrow_and_update().clone();
        let refused = (!problems.refused.is_empty()).then_some(Announced::MqttDenied(problems.refused));
        announcer.set(refused.into_iter().chain(problems.is_lost.then_some(Announced::NoBroker))).await;
    }
}
