//! `DiscoveryChain.Get`: how a call of a service in the mesh finds its instances.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{QueryMeta, QueryOptions};

/// The request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiscoveryChainRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The name of the service.
    pub name: String,
    /// The datacenter of the caller. Empty means that of the servers.
    pub evaluate_in_datacenter: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiscoveryChainReply {
    /// The chain in Consul's form. Its durations are numbers of nanoseconds.
    pub chain: Value,
    /// Metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}
