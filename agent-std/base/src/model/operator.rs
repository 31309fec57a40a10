//! Requests of operators about the servers themselves.

use serde::{Deserialize, Serialize, Serializer};

use super::{GoTime, Nanos, QueryMeta};

/// Configuration of autopilot, with which the leader manages the servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AutopilotConfig {
    /// Whether failed servers are removed from the raft configuration. This happens when the other servers can continue
    /// without them, or when new servers can replace them.
    #[serde(serialize_with = "always")]
    pub cleanup_dead_servers: bool,
    /// A server is unhealthy if it has not heard from the leader for longer than this.
    #[serde(serialize_with = "always")]
    pub last_contact_threshold: Nanos,
    /// A server is unhealthy if its log is more than this many entries behind.
    #[serde(serialize_with = "always")]
    pub max_trailing_logs: u64,
    /// Minimum number of voters. Failed servers are not removed if fewer would remain.
    pub min_quorum: u64,
    /// A server must be healthy for this long before it may vote.
    #[serde(serialize_with = "always")]
    pub server_stabilization_time: Nanos,
    /// Only used by Consul Enterprise; empty.
    pub redundancy_zone_tag: String,
    /// Only used by Consul Enterprise; false.
    pub disable_upgrade_migration: bool,
    /// Only used by Consul Enterprise; empty.
    pub upgrade_version_tag: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// Writes a field even if it is zero. A missing field would get its default instead, which is not zero here (see
/// [`crate::msgpack::append_sparse`]).
fn always<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_some(value)
}

impl Default for AutopilotConfig {
    /// Consul's defaults.
    fn default() -> Self {
        AutopilotConfig {
            cleanup_dead_servers: true,
            last_contact_threshold: Nanos(200_000_000),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Nanos(10_000_000_000),
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

/// `Operator.AutopilotSetConfiguration`. The reply is a bool that only has a meaning with `cas`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AutopilotRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The new configuration.
    pub config: AutopilotConfig,
    /// Whether to store it only if the current configuration still has the index `config.modify_index`.
    #[serde(rename = "CAS")]
    pub cas: bool,
    /// Secret of the ACL token.
    pub token: String,
}

/// A server in the raft configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftServer {
    /// Node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name, or `(unknown)` if gossip does not know the server.
    pub node: String,
    /// RPC address.
    pub address: String,
    /// Whether the server leads.
    pub leader: bool,
    /// Raft protocol version, as text.
    pub protocol_version: String,
    /// Whether the server votes.
    pub voter: bool,
}

/// `Operator.RaftGetConfiguration`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftConfigurationReply {
    /// All servers.
    pub servers: Option<Vec<RaftServer>>,
    /// Raft index of the log entry with this configuration.
    pub index: u64,
    /// The index at which a snapshot was last restored, if one was. Only Lictor 0.3 and later sends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_index: Option<u64>,
}

/// `Operator.RaftRemovePeerByAddress` and `Operator.RaftRemovePeerByID`. Only one of the two fields is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftRemovePeerRequest {
    /// Datacenter.
    pub datacenter: String,
    /// RPC address of the server.
    pub address: String,
    /// Node id of the server.
    #[serde(rename = "ID")]
    pub id: String,
    /// Secret of the ACL token.
    pub token: String,
}

/// The first value on a connection for snapshots. For a restore, the client sends the archive after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SnapshotRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Secret of the ACL token.
    pub token: String,
    /// Whether any server may save its state, and not only the leader.
    pub allow_stale: bool,
    /// [`SnapshotRequest::SAVE`] or [`SnapshotRequest::RESTORE`].
    pub op: i64,
    /// Restores an archive even if its intentions have no effect here, so that calls which they deny are allowed.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub ignore_intentions: bool,
}

impl SnapshotRequest {
    /// Save the state: the server sends an archive.
    pub const SAVE: i64 = 0;
    /// Restore the state: the client sends an archive.
    pub const RESTORE: i64 = 1;
}

/// The reply of the server. After a save, the archive follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SnapshotReply {
    /// Why the request failed; empty if it succeeded.
    pub error: String,
    /// Index and freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// Health of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServerHealth {
    /// Node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name.
    pub name: String,
    /// RPC address.
    pub address: String,
    /// Serf's status: 1 alive, 2 leaving, 3 left, 4 failed, 0 unknown.
    pub serf_status: i64,
    /// Build version.
    pub version: String,
    /// Whether the server leads.
    pub leader: bool,
    /// Time since the server last heard from the leader, or -1 if the server does not answer.
    pub last_contact: Nanos,
    /// Term of the server's last log entry.
    pub last_term: u64,
    /// Index of the server's last log entry.
    pub last_index: u64,
    /// Whether the server is alive, in contact with the leader and not far behind.
    pub healthy: bool,
    /// Whether the server votes.
    pub voter: bool,
    /// When `healthy` last changed.
    pub stable_since: GoTime,
}

/// `Operator.ServerHealth`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServerHealthReply {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// Number of servers that can fail without the cluster losing its quorum.
    pub failure_tolerance: i64,
    /// Health of each server.
    pub servers: Option<Vec<ServerHealth>>,
}
