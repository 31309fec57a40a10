//! The keys `kind`, `proxy` and `connect` of a service definition.

use std::net::SocketAddr;

use agent_base::{
    merge::merge,
    model::{
        CONNECT_PROXY, Connect, Expose, GATEWAY_KINDS, LaterFields, Map, MeshGateway, NodeService, Proxy,
        is_empty_value, is_zero,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::RawService;

/// The part that a service has in the service mesh. It is serialized with the names that the catalog has for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mesh {
    /// [`NodeService::kind`]
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: String,
    /// [`NodeService::proxy`]
    #[serde(skip_serializing_if = "is_zero")]
    pub proxy: Proxy,
    /// [`NodeService::connect`], without the definition of a sidecar.
    #[serde(skip_serializing_if = "is_zero")]
    pub connect: Connect,
    /// Whether the service was made from the `sidecar_service` of another one, and is removed with it.
    #[serde(skip_serializing_if = "is_zero", rename = "LocallyRegisteredAsSidecar")]
    pub is_sidecar: bool,
    /// The path of its Unix socket. This and the next fields are [`NodeService::later`]: they are only stored.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub socket_path: Value,
    /// Its named ports.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub ports: Value,
    /// Its region and zone.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub locality: Value,
    /// The block `ai`, as it was written.
    #[serde(skip_serializing_if = "Value::is_null", rename = "AI")]
    pub ai: Value,
}

/// Returns the fields that are not empty.
fn given<const N: usize>(fields: [(&str, Value); N]) -> LaterFields {
    let fields = fields.into_iter().filter(|(name, value)| !is_empty_value(name, value));
    fields.map(|(name, value)| (name.to_owned(), value)).collect()
}

impl Mesh {
    /// Returns a service that has only these fields.
    pub fn into_service(self) -> NodeService {
        let Mesh { kind, proxy, connect, is_sidecar, socket_path, ports, locality, ai } = self;
        let later = given([("SocketPath", socket_path), ("Ports", ports), ("Locality", locality), ("AI", ai)]);
        NodeService { kind, proxy, connect, locally_registered_as_sidecar: is_sidecar, later, ..NodeService::default() }
    }
}

/// `connect`, as it was written.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RawConnect {
    pub native: bool,
    pub sidecar_service: Option<Box<RawService>>,
}

/// `proxy`, as it was written.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RawProxy {
    pub destination_service_name: String,
    pub destination_service_id: String,
    pub local_service_address: String,
    pub local_service_port: i64,
    config: Value,
    upstreams: Vec<RawUpstream>,
    mesh_gateway: RawGateway,
    expose: RawExpose,
    // These keys are newer than Consul 1.8.
    envoy_extensions: Value,
    local_service_ports: Value,
    local_service_socket_path: String,
    mode: String,
    transparent_proxy: RawTransparent,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all(serialize = "PascalCase"))]
struct RawTransparent {
    outbound_listener_port: i64,
    dialed_directly: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RawUpstream {
    destination_type: String,
    destination_namespace: String,
    destination_name: String,
    datacenter: String,
    local_bind_address: String,
    local_bind_port: i64,
    config: Value,
    mesh_gateway: RawGateway,
    // These keys are newer than Consul 1.8.
    destination_partition: String,
    destination_peer: String,
    destination_port: String,
    local_bind_socket_path: String,
    local_bind_socket_mode: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RawGateway {
    mode: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RawExpose {
    checks: bool,
    paths: Vec<RawPath>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RawPath {
    listener_port: i64,
    path: String,
    local_path_port: i64,
    protocol: String,
}

/// Reads a setting in `config` of a proxy or an upstream. `None` stands for its default, and so does 0. As in Consul, it
/// may be written as a text.
///
/// # Errors
/// It is no number that fits. The message has its name.
pub fn proxy_number(config: &Value, name: &str) -> Result<Option<u32>, String> {
    let given = &config[name];
    let number = match given {
        Value::Null => Some(0.0),
        Value::String(text) => text.parse().ok(),
        other => other.as_f64(),
    };
    let number = number.filter(|number| (0.0..=f64::from(u32::MAX)).contains(number));
    let number = number.ok_or_else(|| format!("{name} must be a number from 0 to {}, not {given}", u32::MAX))?;
    Ok(Some(number as u32).filter(|number| *number > 0))
}

/// Like [`proxy_number`], for a port.
///
/// # Errors
/// It is no port.
pub fn proxy_port(config: &Value, name: &str) -> Result<Option<u16>, String> {
    let port = |number| u16::try_from(number).map_err(|_| format!("{name} must be a port, not {number}"));
    proxy_number(config, name)?.map(port).transpose()
}

/// Returns the warning about a kind of service that nothing here can run.
pub(super) fn warning_of_kind(kind: &str) -> Option<String> {
    match kind {
        "" | CONNECT_PROXY => None,
        _ if GATEWAY_KINDS.contains(&kind) => {
            Some(format!("it is registered, but the kind {kind} needs Envoy, which lictor does not configure"))
        }
        _ => Some(format!("its kind {kind:?} has no effect in lictor")),
    }
}

impl RawProxy {
    /// Warnings about settings that Lictor accepts but does not apply.
    pub(super) fn warnings(&self) -> Vec<String> {
        let is_said = |value: &Value| !value.is_null() && *value != json!([]) && *value != json!({});
        let is_gateway = |gateway: &RawGateway| !matches!(gateway.mode.as_str(), "" | "none");
        let gateways = self.upstreams.iter().map(|upstream| &upstream.mesh_gateway);
        let for_envoy = [
            ("expose", self.expose.checks || !self.expose.paths.is_empty()),
            ("mesh_gateway", gateways.chain([&self.mesh_gateway]).any(is_gateway)),
            ("envoy_extensions", is_said(&self.envoy_extensions)),
            ("mode \"transparent\"", self.is_transparent()),
        ];
        let newer = [
            ("local_service_ports", is_said(&self.local_service_ports)),
            ("local_service_socket_path", !self.local_service_socket_path.is_empty()),
        ];
        let given = |(name, is_given): (&'static str, bool)| is_given.then_some(name);
        let for_envoy = for_envoy.into_iter().filter_map(given);
        let left_out = self.upstreams.iter().filter_map(|upstream| {
            let (key, _) = upstream.obstacle(self.is_transparent())?;
            Some(format!("the upstream {:?} is left out: lictor has no {key}", upstream.destination_name))
        });
        let own = ["handshake_timeout_ms", "local_connect_timeout_ms"].map(|name| (&self.config, name));
        let limits =
            own.into_iter().chain(self.upstreams.iter().map(|upstream| (&upstream.config, "connect_timeout_ms")));
        let unusable = limits.filter_map(|(given, name)| proxy_number(&json!(config(given.clone()).ok()?), name).err());
        for_envoy
            .map(|name| format!("{name} has no effect: it needs Envoy, which lictor does not configure"))
            .chain(newer.into_iter().filter_map(given).map(|name| format!("{name} has no effect in lictor")))
            .chain(left_out)
            .chain(unusable.map(|why| format!("{why}, so its default applies")))
            .collect()
    }

    /// Refuses the first upstream that would be left out.
    pub(super) fn check_upstreams(&self) -> Result<(), String> {
        self.upstreams.iter().try_for_each(|upstream| match upstream.obstacle(self.is_transparent()) {
            Some((key, field)) => {
                Err(format!("Invalid upstream {:?} with {field}: lictor has no {key}", upstream.destination_name))
            }
            None => Ok(()),
        })
    }

    /// Whether it says where connections go, which only has a meaning for a proxy.
    pub(super) fn has_routes(&self) -> bool {
        !self.upstreams.is_empty() || !self.destination_service_name.is_empty() || self.local_service_port != 0
    }

    fn is_transparent(&self) -> bool {
        self.mode == "transparent"
    }

    /// Returns the settings as Consul's catalog shows them. [`NodeService::check_mesh`] has the rules for them.
    pub(super) fn resolve(self) -> Result<Proxy, String> {
        let is_transparent = self.is_transparent();
        let upstreams = self.upstreams.into_iter().filter(|upstream| upstream.obstacle(is_transparent).is_none());
        let upstreams: Vec<Value> = upstreams.map(RawUpstream::resolve).collect::<Result<_, _>>()?;
        let paths: Vec<Value> = self.expose.paths.into_iter().map(RawPath::resolve).collect();
        let config = config(self.config)?;
        check_listener(&json!(config))?;
        Ok(Proxy {
            destination_service_name: self.destination_service_name,
            destination_service_id: self.destination_service_id,
            local_service_address: self.local_service_address,
            local_service_port: port("local_service_port", self.local_service_port)?,
            config,
            upstreams: Some(upstreams).filter(|upstreams| !upstreams.is_empty()),
            mesh_gateway: MeshGateway { mode: self.mesh_gateway.mode },
            expose: Expose { checks: self.expose.checks, paths: Some(paths).filter(|paths| !paths.is_empty()) },
            later: given([
                ("EnvoyExtensions", self.envoy_extensions),
                ("LocalServicePorts", self.local_service_ports),
                ("LocalServiceSocketPath", self.local_service_socket_path.into()),
                ("Mode", self.mode.into()),
                ("TransparentProxy", json!(self.transparent_proxy)),
            ]),
        })
    }
}

impl RawUpstream {
    /// Names the feature of a later Consul that this upstream needs, as in files and as in requests. Without it, calls
    /// would reach another service.
    fn obstacle(&self, is_transparent: bool) -> Option<(&'static str, &'static str)> {
        let has_port = self.local_bind_port != 0;
        let needed = [
            ("destination_peer", "DestinationPeer", !self.destination_peer.is_empty()),
            ("destination_partition", "DestinationPartition", !matches!(&*self.destination_partition, "" | "default")),
            ("destination_port", "DestinationPort", !self.destination_port.is_empty()),
            ("local_bind_socket_path", "LocalBindSocketPath", !has_port && !self.local_bind_socket_path.is_empty()),
            ("transparent proxy", "Mode transparent and no LocalBindPort", !has_port && is_transparent),
        ];
        needed.into_iter().find_map(|(key, field, is_needed)| is_needed.then_some((key, field)))
    }

    fn resolve(self) -> Result<Value, String> {
        let kind = if self.destination_type.is_empty() { "service" } else { &self.destination_type };
        if self.local_bind_address.parse::<SocketAddr>().is_ok() {
            return Err(format!(
                "Invalid local_bind_address {}: its port belongs in local_bind_port",
                self.local_bind_address
            ));
        }
        let mut upstream = json!({
            "DestinationType": kind,
            "DestinationName": self.destination_name,
            "Datacenter": self.datacenter,
            "LocalBindPort": port("local_bind_port", self.local_bind_port)?,
            "Config": config(self.config)?,
            "MeshGateway": MeshGateway { mode: self.mesh_gateway.mode },
        });
        add(&mut upstream, "DestinationNamespace", self.destination_namespace);
        add(&mut upstream, "LocalBindAddress", self.local_bind_address);
        add(&mut upstream, "LocalBindSocketPath", self.local_bind_socket_path);
        add(&mut upstream, "LocalBindSocketMode", self.local_bind_socket_mode);
        Ok(upstream)
    }
}

impl RawPath {
    fn resolve(self) -> Value {
        let mut path = json!({ "ListenerPort": self.listener_port, "Path": self.path, "ParsedFromCheck": false });
        add(&mut path, "LocalPathPort", self.local_path_port);
        add(&mut path, "Protocol", self.protocol);
        path
    }
}

/// Checks the settings that say where a proxy listens for callers. No default could stand in for a wrong one.
fn check_listener(config: &Value) -> Result<(), String> {
    proxy_port(config, "bind_port")?;
    match &config["bind_address"] {
        Value::Null | Value::String(_) => Ok(()),
        other => Err(format!("bind_address must be a text, not {other}")),
    }
}

/// Adds a field that Consul leaves out while it is zero.
fn add<T: Default + PartialEq + Into<Value>>(object: &mut Value, name: &str, value: T) {
    if !is_zero(&value) {
        object[name] = value.into();
    }
}

fn port(name: &str, number: i64) -> Result<i64, String> {
    u16::try_from(number).map(i64::from).map_err(|_| format!("Invalid {name} {number}: use 1 to 65535"))
}

/// Returns the settings in a block `config`. In HCL, a block that is given several times is a list.
fn config(given: Value) -> Result<Option<Map<Value>>, String> {
    let blocks = match given {
        Value::Null => Vec::new(),
        Value::Array(blocks) => blocks,
        block => vec![block],
    };
    let mut all = json!({});
    blocks.into_iter().for_each(|block| merge(&mut all, block));
    match all {
        Value::Object(all) => Ok((!all.is_empty()).then(|| all.into_iter().collect())),
        _ => Err("Invalid config of a proxy or upstream: it must be a map".to_owned()),
    }
}
