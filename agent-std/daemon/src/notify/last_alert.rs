//! The alert of a single server that cannot run. It is in the server's own outbox, so the notifier ends it once the server
//! runs again.

use std::{convert::Infallible, time::Duration};

use agent_base::{clock, log_seldom};
use agent_config::Settings;
use agent_health::Finding;
use agent_monitor::alerts::{OwnAlerts, Style};
use agent_rpc::tls::Security;
use tokio::time::{sleep, timeout};

use super::{TICK, deliver};

/// Its cause is certain, so it does not wait for the setting `after`.
const AFTER: Duration = TICK;
/// How long the exit of a server may wait for the receiver. The next start tries again.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct LastAlert<'a> {
    config: &'a Settings,
    finding: Finding,
    own: OwnAlerts,
    clock: Box<dyn Fn() -> clock::Now + Send + Sync>,
    security: Security,
}

impl<'a> LastAlert<'a> {
    pub fn new(config: &'a Settings, finding: Finding) -> Self {
        LastAlert {
            config,
            finding,
            own: OwnAlerts::open(None, config.data_dir.as_deref()),
            clock: Box::new(clock::system()),
            // The certificates may be on the disk that has failed.
            security: Security::new(config).unwrap_or_default(),
        }
    }

    /// Sends it, and repeats it as often as the receiver needs that.
    pub async fn keep_open(&mut self) -> Infallible {
        loop {
            self.step().await;
            sleep(TICK).await;
        }
    }

    /// Sends it, unless an earlier start has done that.
    pub async fn send_once(mut self) {
        let delivered = async {
            while !self.step().await {
                sleep(TICK).await;
            }
        };
        let _ = timeout(EXIT_TIMEOUT, delivered).await;
        self.close().await;
    }

    /// Stores it for the next start, if the disk allows that.
    pub async fn close(self) {
        self.own.close((self.clock)()).await;
    }

    /// Returns whether nothing is left to send.
    async fn step(&mut self) -> bool {
        let Some(notify) = &self.config.notify else { return true };
        let Some(receiver) = &notify.receiver else { return true };
        let style = Style::new(notify.format, self.config);
        self.own.follow(vec![self.finding.clone()], "", AFTER, (self.clock)()).await;
        if let Some(message) = self.own.next(&style, (self.clock)()) {
            let delivered = deliver::send(receiver, &style, &message, &self.security).await;
            if let Err(failure) = &delivered {
                log_seldom!(error, "an alert cannot be delivered, and is retried: {}", failure.text);
            }
            self.own.outbox().finish(&delivered, &style, (self.clock)());
        }
        let outbox = self.own.outbox();
        outbox.is_delivered() && outbox.tracker.open().any(|alert| alert.kind == self.finding.kind)
    }
}
