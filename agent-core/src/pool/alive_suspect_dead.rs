//! The rules for alive, suspect and dead messages (gossip.md §7.3). [`super::admission`] decides who may be a member.
//!
//! | member is | alive message, newer | suspect message, not older | dead message, not older |
//! |---|---|---|---|
//! | unknown | insert | – | – |
//! | alive | update | becomes suspect, timer starts | becomes dead or left |
//! | suspect | becomes alive, timer stops | confirms the suspicion | becomes dead or left |
//! | dead or left | becomes alive | – | – |
//! | this agent | refute, unless it is our own record | refute | refute |
//!
//! An agent that is leaving refutes nothing. A server first checks a dead message: see [`super::verdicts`].

use super::{
    Event, MemberChange, MemberStatus, Pool, probe::copy_name, push_pull_merge::Source, stats::count, transmit::Packet,
};
use crate::{
    fmt::LOGS,
    membership::{
        broadcast::Queue,
        members::{Eviction, Record},
        slot::{MemberId, State, is_later},
        suspicion::Suspicion,
    },
    net::SocketAddr,
    time::{Duration, Instant},
    wire::{
        gossip::{Alive, Claim, DEAD, MAX_NAME, SUSPECT},
        msgpack::Writer,
    },
};

impl Pool<'_> {
    /// Handles an alive message, or the record of a live member in a push/pull.
    pub(super) fn on_alive(&mut self, now: Instant, alive: &Alive<'_>) {
        let is_self = alive.node == self.config.name;
        if is_self && self.is_leaving() {
            return;
        }
        let Some(record) = self.admitted(now, alive) else { return };
        let alive = &Alive { address: record.address, vsn: Some(record.vsn), ..*alive };
        let Some((id, is_new)) = self.find_or_insert(now, alive, &record) else { return };
        let has_moved = self.members.get(id).address() != record.address;
        if has_moved {
            if is_self && self.moved.from == record.address {
                // The sender has not heard yet that our address has changed.
                return self.on_old_claim(id);
            }
            if !self.may_move(now, id, record.address) {
                return self.on_conflict(now, id, record.name, record.address);
            }
        }
        if is_self {
            return self.on_own_record(now, alive);
        }
        // A new member has no known incarnation yet, and one that takes over a name may have a lower one than its
        // predecessor. So neither is compared.
        if is_new || has_moved || is_later(alive.incarnation, self.members.get(id).incarnation) {
            self.update_member(now, id, alive, &record, is_new);
        }
    }

    /// Finds the member that an alive message is about, or inserts it. Returns its slot, and whether it is new. `None`:
    /// we cannot store it.
    fn find_or_insert(&mut self, now: Instant, alive: &Alive<'_>, record: &Record<'_>) -> Option<(MemberId, bool)> {
        if let Some(id) = self.members.find(record.name) {
            return Some((id, false));
        }
        if !self.newcomers.has(now, !record.is_server()) {
            count(&mut self.stats.newcomers_refused);
            return None;
        }
        let id = self.insert(now, record, Eviction::Gone);
        if id.is_some() {
            self.newcomers.take();
        } else if self.source == Source::Joiner {
            self.broadcast(Queue::Member, MemberId::NOBODY, &|w| alive.emit(w));
        }
        id.map(|id| (id, true))
    }

    /// Whether the name of the member `id` may now belong to another `address`.
    fn may_move(&self, now: Instant, id: MemberId, address: SocketAddr) -> bool {
        let (slot, reclaim) = (self.members.get(id), self.config.timing.dead_node_reclaim);
        // `dead_node_reclaim` only delays changes of address that we learn by gossip. A member that has just answered
        // our join at this address takes over the name at once.
        slot.state == State::Left
            || slot.is_forgotten()
            || (slot.state == State::Dead
                && reclaim > Duration::ZERO
                && (now.saturating_since(slot.changed) > reclaim || self.spoken_to == Some(address)))
    }

    /// Updates a member from an alive message that is news, passes the message on, and reports the change.
    fn update_member(&mut self, now: Instant, id: MemberId, alive: &Alive<'_>, record: &Record<'_>, is_new: bool) {
        let slot = self.members.get(id);
        let state = slot.state;
        let has_changed = slot.address() != record.address || self.members.meta(id) != record.meta;
        if !is_new && !self.members.update(id, record) {
            return count(&mut self.stats.records_skipped);
        }
        self.members.get_mut(id).incarnation = alive.incarnation;
        if state != State::Alive {
            self.members.set_state(id, State::Alive, now);
        }
        if !is_new || self.source != Source::LargerTable {
            self.broadcast(Queue::Member, id, &|w| alive.emit(w));
        }
        if state.is_gone() {
            self.on_member_join(now, id);
            if self.config.consul_rules
                && let Some(first) = self.members.same_node_id(id)
                && self.members.get(first).address() != record.address
            {
                self.on_conflict(now, first, record.name, record.address);
            }
        } else if has_changed {
            self.tell(Event::Member(MemberChange::Updated, id));
        }
    }

    /// Inserts an unknown member, and clears the data of the member that had its slot before.
    fn insert(&mut self, now: Instant, record: &Record<'_>, eviction: Eviction) -> Option<MemberId> {
        let id = self.members.insert(record, eviction, now, &mut self.rng)?;
        self.queue.orphan(id);
        self.forget_probe(id);
        if let Some(place) = self.places.get_mut(usize::from(id.0)) {
            *place = None;
        }
        Some(id)
    }

    /// Puts a live member from another member's table into our full one, in place of a random member. This is not
    /// gossiped or reported, because nothing in the cluster has changed.
    pub(super) fn sample(&mut self, now: Instant, alive: &Alive<'_>) {
        let Alive { node: name, address, meta, incarnation, vsn: Some(vsn) } = *alive else { return };
        let record = Record { name, address: self.with_port(address), meta, vsn };
        if !name.is_empty()
            && self.members.find(name).is_none()
            && self.config.admits(name, meta)
            && self.is_within(record.address.ip())
            && let Some(id) = self.insert(now, &record, Eviction::Displace)
        {
            self.members.set_state(id, State::Alive, now);
            let slot = self.members.get_mut(id);
            slot.incarnation = incarnation;
            slot.set_status(MemberStatus::Alive);
        }
    }

    /// Handles an alive message about ourselves. If it differs from our own record, we refute it.
    fn on_own_record(&mut self, now: Instant, alive: &Alive<'_>) {
        let own = self.members.get(MemberId::SELF);
        let same = alive.incarnation == own.incarnation
            && alive.meta == self.members.meta(MemberId::SELF)
            && alive.vsn == Some(own.vsn);
        if !is_later(own.incarnation, alive.incarnation) && !same {
            self.refute(now, alive.incarnation);
        }
    }

    /// Handles the claim that a member does not answer.
    pub(super) fn on_suspect(&mut self, now: Instant, claim: &Claim<'_>) {
        let Some(id) = self.accused(claim) else { return };
        if id == MemberId::SELF {
            return self.refute(now, claim.incarnation);
        }
        let from = self.members.hash(claim.from);
        if self.members.get(id).state == State::Alive {
            self.begin_suspicion(now, id, claim.incarnation, from);
        } else if !self.confirm(now, id, from) {
            return;
        }
        // The timer computes when it has to run next.
        self.periodic.suspicion = now;
        self.broadcast(Queue::Member, id, &|w| claim.emit(w, SUSPECT));
    }

    /// Makes a live member a suspect. `from` is the hash of the accuser's name.
    pub(super) fn begin_suspicion(&mut self, now: Instant, id: MemberId, incarnation: u32, from: u32) {
        let suspicion = Suspicion::new(&self.config.timing, self.size(), from);
        self.members.set_state(id, State::Suspect, now);
        let slot = self.members.get_mut(id);
        slot.incarnation = incarnation;
        slot.suspicion = suspicion;
    }

    /// The member that a claim is about. `None`: the claim is outdated, or the member is unknown or gone already.
    pub(super) fn accused(&mut self, claim: &Claim<'_>) -> Option<MemberId> {
        let id = self.members.find(claim.node)?;
        let slot = self.members.get(id);
        let is_gone = slot.state.is_gone();
        if is_later(slot.incarnation, claim.incarnation) {
            self.on_old_claim(id);
            return None;
        }
        (!is_gone).then_some(id)
    }

    /// Handles an outdated claim: its sender has missed a later message. If the claim is about ourselves, we announce
    /// ourselves again, because the sender would otherwise declare us dead without asking others. The announcement
    /// travels with our ack to the sender's ping.
    fn on_old_claim(&mut self, id: MemberId) {
        if id == MemberId::SELF && !self.is_leaving() && !self.queue.contains(Queue::Member, id) {
            self.announce_self();
        }
    }

    /// Handles the claim that a member is dead, or that it has left.
    pub(super) fn on_dead(&mut self, now: Instant, claim: &Claim<'_>) {
        let Some(id) = self.accused(claim) else { return };
        if id == MemberId::SELF && !self.is_leaving() {
            return self.refute(now, claim.incarnation);
        }
        let state = if claim.from == claim.node { State::Left } else { State::Dead };
        self.members.set_state(id, state, now);
        self.members.get_mut(id).incarnation = claim.incarnation;
        self.broadcast(Queue::Member, id, &|w| claim.emit(w, DEAD));
        self.on_member_leave(id);
    }

    /// Pings suspects whose suspicion runs out soon, and declares members dead whose suspicion has run out.
    pub(super) fn on_suspicion_time(&mut self, now: Instant) {
        if self.periodic.suspicion > now {
            return;
        }
        self.periodic.suspicion = Instant::END;
        let (step, checks) = (Suspicion::ping_interval(&self.config.timing), self.checks_verdicts());
        for id in (1..self.members.high()).map(MemberId) {
            // If many pings are due, the others follow after the next poll instead of being dropped.
            let must_wait = checks && self.queues.packets.len() >= self.queues.packets.capacity() / 2;
            let slot = self.members.get_mut(id);
            if slot.state != State::Suspect {
                continue;
            }
            let (end, incarnation) = (slot.suspicion.deadline(&self.config.timing, slot.changed), slot.incarnation);
            if end <= now {
                let mut name = [0; MAX_NAME];
                let is_deaf = self.periodic.heard <= slot.changed;
                let claim =
                    Claim { node: copy_name(self.members.name(id), &mut name), incarnation, from: self.config.name };
                self.on_dead(now, &claim);
                if is_deaf {
                    // Nobody at all has been heard, so our own link is probably down. When it returns, others would
                    // believe a verdict at once. A suspicion replaces it in the queue: the member can refute that.
                    self.broadcast(Queue::Member, id, &|w| claim.emit(w, SUSPECT));
                }
                continue;
            }
            let mut next = slot.suspicion.next(end, step);
            if next <= now && !must_wait {
                slot.suspicion.count_last_ping();
                next = slot.suspicion.next(end, step);
                let seq = if checks { self.last_ping_seq(id) } else { self.next_seq() };
                self.send(Packet::Ping { member: id, seq });
            }
            self.periodic.suspicion = self.periodic.suspicion.min(next.max(now));
        }
    }

    /// Refutes an accusation, or a wrong record of ourselves, with a higher incarnation (gossip.md §7.3).
    pub(super) fn refute(&mut self, now: Instant, accused: u32) {
        // During a leave, a refutation would bring us back. Members that have our intent would then take our dead message
        // for a failure.
        if self.is_leaving() {
            return;
        }
        self.members.touch();
        let own = self.members.get_mut(MemberId::SELF);
        own.raise(accused);
        self.awareness.change(1);
        count(&mut self.stats.refuted);
        if LOGS && self.complaints.grants(now, true) {
            info!(
                "refuting a rumour about ourselves with incarnation {}",
                self.members.get(MemberId::SELF).incarnation
            );
        }
        self.announce_self();
    }

    /// Queues an alive message about ourselves.
    pub(super) fn announce_self(&mut self) {
        let id = MemberId::SELF;
        let alive = self.members.alive(id);
        self.queue.say(&mut self.outbox, Queue::Member, id, &|w| alive.emit(w));
    }

    /// Queues a message for all members.
    pub(super) fn broadcast(&mut self, queue: Queue, about: MemberId, emit: &dyn Fn(&mut Writer<'_>)) {
        self.queue.say(&mut self.outbox, queue, about, emit);
    }

    /// Updates serf's status when memberlist reports that a member is alive (gossip.md §9.2).
    fn on_member_join(&mut self, now: Instant, id: MemberId) {
        let node = self.members.hash(self.members.name(id));
        let intent = self.intents.take(now, node);
        let slot = self.members.get_mut(id);
        slot.set_status(MemberStatus::Alive);
        if let Some((leave, ltime)) = intent
            && ltime > slot.status_ltime
        {
            slot.status_ltime = ltime;
            if leave {
                slot.set_status(MemberStatus::Leaving);
            }
        }
        self.tell(Event::Member(MemberChange::Joined, id));
    }

    /// Updates serf's status when memberlist reports that a member is gone. If there was a leave intent, the member has
    /// left; if not, it has failed.
    fn on_member_leave(&mut self, id: MemberId) {
        let slot = self.members.get_mut(id);
        match slot.status() {
            MemberStatus::Leaving => {
                let pruned = slot.is_pruned();
                slot.set_status(MemberStatus::Left);
                self.tell(Event::Member(MemberChange::Left, id));
                if pruned {
                    self.tell(Event::Member(MemberChange::Reaped, id));
                }
            }
            MemberStatus::Alive => {
                slot.set_status(MemberStatus::Failed);
                self.tell(Event::Member(MemberChange::Failed, id));
            }
            MemberStatus::Left | MemberStatus::Failed => {}
        }
    }

    /// Removes a member that is gone, and the messages that are queued about it.
    pub(super) fn forget(&mut self, id: MemberId) {
        if id != MemberId::SELF && self.members.get(id).state.is_gone() {
            self.queue.withdraw(&mut self.outbox, id);
            self.forget_probe(id);
            self.members.remove(id);
        }
    }
}
