//! The replies of `Status` about the state of raft on a server.

use agent_core::pool::MemberStatus;
use serde::{Deserialize, Serialize};

use crate::{clock::StoredTime, member::MemberInfo};

/// `Status.RaftStats`, which servers ask each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftStats {
    /// Time since this server last heard from the leader, as a Go duration. It is `0` on the leader, and `never` if
    /// there was no contact yet.
    pub last_contact: String,
    /// Last index in the log.
    pub last_index: u64,
    /// Last term in the log.
    pub last_term: u64,
}

/// `Status.Member`, which only Lictor's servers ask each other: a server's own record in the LAN pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MemberReply {
    /// Its node name.
    pub name: String,
    /// Its gossip address, as `ip:port`.
    pub address: String,
    /// Its tags, in the order in which it gossips them.
    pub tags: Vec<(String, String)>,
    /// Whether it has begun to leave the cluster.
    pub leaves: bool,
}

impl From<MemberInfo> for MemberReply {
    fn from(MemberInfo { name, address, tags, status, .. }: MemberInfo) -> Self {
        MemberReply { name, address: address.to_string(), tags, leaves: status != MemberStatus::Alive }
    }
}

/// `Status.Time`, which only Lictor's servers ask each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TimeReply {
    /// The server's clock.
    pub unix_millis: u64,
    /// How far it knows the history to be recorded.
    pub recorded: Recorded,
}

/// A leader has recorded all changes until some time. It writes nothing while nothing changes, so the log cannot show that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Recorded {
    /// That leader's Raft term.
    pub term: u64,
    /// The index of the last restore before it.
    pub restored: u64,
    /// The time of its last pass.
    pub until: StoredTime,
}

/// `Status.TokenIndex`, which only Lictor's servers ask each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TokenIndexReply {
    /// A server that has applied the log up to this index has all ACL tokens that existed before the call.
    pub index: u64,
}
