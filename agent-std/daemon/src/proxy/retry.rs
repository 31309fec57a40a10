//! Repeats what fails, without filling the log.

use std::time::Duration;

use agent_base::backoff::Backoff;

use super::LOG;

/// The maximum is short, so that a proxy works again within seconds after its agent does.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));

/// The failures of one job.
pub(super) struct Retry {
    /// What fails, such as `web: the roots cannot be read`.
    what: String,
    backoff: Backoff,
    /// The cause that is in the log.
    logged: Option<String>,
}

impl Retry {
    pub fn new(what: String) -> Self {
        Retry { what, backoff: BACKOFF, logged: None }
    }

    /// Waits until the next attempt is due. A cause is logged once, and only if a second attempt has failed, too.
    pub async fn failed(&mut self, why: String) {
        if self.backoff.failures() > 0 && self.logged.as_ref() != Some(&why) {
            log::error!(target: LOG, "{}, trying again: {why}", self.what);
            self.logged = Some(why);
        }
        // The proxies of one agent must not all ask at the same moment.
        tokio::time::sleep(self.backoff.next_delay().mul_f32(rand::random_range(0.75..1.0))).await;
    }

    pub fn succeeded(&mut self) {
        self.backoff.reset();
        self.logged = None;
    }
}
