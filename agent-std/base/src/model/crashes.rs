//! The crashes of boards, from the history. Only Lictor's servers have them.

use serde::{Deserialize, Serialize};

use super::{ByteString, QueryOptions, common::QueryMeta};

/// `Internal.Crashes`. Empty fields select all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CrashesRequest {
    pub datacenter: String,
    pub node: String,
    /// Only the boards that are at this site now.
    pub site: String,
    /// Only crashes of the last so many milliseconds.
    pub within: u64,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The crashes of one board that have the same report, or the same reason and no report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoardCrash {
    pub node: String,
    pub count: u64,
    /// When the servers have learned of the first and of the last one, in Unix milliseconds.
    pub first: u64,
    pub last: u64,
    /// The bytes of an `agent_core::crash::Crash`. They are empty if the board has sent none.
    pub report: ByteString,
    /// Without a report, the reason of the start after it, such as `panic udp.rs:212` or `watchdog`. It is `unseen` for starts
    /// around a crash that no server has seen.
    pub reason: String,
}

/// The answer of `/v1/health/crashes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Crashes {
    /// Crashes before this time may be missing, in Unix milliseconds.
    pub complete_since: u64,
    /// Whether a limit has cut the list.
    pub more: bool,
    /// Whether ACLs have hidden crashes.
    pub hidden: bool,
    /// The latest one comes first.
    pub crashes: Vec<BoardCrash>,
}

/// The reply of `Internal.Crashes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CrashesReply {
    /// `None` if the node or the site is unknown, if the token may not read it, or if no leader has recorded yet.
    pub crashes: Option<Crashes>,
    /// Index and freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}
