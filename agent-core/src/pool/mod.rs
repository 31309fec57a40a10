//! One gossip pool: membership and the serf layer above it, and nothing else.
//!
//! A pool knows nothing about services, checks, DNS or RPC. An agent has one pool for the LAN, and a server runs a
//! second one for the WAN. Network events go in through the `handle_*` methods, commands have methods of their own, and
//! all work comes out of [`Pool::poll_output`]. There is one file per topic:
//!
//! ```text
//! handle_datagram ─► receive ─► alive_suspect_dead, admission, verdicts ─► membership::*
//!                            └► serf (intents, events, queries, keys) ─► serf::*
//! handle_stream ──► stream ──► stream_messages (ping, ack, error)
//!                          └─► push_pull_receive ─► push_pull_merge, push_pull_send
//! handle_timeout ─► probe · periodic (gossip, push/pull, reap, reconnect) · join · leave · query · user_events
//! poll_output ◄── transmit (packets, piggyback, reminders, encryption) · queues (events)
//! ```

mod admission;
mod alive_suspect_dead;
#[cfg(feature = "events")]
mod conflicts;
#[cfg(not(feature = "events"))]
#[path = "conflicts_disabled.rs"]
mod conflicts;
mod create;
mod join;
mod keys;
mod leave;
mod memory;
mod own_record;
mod periodic;
mod probe;
mod push_pull_merge;
mod push_pull_receive;
mod push_pull_send;
#[cfg(feature = "events")]
mod query;
#[cfg(not(feature = "events"))]
#[path = "query_disabled.rs"]
mod query;
mod queues;
mod rate_limits;
mod receive;
mod reminders;
mod serf;
mod stats;
mod stream;
mod stream_messages;
mod stream_slot;
#[cfg(test)]
mod tests;
mod transmit;
mod user_events;
mod verdicts;

use crate::{
    api::{self, CommandError, Next, Output, Port, Ticket},
    config::PoolConfig,
    membership::{
        awareness::Awareness,
        broadcast::Broadcasts,
        keyring::Keyring,
        members::Members,
        slot::{MemberId, State},
    },
    memory::{ByteQueue, CompactingArena, QueuedBytes},
    net::{IpAddr, Network, SocketAddr},
    rand::Rng,
    serf::{
        clock::Clock,
        coordinate::Vivaldi,
        recent_events::Recent,
        seen::{Intents, Seen},
    },
    time::Instant,
    wire::{
        coordinate::Coordinate,
        crypt::{Key, Nonces},
        serf::UserEvent,
    },
};
use queues::Event;
use stats::count;

pub use crate::api::{Member, MemberChange, MemberEvent, MemberStatus};
pub use memory::{DATAGRAM_MIN, DEFLATE, EVENT_TEXT_MIN, IMAGE_MIN, INFLATE_MIN, OUTBOX_MIN, PoolRegions, RelaySlot};
pub use queues::Queues;
pub use stats::PoolStats;
pub use stream_slot::StreamSlot;
pub use transmit::{MAX_DATAGRAM, MAX_LABEL};

/// One gossip pool. After every input, call [`Pool::poll_output`] until it returns `Wait`.
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct Pool<'m> {
    config: &'m PoolConfig<'m>,
    lagged: bool,
    /// A [wake-up](Pool::wake) has arrived, which the agent has not handled yet.
    pub(crate) is_woken: bool,
    keys_changed: bool,
    /// See [`Pool::hold_keys`].
    holds_keys: bool,
    /// See [`Pool::freeze_keys`].
    #[cfg(feature = "watch")]
    has_frozen_keys: bool,
    leave: leave::Leave,
    source: push_pull_merge::Source,
    awareness: Awareness,
    /// The bytes of the event that the last poll returned. The next poll frees them.
    delivered: Option<QueuedBytes>,
    /// The member whose removal the last poll reported. The next poll removes it.
    reaped: Option<MemberId>,
    queues: &'m mut Queues,
    members: Members<'m>,
    /// During a leave: its ticket, and when its current step ends.
    leaving: (Ticket, Instant),
    last_seq: u32,
    last_ticket: u32,
    queue: Broadcasts<'m>,
    outbox: CompactingArena<'m>,
    streams: &'m mut [StreamSlot],
    relays: &'m mut [RelaySlot],
    stage: &'m mut [u8],
    image: &'m mut [u8],
    datagram: &'m mut [u8],
    inflate: &'m mut [u8],
    #[cfg_attr(not(feature = "compress"), allow(dead_code, reason = "only compression uses it"))]
    deflate: &'m mut [u8],
    clock: Clock,
    event_clock: Clock,
    query_clock: Clock,
    probe: probe::Probe,
    periodic: periodic::Timers,
    join: join::Joins,
    moved: own_record::Moved,
    rng: Rng,
    nonces: Nonces,
    gathering: user_events::Gathering,
    /// Our state for push/pulls, without and with the flag `Join`.
    images: [push_pull_send::Image; 2],
    events_seen: Seen<'m>,
    queries_seen: Seen<'m>,
    recent: Recent<'m>,
    intents: Intents<'m>,
    vivaldi: Vivaldi,
    /// The coordinates that members have reported, by slot number; see [`Pool::keep_places`].
    places: &'m mut [Option<Coordinate>],
    /// See [`Pool::admit_only`].
    networks: &'m [Network],
    /// The number of members in the push/pulls of others. It tells the size of the cluster if our own table is too
    /// small for it.
    told_size: usize,
    /// The address of the member that we join through, while we merge its state.
    spoken_to: Option<SocketAddr>,
    #[cfg_attr(not(feature = "events"), allow(dead_code, reason = "reports need the feature"))]
    last_reports: conflicts::Last,
    /// Limits conflict reports and log lines that any peer can cause. The last part of the burst is reserved for
    /// conflicts.
    complaints: rate_limits::TokenBucket,
    /// Limits answers to queries from unknown addresses.
    answers: rate_limits::TokenBucket,
    /// Limits new members.
    newcomers: rate_limits::TokenBucket,
    /// Limits how many serf messages of other members we pass on.
    passing_on: rate_limits::TokenBucket,
    merging: Option<push_pull_merge::Merging>,
    stats: PoolStats,
    keyring: Keyring,
    mail: ByteQueue<'m>,
    reading: push_pull_receive::Reading,
    /// A change of the keys that a member has requested and the application has not persisted yet, and the query to
    /// answer then.
    requested_keys: Option<(Keyring, api::Asked)>,
}

impl<'m> Pool<'m> {
    /// Does what is due at `now`. It does no harm to call this early or often.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.on_lateness(now);
        self.on_probe_time(now);
        self.on_suspicion_time(now);
        self.on_periodic_time(now);
        self.on_stream_time(now);
        self.on_join_time(now);
        self.on_leave_time(now);
        self.on_move_time(now);
        self.on_query_time(now);
        self.on_gathering_time(now);
    }

    /// Handles a datagram from the gossip port, which is decrypted in place.
    pub fn handle_datagram(&mut self, now: Instant, from: SocketAddr, data: &mut [u8]) {
        self.receive(now, from, data);
    }

    /// Reports the result of an address look-up. An empty list means that there is no address.
    pub fn handle_resolved(&mut self, now: Instant, ticket: Ticket, addresses: &[IpAddr]) {
        self.on_resolved(now, ticket, addresses);
    }

    /// Returns the next piece of work, which is never `RunCheck`. Call this until it returns `Wait`. `buf` needs
    /// [`MAX_DATAGRAM`] bytes.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn poll_output(&mut self, buf: &mut [u8]) -> Output<'_> {
        if let Some(mail) = self.delivered.take() {
            self.mail.free(mail);
        }
        if let Some(member) = self.reaped.take() {
            self.forget(member);
        }
        if let Some((to, len)) = self.next_packet(buf) {
            return Output::Transmit { port: Port::Gossip, to, len };
        }
        if let Some(output) = self.next_stream_output() {
            return output.render(self);
        }
        if let Some(ticket) = self.next_look_up() {
            return Output::Resolve { ticket, name: self.seed_host(ticket) };
        }
        while let Some(event) = self.queues.events.pop_front() {
            let Event::Member(change, id) = event else { return self.deliver(event) };
            let state = self.members.get(id).state;
            let comes = matches!(change, MemberChange::Joined | MemberChange::Updated);
            if state.is_gone() || (comes && state != State::Free) {
                return self.deliver(event);
            }
            // Two messages may have removed the same member. The second event is then about a free slot and is skipped.
            // If the table was full, the slot may already have a new member, which has not gone.
            self.lagged |= state != State::Free;
        }
        if let Some(at) = self.recent.next() {
            let UserEvent { ltime, name, payload, .. } = self.recent.get(at);
            return Output::Event(api::Event::User { ltime, name, payload });
        }
        if core::mem::take(&mut self.keys_changed) {
            return Output::Event(api::Event::Keys);
        }
        if core::mem::take(&mut self.lagged) {
            count(&mut self.stats.lagged);
            return Output::Event(api::Event::Lagged);
        }
        self.next_deadline().wait()
    }

    /// All members in any status. The local member comes first.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.members.ids().map(|id| self.members.view(id))
    }

    /// Number of members whose tags are not stored because there is no room; see [`PoolRegions::text`].
    pub fn without_tags(&self) -> u32 {
        self.members.ids().filter(|&id| self.members.get(id).is_tagless()).count() as u32
    }

    /// The member called `name`.
    pub fn member(&self, name: &str) -> Option<Member<'_>> {
        self.members.find(name).map(|id| self.members.view(id))
    }

    /// The local member.
    pub fn local(&self) -> Member<'_> {
        self.members.view(MemberId::SELF)
    }

    /// Our network coordinate.
    pub fn coordinate(&self) -> &Coordinate {
        self.vivaldi.coordinate()
    }

    /// Stores the coordinates that members report in their acks, for [`Pool::place`]. Servers use those of the WAN pool
    /// to sort datacenters by distance. Members whose slot number is beyond the end of `places` have none.
    pub fn keep_places(&mut self, places: &'m mut [Option<Coordinate>]) {
        places.fill(None);
        self.places = places;
    }

    /// The coordinate that the member called `name` has reported last. Ours is [`Pool::coordinate`].
    pub fn place(&self, name: &str) -> Option<&Coordinate> {
        self.places.get(usize::from(self.members.find(name)?.0))?.as_ref()
    }

    /// The number of members in the cluster as far as we know. If our own table is full, the push/pulls of others can
    /// show that there are more.
    #[cfg_attr(target_pointer_width = "32", inline(never))] // a call takes less code
    pub fn size(&self) -> usize {
        if self.members.is_full() { self.members.len().max(self.told_size) } else { self.members.len() }
    }

    /// Lifeguard's score of our own health. 0 is healthy.
    pub fn health_score(&self) -> u8 {
        self.awareness.score()
    }

    /// Lamport times of the member, event and query clocks.
    pub fn clocks(&self) -> (u64, u64, u64) {
        (self.clock.time(), self.event_clock.time(), self.query_clock.time())
    }

    /// Number of messages queued for gossip.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The gossip keys, the primary first. Empty: no encryption.
    pub fn keys(&self) -> &[Key] {
        self.keyring.keys()
    }

    /// Whether gossip is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.keyring.primary().is_some()
    }

    /// Counters.
    pub fn stats(&self) -> PoolStats {
        PoolStats {
            members_evicted: self.members.evicted,
            members_refused: self.members.refused,
            broadcasts_dropped: self.queue.dropped,
            events_dropped: self.recent.dropped,
            seen_forgotten: [self.events_seen.forgotten, self.queries_seen.forgotten, self.intents.forgotten]
                .into_iter()
                .fold(0, u32::saturating_add),
            coordinates_refused: self.stats.coordinates_refused.saturating_add(self.vivaldi.refused),
            ..self.stats
        }
    }

    fn next_deadline(&self) -> Next {
        let mut next = Next::NOTHING;
        self.probe_deadline(&mut next);
        self.periodic_deadline(&mut next);
        self.stream_deadline(&mut next);
        self.join_deadline(&mut next);
        self.query_deadline(&mut next);
        self.gathering_deadline(&mut next);
        next
    }

    fn next_seq(&mut self) -> u32 {
        self.last_seq = self.last_seq.wrapping_add(1).max(1);
        self.last_seq
    }

    /// Tickets of a pool have the highest bit clear, so that the agent can use the others.
    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket = (self.last_ticket + 1) & 0x7fff_ffff;
        Ticket(self.last_ticket)
    }
}

impl core::fmt::Debug for Pool<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Pool").field("name", &self.config.name).field("members", &self.members.len()).finish()
    }
}

/// The error of a command for which a memory region has no room.
fn full(region: &'static str) -> CommandError {
    CommandError::Full(region)
}
