//! What a board reports in its node metadata: how often and why it has started (channel.md §10), the cause of its last outage,
//! and its Wi-Fi network (channel.md §11).

use heapless::Vec;

use super::Agent;
use crate::{time::Instant, wire::rpc::Text};

/// The key in a board's node metadata whose value changes with every start: a number, and then perhaps a reason.
pub const START_KEY: &str = "lictor-start";

/// The key in a board's node metadata that says why it has last been away from its servers.
pub const OUTAGE_KEY: &str = "lictor-outage";
/// The key in a board's node metadata with the name of the Wi-Fi network that it uses.
pub const WIFI_KEY: &str = "lictor-wifi";

/// The value of [`START_KEY`]. It is empty unless the agent is a board.
type Start = Text<54>;

/// The values of these keys. Empty ones are not registered.
#[derive(Clone, Copy)]
pub(super) struct Reports {
    pub start: Start,
    outage: Text<32>,
    wifi: Text<32>,
}

impl Reports {
    pub const EMPTY: Self = Reports { start: Text::EMPTY, outage: Text::EMPTY, wifi: Text::EMPTY };

    #[inline(never)] // it has three callers
    pub fn pairs(&self) -> Vec<(&str, &str), 3> {
        let mut pairs = Vec::new();
        for pair in
            [(START_KEY, self.start.as_str()), (OUTAGE_KEY, self.outage.as_str()), (WIFI_KEY, self.wifi.as_str())]
        {
            if !pair.1.is_empty() {
                // There is room for all.
                let _ = pairs.push(pair);
            }
        }
        pairs
    }

    /// Makes room in the registration. The Wi-Fi network goes last, because commands rely on it.
    pub fn forget_one(&mut self) {
        if self.outage.is_empty() {
            self.wifi.clear();
        }
        self.outage.clear();
    }
}

impl Agent<'_> {
    /// Makes this agent a board that reports its start in the node metadata [`START_KEY`], and answers the requests of
    /// `lictor device`. The number of the start is the configuration's [`epoch`](crate::config::PoolConfig::epoch).
    /// A random number takes its place if that is 0, or unless it `is_saved` for the next start.
    pub fn report_start(&mut self, now: Instant, is_saved: bool) {
        let count = self.config.pool.epoch;
        self.reports.start = Start::EMPTY;
        if count == 0 || !is_saved {
            // The time helps boards without entropy, whose seed is always the same.
            let random = self.rng.next_u32() ^ now.as_micros() as u32;
            self.reports.start.push(b"r");
            (0..8).for_each(|nth| self.reports.start.push(&[b"0123456789abcdef"[(random >> (4 * nth)) as usize & 15]]));
        } else {
            self.reports.start.push_number(count);
        }
    }

    /// Adds the reason to [`Agent::report_start`], or replaces it. `parts` are joined with spaces, and cut off after about 50
    /// bytes. Call it before the agent runs, so that its first registration has the reason.
    pub fn set_start_reason(&mut self, parts: &[&str]) {
        let old = core::mem::replace(&mut self.reports.start, Start::EMPTY);
        let count = old.as_str().as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default();
        if count.is_empty() {
            return;
        }
        self.reports.start.push(count);
        for part in parts.iter().filter(|part| !part.is_empty()) {
            self.reports.start.push(b" ");
            self.reports.start.push(part.as_bytes());
        }
        self.sync.on_moved(self.now, &mut self.local);
    }

    /// The reason of [`Agent::set_start_reason`], such as `requested` or `panic udp.rs:212`. It is empty if none was set.
    pub fn start_reason(&self) -> &str {
        let start = self.reports.start.as_str();
        start.bytes().position(|byte| byte == b' ').and_then(|space| start.get(space + 1..)).unwrap_or("")
    }

    /// Sets the node metadata [`OUTAGE_KEY`], to at most 32 bytes. It is left out if the node's registration has no room for it.
    pub fn report_outage(&mut self, value: &str) {
        self.reports.outage = Text::new(value);
        self.sync.on_moved(self.now, &mut self.local);
    }

    /// Sets the node metadata [`WIFI_KEY`] in the same way. Commands conclude from it that the firmware uses both Wi-Fi networks
    /// of its settings, so other firmware must not call this.
    pub fn report_wifi(&mut self, name: &str) {
        if self.reports.wifi.as_str() != name {
            self.reports.wifi = Text::new(name);
            self.sync.on_moved(self.now, &mut self.local);
        }
    }
}
