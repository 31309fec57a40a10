//! A server pings a member itself before it believes that the member is dead (gossip.md §7.5).
//!
//! The leader ends the sessions of a dead member. In plain SWIM, any member's verdict is enough for that, so the member
//! with the worst network decides for all. On a server, others can only shorten a suspicion to the time that its last
//! pings take, and an ack to one of those ends it.

use super::Pool;
use crate::{
    membership::{
        slot::{MemberId, State},
        suspicion::Suspicion,
    },
    time::Instant,
    wire::gossip::Claim,
};

impl Pool<'_> {
    /// Whether these rules apply. No session depends on the WAN pool.
    #[inline(always)] // without the feature, they are not linked
    pub(super) fn checks_verdicts(&self) -> bool {
        cfg!(feature = "server") && self.config.consul_rules && !self.config.servers_only && self.is_server()
    }

    /// Handles a dead message on a server. It is not passed on: the server's own verdict or the refutation follows.
    pub(super) fn on_verdict(&mut self, now: Instant, claim: &Claim<'_>) {
        if claim.node == claim.from || claim.node == self.config.name {
            return self.on_dead(now, claim);
        }
        let Some(id) = self.accused(claim) else { return };
        if self.members.get(id).state == State::Alive {
            self.begin_suspicion(now, id, claim.incarnation, self.members.hash(claim.from));
        }
        // The pings carry this incarnation, and the refutation must also convince those who believe the verdict.
        self.members.get_mut(id).incarnation = claim.incarnation;
        self.end_suspicion_at(now, id, self.earliest_verdict(now, id));
    }

    /// Adds an accuser, like [`Suspicion::confirm`]. On a server, that leaves time for the last pings.
    pub(super) fn confirm(&mut self, now: Instant, id: MemberId, from: u32) -> bool {
        let earliest = self.checks_verdicts().then(|| self.earliest_verdict(now, id));
        let slot = self.members.get_mut(id);
        let counts = slot.suspicion.confirm(from);
        if let Some(earliest) = earliest
            && slot.suspicion.deadline(&self.config.timing, slot.changed) < earliest
        {
            self.end_suspicion_at(now, id, earliest);
        }
        counts
    }

    /// The sequence number of the last pings to a suspect. Its lower half is the slot, so that any number of members can
    /// be checked at once without a table. The upper half tells it from other pings.
    pub(super) fn last_ping_seq(&self, id: MemberId) -> u32 {
        let mark = self.members.hash(self.members.name(id)) ^ self.members.get(id).incarnation;
        1 << 31 | mark << 16 | u32::from(id.0)
    }

    /// Ends a suspicion if `seq` answers one of its last pings. A refutation may never arrive: Consul does not repeat one
    /// that it has gossiped to members that it cannot reach.
    pub(super) fn on_last_ping_ack(&mut self, now: Instant, seq: u32) {
        let id = MemberId(seq as u16);
        if id.0 < self.members.high() && self.members.get(id).state == State::Suspect && seq == self.last_ping_seq(id) {
            self.members.set_state(id, State::Alive, now);
        }
    }

    /// When the last pings to a suspect are over if they begin now, or have begun already.
    fn earliest_verdict(&self, now: Instant, id: MemberId) -> Instant {
        let (slot, timing) = (self.members.get(id), &self.config.timing);
        slot.suspicion.deadline(timing, slot.changed).min(now + Suspicion::last_pings_time(timing))
    }

    fn end_suspicion_at(&mut self, now: Instant, id: MemberId, end: Instant) {
        let slot = self.members.get_mut(id);
        slot.suspicion.set_timeout(&self.config.timing, end.saturating_since(slot.changed));
        // An overdue timer stays overdue, so that a pause of this process is noticed.
        self.periodic.suspicion = self.periodic.suspicion.min(now);
    }
}
