//! Service definitions.

use std::{collections::BTreeMap, net::IpAddr};

use agent_base::model::{NodeService, is_empty_value, is_zero};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    Check, Mesh, RawCheck,
    mesh::{RawConnect, RawProxy, warning_of_kind},
};
use crate::{
    meta,
    secret::{self, Secret},
};

/// A checked service definition. Its serialized form is only for this agent's own files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Unique on this agent. Defaults to the name.
    pub id: String,
    /// Service name.
    pub name: String,
    /// Tags.
    pub tags: Vec<String>,
    /// Address of the service. If it is empty, the node's address is used.
    pub address: String,
    /// Port. It is 0 if the service has none.
    pub port: u16,
    /// Metadata.
    pub meta: BTreeMap<String, String>,
    /// Named addresses.
    pub tagged_addresses: BTreeMap<String, (String, u16)>,
    /// DNS weights while passing and while warning.
    pub weights: (u16, u16),
    /// Whether tags that are changed in the catalog replace those of this definition.
    pub enable_tag_override: bool,
    /// Token for this registration. If it is empty, the agent's token is used.
    #[serde(serialize_with = "secret::write")]
    pub token: Secret,
    /// The checks of the service, with their ids and names filled in.
    pub checks: Vec<Check>,
    /// Its part in the service mesh.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub mesh: Mesh,
    /// The sidecar that is registered together with the service. It is stored as a service of its own.
    #[serde(skip)]
    pub sidecar: Option<Box<Service>>,
}

impl Service {
    /// Returns a service without checks, whose ID is its name.
    pub fn plain(name: &str, address: String, port: u16) -> Self {
        Service {
            id: name.to_owned(),
            name: name.to_owned(),
            tags: Vec::new(),
            address,
            port,
            meta: BTreeMap::new(),
            tagged_addresses: BTreeMap::new(),
            weights: (1, 1),
            enable_tag_override: false,
            token: Secret::default(),
            checks: Vec::new(),
            mesh: Mesh::default(),
            sidecar: None,
        }
    }
}

/// A service definition as it was written, unchecked.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RawService {
    pub(super) id: Option<String>,
    pub(super) name: Option<String>,
    pub(super) tags: Option<Vec<String>>,
    pub(super) address: Option<String>,
    port: Option<i64>,
    pub(super) meta: Option<BTreeMap<String, String>>,
    tagged_addresses: Option<BTreeMap<String, RawAddress>>,
    weights: Option<RawWeights>,
    enable_tag_override: Option<bool>,
    token: Secret,
    pub(super) kind: Option<String>,
    check: Option<RawCheck>,
    checks: Option<Vec<RawCheck>>,
    ports: Option<Vec<RawPort>>,
    socket_path: Option<String>,
    locality: Option<Value>,
    ai: Option<Value>,
    pub(super) proxy: RawProxy,
    connect: RawConnect,
}

/// One of several named ports.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RawPort {
    name: Option<String>,
    port: i64,
    default: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RawAddress {
    address: String,
    port: i64,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
struct RawWeights {
    passing: Option<i64>,
    warning: Option<i64>,
}

impl RawService {
    /// Warnings for the owner of the service, about settings that Lictor accepts but ignores.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.warnings_of_any_kind();
        if self.kind.as_deref().unwrap_or_default().is_empty() && self.proxy.has_routes() {
            warnings.push("proxy has no effect here: it belongs inside connect { sidecar_service {…} }".to_owned());
        }
        warnings
    }

    /// Refuses upstreams that [`RawService::resolve`] would leave out.
    ///
    /// # Errors
    /// The first of them, with the field that is not supported.
    pub fn check_upstreams(&self) -> Result<(), String> {
        self.proxy.check_upstreams()?;
        self.connect.sidecar_service.as_ref().map_or(Ok(()), |sidecar| sidecar.check_upstreams())
    }

    /// The warnings that also apply to a sidecar, which need not say its kind.
    fn warnings_of_any_kind(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.socket_path.as_ref().is_some_and(|path| !path.is_empty()) {
            warnings
                .push("socket_path has no effect in lictor: others find the service by address and port".to_owned());
        }
        for (name, given) in [("locality", &self.locality), ("ai", &self.ai)] {
            if is_said(given) {
                warnings.push(format!("{name} has no effect in lictor"));
            }
        }
        let others = self.ports.iter().flatten().filter(|port| Some(port.port) != self.default_port());
        let others: Vec<String> =
            others.map(|port| format!("{} {}", port.name.as_deref().unwrap_or_default(), port.port)).collect();
        if !others.is_empty() {
            warnings.push(format!("lictor gives a service one port: {} cannot be found over DNS", others.join(", ")));
        }
        let checks = self.check.iter().chain(self.checks.iter().flatten());
        warnings.extend(checks.flat_map(RawCheck::warnings));
        warnings.extend(warning_of_kind(self.kind.as_deref().unwrap_or_default()));
        warnings.extend(self.proxy.warnings());
        let of_sidecar = self.connect.sidecar_service.iter().flat_map(|sidecar| sidecar.warnings_of_any_kind());
        warnings.extend(of_sidecar.map(|warning| format!("sidecar_service: {warning}")));
        warnings
    }

    /// `port`, or else the default port of `ports`: the one marked `default`, or the first.
    fn default_port(&self) -> Option<i64> {
        let ports = self.ports.as_deref().unwrap_or_default();
        let marked = ports.iter().find(|port| port.default.unwrap_or(false)).or(ports.first());
        self.port.filter(|&port| port != 0).or(marked.map(|port| port.port))
    }

    /// Checks the definition and fills in defaults.
    ///
    /// # Errors
    /// Returns Consul's message for the first problem (http.md §5, "Register errors").
    pub fn resolve(self) -> Result<Service, String> {
        self.resolve_as(false)
    }

    /// Like [`RawService::resolve`]. A sidecar needs no port, because the agent chooses one.
    pub(super) fn resolve_as(self, is_sidecar: bool) -> Result<Service, String> {
        let given = self.default_port().unwrap_or(0);
        let name = self.name.unwrap_or_default();
        if name.is_empty() {
            return Err("Missing service name".to_owned());
        }
        let id = self.id.filter(|id| !id.is_empty()).unwrap_or_else(|| name.clone());
        let address = self.address.unwrap_or_default();
        if matches!(address.as_str(), "0.0.0.0" | "::" | "[::]") {
            return Err("Invalid service address".to_owned());
        }
        let meta = self.meta.unwrap_or_default();
        meta::check(&meta).map_err(|why| format!("Invalid Service Meta: {why}"))?;
        let mut tagged_addresses = BTreeMap::new();
        for (tag, raw) in self.tagged_addresses.unwrap_or_default() {
            let port = port(raw.port).ok_or_else(|| format!("Invalid tagged address {tag:?}: port {}", raw.port))?;
            tagged_addresses.insert(tag, (raw.address, port));
        }
        let port = port(given).ok_or_else(|| format!("Invalid service port {given}: use 0 to 65535"))?;
        let tags = match address.parse() {
            Ok(IpAddr::V4(_)) => &["lan_ipv4", "wan_ipv4"][..],
            Ok(IpAddr::V6(_)) => &["lan_ipv6", "wan_ipv6"],
            Err(_) => &[],
        };
        for tag in tags {
            tagged_addresses.entry((*tag).to_owned()).or_insert_with(|| (address.clone(), port));
        }
        let mut checks: Vec<RawCheck> = self.check.into_iter().filter(|check| !check.is_empty()).collect();
        checks.extend(self.checks.unwrap_or_default());
        let several = checks.len() > 1;
        let checks: Result<Vec<Check>, String> = checks
            .into_iter()
            .enumerate()
            .map(|(index, raw)| {
                let suffix = if several { format!(":{}", index + 1) } else { String::new() };
                let default_id = format!("service:{id}{suffix}");
                let mut check = raw.resolve(Some(&default_id), Some(&format!("Service '{name}' check")))?;
                (check.service_id, check.is_separate) = (id.clone(), false);
                Ok(check)
            })
            .collect();
        let weights = self.weights.map_or(Ok((1, 1)), weights)?;
        let mut mesh =
            Mesh { kind: self.kind.unwrap_or_default(), proxy: self.proxy.resolve()?, is_sidecar, ..Mesh::default() };
        mesh.connect.native = self.connect.native;
        let named = |it: &RawPort| json!({"Name": it.name.clone().unwrap_or_default(), "Port": it.port, "Default": it.default == Some(true)});
        let said = |value: Value| if is_empty_value("", &value) { Value::Null } else { value };
        let place = |name| self.locality.as_ref().and_then(|locality| locality[name].as_str()).unwrap_or_default();
        mesh.ports = said(self.ports.iter().flatten().map(named).collect());
        mesh.locality = said(json!({"Region": place("region"), "Zone": place("zone")}));
        (mesh.socket_path, mesh.ai) = (said(self.socket_path.into()), said(self.ai.into()));
        check_mesh(&mesh, port, self.connect.sidecar_service.as_deref())?;
        let mut service = Service {
            checks: checks?,
            id,
            name,
            tags: self.tags.unwrap_or_default(),
            address,
            port,
            meta,
            tagged_addresses,
            weights,
            enable_tag_override: self.enable_tag_override.unwrap_or(false),
            token: self.token,
            mesh,
            sidecar: None,
        };
        if let Some(raw) = self.connect.sidecar_service {
            let sidecar = raw.resolve_sidecar(&service).map_err(|why| format!("Invalid SidecarService: {why}"))?;
            service.sidecar = Some(Box::new(sidecar));
        }
        Ok(service)
    }
}

/// Applies the rules that the catalog has for proxies, gateways and the definitions of sidecars.
fn check_mesh(mesh: &Mesh, port: u16, sidecar: Option<&RawService>) -> Result<(), String> {
    let port = port.max(mesh.is_sidecar.into());
    let mut service = NodeService { port: port.into(), ..mesh.clone().into_service() };
    service.connect.sidecar_service = sidecar.map(|sidecar| {
        let nested = sidecar.connect.sidecar_service.as_ref().map(|_| json!({}));
        json!({ "ID": sidecar.id, "Connect": { "SidecarService": nested } })
    });
    service.check_depth()?;
    service.check_mesh()
}

/// Whether a block has anything in it.
fn is_said(block: &Option<Value>) -> bool {
    block.as_ref().and_then(Value::as_object).is_some_and(|block: &Map<_, _>| !block.is_empty())
}

fn port(number: i64) -> Option<u16> {
    u16::try_from(number).ok()
}

/// Checks the weights: passing at least 1, warning at least 0, and both within the 16 bits of DNS.
fn weights(raw: RawWeights) -> Result<(u16, u16), String> {
    let (passing, warning) = (raw.passing.unwrap_or(0), raw.warning.unwrap_or(0));
    if passing < 1 {
        return Err("Invalid Weights: Passing must be greater than 0".to_owned());
    }
    if warning < 0 {
        return Err("Invalid Weights: Warning must be greater or equal than 0".to_owned());
    }
    match (u16::try_from(passing), u16::try_from(warning)) {
        (Ok(passing), Ok(warning)) => Ok((passing, warning)),
        _ => Err("Invalid Weights: DNS Weight must be between 0 and 65535".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str) -> Result<Service, String> {
        serde_json::from_str::<RawService>(text).unwrap().resolve()
    }

    #[test]
    fn defaults() {
        let service = resolve(r#"{"name":"web","checks":[{"ttl":"5s"},{"tcp":"x:1","interval":"1s"}]}"#).unwrap();
        assert_eq!((service.id.as_str(), service.weights, service.port), ("web", (1, 1), 0));
        let ids: Vec<&str> = service.checks.iter().map(|check| check.id.as_str()).collect();
        assert_eq!(ids, ["service:web:1", "service:web:2"]);
        assert_eq!(service.checks[0].name, "Service 'web' check");
        assert!(service.checks.iter().all(|check| check.service_id == "web"));
        let one = resolve(r#"{"name":"web","id":"w1","check":{"ttl":"5s"}}"#).unwrap();
        assert_eq!(one.checks[0].id, "service:w1");
        // Templates produce such empty checks.
        for empty in [r#"{"name":"web","check":{}}"#, r#"{"name":"web","check":{"http":"","interval":""}}"#] {
            assert!(resolve(empty).unwrap().checks.is_empty(), "{empty}");
        }
    }

    #[test]
    fn unsupported_settings_cause_warnings() {
        let raw = |text: &str| serde_json::from_str::<RawService>(text).unwrap();
        let ports = r#"{"name":"a","ports":[{"name":"admin","port":1},{"name":"http","port":80,"default":true}]}"#;
        assert_eq!(raw(ports).warnings(), ["lictor gives a service one port: admin 1 cannot be found over DNS"]);
        assert_eq!(raw(ports).resolve().unwrap().port, 80);
        let one = raw(r#"{"name":"a","ports":[{"name":"http","port":80}],"checks":[{"ttl":"1s"}]}"#);
        assert!(one.warnings().is_empty());
        assert_eq!(one.resolve().unwrap().port, 80);
        let check = r#"{"ttl":"1s","failures_before_warning":3,"failures_before_critical":2}"#;
        assert_eq!(raw(&format!(r#"{{"name":"a","socket_path":"/x","check":{check}}}"#)).warnings().len(), 2);
    }

    #[test]
    fn refusals() {
        for (text, why) in [
            ("{}", "Missing service name"),
            (r#"{"name":"a","address":"0.0.0.0"}"#, "Invalid service address"),
            (r#"{"name":"a","meta":{"consul-x":"1"}}"#, {
                "Invalid Service Meta: Couldn't load metadata pair ('consul-x', '1'): Key prefix 'consul-' is reserved for internal use"
            }),
            (r#"{"name":"a","weights":{"passing":0}}"#, "Invalid Weights: Passing must be greater than 0"),
            (r#"{"name":"a","weights":{"passing":70000}}"#, "Invalid Weights: DNS Weight must be between 0 and 65535"),
            (r#"{"name":"a","check":{"name":"up"}}"#, "Invalid check: TTL must be > 0 for TTL checks"),
            (r#"{"name":"a","checks":[{}]}"#, "Invalid check: TTL must be > 0 for TTL checks"),
            (r#"{"name":"a","port":-1}"#, "Invalid service port -1: use 0 to 65535"),
        ] {
            assert_eq!(resolve(text), Err(why.to_owned()));
        }
    }
}
