//! The newest answer of an entry of the cache, and which answer may replace it.

use std::{sync::Arc, time::Duration};

use agent_rpc::RpcError;
use tokio::{sync::Notify, time::Instant};

use super::Refresh;

/// Time until the servers are asked again for [`Refresh::Trusted`] after a failure. It is short, because a denial may be
/// the first thing after their return. Only one such read is under way at a time.
const TRUSTED_BACKOFF: Duration = Duration::from_millis(10);

/// The newest answer.
#[derive(Clone, Default)]
pub(super) struct Latest {
    /// `None` if there is no answer yet.
    pub reply: Option<Result<Arc<[u8]>, RpcError>>,
    pub index: u64,
    /// The index before it last went down, as it does after a restore on new servers.
    former_index: u64,
    /// Counts the changes of the answer.
    pub revision: u64,
    /// The answer is at least as new as the state of the servers at this time.
    pub asked: Option<Instant>,
    /// When the answer arrived.
    received: Option<Instant>,
    /// Since when the servers cannot be reached.
    pub lost: Option<Instant>,
    /// When the servers last failed to answer.
    unanswered: Option<Instant>,
    /// Whether the servers are being asked to confirm this.
    pub is_asked_for: bool,
    /// Tells the background read of each answer.
    pub answered: Arc<Notify>,
}

impl Latest {
    /// Takes what the servers have answered to a request from the time `asked`, unless there is a newer answer. Returns
    /// whether it was taken.
    pub fn take(&mut self, reply: Arc<[u8]>, index: u64, asked: Instant, kind: Refresh) -> bool {
        // After a refusal, the next request creates another entry.
        if matches!(self.reply, Some(Err(_))) {
            return false;
        }
        // The index only orders the answers of reads that overlap. A later read counts even with a lower one.
        let is_later = self.received.is_none_or(|received| received <= asked);
        let is_newer = is_later || (index, Some(asked)) >= (self.index, self.asked);
        (self.asked, self.lost, self.unanswered) = (self.asked.max(Some(asked)), None, None);
        if !is_newer {
            return false;
        }
        // The default for intentions is a setting of the leader, and has no index. Stale answers cannot be compared,
        // because each has the time of its server's last contact with the leader.
        let differs = kind == Refresh::Trusted && !matches!(&self.reply, Some(Ok(known)) if *known == reply);
        self.revision += u64::from(differs || index != self.index);
        if index < self.index {
            self.former_index = self.index;
        }
        (self.reply, self.index, self.received) = (Some(Ok(reply)), index, Some(Instant::now()));
        true
    }

    /// No server has answered.
    pub fn lose_servers(&mut self) {
        let now = Instant::now();
        self.unanswered = Some(now);
        self.lost.get_or_insert(now);
    }

    /// Whether this is news for a request that has seen `index`, or nothing if that is 0.
    pub fn is_after(&self, index: u64) -> bool {
        index == 0 || self.index > index || self.index < index && index == self.former_index
    }

    /// Whether a request from the time `began` can use this: a moment before, or later, the servers have confirmed it
    /// or could not be reached.
    pub fn is_settled(&self, began: Instant, kind: Refresh) -> bool {
        let is_recent = |time: Option<Instant>, span| time.is_some_and(|time| began < time + span);
        let backoff = if kind == Refresh::Trusted { TRUSTED_BACKOFF } else { kind.confirmed_for() };
        matches!(self.reply, Some(Err(_)))
            || is_recent(self.asked, kind.confirmed_for())
            || is_recent(self.unanswered, backoff)
    }
}
