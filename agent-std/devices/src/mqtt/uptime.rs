//! Whether the broker has restarted since the previous gateway read it. After a crash, it may have restored an
//! "available" from before a last will.

use std::time::{Duration, SystemTime};

use agent_base::time::unix;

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
        let now = unix(date).as_secs();
        self.current = self.current.or(uptime.and_then(|uptime| now.checked_sub(uptime)));
    }

    pub fn has_restarted(&self) -> bool {
        let later = self.current.zip(self.previous).and_then(|(current, previous)| current.checked_sub(previous));
        later.is_some_and(|seconds| seconds > TOLERANCE.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_uptime_is_no_restart() {
        let date = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        let mut starts = Starts { previous: Some(100), current: None };
        for payload in
            [&b""[..], b"5", b"-5 seconds", b"1001 seconds", b"99999999999999999999 seconds", b"\xff seconds"]
        {
            starts.take(payload, date);
            assert_eq!((starts.current, starts.has_restarted()), (None, false), "{payload:?}");
        }
        starts.take(b"5 seconds", date);
        assert_eq!((starts.current, starts.has_restarted()), (Some(995), true));
    }
}
