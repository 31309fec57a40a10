//! Describes a cluster, and starts it.

use std::{
    net::Ipv4Addr,
    path::{self, Path, PathBuf},
    sync::{Mutex, atomic::AtomicU8},
    time::Duration,
};

use serde_json::{Value, json};

use super::{Agent, Cluster, KEY, ROOT, Role, Router, SETTLE_TIMEOUT, START_TIMEOUT};
use crate::{Result, ports::Network, proxy::Proxy, receiver::Receiver, subject::Program, wait};

/// The limit for waits in a cluster with [`Builder::slow_boards`]. The machine may also be compiling.
const SLOW_BOARD_TIMEOUT: Duration = Duration::from_secs(300);

/// Who writes the configuration of the agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    #[default]
    Test,
    ClusterCreate,
    Setup,
}

/// What also holds for the agents and boards that a test adds later.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub origin: Origin,
    pub servers: u8,
    pub settings: Value,
    pub server_settings: Value,
    pub has_clocks: bool,
    pub has_disks: bool,
    pub timeout: Duration,
    /// The address of the only server, if that is not on loopback.
    pub address: Option<Ipv4Addr>,
}

/// Returns the settings of one host of a network.
type SettingsOf<'a> = Box<dyn Fn(Network, u8) -> Value + 'a>;

/// A cluster that has not been started. It has one server, and nothing else, until its methods add more.
#[derive(Default)]
#[must_use]
pub struct Builder<'a> {
    plan: Plan,
    kind: Program,
    release: Option<PathBuf>,
    /// The program of each client, unless it is that of the servers.
    clients: Vec<Option<Program>>,
    settings_of: Vec<SettingsOf<'a>>,
    flags: Vec<String>,
    network: Option<Network>,
    alerts_after: Option<&'a str>,
    has_router: bool,
    is_cuttable: bool,
    stops_before_acls: bool,
}

impl Cluster {
    /// A cluster without TLS, encryption or ACLs. Its agents are named like `lictor-1` and `consul-2`, after their hosts.
    pub fn plain<'a>() -> Builder<'a> {
        Builder::new(Origin::Test)
    }

    /// The cluster of the real `cluster create` and `acl enable`, with TLS, encrypted gossip and ACLs. Its agents are named
    /// like `server-1` and `client-1`.
    pub fn secure<'a>() -> Builder<'a> {
        Builder::new(Origin::ClusterCreate)
    }

    /// The server of the real `lictor setup`. Commands find it and its token by themselves, as in the guides.
    pub fn set_up<'a>() -> Builder<'a> {
        Builder::new(Origin::Setup)
    }
}

impl<'a> Builder<'a> {
    fn new(origin: Origin) -> Self {
        Builder { plan: Plan { origin, servers: 1, timeout: SETTLE_TIMEOUT, ..Plan::default() }, ..Builder::default() }
    }

    /// Runs this program instead of ours.
    pub fn program(mut self, kind: Program) -> Self {
        self.kind = kind;
        self
    }

    /// Runs another `lictor` as agents and commands, such as an earlier release.
    pub fn release(mut self, program: &Path) -> Self {
        self.release = Some(program.to_owned());
        self
    }

    /// Sets the number of servers. They are the hosts from 1 on.
    pub fn servers(mut self, count: u8) -> Self {
        self.plan.servers = count;
        self
    }

    /// Adds clients with the program of the servers. Their hosts follow those of the servers.
    pub fn clients(mut self, count: u8) -> Self {
        self.clients.extend(vec![None; count.into()]);
        self
    }

    /// Adds one client with this program.
    pub fn client(mut self, kind: Program) -> Self {
        self.clients.push(Some(kind));
        self
    }

    /// Adds settings for all agents, also for later ones. Nested objects are merged, and null removes a key.
    pub fn settings(mut self, settings: Value) -> Self {
        merge(&mut self.plan.settings, &settings);
        self
    }

    /// Like [`Builder::settings`], for the servers only.
    pub fn server_settings(mut self, settings: Value) -> Self {
        merge(&mut self.plan.server_settings, &settings);
        self
    }

    /// Adds settings that depend on an agent's host or its addresses. Agents that the test adds later do not get them.
    pub fn settings_of(mut self, settings: impl Fn(Network, u8) -> Value + 'a) -> Self {
        self.settings_of.push(Box::new(settings));
        self
    }

    /// Encrypts the gossip of a plain cluster with [`KEY`].
    pub fn encrypted(self) -> Self {
        self.settings(json!({"encrypt": KEY}))
    }

    /// Gives a plain cluster ACLs that deny by default. [`ROOT`] is its management token, and that of its agents.
    pub fn acls(self) -> Self {
        let tokens = json!({"master": ROOT, "agent": ROOT});
        self.settings(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}))
    }

    /// Adds flags to `cluster create`.
    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Leaves [`Cluster::enable_acls`] to the test.
    pub fn before_acl_enable(mut self) -> Self {
        self.stops_before_acls = true;
        self
    }

    /// Uses this network, whose addresses the test needs before the start.
    pub fn network(mut self, network: Network) -> Self {
        self.network = Some(network);
        self
    }

    /// Lets real boards reach the only server of a secure cluster at `address`. Its HTTP and DNS stay on loopback.
    pub fn address(mut self, address: Ipv4Addr) -> Self {
        self.plan.address = Some(address);
        self
    }

    /// Sends alerts to [`Cluster::receiver`], with this `notify.after`. They begin once the agents are ready, so that a slow
    /// start causes none.
    pub fn alerts(mut self, after: &'a str) -> Self {
        self.alerts_after = Some(after);
        self
    }

    /// Adds a [`Router`], behind which all boards are.
    pub fn router(mut self) -> Self {
        self.has_router = true;
        self
    }

    /// Gives boards in slow emulators seconds to answer a probe, and minutes for what the test waits for.
    pub fn slow_boards(self) -> Self {
        self.settings(json!({"gossip_lan": {"probe_interval": "5s", "probe_timeout": "4s"}}))
            .timeout(SLOW_BOARD_TIMEOUT)
    }

    /// Sets the limit for the waits of agents and nodes.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.plan.timeout = timeout;
        self
    }

    /// Connects agents and boards through a [`Proxy`], so that the test can cut them off. There is no WAN pool then.
    pub fn cuttable(mut self) -> Self {
        self.is_cuttable = true;
        self
    }

    /// Gives each agent a wall clock that the test can step. Real Consul ignores it.
    pub fn clocks(mut self) -> Self {
        self.plan.has_clocks = true;
        self
    }

    /// Gives each server a disk that the test can fill. That needs a user namespace.
    pub fn disks(mut self) -> Self {
        self.plan.has_disks = true;
        self
    }

    /// Starts the cluster, and waits until it has a leader, its management token works, and all clients have joined.
    pub fn start(self) -> Result<Cluster> {
        self.check()?;
        let Builder { plan, kind, release, .. } = self;
        let network = self.network.map_or_else(Network::free, Ok)?;
        let mut cluster = Cluster {
            servers: Vec::new(),
            clients: Vec::new(),
            token: plan.settings["acl"]["tokens"]["master"].as_str().unwrap_or_default().to_owned(),
            program: path::absolute(release.map_or_else(|| kind.program(), Ok)?)?,
            receiver: Receiver::start()?,
            router: self.has_router.then(|| Router::start(&network)).transpose()?,
            proxy: self.is_cuttable.then(|| Proxy::new(network)),
            cut_hosts: Mutex::default(),
            seeds: Vec::new(),
            last_host: AtomicU8::new(0),
            directory: super::new_directory()?,
            network,
            kind,
            plan,
        };
        let settings_of = |host| {
            let mut all = Value::Null;
            self.settings_of.iter().for_each(|settings| merge(&mut all, &settings(network, host)));
            all
        };
        let count = cluster.plan.servers;
        cluster.seeds =
            (1..=count).map(|host| format!("{}:{}", cluster.advertised(host), network.ports.serf_lan)).collect();
        match cluster.plan.origin {
            Origin::Test => {}
            Origin::ClusterCreate => cluster.run_cluster_create(&[], &self.flags)?,
            Origin::Setup => cluster.run_setup()?,
        }
        for host in 1..=count {
            let server = cluster.launch(cluster.next_host(), kind, Role::Server(count), &settings_of(host))?;
            cluster.servers.push(server);
        }
        cluster.ready()?;
        if cluster.plan.origin == Origin::ClusterCreate && !self.stops_before_acls {
            cluster.enable_acls()?;
        }
        if !cluster.token.is_empty() {
            wait::until("the management token", START_TIMEOUT, || cluster.get("/v1/acl/policies"))?;
        }
        for (host, client) in (count + 1..).zip(self.clients) {
            cluster.add_client(client.unwrap_or(kind), &settings_of(host))?;
        }
        if let Some(after) = self.alerts_after {
            cluster.enable_alerts(after)?;
        }
        Ok(cluster)
    }

    /// Starts a single server, for a test that needs nothing else of a cluster.
    pub fn start_server(self) -> Result<Agent> {
        let is_alone = self.plan.servers == 1 && self.clients.is_empty() && self.alerts_after.is_none();
        wait::check(is_alone && !self.has_router && !self.is_cuttable, || "it has more parts: use `start`".into())?;
        Ok(self.start()?.servers.remove(0))
    }

    /// Refuses options that would have no effect.
    fn check(&self) -> Result<()> {
        let origin = self.plan.origin;
        let has_create_options = !self.flags.is_empty() || self.stops_before_acls || self.plan.address.is_some();
        let settings = &self.plan.settings;
        let has_plain_secrets = settings["encrypt"] == KEY || settings["acl"]["tokens"]["master"] == ROOT;
        let why = if self.plan.servers == 0 {
            "a cluster needs a server: start an agent without one with `Agent::start`"
        } else if has_plain_secrets && origin != Origin::Test {
            "`encrypted` and `acls` are for a plain cluster: the others make their own secrets"
        } else if self.stops_before_acls && !self.clients.is_empty() {
            "the clients of a secure cluster need `acl enable`: add them after it"
        } else if self.plan.address.is_some() && (self.is_cuttable || self.plan.servers != 1) {
            "`address` is for a single server that is not cuttable"
        } else if has_create_options && origin != Origin::ClusterCreate {
            "only a secure cluster runs `cluster create`"
        } else if origin == Origin::Setup && self.plan.servers != 1 {
            "`lictor setup` makes one server"
        } else if self.has_router && self.is_cuttable {
            "the proxy cannot cut off boards behind a router: cut their cables instead"
        } else {
            return Ok(());
        };
        Err(why.into())
    }
}

/// Merges `changes` into `settings`. A null stays, so that it can remove a default later.
pub(super) fn merge(settings: &mut Value, changes: &Value) {
    for (key, change) in changes.as_object().into_iter().flatten() {
        if change.is_object() && settings[key].is_object() {
            merge(&mut settings[key], change);
        } else {
            settings[key] = change.clone();
        }
    }
}

/// Removes the keys whose value is null.
pub(super) fn remove_nulls(settings: &mut Value) {
    if let Value::Object(fields) = settings {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_settings_are_merged_and_null_removes_one() {
        let builder =
            Cluster::plain().acls().settings(json!({"acl": {"tokens": {"agent": null}, "default_policy": "allow"}}));
        let mut settings = builder.plan.settings;
        remove_nulls(&mut settings);
        assert_eq!(settings, json!({"acl": {"enabled": true, "default_policy": "allow", "tokens": {"master": ROOT}}}));
    }

    #[test]
    fn an_option_without_effect_is_refused() {
        for builder in [
            Cluster::plain().servers(0),
            Cluster::plain().flags(&["-x"]),
            Cluster::plain().router().cuttable(),
            Cluster::set_up().servers(3),
            Cluster::secure().acls(),
            Cluster::secure().before_acl_enable().clients(1),
            Cluster::secure().address(Ipv4Addr::LOCALHOST).cuttable(),
            Cluster::secure().address(Ipv4Addr::LOCALHOST).servers(3),
        ] {
            assert!(builder.check().is_err());
        }
    }
}
