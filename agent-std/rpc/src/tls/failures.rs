//! Records why connections with a peer failed. A reason that repeats is logged only once a minute, and not for each
//! attempt. Callers get the last reason in their error message.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::Mutex,
    time::{Duration, Instant},
};

use agent_base::sync::lock;

/// The time after which the same failure with the same peer is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of entries. It is larger than the number of misconfigured machines in any expected cluster.
const MOST: usize = 256;

/// The side that opened the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OpenedBy {
    /// The peer.
    There,
    /// This agent.
    Here,
}

#[derive(Debug, Default)]
pub struct Failures(Mutex<HashMap<(OpenedBy, IpAddr), Failure>>);

#[derive(Debug)]
struct Failure {
    why: String,
    said: Instant,
    seen: Instant,
}

impl Failures {
    /// Records a failure. Returns whether it must be logged.
    pub fn add(&self, made: OpenedBy, with: IpAddr, why: &str) -> bool {
        let now = Instant::now();
        let mut all = lock(&self.0);
        if let Some(known) = all.get_mut(&(made, with)).filter(|known| known.why == why) {
            known.seen = now;
            let is_due = now.duration_since(known.said) >= REPEAT_INTERVAL;
            known.said = if is_due { now } else { known.said };
            return is_due;
        }
        if all.len() >= MOST {
            all.retain(|_, failure| now.duration_since(failure.seen) < REPEAT_INTERVAL);
        }
        if all.len() < MOST {
            all.insert((made, with), Failure { why: why.to_owned(), said: now, seen: now });
        }
        true
    }

    /// Returns the last failure with the peer `with`, if it did not occur before `since`.
    pub fn since(&self, made: OpenedBy, with: IpAddr, since: Instant) -> Option<String> {
        let all = lock(&self.0);
        all.get(&(made, with)).filter(|failure| failure.seen >= since).map(|failure| failure.why.clone())
    }
}
