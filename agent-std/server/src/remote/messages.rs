//! The arguments and replies of the RPC service `Board` (channel.md §7).

use std::{net::IpAddr, sync::Arc};

use agent_base::{model::is_zero, text::is_uuid};
use agent_core::wire::{channel::KEY_ID, rpc::heartbeat::CHANGED_KEYS};
use agent_health::remote::is_valid_interval;
use serde::{Deserialize, Serialize};

/// Maximum number of heartbeats in one call to the leader, and of boards that are marked critical together. Raft writes
/// their commands to the disk with one sync.
pub const BATCH: usize = 128;
/// Maximum length of a node name or a key, in bytes. Boards have room for less.
const MAX_NAME: usize = 512;
/// Maximum length of a version or a problem, in bytes.
const MAX_WORD: usize = 32;
/// A board watches the key of its application, and its order for OTA updates.
const MAX_KEYS: usize = CHANGED_KEYS.len();

/// The arguments of `Board.Heartbeat`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Heartbeat {
    pub node: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub address: String,
    /// Random for each start of the board.
    pub boot: u32,
    /// In seconds.
    pub interval: u32,
    pub version: String,
    /// A value of the gossip tag `sync`, or empty.
    pub problem: String,
    pub leaving: bool,
    /// The leader needs neither this nor `wait`.
    #[serde(skip_serializing)]
    pub keys: Vec<WatchedKey>,
    #[serde(skip_serializing)]
    pub wait: bool,
}

/// A key, and the `ModifyIndex` that the board has of it: 0 if it is absent. An empty key is unused.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WatchedKey {
    pub key: String,
    pub index: u64,
}

/// The reply of `Board.Heartbeat`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HeartbeatReply {
    /// The bits of [`agent_core::wire::rpc::heartbeat`].
    #[serde(skip_serializing_if = "is_zero")]
    pub changed: u8,
}

/// A heartbeat with what its server knows about the channel.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Forwarded {
    pub heartbeat: Heartbeat,
    pub token: String,
    /// The IP address that the connection comes from.
    pub source: String,
    /// Random for each connection. Servers before 0.3 send none, which is 0.
    pub connection: u32,
}

/// The arguments of `Board.Heartbeats`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BatchRequest {
    pub heartbeats: Vec<Arc<Forwarded>>,
}

/// The reply of `Board.Heartbeats`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BatchReply {
    /// One for each heartbeat.
    pub receipts: Vec<Receipt>,
    /// The leader's applied index afterwards.
    pub index: u64,
}

/// What the leader has made of a heartbeat.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Receipt {
    /// Why it is refused, or empty.
    pub error: String,
    /// Whether the board has to compare its node with the catalog.
    pub sync: bool,
    /// The `ModifyIndex` of the node's check `serfHealth`.
    pub check: u64,
}

/// The arguments of `Board.Late`. Servers before 0.3 neither send nor read any.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LateRequest {
    /// The unknown key IDs that this server has refused since its last call.
    pub refused: Vec<[u8; KEY_ID]>,
}

/// The reply of `Board.Late`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LateReply {
    /// The `ModifyIndex` of the check `serfHealth` of each late board. The call has no token, so it reveals no names.
    pub checks: Vec<u64>,
    /// The same for the boards that lose one connection after the other.
    pub forgotten: Vec<u64>,
    /// The number of unknown key IDs that all servers have refused lately.
    pub refused: usize,
}

impl Heartbeat {
    /// # Errors
    /// Which field is invalid, in the 64 bytes that a board logs.
    pub fn validate(&self) -> Result<(), String> {
        let is_word = |text: &str| {
            text.len() <= MAX_WORD && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-+".contains(&byte))
        };
        let rules = [
            ("Node", (1..=MAX_NAME).contains(&self.node.len()) && !self.node.chars().any(char::is_control)),
            ("ID", is_uuid(&self.id)),
            ("Address", self.address.parse::<IpAddr>().is_ok()),
            ("Interval", is_valid_interval(self.interval)),
            ("Version", is_word(&self.version)),
            ("Problem", is_word(&self.problem)),
            ("Keys", self.keys.len() <= MAX_KEYS && self.keys.iter().all(|it| it.key.len() <= MAX_NAME)),
        ];
        let invalid = rules.iter().find(|(_, holds)| !holds);
        invalid.map_or(Ok(()), |(field, _)| Err(format!("the heartbeat has an invalid {field}")))
    }
}
