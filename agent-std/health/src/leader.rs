//! Whether the cluster has a leader.

use serde::{Deserialize, Serialize};

/// The answer of `/v1/internal/ui/list/leader`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Leader {
    /// Whether a leader answers, and a majority of the servers follows it.
    pub leader: bool,
    /// When it was last heard of, in Unix milliseconds. 0 if it answers, or if that is unknown.
    pub since: u64,
    /// Number of servers that gossip knows, without those that have left.
    pub servers: usize,
    /// Names of the servers that do not answer the gossip of other members.
    pub failed: Vec<String>,
}

impl Leader {
    /// Whether so many servers have failed that the others are no majority.
    pub fn has_lost_quorum(&self) -> bool {
        !self.failed.is_empty() && self.failed.len() * 2 >= self.servers
    }
}
