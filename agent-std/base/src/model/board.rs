//! The method `Board.Request`: an operator restarts a board, makes it blink, or reads its log. Only Lictor has it
//! (channel.md §9).

use serde::{Deserialize, Serialize};

use super::ByteString;

/// The longest time for which a board blinks, in seconds.
pub const MAX_IDENTIFY_SECS: u32 = 3600;
/// The longest time for which a request is repeated until the next connection of a remote board, in seconds.
pub const MAX_REQUEST_WAIT_SECS: u64 = 300;

/// `Board.Request` and `Board.Wake`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoardRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The board's node.
    pub node: String,
    /// One of the actions in `agent_core::wire::rpc::control`.
    pub action: u8,
    /// Its argument.
    pub argument: u32,
    /// The operator's token.
    pub token: String,
}

/// The reply of `Board.Request`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoardReply {
    /// Why the request was not carried out, and a text that says what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<(BoardFailure, String)>,
    /// The request was dropped, and can safely be repeated. The board may connect within so many seconds of the first attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeat_for: Option<u64>,
    /// The board has not answered, but may have carried out the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
    /// The board's value of the node metadata `lictor-start` when it answered.
    pub start: String,
    /// The part of its log that was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<BoardLog>,
}

/// Why a board has not carried out a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BoardFailure {
    /// No board has this name.
    NoBoard,
    /// Its firmware or its connection does not allow it. Repeating the request does not help.
    Unsupported,
    /// It has not answered, or not in time.
    NoAnswer,
    /// Too many requests wait for it.
    Busy,
}

/// Bytes of a board's log ring (`agent_core::log_ring`).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoardLog {
    /// Changes when the ring is emptied, for example by a power cut. Earlier positions then mean nothing.
    pub ring: u32,
    /// Identifies the firmware that runs.
    pub code: ByteString,
    /// The position of `data`. If it is not the requested one, it is that of the oldest record.
    pub from: u32,
    /// The position of the oldest record after `data` was read.
    pub oldest: u32,
    /// The position after the newest record.
    pub end: u32,
    /// Records, of which the last may be incomplete.
    pub data: ByteString,
}
