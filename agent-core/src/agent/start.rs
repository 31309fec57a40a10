//! Tells the cluster how often a board has started, and why it did so last (channel.md §10).

use super::Agent;
use crate::{time::Instant, wire::rpc::Text};

/// The key in a board's node metadata whose value changes with every start: a number, and then perhaps a reason.
pub const START_KEY: &str = "lictor-start";

/// The value of [`START_KEY`]. It is empty unless the agent is a board.
pub(super) type Start = Text<54>;

impl Agent<'_> {
    /// Makes this agent a board that reports its start in the node metadata [`START_KEY`], and answers the requests of
    /// `lictor device`. The number of the start is the configuration's [`epoch`](crate::config::PoolConfig::epoch).
    /// A random number takes its place if that is 0, or unless it `is_saved` for the next start.
    pub fn report_start(&mut self, now: Instant, is_saved: bool) {
        let count = self.config.pool.epoch;
        self.start = Start::EMPTY;
        if count == 0 || !is_saved {
            // The time helps boards without entropy, whose seed is always the same.
            let random = self.rng.next_u32() ^ now.as_micros() as u32;
            self.start.push(b"r");
            (0..8).for_each(|nth| self.start.push(&[b"0123456789abcdef"[(random >> (4 * nth)) as usize & 15]]));
        } else {
            self.start.push_number(count);
        }
    }

    /// Adds the reason to [`Agent::report_start`], or replaces it. `parts` are joined with spaces, and cut off after about 50
    /// bytes. Call it before the agent runs, so that its first registration has the reason.
    pub fn set_start_reason(&mut self, parts: &[&str]) {
        let old = core::mem::replace(&mut self.start, Start::EMPTY);
        let count = old.as_str().as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default();
        if count.is_empty() {
            return;
        }
        self.start.push(count);
        for part in parts.iter().filter(|part| !part.is_empty()) {
            self.start.push(b" ");
            self.start.push(part.as_bytes());
        }
        self.sync.on_moved(self.now, &mut self.local);
    }

    /// The reason of [`Agent::set_start_reason`], such as `requested` or `panic udp.rs:212`. It is empty if none was set.
    pub fn start_reason(&self) -> &str {
        let start = self.start.as_str();
        start.bytes().position(|byte| byte == b' ').and_then(|space| start.get(space + 1..)).unwrap_or("")
    }
}
