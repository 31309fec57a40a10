//! Nodes, services, and the calls of `Catalog` and `Health`.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{HealthCheck, Map, QueryMeta, QueryOptions, QuerySource, is_zero};

mod mesh;

pub use mesh::*;

/// A node of the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    /// UUID; may be empty.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub node: String,
    /// Address; empty when a service was registered before its node.
    pub address: String,
    /// Datacenter.
    pub datacenter: String,
    /// Named addresses: `lan`, `wan`, …
    pub tagged_addresses: Option<Map<String>>,
    /// Metadata.
    pub meta: Option<Map<String>>,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// Fields of later versions by their names, with their values as they came. Agents compare what they have registered
/// with what servers return, and would register a service again and again if something was missing.
pub type LaterFields = Map<Value>;

/// Reads all fields that are left. Those with a zero value are left out, because they mean the same as missing ones.
fn later<'de, D: Deserializer<'de>>(from: D) -> Result<LaterFields, D::Error> {
    let mut fields = LaterFields::deserialize(from)?;
    fields.retain(|_, value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::Bool(true) | Value::Array(_) => true,
    });
    Ok(fields)
}

/// A service on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeService {
    /// Empty for a plain service, or else `connect-proxy`, `mesh-gateway`, …
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: String,
    /// Id, which is unique on the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub service: String,
    /// Tags.
    pub tags: Option<Vec<String>>,
    /// Address of the service. If it is empty, the node's address is used.
    pub address: String,
    /// Named addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tagged_addresses: Option<Map<ServiceAddress>>,
    /// Metadata.
    pub meta: Option<Map<String>>,
    /// Port.
    pub port: i64,
    /// DNS weights. `None` means 1 and 1.
    pub weights: Option<Weights>,
    /// Whether the tags in the catalog take precedence over the agent's tags.
    pub enable_tag_override: bool,
    /// Proxy configuration.
    pub proxy: Proxy,
    /// Settings for the service mesh.
    pub connect: Connect,
    /// Whether the agent created the service from the sidecar definition of another service. Only that agent uses this
    /// field, and Consul's JSON does not have it.
    #[serde(skip_serializing_if = "is_zero")]
    pub locally_registered_as_sidecar: bool,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
    /// Fields of later versions, such as `Ports` and `SocketPath`.
    #[serde(flatten, deserialize_with = "later")]
    pub later: LaterFields,
}

impl NodeService {
    /// Returns the port, or the main one of several named ports. Agents of Consul 2 only send those, and the servers
    /// tell everybody else which port to use.
    pub fn main_port(&self) -> i64 {
        let named = || self.later.get("Ports")?.as_array().filter(|_| self.port == 0);
        let ports = named().into_iter().flatten();
        let main = ports.clone().find(|port| port["Default"] == true).or(ports.clone().next());
        main.and_then(|port| port["Port"].as_i64()).unwrap_or(self.port)
    }

    /// Changes the fields to what Consul's HTTP API shows: tags are never null, and empty tagged addresses are left
    /// out.
    pub fn for_json(&mut self) {
        self.tags.get_or_insert_default();
        self.tagged_addresses.take_if(|map| map.is_empty());
        self.locally_registered_as_sidecar = false;
        self.proxy.for_json();
    }
}

/// An address with a port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceAddress {
    /// Address.
    pub address: String,
    /// Port.
    pub port: i64,
}

/// Weights for DNS SRV records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Weights {
    /// Weight while every check passes.
    pub passing: i64,
    /// Weight while the worst check is a warning.
    pub warning: i64,
}

impl Weights {
    /// The weights that servers use if a registration has none.
    pub const ONE: Weights = Weights { passing: 1, warning: 1 };
}

/// A service together with the fields of its node, but without its checks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceNode {
    /// The node's UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node's name.
    pub node: String,
    /// The node's address.
    pub address: String,
    /// Datacenter.
    pub datacenter: String,
    /// The node's named addresses.
    pub tagged_addresses: Option<Map<String>>,
    /// The node's metadata.
    pub node_meta: Option<Map<String>>,
    /// [`NodeService::kind`]. It is shown even if it is empty.
    pub service_kind: String,
    /// [`NodeService::id`]
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// [`NodeService::service`]
    pub service_name: String,
    /// [`NodeService::tags`]
    pub service_tags: Option<Vec<String>>,
    /// [`NodeService::address`]
    pub service_address: String,
    /// [`NodeService::tagged_addresses`]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_tagged_addresses: Option<Map<ServiceAddress>>,
    /// [`NodeService::weights`]
    pub service_weights: Weights,
    /// [`NodeService::meta`]
    pub service_meta: Option<Map<String>>,
    /// [`NodeService::port`]
    pub service_port: i64,
    /// [`NodeService::enable_tag_override`]
    pub service_enable_tag_override: bool,
    /// [`NodeService::proxy`]
    pub service_proxy: Proxy,
    /// [`NodeService::connect`]
    pub service_connect: Connect,
    /// Raft index of the service's creation.
    pub create_index: u64,
    /// Raft index of the service's last change.
    pub modify_index: u64,
    /// [`NodeService::later`]. Here, the names of these fields begin with `Service`, except for `PeerName`.
    #[serde(flatten, deserialize_with = "later")]
    pub later: LaterFields,
}

impl ServiceNode {
    /// Combines a service with its node.
    pub fn new(node: &Node, service: NodeService) -> Self {
        let named = |name: String| if name == "PeerName" { name } else { format!("Service{name}") };
        ServiceNode {
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            datacenter: node.datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            service_kind: service.kind,
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights.unwrap_or(Weights::ONE),
            service_meta: service.meta,
            service_port: service.port,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: service.proxy,
            service_connect: service.connect,
            create_index: service.create_index,
            modify_index: service.modify_index,
            later: service.later.into_iter().map(|(name, value)| (named(name), value)).collect(),
        }
    }

    /// Changes the fields to what Consul's HTTP API shows; see [`NodeService::for_json`].
    pub fn for_json(&mut self) {
        self.service_tags.get_or_insert_default();
        self.service_meta.get_or_insert_default();
        self.service_proxy.for_json();
        self.service_tagged_addresses.take_if(|map| map.is_empty());
    }
}

/// An instance of a service, with its node and the checks of both.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CheckServiceNode {
    /// Node.
    pub node: Node,
    /// Service.
    pub service: NodeService,
    /// Checks of the node, then of the service.
    pub checks: Option<Vec<HealthCheck>>,
}

/// `Catalog.Register`: registers a node, a service and any number of checks at once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegisterRequest {
    /// Datacenter.
    pub datacenter: String,
    /// [`Node::id`]
    #[serde(rename = "ID")]
    pub id: String,
    /// [`Node::node`]
    pub node: String,
    /// [`Node::address`]
    pub address: String,
    /// [`Node::tagged_addresses`]
    pub tagged_addresses: Option<Map<String>>,
    /// [`Node::meta`]
    pub node_meta: Option<Map<String>>,
    /// Service to register.
    pub service: Option<NodeService>,
    /// Check to register.
    pub check: Option<HealthCheck>,
    /// Checks to register.
    pub checks: Option<Vec<HealthCheck>>,
    /// Whether an existing node stays as it is.
    pub skip_node_update: bool,
    /// Whether it has come through the channel of a board, whose limits the leader then applies. Only Lictor's servers send
    /// this, since 0.3. It is not written to the log.
    #[serde(skip_serializing_if = "is_zero")]
    pub from_board: bool,
    /// The place of this write among those of its agent. Only Lictor's agents on machines send it, since 0.5. It is not written to
    /// the log.
    #[serde(skip_serializing)]
    pub sequence: u64,
    /// Secret of the ACL token.
    pub token: String,
}

/// `Catalog.Deregister`: removes a service and its checks, or a check, or a node and everything on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeregisterRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Node name.
    pub node: String,
    /// Service to remove.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Check to remove.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Why the service is removed. Only Lictor's agents say that, since 0.4.
    #[serde(skip_serializing_if = "is_zero")]
    pub reason: RemovalReason,
    /// [`RegisterRequest::sequence`]
    #[serde(skip_serializing)]
    pub sequence: u64,
    /// Secret of the ACL token.
    pub token: String,
}

/// Why a service is deregistered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RemovalReason {
    /// A user or a program has asked its agent for that.
    Requested,
    /// `deregister_critical_service_after` has passed.
    Critical,
    /// The caller does not say.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A read about one service: `Catalog.ServiceNodes`, `Health.ServiceNodes`, `Health.ServiceChecks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Only nodes with all of this metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_meta_filters: Option<Map<String>>,
    /// Service name. The case does not matter.
    pub service_name: String,
    /// A single tag, from old agents.
    #[serde(skip_serializing_if = "is_zero")]
    pub service_tag: String,
    /// Tags that an instance must have. The case does not matter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_tags: Option<Vec<String>>,
    /// Only instances with this address.
    #[serde(skip_serializing_if = "is_zero")]
    pub service_address: String,
    /// Whether to filter by tags.
    pub tag_filter: bool,
    /// Only instances that can be reached with the mesh's TLS.
    #[serde(skip_serializing_if = "is_zero")]
    pub connect: bool,
    /// Only services that an ingress gateway serves.
    #[serde(skip_serializing_if = "is_zero")]
    pub ingress: bool,
    /// For DNS: an instance has no tags and no metadata, and a single check with nothing but the worst status. Servers before
    /// 0.3 and Consul's ignore this, and send everything.
    #[serde(skip_serializing_if = "is_zero")]
    pub brief: bool,
    /// For DNS: only instances at this site. Servers before 0.3 and Consul's ignore this.
    #[serde(skip_serializing_if = "is_zero")]
    pub site: String,
    /// Where the request comes from.
    #[serde(skip_serializing_if = "is_zero")]
    pub source: QuerySource,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `Health.ChecksInState`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ChecksInStateRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Only nodes with all of this metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_meta_filters: Option<Map<String>>,
    /// `any`, `passing`, `warning` or `critical`.
    pub state: String,
    /// Where the request comes from.
    #[serde(skip_serializing_if = "is_zero")]
    pub source: QuerySource,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// Declares types of replies. Each has one result and the flattened [`QueryMeta`].
macro_rules! replies {
    ($($(#[$doc:meta])* $name:ident { $field:ident: $type:ty })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub struct $name {
            /// The result. It is `None` where Consul sends nil.
            pub $field: $type,
            /// Index and freshness.
            #[serde(flatten)]
            pub meta: QueryMeta,
        }
    )*};
}
pub(super) use replies;

replies! {
    /// `Catalog.ListNodes`
    NodesReply { nodes: Option<Vec<Node>> }
    /// `Catalog.ListServices`: tags by service name.
    ServicesReply { services: Option<Map<Option<Vec<String>>>> }
    /// `Catalog.ServiceList`
    ServiceListReply { services: Option<Vec<ServiceName>> }
    /// `Catalog.ServiceNodes`
    ServiceNodesReply { service_nodes: Option<Vec<ServiceNode>> }
    /// `Catalog.NodeServices`. The result is `None` if the node is unknown.
    NodeServicesReply { node_services: Option<NodeServices> }
    /// `Catalog.NodeServiceList`
    NodeServiceListReply { node_services: NodeServiceList }
    /// `Health.NodeChecks`, `Health.ServiceChecks`, `Health.ChecksInState`
    HealthChecksReply { health_checks: Option<Vec<HealthCheck>> }
    /// `Health.ServiceNodes`, `Internal.ServiceDump`
    CheckServiceNodesReply { nodes: Option<Vec<CheckServiceNode>> }
}

/// A service's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceName {
    /// Name.
    pub name: String,
}

/// A node and its services by id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeServices {
    /// Node.
    pub node: Option<Node>,
    /// Services by id.
    pub services: Option<Map<NodeService>>,
}

/// A node and its services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeServiceList {
    /// The node, or `None` if it is unknown.
    pub node: Option<Node>,
    /// Services.
    pub services: Option<Vec<NodeService>>,
}
