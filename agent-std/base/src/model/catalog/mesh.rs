//! The parts of a service that are for the service mesh, and Consul's rules for them. Agents and servers apply the same
//! rules, so that an agent accepts no service that the catalog refuses.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{LaterFields, Map, NodeService, is_zero, later};
use crate::config_entry::MAX_DEPTH;

/// The [kind](NodeService::kind) of a proxy that accepts connections for another service.
pub const CONNECT_PROXY: &str = "connect-proxy";
/// The [kinds](NodeService::kind) of gateways.
pub const GATEWAY_KINDS: [&str; 3] = ["mesh-gateway", "terminating-gateway", "ingress-gateway"];

/// Proxy configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Proxy {
    /// Name of the service behind the proxy.
    #[serde(skip_serializing_if = "is_zero")]
    pub destination_service_name: String,
    /// Id of the instance behind the proxy.
    #[serde(skip_serializing_if = "is_zero", rename = "DestinationServiceID")]
    pub destination_service_id: String,
    /// Address at which that instance listens.
    #[serde(skip_serializing_if = "is_zero")]
    pub local_service_address: String,
    /// Port at which that instance listens.
    #[serde(skip_serializing_if = "is_zero")]
    pub local_service_port: i64,
    /// The proxy's own settings, in any form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Map<Value>>,
    /// Services that are called through the proxy, in any form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstreams: Option<Vec<Value>>,
    /// Mesh gateway mode.
    pub mesh_gateway: MeshGateway,
    /// Paths that can be reached without the mesh.
    pub expose: Expose,
    /// Fields of later versions.
    #[serde(flatten, deserialize_with = "later")]
    pub later: LaterFields,
}

impl Proxy {
    /// Leaves out the empty fields of upstreams that Consul's agents and servers send, but its HTTP API does not show.
    pub(super) fn for_json(&mut self) {
        for upstream in self.upstreams.iter_mut().flatten().filter_map(Value::as_object_mut) {
            upstream.retain(|key, value| matches!(key.as_str(), "Datacenter" | "Config") || !is_empty(value));
            if let Some(Value::Object(gateway)) = upstream.get_mut("MeshGateway") {
                gateway.retain(|_, value| !is_empty(value));
            }
        }
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_str() == Some("")
}

#[cfg(any(test, feature = "testing"))]
impl Proxy {
    /// Returns a configuration with this many nested containers, at least two.
    pub fn nested(levels: u32) -> Self {
        let inner = (2..levels).fold(serde_json::json!([]), |inner, _| serde_json::json!([inner]));
        Proxy { config: Some([("a".to_owned(), inner)].into()), ..Proxy::default() }
    }
}

/// Mesh gateway mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MeshGateway {
    /// Mode.
    #[serde(skip_serializing_if = "is_zero")]
    pub mode: String,
}

/// Paths that can be reached without the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Expose {
    /// Whether the paths of the service's checks are exposed.
    #[serde(skip_serializing_if = "is_zero")]
    pub checks: bool,
    /// Exposed paths, in any form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paths: Option<Vec<Value>>,
}

/// Settings of a service for the service mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Connect {
    /// Whether the service supports the mesh's TLS itself.
    #[serde(skip_serializing_if = "is_zero")]
    pub native: bool,
    /// Definition of a sidecar, in any form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecar_service: Option<Value>,
    /// Fields of later versions.
    #[serde(flatten, deserialize_with = "later")]
    pub later: LaterFields,
}

impl NodeService {
    /// Returns the name of the service for which this one is a proxy. Whoever registers the proxy gets that service's
    /// connections, and so needs the right to write it.
    pub fn destination(&self) -> Option<&str> {
        (self.kind == CONNECT_PROXY).then_some(&self.proxy.destination_service_name)
    }

    /// Checks the fields that may contain any JSON.
    ///
    /// # Errors
    /// Names the first field that has more than [`MAX_DEPTH`] levels.
    pub fn check_depth(&self) -> Result<(), String> {
        let Proxy { config, upstreams, expose, .. } = &self.proxy;
        levels("Proxy.Config", config.iter().flat_map(|config| config.values()))?;
        levels("Proxy.Upstreams", upstreams.iter().flatten())?;
        levels("Proxy.Expose.Paths", expose.paths.iter().flatten())?;
        levels("Connect", &self.connect.sidecar_service)?;
        let later = [&self.later, &self.proxy.later, &self.connect.later];
        later.into_iter().flatten().try_for_each(|(name, value)| levels(name, [value]))
    }

    /// Checks a proxy, a gateway, or the definition of a sidecar.
    ///
    /// # Errors
    /// Consul's list of all problems, with a line for each.
    pub fn check_mesh(&self) -> Result<(), String> {
        let mut found = Vec::new();
        if self.kind == CONNECT_PROXY {
            self.check_proxy(&mut found);
        } else if GATEWAY_KINDS.contains(&self.kind.as_str()) {
            self.check_gateway(&mut found);
        }
        if let Some(sidecar) = &self.connect.sidecar_service {
            if !text(sidecar, "ID").is_empty() {
                found.push("A SidecarService cannot specify an ID as this is managed by the agent".to_owned());
            }
            if !field(field(sidecar, "Connect"), "SidecarService").is_null() {
                found.push("A SidecarService cannot have a nested SidecarService".to_owned());
            }
        }
        match found.len() {
            0 => Ok(()),
            1 => Err(format!("1 error occurred:\n\t* {}\n\n", found[0])),
            count => Err(format!("{count} errors occurred:\n\t* {}\n\n", found.join("\n\t* "))),
        }
    }

    fn check_proxy(&self, found: &mut Vec<String>) {
        let is_named = |key: &String| is_spelling(key, "DestinationServiceName");
        if self.proxy.destination_service_name.is_empty() && !self.proxy.later.keys().any(is_named) {
            found.push("Proxy.DestinationServiceName must be non-empty for Connect proxy services".to_owned());
        }
        // Later versions have other places to listen at.
        if self.main_port() == 0 && !self.later.contains_key("SocketPath") {
            found.push("Port must be set for a Connect proxy".to_owned());
        }
        if self.connect.native {
            found.push("A Proxy cannot also be Connect Native, only typical services".to_owned());
        }
        check_upstreams(&self.proxy, found);
        check_paths(self.proxy.expose.paths.as_deref().unwrap_or_default(), found);
    }

    fn check_gateway(&self, found: &mut Vec<String>) {
        let NodeService { kind, proxy, .. } = self;
        if self.main_port() == 0 && kind != "ingress-gateway" {
            found.push(format!("Port must be non-zero for a {kind}"));
        }
        if self.connect.sidecar_service.is_some() {
            found.push(format!("A {kind} cannot have a sidecar service defined"));
        }
        for (name, is_given) in [
            ("DestinationServiceName", !proxy.destination_service_name.is_empty()),
            ("DestinationServiceID", !proxy.destination_service_id.is_empty()),
            ("LocalServiceAddress", !proxy.local_service_address.is_empty()),
            ("LocalServicePort", proxy.local_service_port != 0),
            ("Upstreams", proxy.upstreams.as_ref().is_some_and(|upstreams| !upstreams.is_empty())),
        ] {
            found.extend(is_given.then(|| format!("The Proxy.{name} configuration is invalid for a {kind}")));
        }
    }
}

fn check_upstreams(proxy: &Proxy, found: &mut Vec<String>) {
    let (mut destinations, mut listeners) = (BTreeSet::new(), BTreeSet::new());
    for upstream in proxy.upstreams.iter().flatten() {
        let of = |name| text(upstream, name);
        let kind = Some(of("DestinationType")).filter(|kind| !kind.is_empty()).unwrap_or("service");
        let (name, namespace, datacenter) = (of("DestinationName"), of("DestinationNamespace"), of("Datacenter"));
        let port = field(upstream, "LocalBindPort").as_i64().unwrap_or(0);
        let listener = match of("LocalBindAddress") {
            "" => format!("127.0.0.1:{port}"),
            address if address.contains(':') => format!("[{address}]:{port}"),
            address => format!("{address}:{port}"),
        };
        // Agents of later versions send fields that Consul 1.8 does not have. They need no port for a socket or a
        // transparent proxy, and can name the same service of several peers.
        let needs_port =
            of("LocalBindSocketPath").is_empty() && proxy.later.get("Mode").is_none_or(|mode| mode == "direct");
        let elsewhere = (of("DestinationPeer"), of("DestinationPartition"));
        found.push(if !matches!(kind, "service" | "prepared_query") {
            format!("unknown upstream destination type: {kind:?}")
        } else if name.is_empty() {
            "upstream destination name cannot be empty".to_owned()
        } else if port == 0 && needs_port {
            "upstream local bind port cannot be zero".to_owned()
        } else if !destinations.insert((kind, name, namespace, datacenter, elsewhere)) {
            let which = format!("type={kind:?}, name={name:?}, namespace={namespace:?}, datacenter={datacenter:?}");
            format!("upstreams cannot contain duplicates of [{which}]")
        } else if port != 0 && !listeners.insert(listener.clone()) {
            format!(
                "upstreams cannot contain duplicates by local bind address and port; {listener:?} is specified twice"
            )
        } else {
            continue;
        });
    }
}

fn check_paths(paths: &[Value], found: &mut Vec<String>) {
    let (mut known, mut ports) = (BTreeSet::new(), BTreeSet::new());
    for exposed in paths {
        let (path, port) = (text(exposed, "Path"), field(exposed, "ListenerPort").as_i64().unwrap_or(0));
        if path.is_empty() {
            found.push("expose.paths: empty path exposed".to_owned());
        }
        if !known.insert(path) {
            found.push("expose.paths: duplicate paths exposed".to_owned());
        }
        if !ports.insert(port) {
            found.push("expose.paths: duplicate listener ports exposed".to_owned());
        }
        if !(1..=65_535).contains(&port) {
            found.push(format!("expose.paths: invalid listener port: {port}"));
        }
        let protocol = text(exposed, "Protocol").to_lowercase();
        if !matches!(protocol.as_str(), "" | "http" | "http2") {
            found.push(format!("protocol '{protocol}' not supported for path: {path}, must be in: [http http2]"));
        }
    }
}

/// Returns a field of an object, or null. These objects are stored as their sender has spelled them.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let found = object.as_object().and_then(|fields| fields.iter().find(|(key, _)| is_spelling(key, name)));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    field(object, name).as_str().unwrap_or_default()
}

/// Whether `key` is `name`, apart from case and underscores.
fn is_spelling(key: &str, name: &str) -> bool {
    let letters = key.bytes().filter(|&byte| byte != b'_').map(|byte| byte.to_ascii_lowercase());
    letters.eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// Checks the nesting depth of a field that may contain any JSON. `values` are the parts of the field. Answers and
/// snapshots add levels of their own, and their readers have a limit.
fn levels<'a>(what: &str, values: impl IntoIterator<Item = &'a Value>) -> Result<(), String> {
    fn fits(value: &Value, levels: u32) -> bool {
        let Some(below) = levels.checked_sub(1) else { return false };
        match value {
            Value::Array(items) => items.iter().all(|item| fits(item, below)),
            Value::Object(map) => map.values().all(|inner| fits(inner, below)),
            _ => true,
        }
    }
    match values.into_iter().all(|value| fits(value, MAX_DEPTH - 1)) {
        true => Ok(()),
        false => Err(format!("{what} has more than {MAX_DEPTH} levels: use fewer")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_upstream_from_a_consul_agent_is_shown_as_consul_shows_it() {
        let sent = json!({
            "Config": null, "Datacenter": "", "DestinationName": "db", "DestinationNamespace": "", "IngressHosts": null,
            "DestinationType": "service", "LocalBindAddress": "", "LocalBindPort": 9191, "MeshGateway": {"Mode": ""},
        });
        let proxy = Proxy { upstreams: Some(vec![sent]), ..Proxy::default() };
        let mut service = NodeService { proxy, ..NodeService::default() };
        service.for_json();
        let shown = json!({
            "DestinationType": "service", "DestinationName": "db", "Datacenter": "", "LocalBindPort": 9191,
            "Config": null, "MeshGateway": {},
        });
        assert_eq!(service.proxy.upstreams, Some(vec![shown]));
    }
}
