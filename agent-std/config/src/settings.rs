//! The resolved configuration. All defaults are chosen, all texts are parsed, and all rules are checked
//! (config.md §1–§5).

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    ops::{Deref, DerefMut},
};

use agent_base::{config_entry::ConfigEntry, logging, model::AutopilotConfig};
use agent_core::config::Timing;

use super::{
    Acl, Broker, DeviceGateway, GivenSettings, Keys, Listen, Notify, Ports, Rate, Recursor, RpcLimits, acl,
    addresses_and_ports,
    connect::{self, Mesh},
    definitions, devices, dns,
    gossip::{self, GossipKey},
    lan::{self, Lan},
    limits,
    load::{Definitions, Loaded},
    logging::{self as log_settings, level},
    node::{self, AllowedMembers},
    notify,
    problems::ErrorList,
    retry_join::{self, CloudJoins},
    tls::{self, Tls},
    unsupported::{Context, check_unsupported},
    validate,
    web::{self, Web},
};
use crate::definition::{Check, OUTPUT_MAX_SIZE, Service};

/// The configuration of an agent, resolved and checked.
///
/// It has the fields of [`Keys`], too. A field here is what follows from one or several of them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The settings as written, with their defaults.
    pub keys: Keys,
    /// `-dev`: keep the state in memory only, and indent JSON.
    pub dev: bool,
    /// Run as a server.
    pub server: bool,
    /// Number of servers to wait for before the first election. With 0, this server starts one only if `bootstrap`
    /// or `dev` is set.
    pub bootstrap_expect: u16,
    /// The datacenter that decides about ACLs, in lower case. By default, this is the agent's own datacenter.
    pub primary_datacenter: String,
    /// Address to listen on for RPC. Gossip uses it too, unless it has an address of its own.
    pub bind_addr: IpAddr,
    /// Address to listen on for LAN gossip.
    pub serf_lan: IpAddr,
    /// Address to listen on for WAN gossip.
    pub serf_wan: IpAddr,
    /// Address at which others can reach this agent.
    pub advertise_addr: IpAddr,
    /// Address at which other datacenters can reach this agent.
    pub advertise_addr_wan: IpAddr,
    /// `client_addr`: where to listen for HTTP, HTTPS and DNS, unless they have addresses of their own.
    pub client_addrs: Vec<IpAddr>,
    /// Where to listen for HTTP.
    pub http: Vec<Listen>,
    /// Where to listen for DNS.
    pub dns: Vec<SocketAddr>,
    /// Ports.
    pub ports: Ports,
    /// The node's addresses in the catalog, by name.
    pub tagged_addresses: BTreeMap<String, String>,
    /// Gossip key.
    pub encrypt: Option<GossipKey>,
    /// Keep gossip keys in memory only.
    pub disable_keyring_file: bool,
    /// Agents to join once at start. If this fails, the agent exits with status 1.
    pub start_join: Vec<String>,
    /// Agents to join. The agent tries until it succeeds, or until it has tried `retry_max` times.
    pub retry_join: Vec<String>,
    /// Like `start_join`, for the WAN pool.
    pub start_join_wan: Vec<String>,
    /// Like `retry_join`, for the WAN pool.
    pub retry_join_wan: Vec<String>,
    /// Agents to join that a cloud provider or multicast DNS must find.
    pub cloud_joins: CloudJoins,
    /// The networks from which the pools accept members.
    pub allowed_members: AllowedMembers,
    /// Leave on SIGTERM.
    pub leave_on_terminate: bool,
    /// Do not leave on SIGINT.
    pub skip_leave_on_interrupt: bool,
    /// Log level.
    pub log_level: log::LevelFilter,
    /// Settings for the log.
    pub logging: logging::Settings,
    /// Settings for metrics.
    pub telemetry: crate::telemetry::Settings,
    /// Services to register at start.
    pub services: Vec<Service>,
    /// Checks to register at start. Each belongs to the node, or names the id of a service.
    pub checks: Vec<Check>,
    /// Where services and checks come from, and which of them were left out.
    pub definitions: Definitions,
    /// Configuration entries. The leader writes each of them, unless there already is one of the same name.
    pub config_entries: Vec<ConfigEntry>,
    /// Autopilot's configuration. The first leader of a cluster stores it.
    pub autopilot: AutopilotConfig,
    /// Factor for raft's timing, from 1 (fast) to 10.
    pub raft_multiplier: u8,
    /// Maximum number of HTTP connections from one address.
    pub http_max_conns_per_client: usize,
    /// Limits for RPC connections from one address.
    pub rpc_limits: RpcLimits,
    /// `limits.rpc_rate` and `limits.rpc_max_burst`: rate limit for a client's calls to servers. `None` means no limit.
    pub rpc_rate: Option<Rate>,
    /// Headers to add to every HTTP response.
    pub response_headers: BTreeMap<String, String>,
    /// Settings of the HTTP server.
    pub web: Web,
    /// Timing of LAN gossip.
    pub gossip: Timing,
    /// Timing of WAN gossip.
    pub gossip_wan: Timing,
    /// `recursors`, in the order in which they are asked.
    pub recursors: Vec<Recursor>,
    /// ACL settings.
    pub acl: Acl,
    /// TLS settings.
    pub tls: Tls,
    /// Settings of the service mesh.
    pub mesh: Mesh,
    /// Whether this server accepts the encrypted channel of boards: `lictor.board_channel`, if that can work.
    pub board_channel: bool,
    /// The port for remote boards: `lictor.board_port`, if this server accepts the channel.
    pub board_port: Option<u16>,
    /// What this agent offers to the other hosts of its network.
    pub lan: Lan,
    /// Where this agent hears devices that sleep, if it is a gateway for them (`lictor.devices`).
    pub devices: Option<DeviceGateway>,
    /// The MQTT broker whose devices this agent adds to the catalog (`lictor.devices.mqtt`).
    pub mqtt: Option<Broker>,
    /// Where this server sends alerts (`lictor.notify`).
    pub notify: Option<Notify>,
    /// Whether `lictor setup` has written the config files. Only the reader of those files can set it.
    pub is_of_setup: bool,
    /// Warnings to show at start.
    pub warnings: Vec<String>,
    /// Which settings were given.
    pub given: GivenSettings,
}

impl Deref for Settings {
    type Target = Keys;

    fn deref(&self) -> &Keys {
        &self.keys
    }
}

impl DerefMut for Settings {
    fn deref_mut(&mut self) -> &mut Keys {
        &mut self.keys
    }
}

impl Settings {
    /// Returns the IP addresses at which DNS, HTTP and HTTPS listen.
    pub fn client_addresses(&self) -> Vec<IpAddr> {
        let web = self.http.iter().chain(&self.tls.listen).filter_map(|listen| match listen {
            Listen::Tcp(socket) => Some(socket),
            Listen::Unix(_) => None,
        });
        web.chain(&self.dns).map(SocketAddr::ip).collect()
    }

    /// Chooses defaults, parses texts and checks the rules. The order is that of Consul's errors.
    ///
    /// # Errors
    /// Consul's message. Problems with several values are reported together.
    pub fn resolve(loaded: Loaded, dev: bool) -> Result<Settings, String> {
        let Loaded { mut keys, mut problems, all, definitions, .. } = loaded;
        let recursors = dns::recursors(&keys.recursors)?;
        let server = keys.server.unwrap_or(dev);
        let mut found = ErrorList::default();
        let addresses = addresses_and_ports::resolve(&keys, dev, &mut found)?;
        let later = std::mem::take(&mut problems.later);
        found.append(problems);
        let (gossip, gossip_wan) = gossip::timings(&keys, dev, &mut found);
        let mut services = definitions::services(&keys, &mut found);
        let mut checks = definitions::checks(&keys, &mut found);
        let config_entries = definitions::entries(&keys)?;
        found.verdict()?;

        let advertised @ [advertise_addr, advertise_addr_wan] = addresses.advertised()?;
        if server {
            limits::storable(keys.limits.kv_max_value_size)?;
        }
        let encrypt = gossip::key(&keys.encrypt)?;
        let start_join = retry_join::seeds("start_join", &keys.start_join)?;
        let retry_join = retry_join::seeds("retry_join", &keys.retry_join)?;
        let start_join_wan = retry_join::seeds("start_join_wan", &keys.start_join_wan)?;
        let retry_join_wan = retry_join::seeds("retry_join_wan", &keys.retry_join_wan)?;
        let log_level = level(keys.log_level.as_deref().unwrap_or(if dev { "DEBUG" } else { "INFO" }))?;

        let mut warnings = Vec::new();
        let response_headers = web::headers(keys.http_config.response_headers.clone(), &mut warnings);
        let bootstrap_expect = validate::check(&mut keys, (dev, server), advertised, &mut warnings)?;
        definitions::warn_of_scripts(&keys, &services, &checks, &mut warnings);
        let taken = validate::listeners(&addresses, advertised, &keys.lictor)?;

        let acl_datacenter = keys.acl_datacenter()?;
        // Consul shows warnings about old keys first.
        let mut old_keys = Vec::new();
        let acl = keys.resolve_acl(&mut old_keys)?;
        warnings.splice(0..0, old_keys);
        acl::lend(&acl, &definitions, &mut services, &mut checks);
        let primary = keys.primary_datacenter.clone().filter(|name| !name.is_empty()).or(acl_datacenter);
        let primary = primary.filter(|name| !name.is_empty());
        warnings.extend(check_unsupported(&all.0, &Context { keys: &keys, server, acls: acl.enabled })?);
        let tls = tls::resolve(&keys, &all.0, server, &addresses.clients, taken, &mut warnings)?;

        let mut found = ErrorList { values: later, ..ErrorList::default() };
        let primary_datacenter = primary.map_or(keys.datacenter.clone(), |name| name.to_ascii_lowercase());
        validate::datacenter("primary_datacenter", &primary_datacenter)?;
        let is_primary = primary_datacenter.eq_ignore_ascii_case(&keys.datacenter);
        let mesh = connect::resolve(&keys, (dev, server), is_primary, &mut warnings);
        let board_channel = validate::board_channel(&keys, server, &acl, is_primary, &mut warnings);
        let board_port = validate::board_port(&keys.lictor, board_channel, &mut warnings)?;
        if keys.lictor.keep_dead_boards && !server {
            warnings.push("lictor.keep_dead_boards has no effect: only servers keep the catalog".to_owned());
        }
        let web = web::resolve(&keys, dev, &mut found, &mut warnings)?;
        let tagged_addresses = node::addresses(&keys, advertised, &mut found)?;
        let allowed_members = node::allowed(&keys)?;
        let (devices, mqtt) = devices::resolve(&keys.lictor, &mut services, &mut found, &mut warnings)?;
        let max_size = usize::try_from(keys.check_output_max_size).unwrap_or(0);
        if max_size == 0 {
            return Err(
                "check_output_max_size must be positive, to discard check output use the discard_check_output flag"
                    .to_owned(),
            );
        }
        found.verdict()?;
        let notify = notify::resolve(&keys.lictor, server, &mut warnings)?;
        if !keys.lictor.ui_url.is_empty() && !acl.enabled {
            warnings
                .push("lictor.ui_url is set without ACLs, so whoever reaches that address has full access".to_owned());
        }
        for check in services.iter_mut().flat_map(|service| &mut service.checks).chain(&mut checks) {
            // A check without a limit of its own has the default here.
            let own = if check.output_max_size == OUTPUT_MAX_SIZE { max_size } else { check.output_max_size };
            check.output_max_size = own.min(max_size);
        }
        let mut settings = Settings {
            dev,
            server,
            bootstrap_expect,
            primary_datacenter,
            bind_addr: addresses.bind,
            serf_lan: addresses.serf_lan,
            serf_wan: addresses.serf_wan,
            advertise_addr,
            advertise_addr_wan,
            client_addrs: addresses.clients,
            http: addresses.http,
            dns: addresses.dns,
            ports: addresses.ports,
            tagged_addresses,
            encrypt,
            disable_keyring_file: keys.disable_keyring_file.unwrap_or(dev),
            start_join,
            retry_join,
            start_join_wan,
            retry_join_wan,
            cloud_joins: retry_join::of_clouds(&keys),
            allowed_members,
            leave_on_terminate: keys.leave_on_terminate.unwrap_or(!server),
            skip_leave_on_interrupt: keys.skip_leave_on_interrupt.unwrap_or(server),
            log_level,
            logging: log_settings::resolve(&keys)?,
            telemetry: keys.telemetry.resolve(all.0.get("telemetry"))?,
            services,
            checks,
            definitions,
            config_entries,
            autopilot: keys.autopilot.config(),
            raft_multiplier: keys
                .performance
                .raft_multiplier
                .map_or(if dev { 1 } else { 5 }, |factor| factor.get() as u8),
            http_max_conns_per_client: limits::connections(keys.limits.http_max_conns_per_client),
            rpc_limits: keys.limits.rpc(keys.lictor.rpc_calls_per_client),
            rpc_rate: keys.limits.rate(),
            response_headers,
            web,
            gossip,
            gossip_wan,
            recursors,
            acl,
            tls,
            mesh,
            board_channel,
            board_port,
            lan: Lan::default(),
            devices,
            mqtt,
            notify,
            is_of_setup: false,
            warnings,
            given: GivenSettings::of(&all.0),
            keys,
        };
        settings.lan = lan::resolve(&mut settings)?;
        Ok(settings)
    }
}

#[cfg(test)]
mod rule_tests;
#[cfg(test)]
mod tests;
