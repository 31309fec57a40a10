//! Repeats what fails, without filling the log.

use std::time::Duration;

use super::LOG;

/// The first pause. Each one is twice as long as the one before.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause. So a proxy works again within seconds after its agent does.
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// The failures of one job.
pub(super) struct Retry {
    /// What fails, such as `web: the roots cannot be read`.
    what: String,
    failures: u32,
    /// The cause that is in the log.
    logged: Option<String>,
}

impl Retry {
    pub fn new(what: String) -> Self {
        Retry { what, failures: 0, logged: None }
    }

    /// Waits until the next attempt is due. A cause is logged once, and only if a second attempt has failed, too.
    pub async fn failed(&mut self, why: String) {
        if self.failures > 0 && self.logged.as_ref() != Some(&why) {
            log::error!(target: LOG, "{}, trying again: {why}", self.what);
            self.logged = Some(why);
        }
        let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.failures)).min(MAX_PAUSE);
        self.failures = self.failures.saturating_add(1);
        // The proxies of one agent must not all ask at the same moment.
        tokio::time::sleep(pause.mul_f32(rand::random_range(0.75..1.0))).await;
    }

    pub fn succeeded(&mut self) {
        (self.failures, self.logged) = (0, None);
    }
}
