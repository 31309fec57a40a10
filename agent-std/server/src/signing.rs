//! What a server remembers about the certificates that it has signed.

use std::{sync::Mutex, time::Duration};

use agent_base::{model::GoTime, sync::lock};
use agent_rpc::{Rate, rate::Bucket};

/// The rate of certificates, and the index of the last one.
#[derive(Default)]
pub(crate) struct Signing {
    bucket: Mutex<Option<Bucket>>,
    last_index: Mutex<u64>,
}

impl Signing {
    /// Whether one more certificate may be signed now. A rate of 0 means that there is no limit.
    pub fn admits(&self, per_second: f64) -> bool {
        let rate = Rate { per_second, burst: per_second.ceil() as u32 };
        let mut bucket = lock(&self.bucket);
        bucket.take_if(|bucket| bucket.rate() != rate);
        per_second == 0.0 || bucket.get_or_insert_with(|| Bucket::new(rate)).take()
    }

    /// Returns the index of a new certificate. Consul's agents and proxies only take a renewed certificate if its index
    /// is greater. Consul writes an entry to the raft log for each. The time in milliseconds does the same without one.
    pub fn next_index(&self, now: GoTime) -> u64 {
        let millis = now.since(GoTime::from_unix(Duration::ZERO)).duration().as_millis();
        let mut last = lock(&self.last_index);
        *last = (*last + 1).max(u64::try_from(millis).unwrap_or_default());
        *last
    }
}
