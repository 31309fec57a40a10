//! Prepared queries.

use serde::{Deserialize, Serialize};

use super::{CheckServiceNode, Map, QueryMeta, QueryOptions, QuerySource, catalog::replies, is_zero};

/// `PreparedQuery.Execute`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryExecuteRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Id or name of a stored query.
    #[serde(rename = "QueryIDOrName")]
    pub query: String,
    /// Maximum number of instances to return. 0 means all.
    pub limit: i64,
    /// Only instances that can be reached with the mesh's TLS.
    #[serde(skip_serializing_if = "is_zero")]
    pub connect: bool,
    /// See [`ServiceRequest::brief`](super::ServiceRequest::brief).
    #[serde(skip_serializing_if = "is_zero")]
    pub brief: bool,
    /// Where the request comes from.
    #[serde(skip_serializing_if = "is_zero")]
    pub source: QuerySource,
    /// The agent that sends the request.
    #[serde(skip_serializing_if = "is_zero")]
    pub agent: QuerySource,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `PreparedQuery.ExecuteRemote`. The request contains the query itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryExecuteRemoteRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The query.
    pub query: PreparedQuery,
    /// Maximum number of instances to return. 0 means all.
    pub limit: i64,
    /// Only instances that can be reached with the mesh's TLS.
    #[serde(skip_serializing_if = "is_zero")]
    pub connect: bool,
    /// See [`ServiceRequest::brief`](super::ServiceRequest::brief).
    #[serde(skip_serializing_if = "is_zero")]
    pub brief: bool,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// A stored query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreparedQuery {
    /// UUID, chosen by the leader.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name by which the query can also be executed. For a template, this is the beginning of the names that it
    /// answers.
    pub name: String,
    /// Id of a session. When it ends, the query is deleted. Empty means that the query does not depend on a session.
    pub session: String,
    /// Secret of the ACL token with which the query is executed.
    pub token: String,
    /// Lets the query answer more than one name.
    pub template: QueryTemplate,
    /// What to look for.
    pub service: ServiceQuery,
    /// How DNS answers the query.
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// Settings that turn a query into a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryTemplate {
    /// `name_prefix_match` for a template, and empty for a plain query.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Regular expression for the name. Its groups are the values of `${match(N)}`.
    pub regexp: String,
    /// Whether tags that become empty are left out.
    pub remove_empty_tags: bool,
}

/// What a query looks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceQuery {
    /// Service name.
    pub service: String,
    /// Other datacenters to ask.
    pub failover: QueryFailover,
    /// Whether to leave out instances with warnings, and not only those with critical checks.
    pub only_passing: bool,
    /// Ids of checks to ignore.
    #[serde(rename = "IgnoreCheckIDs")]
    pub ignore_check_ids: Option<Vec<String>>,
    /// Sort by distance from this node.
    pub near: String,
    /// Tags that an instance must have. With `!` in front, the instance must not have the tag.
    pub tags: Option<Vec<String>>,
    /// Only nodes with all of this metadata.
    pub node_meta: Option<Map<String>>,
    /// Only instances with all of this metadata.
    pub service_meta: Option<Map<String>>,
    /// Only instances that can be reached with the mesh's TLS.
    pub connect: bool,
}

/// Datacenters to ask if the local one has no healthy instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryFailover {
    /// Ask this many of the nearest datacenters.
    pub nearest_n: i64,
    /// Ask these datacenters, in this order.
    pub datacenters: Option<Vec<String>>,
    /// The form of `datacenters` in Consul since 1.14.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<FailoverTarget>>,
}

impl QueryFailover {
    /// Whether it has `targets`.
    pub fn has_targets(&self) -> bool {
        self.targets.as_ref().is_some_and(|targets| !targets.is_empty())
    }
}

/// A datacenter to ask. In Consul, this can also be a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailoverTarget {
    /// Its name.
    pub datacenter: String,
}

/// How DNS answers a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryDns {
    /// Time to live of the records, as a Go duration. Empty means the agent's default.
    #[serde(rename = "TTL")]
    pub ttl: String,
}

/// Reply to `PreparedQuery.Execute` and `PreparedQuery.ExecuteRemote`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryExecuteReply {
    /// Service name.
    pub service: String,
    /// Instances, in random order or the nearest first.
    pub nodes: Option<Vec<CheckServiceNode>>,
    /// How DNS answers the query.
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    /// Datacenter that answered.
    pub datacenter: String,
    /// Number of datacenters that were tried before that one.
    pub failovers: i64,
    /// Freshness. The index is 0, because such a read cannot block.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// `PreparedQuery.Apply`. The reply is the query's id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryRequest {
    /// Datacenter.
    pub datacenter: String,
    /// `create`, `update` or `delete`.
    pub op: String,
    /// The query. For `delete`, only its id is needed.
    pub query: PreparedQuery,
    /// Secret of the ACL token.
    pub token: String,
}

/// `PreparedQuery.Get`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QuerySpecificRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Id of the query.
    #[serde(rename = "QueryID")]
    pub query_id: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

replies! {
    /// `PreparedQuery.Get`, `PreparedQuery.List`
    QueriesReply { queries: Option<Vec<PreparedQuery>> }
    /// `PreparedQuery.Explain`: the query with its template filled in.
    QueryExplainReply { query: PreparedQuery }
}
