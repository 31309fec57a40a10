//! Whether the broker has restarted since the previous gateway read it. After a crash, it may have restored an
//! "available" from before a last will.

use std::time::{Duration, SystemTime};

/// Where mosquitto retains its uptime. Other brokers, and users without this permission, have no such message.
pub(super) const TOPIC: &str = "$SYS/broker/uptime";
/// That message is up to 10 seconds old, and the clocks of gateways differ a little.
const TOLERANCE: Duration = Duration::from_secs(15);

/// When the broker has started, in seconds since 1970.
#[derive(Default)]
pub(super) struct Starts {
    /// What the previous gateway has stored.
    pub previous: Option<u64>,
    /// What the current connection has first said. Later messages would only add jitter.
    pub current: Option<u64>,
}

impl Starts {
    /// Takes a message on [`TOPIC`] that has arrived at `date`.
    pub fn take(&mut self, payload: &[u8], date: SystemTime) {
        let uptime = str::from_utf8(payload).ok().and_then(|text| text.strip_suffix(" seconds")?.parse::<u64>().ok());
        let now = date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        self.current = self.current.or(uptime.and_then(|uptime| now.checked_sub(uptime)));
    }

    pub fn has_restarted(&self) -> bool {
        let later = self.current.zip(self.previous).and_then(|(current, previous)| current.checked_sub(previous));
        later.is_some_and(|seconds| seconds > TOLERANCE.as_secs())
    }
}
