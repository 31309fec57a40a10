//! Requests of agents for the web UI, keyrings and user events.

use serde::{Deserialize, Serialize};

use super::{
    ByteString, HealthCheck, Map, Node, NodeService, NodeServices, QueryOptions, QuerySource, catalog::replies,
    common::QueryMeta, is_zero,
};

/// A node and everything on it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeInfo {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub node: String,
    /// Address.
    pub address: String,
    /// Named addresses.
    pub tagged_addresses: Option<Map<String>>,
    /// Metadata.
    pub meta: Option<Map<String>>,
    /// Services.
    pub services: Option<Vec<NodeService>>,
    /// Checks.
    pub checks: Option<Vec<HealthCheck>>,
}

/// The result has no checks.
impl From<NodeServices> for NodeInfo {
    fn from(found: NodeServices) -> Self {
        let Node { id, node, address, tagged_addresses, meta, .. } = found.node.unwrap_or_default();
        let services = found.services.map(|services| services.into_values().collect());
        NodeInfo { id, node, address, tagged_addresses, meta, services, checks: None }
    }
}

replies! {
    /// `Internal.NodeInfo`, `Internal.NodeDump`
    NodeDumpReply { dump: Option<Vec<NodeInfo>> }
}

/// `Internal.ServiceDump`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceDumpRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Only services of this kind, if `use_service_kind` is set.
    pub service_kind: String,
    /// Whether to filter by kind.
    pub use_service_kind: bool,
    /// Where the request comes from.
    #[serde(skip_serializing_if = "is_zero")]
    pub source: QuerySource,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `Internal.KeyringOperation`. The first server forwards it to all datacenters.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyringRequest {
    /// `list`, `install`, `use` or `remove`.
    pub operation: String,
    /// The key in base64. It is empty for `list`.
    pub key: String,
    /// Datacenter of the caller.
    pub datacenter: String,
    /// Whether another server has forwarded the request. That server handles the WAN pool and the other datacenters.
    pub forwarded: bool,
    /// Number of members that relay each answer, from 0 to 5.
    pub relay_factor: u8,
    /// Whether to ask only the LAN pool. This is meant for `list`.
    pub local_only: bool,
    /// Options of the request. Only the token is used.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// Leaves out the key.
impl std::fmt::Debug for KeyringRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let KeyringRequest { operation, forwarded, local_only, .. } = self;
        write!(f, "KeyringRequest {{ {operation}, forwarded: {forwarded}, local_only: {local_only} }}")
    }
}

/// The answers of all members of one gossip pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyringResponse {
    /// Whether this is the WAN pool.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// Datacenter of the pool. For the WAN pool, it is the datacenter of the server that asked.
    pub datacenter: String,
    /// Network segment of the pool.
    pub segment: String,
    /// Error messages by member.
    #[serde(skip_serializing_if = "is_zero")]
    pub messages: Option<Map<String>>,
    /// Number of members that have each key, by key in base64.
    pub keys: Option<Map<u64>>,
    /// Number of members that encrypt with each key, by key in base64.
    pub primary_keys: Option<Map<u64>>,
    /// Number of members that were asked.
    pub num_nodes: u64,
    /// Says how many members failed. It is empty if none did.
    #[serde(skip_serializing_if = "is_zero")]
    pub error: String,
}

replies! {
    /// `Internal.KeyringOperation`
    KeyringReply { responses: Option<Vec<KeyringResponse>> }
}

/// `Internal.EventFire`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EventFireRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Event name.
    pub name: String,
    /// The whole user event, as the agent created it.
    pub payload: Option<ByteString>,
    /// Options of the request. Only the token is used.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `Internal.EventFire`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventFireReply {
    /// Freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}
