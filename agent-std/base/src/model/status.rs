//! The replies of `Status` about the state of raft on a server.

use serde::{Deserialize, Serialize};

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

/// `Status.TokenIndex`, which only Lictor's servers ask each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TokenIndexReply {
    /// A server that has applied the log up to this index has all ACL tokens that existed before the call.
    pub index: u64,
}
