//! The cluster of a test: servers, clients, boards, a router and a receiver of alerts, on loopback addresses.
//!
//! ```no_run
//! # use agent_testbed::{cluster::Cluster, qemu::LM3S6965EVB};
//! let mut cluster = Cluster::secure().servers(3).cuttable().alerts("2s").start()?;
//! let mut oven = cluster.add_board(&LM3S6965EVB, "oven")?;
//! cluster.node("oven").wait_until_healthy(&["temperature"], &[])?;
//!
//! let leader = cluster.leader()?;
//! cluster.cut(&[cluster.servers[leader].host]);
//! oven.power_off();
//! cluster.receiver.wait_for_alerts("oven", &["firing"])?;
//! # agent_testbed::Result::Ok(())
//! ```
//!
//! | fault | option of the [`Builder`] | cause it | end it |
//! | --- | --- | --- | --- |
//! | crash | | [`Agent::kill`] | [`Agent::restart`] |
//! | pause | | [`Agent::pause`] | [`Agent::resume`] |
//! | partition | `cuttable` | [`Cluster::cut`] | [`Cluster::heal`] |
//! | bad cable | `router` | [`Router::set_cable`] | the same |
//! | restore | | [`Agent::snapshot`], [`Agent::restore`] | |
//! | full disk | `disks` | [`Agent::disk`], [`Disk::fill`] | [`Disk::make_room`] |
//! | wrong clock | `clocks` | [`Agent::set_clock`] | the same |
//!
//! Methods named `sees` and `shows_…` look once. Those named `wait_…` repeat that until the cluster's timeout.

mod agent;
mod boards;
mod builder;
mod node;
mod secure;

use std::{
    fs,
    net::IpAddr,
    path::PathBuf,
    process::Command,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use self::{
    agent::Home,
    builder::{Origin, Plan, merge, remove_nulls},
};
pub use self::{
    agent::{Agent, Own, Role},
    boards::Router,
    builder::Builder,
    node::{Node, Status},
};
use crate::{
    Result,
    cli::{Args, Cli, output},
    clock::Clock,
    disk::Disk,
    http::text,
    ports::Network,
    proxy::Proxy,
    receiver::Receiver,
    subject::Program,
    wait,
};

/// A fresh cluster elects its leader in 1 s, and one of Consul in 5 to 15 s. The limit is higher, because the machine may also be compiling.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Gossip and anti-entropy settle in less than 10 s on loopback.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Consul itself gives a graceful leave 15 s.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(25);

/// The gossip key of [`Builder::encrypted`].
pub const KEY: &str = "ICEiIyQlJicoKSorLC0uLw==";
/// The same key as bytes.
pub const KEY_BYTES: [u8; 16] = [32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47];
/// The management token of [`Builder::acls`].
pub const ROOT: &str = "11111111-2222-3333-4444-555555555555";

/// A running cluster, and the directory in which its owner works. Dropping it ends all agents.
pub struct Cluster {
    /// The network of its addresses and ports.
    pub network: Network,
    /// Its servers.
    pub servers: Vec<Agent>,
    /// Its clients.
    pub clients: Vec<Agent>,
    /// The secret of the management token. It is empty without ACLs.
    pub token: String,
    /// The absolute path of the program that runs commands and new agents.
    pub program: PathBuf,
    /// It gets the alerts, once they are enabled.
    pub receiver: Receiver,
    kind: Program,
    plan: Plan,
    router: Option<Router>,
    proxy: Option<Proxy>,
    /// The hosts of the present [`Cluster::cut`].
    cut_hosts: Mutex<Vec<u8>>,
    /// The gossip ports of the first servers.
    seeds: Vec<String>,
    last_host: AtomicU8,
    directory: Arc<TempDir>,
}

impl Cluster {
    /// Adds a client with more `settings`, and waits until it has joined.
    pub fn add_client(&mut self, kind: Program, settings: &Value) -> Result<&mut Agent> {
        self.join_client(kind, &[], settings)
    }

    /// Starts an agent on the next host of a plain cluster, with more `settings`. The caller owns it, and waits for it.
    pub fn start_agent(&self, kind: Program, role: Role, settings: &Value) -> Result<Agent> {
        wait::check(self.plan.origin == Origin::Test, || "a secure cluster only grows by `add_client`".to_owned())?;
        self.launch(self.next_host(), kind, role, settings)
    }

    /// Reserves the next host of the network, such as for a broker or a Serf agent.
    pub fn next_host(&self) -> u8 {
        self.last_host.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Waits until all running servers know a leader.
    pub fn ready(&mut self) -> Result<()> {
        self.servers.iter_mut().filter(|server| server.is_running()).try_for_each(Agent::ready)
    }

    /// Stops all servers, starts them again with their data, and waits for a leader.
    pub fn restart(&mut self) -> Result<()> {
        self.servers.iter_mut().try_for_each(|server| server.terminate().map(drop))?;
        self.servers.iter_mut().try_for_each(Agent::restart)?;
        self.ready()
    }

    /// Waits until all servers that run and are not cut off name the same one of them as their leader. Returns its position
    /// in [`Cluster::servers`].
    pub fn leader(&self) -> Result<usize> {
        wait::until("one leader", START_TIMEOUT, || {
            let working = self.servers.iter().filter(|server| self.works(server));
            let named = working.map(|server| server.http.get("/v1/status/leader")).collect::<Result<Vec<_>>>()?;
            let leads = |server: &Agent| self.works(server) && named.iter().all(|it| *it == server.rpc().to_string());
            self.servers.iter().position(leads).ok_or_else(|| format!("the leader is {named:?}").into())
        })
    }

    /// The first server that runs and is not cut off, or else the first one. It gets the requests and the commands of the cluster.
    pub fn server(&self) -> &Agent {
        self.servers.iter().find(|server| self.works(server)).unwrap_or(&self.servers[0])
    }

    /// Its servers, and then its clients.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.servers.iter().chain(&self.clients)
    }

    /// Cuts these hosts off from all others. Each is an [`Agent::host`] or the number of a board, or else this panics.
    #[track_caller]
    pub fn cut(&self, hosts: &[u8]) {
        let known = 1..=self.last_host.load(Ordering::Relaxed);
        assert!(hosts.iter().all(|host| known.contains(host)), "cannot cut {hosts:?}: the hosts are {known:?}");
        self.proxy().part_gossip_too(hosts);
        *self.cut_hosts() = hosts.to_vec();
    }

    /// Ends all cuts.
    #[track_caller]
    pub fn heal(&self) {
        self.proxy().heal();
        self.cut_hosts().clear();
    }

    /// The network between its agents. Panics unless the builder has made it cuttable.
    #[track_caller]
    pub fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().expect("add `cuttable()` to the builder")
    }

    /// Makes the servers send alerts to [`Cluster::receiver`], with this `notify.after`.
    pub fn enable_alerts(&self, after: &str) -> Result<()> {
        self.set_notify(&json!({"url": self.receiver.url("/"), "after": after}))
    }

    /// Gives all servers this block `notify`, and reloads them.
    pub fn set_notify(&self, notify: &Value) -> Result<()> {
        for server in &self.servers {
            fs::write(server.path("notify.json"), json!({"lictor": {"notify": notify}}).to_string())?;
            server.cli().run("reload")?;
        }
        Ok(())
    }

    /// Creates the policy `name` with these rules, and a token that has it. Returns the token's secret.
    pub fn create_token(&self, name: &str, rules: &str) -> Result<String> {
        self.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules}))?;
        let token = self.put("/v1/acl/token", &json!({"Description": name, "Policies": [{"Name": name}]}))?;
        Ok(text(&token, "SecretID").to_owned())
    }

    /// Replaces the roles of the token with this secret.
    pub fn set_roles(&self, secret: &str, roles: &[&str]) -> Result<()> {
        let mut token = self.server().http.with_token(secret).get("/v1/acl/token/self")?;
        token["Roles"] = roles.iter().map(|name| json!({ "Name": name })).collect();
        self.put(&format!("/v1/acl/token/{}", text(&token, "AccessorID")), &token).map(drop)
    }

    /// The path of a file in the directory in which commands run. That has the folder `cluster` of a secure cluster.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The commands of its owner. They have no token in their environment, but may find one in the folder `cluster`.
    pub fn cli(&self) -> Cli {
        if self.plan.origin == Origin::Setup {
            return self.in_home(&self.program);
        }
        let host = if self.servers.is_empty() { 1 } else { self.server().host };
        Cli::new(&self.program, self.directory.path()).at((self.network.address(host), self.network.ports.http).into())
    }

    /// Returns a command of [`Cluster::cli`] that has not been started.
    pub fn command(&self, args: &(impl Args + ?Sized)) -> Command {
        self.cli().command(args)
    }

    /// Runs a command of [`Cluster::cli`], which must succeed. Returns its output, followed by its warnings.
    pub fn run(&self, args: &(impl Args + ?Sized)) -> Result<String> {
        self.cli().run(args)
    }

    /// Like [`Cluster::run`], with the management token.
    pub fn manage(&self, args: &(impl Args + ?Sized)) -> Result<String> {
        self.manager().run(args)
    }

    /// Like [`Cluster::cli`], with the management token.
    pub fn manager(&self) -> Cli {
        self.cli().with_token(&self.token)
    }

    /// Sends a request with the management token. Returns the JSON of the answer, whose status must be 200.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        self.server().api().request(method, path, body)
    }

    /// `GET path`, as [`Cluster::request`].
    pub fn get(&self, path: &str) -> Result<Value> {
        self.request("GET", path, "")
    }

    /// `PUT path` with JSON, as [`Cluster::request`].
    pub fn put(&self, path: &str, body: &Value) -> Result<Value> {
        self.request("PUT", path, &body.to_string())
    }

    /// The node `name`, as [`Cluster::server`] reads it.
    pub fn node<'a>(&'a self, name: &'a str) -> Node<'a> {
        self.server().node(name)
    }

    /// Checks that [`Cluster::server`] sees the member `name` in `status`.
    pub fn sees(&self, name: &str, status: Status) -> Result<()> {
        self.server().sees(name, status)
    }

    /// Checks that the catalog has `service` on `node`.
    pub fn shows_service(&self, node: &str, service: &str) -> Result<()> {
        self.server().shows_service(node, service).map(drop)
    }

    /// Checks that `check` of `node` is in `status` in the catalog.
    pub fn shows_check(&self, node: &str, check: &str, status: &str) -> Result<()> {
        self.server().shows_check(node, check, status)
    }

    fn works(&self, server: &Agent) -> bool {
        server.is_running() && !self.cut_hosts().contains(&server.host)
    }

    fn cut_hosts(&self) -> MutexGuard<'_, Vec<u8>> {
        self.cut_hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a client, for which a secure cluster runs `cluster create` with more `flags`, and then `acl enable`.
    fn join_client(&mut self, kind: Program, flags: &[String], settings: &Value) -> Result<&mut Agent> {
        let host = self.next_host();
        if self.plan.origin != Origin::Test {
            wait::check(!self.token.is_empty(), || "call `enable_acls` before you add a client".to_owned())?;
            self.run_cluster_create(&[host], flags)?;
            self.run("acl enable")?;
        }
        let mut client = self.launch(host, kind, Role::Client(self.plan.servers), settings)?;
        client.ready()?;
        let node = self.node(&client.name).within(START_TIMEOUT);
        node.wait_for_status(Status::Alive)?;
        node.wait_for_check("serfHealth", "passing")?;
        Ok(self.clients.push_mut(client))
    }

    fn launch(&self, host: u8, kind: Program, role: Role, settings: &Value) -> Result<Agent> {
        let home = self.home(host, role)?;
        let mut config = match self.plan.origin {
            Origin::Test => agent::plain_config(self.network, host, kind, role),
            Origin::ClusterCreate | Origin::Setup => agent::listeners(self.network, host),
        };
        if self.proxy.is_some() {
            let addresses = json!({"bind_addr": self.network.address(host), "advertise_addr": home.advertised});
            merge(&mut config, &addresses);
            merge(&mut config, &json!({"retry_join": self.seeds, "ports": {"serf_wan": -1}}));
        }
        merge(&mut config, &self.plan.settings);
        if let Role::Server(_) = role {
            merge(&mut config, &self.plan.server_settings);
            if self.plan.origin == Origin::Setup {
                merge(&mut config, &self.setup_listeners());
            }
        }
        merge(&mut config, settings);
        remove_nulls(&mut config);
        let program = if kind == self.kind { self.program.clone() } else { kind.program()? };
        let mut agent = Agent::launch(home, self.network, host, kind, &program, config)?;
        agent.token.clone_from(&self.token);
        agent.timeout = self.plan.timeout;
        Ok(agent)
    }

    fn home(&self, host: u8, role: Role) -> Result<Home> {
        let is_server = matches!(role, Role::Server(_));
        let own = Own {
            clock: self.plan.has_clocks.then(Clock::new).transpose()?,
            disk: (self.plan.has_disks && is_server).then(Disk::new).transpose()?,
            name: None,
        };
        let mut home = Home::plain(self.directory.clone(), host, self.connect(host)?, own);
        if self.plan.origin != Origin::Test {
            let name = if is_server { format!("server-{host}") } else { format!("client-{}", self.clients.len() + 1) };
            home.folder = self.path("cluster").join(name);
            home.data = home.folder.join("data");
        }
        if self.plan.origin == Origin::Setup && is_server {
            home.data = self.path(secure::SETUP_DIRECTORY).join("data");
            if let Some(disk) = &home.own.disk {
                output(Command::new("cp").arg("-a").arg(&home.data).arg(disk.outer_path()))?;
            }
        }
        Ok(home)
    }

    /// Connects a new host to the proxy, if there is one. Returns the address that it must advertise.
    fn connect(&self, host: u8) -> Result<IpAddr> {
        if let Some(proxy) = &self.proxy {
            proxy.add(host)?;
        }
        Ok(self.advertised(host))
    }

    fn advertised(&self, host: u8) -> IpAddr {
        match (&self.proxy, self.plan.address) {
            (Some(proxy), _) => proxy.address(host),
            (None, Some(address)) if host == 1 => address.into(),
            (None, _) => self.network.address(host),
        }
    }
}

fn new_directory() -> Result<Arc<TempDir>> {
    Ok(Arc::new(tempfile::Builder::new().prefix("lictor-test-").tempdir()?))
}
