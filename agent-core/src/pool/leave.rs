//! Leaving the cluster, and making a failed member leave (gossip.md §7.7, §9.2).

use super::{Event, MemberStatus, Pool, stream_slot::Role};
use crate::{
    api::{CommandError, Outcome, Ticket},
    membership::{
        broadcast::Queue,
        slot::{MemberId, State},
    },
    time::{Duration, Instant},
    wire::serf::Intent,
};

/// 5 s: the longest wait until each message of a leave has been sent. Serf calls it `BroadcastTimeout`.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many rounds of gossip each message gets if we take all others for dead. They most likely are, and a server has
/// more to do before its time for a leave is over.
const ROUNDS_FOR_THE_DEAD: u64 = 4;

/// The progress of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leave {
    /// We are not leaving.
    No,
    /// The intent is spreading.
    Intent,
    /// Our dead message is spreading.
    Dead,
    /// We are telling a server by push/pull.
    Telling,
    /// Everything has been sent. We still answer probes for a while.
    Lingering,
    /// We have left.
    Done,
}

impl Pool<'_> {
    /// Leaves gracefully. When the command is finished, the process may stop.
    ///
    /// # Errors
    /// `Leaving` if a leave has already started.
    pub fn leave(&mut self, now: Instant) -> Result<Ticket, CommandError> {
        if self.is_leaving() {
            return Err(CommandError::Leaving);
        }
        let ticket = self.next_ticket();
        let intent = Intent { ltime: self.clock.time(), node: self.config.name, prune: false };
        self.clock.tick();
        let own = self.members.get_mut(MemberId::SELF);
        own.status_ltime = intent.ltime;
        own.set_status(MemberStatus::Leaving);
        self.pass_on(Queue::Intent, &|w| intent.emit_leave(w));
        self.leave = Leave::Intent;
        self.leaving = (ticket, now + self.broadcast_time());
        self.members.touch();
        self.on_leave_time(now);
        Ok(ticket)
    }

    /// Marks a failed member as left. With `prune`, also removes it.
    ///
    /// # Errors
    /// `Unknown` if there is no such member, `Leaving` if this agent itself is leaving.
    pub fn force_leave(&mut self, now: Instant, node: &str, prune: bool) -> Result<Ticket, CommandError> {
        if self.is_leaving() {
            return Err(CommandError::Leaving);
        }
        let id = self.members.find(node).ok_or(CommandError::Unknown)?;
        if id == MemberId::SELF {
            return Err(CommandError::invalid("an agent cannot force itself to leave; use leave"));
        }
        let intent = Intent { ltime: self.clock.time(), node, prune };
        self.clock.tick();
        self.on_intent(now, &intent, true, false);
        self.pass_on(Queue::Intent, &|w| intent.emit_leave(w));
        Ok(self.finished(Outcome::Ok))
    }

    /// Whether a leave has started.
    pub fn is_leaving(&self) -> bool {
        self.leave != Leave::No
    }

    /// Whether a leave waits until one of its messages has been gossiped.
    pub(super) fn is_spreading_leave(&self) -> bool {
        matches!(self.leave, Leave::Intent | Leave::Dead)
    }

    /// Whether any other member may hear of our leave.
    fn has_audience(&self) -> bool {
        (1..self.members.high()).any(|id| !matches!(self.members.get(MemberId(id)).state, State::Left | State::Free))
    }

    /// The longest wait for the next message of a leave.
    fn broadcast_time(&self) -> Duration {
        if self.is_alone() {
            self.config.timing.gossip_interval.saturating_mul(ROUNDS_FOR_THE_DEAD).min(BROADCAST_TIMEOUT)
        } else {
            BROADCAST_TIMEOUT
        }
    }

    /// Continues a leave. Our intent must spread before our dead message does, or other members would take us for
    /// failed. That includes members that we take for dead, as we do for a moment after an outage of our own link.
    pub(super) fn on_leave_time(&mut self, now: Instant) {
        let is_unheard = self.is_spreading_leave() && !self.has_audience();
        if self.leave == Leave::Intent
            && (is_unheard || self.leaving.1 <= now || !self.queue.contains(Queue::Intent, MemberId::SELF))
        {
            self.say_gone(self.members.get(MemberId::SELF).incarnation);
            self.leave = Leave::Dead;
            self.leaving.1 = now + self.broadcast_time();
        }
        if self.leave == Leave::Dead
            && (is_unheard || self.leaving.1 <= now || !self.queue.contains(Queue::Member, MemberId::SELF))
        {
            self.leave = Leave::Telling;
            self.leaving.1 = if self.is_alone() { now } else { now + self.config.timing.leave_propagate };
            let told = self.random_alive(true).or_else(|| self.random_alive(false));
            let address = told.map(|id| self.members.get(id).address());
            if !address.is_some_and(|address| self.dial_exchange(now, address, Role::Leave, false, None)) {
                self.leave = Leave::Lingering;
            }
        }
        if matches!(self.leave, Leave::Telling | Leave::Lingering) && self.leaving.1 <= now {
            self.leave = Leave::Done;
            self.tell(Event::Finished { ticket: self.leaving.0, outcome: Outcome::Ok });
            self.leaving.1 = Instant::END;
        }
    }

    /// The push/pull of our leave is over, whether it worked or not.
    pub(super) fn on_leave_told(&mut self, _now: Instant) {
        if self.leave == Leave::Telling {
            self.leave = Leave::Lingering;
        }
    }
}
