//! The agent's own state and commands, as the HTTP API uses them. The driver implements this interface, and tests have
//! a mock.

use std::collections::BTreeMap;

use agent_base::{
    BoxFuture,
    model::{ByteString, Coordinate, HealthCheck, KeyringRequest, KeyringResponse, Map, NodeService},
    peer::Peer,
    watched::Trial,
};
use agent_config::definition::{Check, Service};
use agent_core::checks::Health;
use agent_rpc::{RpcError, acl::own_tokens::OwnTokens};
use serde::Serialize;
use tokio::sync::watch;

/// A pool member in `/v1/agent/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    /// Name.
    pub name: String,
    /// IP address.
    pub addr: String,
    /// Gossip port.
    pub port: u16,
    /// Tags.
    pub tags: BTreeMap<String, String>,
    /// 1 alive, 2 leaving, 3 left, 4 failed.
    pub status: u8,
    /// Oldest memberlist protocol that it supports.
    pub protocol_min: u8,
    /// Newest memberlist protocol that it supports.
    pub protocol_max: u8,
    /// Memberlist protocol that it uses.
    pub protocol_cur: u8,
    /// Oldest Serf protocol that it supports.
    pub delegate_min: u8,
    /// Newest Serf protocol that it supports.
    pub delegate_max: u8,
    /// Serf protocol that it uses.
    pub delegate_cur: u8,
    /// What is wrong with the member, and what to do about it. Consul does not have this field. It is absent if there
    /// is no problem.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trouble: String,
    /// The same, one by one.
    #[serde(skip)]
    pub findings: Vec<agent_health::Finding>,
    /// Whether this agent knows raft's voters, and the member is none of them.
    #[serde(skip)]
    pub has_no_vote: bool,
}

impl Member {
    /// Whether its tags say that it is a server.
    pub fn is_server(&self) -> bool {
        agent_base::member::is_server(|name| self.tags.get(name).map(String::as_str))
    }
}

impl Member {
    /// Its program and version.
    pub fn peer(&self) -> Peer {
        Peer::from_tags(|name| self.tags.get(name).map(String::as_str))
    }
}

/// What the agent knows about itself.
#[derive(Clone, Debug, Default)]
pub struct Itself {
    /// Its entry in the pool.
    pub member: Member,
    /// Its coordinate.
    pub coordinate: Option<Coordinate>,
    /// The values of `consul info`, by section and name.
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
    /// Its metadata, with `consul-network-segment`.
    pub meta: BTreeMap<String, String>,
}

/// A user event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UserEvent {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
    /// Payload. `None` if it is empty.
    pub payload: Option<ByteString>,
    /// The event is only for nodes whose name matches this.
    pub node_filter: String,
    /// The event is only for nodes with a service that matches this.
    pub service_filter: String,
    /// The event is only for services with a tag that matches this.
    pub tag_filter: String,
    /// Always 1.
    pub version: u8,
    /// Lamport time. 0 in the answer to the client that fires the event.
    #[serde(rename = "LTime")]
    pub ltime: u64,
}

/// A query of the gossip pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// Its name.
    pub name: String,
    /// Its payload.
    pub payload: Vec<u8>,
    /// Members that should answer. If this is empty, all members should.
    pub nodes: Vec<String>,
    /// Tags with a regular expression for each. Only members whose tags match should answer.
    pub tags: Vec<(String, String)>,
    /// Whether members should confirm that they have received the query.
    pub ack: bool,
    /// Number of other members that relay each answer, so that it arrives more than once. At most 5.
    pub relay_factor: u8,
}

/// The answers of members to a [`Question`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Answers {
    /// Members that have confirmed the query.
    pub acks: Vec<String>,
    /// The answers, by member.
    pub responses: BTreeMap<String, ByteString>,
}

/// What a server knows about alerts. It has no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alerts {
    /// Where this server sends alerts, such as `ntfy.sh`.
    pub receiver: Option<String>,
    /// The format of its messages, as the setting spells it.
    pub format: &'static str,
    /// How long a problem must last, in milliseconds.
    pub after_millis: u64,
    /// Where it sends heartbeats.
    pub heartbeat: Option<String>,
    /// The alerts of the cluster that have begun and not ended. `None` if their record cannot be read.
    pub open: Option<Vec<OpenAlert>>,
}

/// An alert that has begun and not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OpenAlert {
    /// Its node. It is empty for a problem of the cluster.
    pub node: String,
    /// The site of its node, or the site that is offline.
    pub site: String,
    /// Its service, if it has one.
    pub service: String,
    /// The name of its check, or a title.
    pub name: String,
    /// Critical or warning.
    pub status: agent_health::Severity,
    /// When its problem began, in Unix milliseconds.
    pub since: u64,
    /// Whether a silence covers it.
    pub silenced: bool,
    /// Whether the receiver has not confirmed it yet.
    pub undelivered: bool,
}

/// Why a command was refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// There is no such service, check or member. The text is what the client sees, with status 500 as in Consul.
    #[error("{0}")]
    Unknown(String),
    /// The command failed. The text is what the client sees, with status 500.
    #[error("{0}")]
    Failed(String),
    /// A call to the servers has failed.
    #[error(transparent)]
    Call(#[from] RpcError),
}

/// The agent's own state and commands. A command is complete when its future returns.
pub trait LocalAgent: Send + Sync + 'static {
    /// Returns information about the agent.
    fn itself(&self) -> BoxFuture<'_, Itself>;
    /// Members of the LAN pool, or of the WAN pool (none on a client).
    fn members(&self, wan: bool) -> BoxFuture<'_, Vec<Member>>;
    /// Like [`LocalAgent::members`], but only servers. Those that are not alive may be missing.
    fn servers(&self, wan: bool) -> BoxFuture<'_, Vec<Member>> {
        Box::pin(async move {
            let mut members = self.members(wan).await;
            members.retain(Member::is_server);
            members
        })
    }
    /// Registered services by id, without indexes. A sidecar is a service of its own.
    fn services(&self) -> BoxFuture<'_, Map<NodeService>>;
    /// Registered checks by id, with their latest state.
    fn checks(&self) -> BoxFuture<'_, Map<HealthCheck>>;
    /// The service with this id. Unlike [`LocalAgent::services`], this takes the same time however many there are.
    fn service(&self, id: String) -> BoxFuture<'_, Option<NodeService>>;
    /// The services with this name, sorted by id.
    fn instances(&self, name: String) -> BoxFuture<'_, Vec<NodeService>>;
    /// The check with this id.
    fn check(&self, id: String) -> BoxFuture<'_, Option<HealthCheck>>;
    /// The checks that count for a service, sorted by id: its own and those of the node.
    fn checks_for(&self, service_id: String) -> BoxFuture<'_, Vec<HealthCheck>>;
    /// The last 256 events that concern this agent, the oldest first.
    fn events(&self) -> BoxFuture<'_, Vec<UserEvent>>;
    /// A number that changes with every change of services, checks or events; for blocking reads.
    fn changes(&self) -> watch::Receiver<u64>;
    /// Registers or replaces a service, its checks and its sidecar. With `replace`, its other checks are removed.
    fn register_service(&self, service: Service, replace: bool) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Removes a service, its checks and its sidecar. It is no error if the service is unknown.
    fn deregister_service(&self, id: String) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Whether a config file defines the service with this ID.
    fn is_configured<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool>;
    /// The definition of a service and its checks, if all were registered over HTTP and are in the data directory.
    fn stored_service<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Service>, LocalError>>;
    /// Whether this agent has created a watched host with this ID, or has one in its copy of the catalog. This is only a
    /// hint that a request needs the leader.
    fn may_be_watched(&self, _id: &str) -> bool {
        false
    }
    /// Makes [`LocalAgent::may_be_watched`] true, also after a restart.
    fn note_watched<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, Result<(), LocalError>> {
        Box::pin(std::future::ready(Err(LocalError::Failed("this agent registers no watched hosts".to_owned()))))
    }
    /// Takes [`LocalAgent::note_watched`] back.
    fn forget_watched<'a>(&'a self, _id: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Runs an HTTP or TCP check once, without registering it.
    fn try_check(&self, check: &Check) -> BoxFuture<'static, Trial>;
    /// Registers or replaces a check.
    fn register_check(&self, check: Check) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Removes a check. It is no error if the check is unknown.
    fn deregister_check(&self, id: String) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Sets the status of a TTL check. For other and unknown checks, the error is
    /// `CheckID "x" does not have associated TTL`.
    fn update_ttl(&self, id: String, health: Health, output: String) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Joins the pool of another agent. The text of an error is the whole answer.
    fn join(&self, address: String, wan: bool) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Leaves the cluster. The process stops afterwards.
    fn leave(&self) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Marks a member as left. If it is unknown, the error is `agent: No node found with name 'x'`.
    fn force_leave(&self, node: String, prune: bool) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Like [`LocalAgent::force_leave`], but only in the WAN pool.
    fn force_leave_wan(&self, _node: String, _prune: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        Box::pin(std::future::ready(Err(LocalError::Failed("wan: this agent has no WAN pool".to_owned()))))
    }
    /// Reads the configuration again. If a service or check in a file cannot be used, everything else is applied, and
    /// the error names it.
    fn reload(&self) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Lists or changes the gossip keys of the LAN pool's members. Errors are part of the response.
    fn keyring(&self, request: KeyringRequest) -> BoxFuture<'_, KeyringResponse>;
    /// Sends a query to members of the LAN pool, and waits until no more answers can arrive.
    fn ask(&self, question: Question) -> BoxFuture<'_, Result<Answers, LocalError>>;
    /// Sends a user event to the whole datacenter `dc`.
    fn fire(&self, event: UserEvent, dc: String, token: String) -> BoxFuture<'_, Result<(), LocalError>>;
    /// Sends a test message to the receiver of alerts, and calls `heartbeat_url`. Returns what has worked. The error says
    /// what has not.
    fn test_alerts(&self) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        Box::pin(std::future::ready(Err(LocalError::Failed("this agent sends no alerts".to_owned()))))
    }
    /// Like [`LocalAgent::test_alerts`], but the leader sends the message. If it cannot be asked, the first line says why.
    fn test_alerts_of_leader(&self) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        self.test_alerts()
    }
    /// Returns where alerts go, and the open ones. `None` on a client.
    fn alerts(&self) -> Option<Alerts> {
        None
    }
    /// Returns the agent's own tokens. `None` if it cannot have any.
    fn tokens(&self) -> Option<&OwnTokens> {
        None
    }
}

/// Name of the events that announce jobs.
pub const REMOTE_EXEC_EVENT: &str = "_rexec";
