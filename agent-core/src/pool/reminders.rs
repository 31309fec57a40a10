//! Reminds servers of members that they may have forgotten (gossip.md §11.2).
//!
//! A restarted Consul server rejoins by a push/pull with one member. If that member's state is incomplete, the server
//! does not learn of the others. They notice nothing, because it still answers their pings. So a member with an
//! incomplete state adds alive messages to its pings to servers. A server ignores those that it knows.

use super::{MemberStatus, Pool};
use crate::{
    membership::slot::{MemberId, State},
    time::Instant,
};

/// Upper estimate of the bytes that a client takes in a push/pull. With a short name it takes 206 (gossip.md §11.3).
const BYTES_PER_MEMBER: usize = 256;

impl Pool<'_> {
    /// Whether a ping to `target` carries reminders: it is a server, and our state cannot name all members.
    pub(super) fn reminds(&self, target: MemberId) -> bool {
        let fitting = (self.image.len() / 2 / BYTES_PER_MEMBER).min(self.members.capacity());
        self.config.consul_rules
            && self.members.get(target).is_server()
            && self.size() > fitting
            // While we leave or change our address, an alive message would contradict the dead message before it.
            && !self.is_leaving()
            && self.moved.announce == Instant::END
    }

    /// The other member of which we remind a server, because real agents do not do this for themselves. It is the one
    /// that we have probed last, so that we never bring back a dead member from old memory.
    pub(super) fn last_answered(&self) -> Option<MemberId> {
        self.previous_target().filter(|&id| {
            let slot = self.members.get(id);
            id != MemberId::SELF
                && slot.state == State::Alive
                && slot.status() == MemberStatus::Alive
                && !slot.is_tagless()
        })
    }
}
