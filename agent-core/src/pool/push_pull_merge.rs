//! Merges the state that a peer sent in a push/pull (gossip.md §7.3).
//!
//! Records that we need are staged as they arrive. They are committed to the member table only when the whole state has
//! been received and has passed all checks: authentication tag, protocol versions and admission rules.
//!
//! A large state takes long to commit, and other members ping us meanwhile. So it is committed in slices, and other
//! inputs can be handled between two slices.

use super::{MemberStatus, Pool, join::JoinEnd, stats::count, stream_slot::Role};
use crate::{
    api::Ticket,
    config::PoolConfig,
    membership::{
        members::Members,
        slot::{MemberId, is_later},
    },
    net::SocketAddr,
    serf::clock::Clock,
    time::{Duration, Instant},
    wire::{
        Error,
        gossip::Claim,
        msgpack::{Reader, Writer},
        push_pull::{Clocks, Header, Node, NodeState, Part},
        serf::{self, Intent},
        tags,
    },
};

/// Where the record that is being merged comes from. This decides whether other members need to hear of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// Gossip, or a table that is not too large for ours. What is new to us may be new to others.
    Gossip,
    /// A member that joins through us. All members must hear of it, even if our own table has no room for it.
    Joiner,
    /// A table with more members than ours or the stage can hold. Members that we do not know are no news to others: we
    /// only lack the room.
    LargerTable,
}

/// What has been staged, and what else the state contained.
pub(super) struct Wanted {
    staged: usize,
    /// Number of statuses and leaves among the staged records.
    intents: usize,
    skipped: u32,
    pub header: Header,
    /// Number of member records that could be read. The header may claim another number.
    nodes: u32,
    /// The state contains a member whose protocol versions do not fit ours.
    foreign: bool,
    /// The state contains a member that our admission rules refuse.
    inadmissible: bool,
    /// The state contains a member that has our node ID.
    copied: bool,
    /// The state contains a member other than us.
    others: bool,
    /// One of these other members is alive. A peer always lists itself as alive, so this is false only if we have
    /// connected to ourselves.
    live: bool,
    /// A live member that we do not know was skipped for lack of room.
    has_more: bool,
    /// The clocks of the other side, and what it says about us. They are not staged, because we need them even if
    /// records of other members fill the stage. If we did not refute that we are dead, the other side would believe it
    /// until the next push/pull.
    clocks: Clocks,
    own: Own,
    /// A random countdown. When our table is full, it picks one unknown member of the state, which then replaces a
    /// random one of ours. It starts as a random 32-bit number, which is scaled to the number of records when the
    /// header arrives.
    pub lot: u32,
}

/// What the other side says about us.
#[derive(Clone, Copy, Debug)]
struct Own {
    /// The record that the other side has of us is wrong. The next two fields are from that record.
    is_wrong: bool,
    state: NodeState,
    incarnation: u32,
    /// The Lamport time of our status in the table of the other side, and whether that status is `left`.
    ltime: u64,
    left: bool,
}

/// Whether the protocol versions of two members fit together (gossip.md §7.2): the memberlist and delegate versions
/// that each of them speaks must be in the range of the other.
///
/// memberlist refuses a whole state if one record in it does not fit. A single made-up member could then keep new
/// members from joining, so we only skip such records.
pub(super) fn understand(a: [u8; 6], b: [u8; 6]) -> bool {
    [0, 3].iter().all(|&i| (a[i]..=a[i + 1]).contains(&b[i + 2]) && (b[i]..=b[i + 1]).contains(&a[i + 2]))
}

/// Number of staged records that are committed at once. With a full table, each may take a quarter of a millisecond.
const SLICE: usize = 128;
/// Time between two slices, in which other inputs are handled.
const PAUSE: Duration = Duration::from_micros(100);

/// A staged state that is being committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Merging {
    /// When the next slice is due.
    pub next: Instant,
    /// The number of the current pass, and the bytes of the stage that it has processed.
    pass: usize,
    from: usize,
    source: Source,
    /// Number of members in our table before the merge.
    known: u16,
    exchange: Exchange,
    end: JoinEnd,
}

/// Why we received a state, and whom to tell when it has been merged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exchange {
    pub role: Role,
    pub ticket: Ticket,
    pub peer: SocketAddr,
}

// Kinds of staged records. Each record is `kind (1) | length (2) | bytes`.

/// The record of a member.
const NODE: u8 = 1;
/// The record of an unknown member that replaces a random one in our full table.
const SAMPLE: u8 = 2;
/// The name of a member that has left.
const LEFT: u8 = 4;
/// The name of a member, and the Lamport time of its status.
const STATUS: u8 = 8;
/// The user events of one Lamport time.
const EVENTS: u8 = 16;
/// The name of a member that has our node ID. No pass commits it; it is only there for [`Pool::has_our_id`].
const COPY: u8 = 32;
/// Length of kind and length.
const STAGE_HEAD: usize = 3;

/// The kinds of records that are committed in each pass over the stage.
///
/// - First pass: the members, and marks for those that have left.
/// - Second pass: statuses and events, which need all members and marks.
/// - Third pass: the marks are removed. Not every mark was followed by a new status, and the next state may say
///   something else.
const PASSES: [u8; 3] = [NODE | SAMPLE | LEFT, STATUS | EVENTS, LEFT];

impl Pool<'_> {
    /// Merges what was staged, unless the whole state has to be refused.
    pub(super) fn commit_exchange(&mut self, now: Instant, exchange: Exchange) {
        let accepted = exchange.role == Role::Accepted;
        let wanted = &self.reading.wanted;
        let (join, others, live, said) = (wanted.header.join, wanted.others, wanted.live, wanted.nodes as usize);
        self.stats.records_skipped = self.stats.records_skipped.saturating_add(wanted.skipped);
        if (wanted.foreign && !others) || (join && wanted.inadmissible) {
            count(&mut self.stats.merges_refused);
            if wanted.copied {
                self.on_own_id_taken(now);
            } else if self.complaints.grants(now, true) {
                warn!(
                    "push/pull refused: protocol versions do not fit, or a member is not of our datacenter or segment"
                );
            }
            return self.on_merge_end(now, &exchange, JoinEnd::Refused);
        }
        // Track the cluster size that peers report. Peers with partial tables report too few members, so a smaller
        // number closes only an eighth of the gap.
        let told = self.told_size;
        self.told_size = if said >= told { said } else { told - (told - said).div_ceil(8) };
        let source = match (join && accepted, said > self.members.capacity() || self.reading.wanted.has_more) {
            (true, _) => Source::Joiner,
            (false, true) => Source::LargerTable,
            (false, false) => Source::Gossip,
        };
        self.commit_clocks(accepted, exchange.role == Role::Join);
        self.commit_own(now, exchange.role == Role::Join);
        // If we have dialled ourselves, the others in the state are from our own table. They may all have failed.
        let end = if live { JoinEnd::Merged } else { JoinEnd::OnlyUs };
        self.spoken_to = (exchange.role == Role::Join).then_some(exchange.peer);
        let known = self.members.len() as u16;
        self.merging = Some(Merging { next: now, pass: 0, from: 0, source, known, exchange, end });
        self.go_on_merging(now);
    }

    /// Commits the next slice of the stage, if there is one.
    pub(super) fn go_on_merging(&mut self, now: Instant) {
        let Some(Merging { mut pass, mut from, source, .. }) = self.merging else { return };
        self.source = source;
        // Take the stage out of the pool, so that its records can be read while the table changes.
        let stage = core::mem::take(&mut self.stage);
        let mut left = SLICE;
        while let Some(kinds) = PASSES.get(pass)
            && left > 0
        {
            let Some((kind, record)) = first_record(&stage[from..self.reading.wanted.staged]) else {
                (pass, from) = (pass + 1, 0);
                continue;
            };
            from += STAGE_HEAD + record.len();
            if kinds & kind != 0 {
                left -= 1;
                // We wrote the staged records ourselves after parsing them, so they can always be parsed again.
                let _ = self.commit(now, kind, record, pass == 0);
            }
        }
        self.stage = stage;
        self.source = Source::Gossip;
        if let Some(merging) = self.merging.as_mut().filter(|_| pass < PASSES.len()) {
            (merging.next, merging.pass, merging.from) = (now + PAUSE, pass, from);
        } else if let Some(Merging { known, exchange, end, .. }) = self.merging.take() {
            self.spoken_to = None;
            count(&mut self.stats.merged);
            // Each repetition must have added a member, so that they end.
            if self.members.len() > known.into() && self.has_room_for_the_rest() {
                self.catch_up(now);
            }
            self.on_merge_end(now, &exchange, end);
        }
    }

    /// Whether the state had more members than the stage could take, although our table can hold them all. Of a larger
    /// cluster we only keep a sample, which is not worth reading its long state again.
    fn has_room_for_the_rest(&self) -> bool {
        let wanted = &self.reading.wanted;
        wanted.has_more && wanted.nodes as usize <= self.members.capacity()
    }

    /// Adopts the clocks of the other side. They show the next time to be used, so the last one used is one less.
    fn commit_clocks(&mut self, accepted: bool, joins: bool) {
        let clocks = &self.reading.wanted.clocks;
        let follow = |own: &mut Clock, theirs: u64| {
            let last = theirs.saturating_sub(1);
            if joins || own.believes(last) {
                own.adopt(last);
            }
        };
        follow(&mut self.clock, clocks.member);
        follow(&mut self.event_clock, clocks.event);
        follow(&mut self.query_clock, clocks.query);
        if clocks.event > 0 && !accepted && self.ignores_old() {
            // The limit must not be later than our own clock, which rejects impossible times.
            self.events_seen.ignore_before(clocks.event.min(self.event_clock.time()));
        }
    }

    fn commit_own(&mut self, now: Instant, joins: bool) {
        let (node, own) = (self.config.name, self.reading.wanted.own);
        if own.is_wrong && own.state != NodeState::Alive {
            self.commit_gone(now, own.state, node, own.incarnation);
        } else if own.is_wrong && !is_later(self.members.get(MemberId::SELF).incarnation, own.incarnation) {
            self.refute(now, own.incarnation);
        }
        // A table does not say who is leaving, so an intent that we have missed may be a forced leave. Unless we refute it,
        // our failure would count as a leave. A join ends with a later intent anyway.
        let may_be_leaving = !joins && own.ltime > self.members.get(MemberId::SELF).status_ltime;
        self.commit_status(now, node, own.ltime, own.left || may_be_leaving);
    }

    /// Handles the status of `node` in the table of the other side: since `ltime` it has left, or it has not.
    fn commit_status(&mut self, now: Instant, node: &str, ltime: u64, left: bool) {
        if !self.clock.believes(ltime) {
            count(&mut self.stats.times_refused);
        } else if left {
            self.on_left_there(now, node, ltime);
        } else {
            self.on_intent(now, &Intent { ltime, node, prune: false }, false, false);
        }
    }

    /// Commits a record. For a record that marks a member as left, `left` says whether to set or to remove the mark.
    fn commit(&mut self, now: Instant, kind: u8, record: &[u8], left: bool) -> Result<(), Error> {
        let mut r = Reader::new(record);
        match kind {
            NODE | SAMPLE => {
                // A dead member first becomes a suspect (gossip.md §7.3, "Push/pull merge").
                match &Node::parse(&mut r) {
                    Ok(Node { alive, .. }) if kind == SAMPLE => self.sample(now, alive),
                    Ok(Node { alive, state: NodeState::Alive }) => self.on_alive(now, alive),
                    Ok(Node { alive, state }) => self.commit_gone(now, *state, alive.node, alive.incarnation),
                    Err(error) => return Err(*error),
                }
            }
            EVENTS if !crate::serf::EVENTS => {}
            EVENTS => {
                for event in serf::Events::parse(record)?.iter() {
                    if self.event_clock.believes(event.ltime) {
                        self.on_user_event(now, &event, None);
                    } else {
                        count(&mut self.stats.times_refused);
                    }
                }
            }
            _ => {
                let node = r.text()?;
                if let Some(id) = self.members.find(node) {
                    let slot = self.members.get_mut(id);
                    if kind == LEFT {
                        slot.set_left_there(left);
                    } else {
                        let left = slot.has_left_there();
                        self.commit_status(now, node, r.uint()?, left);
                    }
                }
            }
        }
        Ok(())
    }

    /// Handles a member that has left since `ltime` in the table of the other side.
    ///
    /// Whenever an agent merges a table, it adds one to the times of the leaves in it (gossip.md §9.4). So these times
    /// never stop growing, and a member that has returned could not announce that with a later time: it would be
    /// leaving for ever. This is why the leave only counts for members that are failed or unknown here, and for
    /// ourselves, because we can refute it. If another member is alive here after the records of the same push/pull
    /// have been merged, it has returned.
    fn on_left_there(&mut self, now: Instant, node: &str, ltime: u64) {
        let more = match self.members.find(node) {
            Some(MemberId::SELF) => 1,
            Some(id) if self.members.get(id).status() == MemberStatus::Failed => 1,
            Some(_) => return self.clock.witness(ltime),
            None => 0,
        };
        self.on_intent(now, &Intent { ltime: ltime.saturating_add(more), node, prune: false }, true, false);
    }

    /// Handles the record of a member that is not alive in the table of the other side.
    fn commit_gone(&mut self, now: Instant, state: NodeState, node: &str, incarnation: u32) {
        if state == NodeState::Left {
            self.on_dead(now, &Claim { node, incarnation, from: node });
        } else {
            self.on_suspect(now, &Claim { node, incarnation, from: self.config.name });
        }
    }
}

impl Pool<'_> {
    /// The name of another member that has our node ID, if there is one in the last state that we received. We cannot
    /// join then.
    pub fn has_our_id(&self) -> Option<&str> {
        let mut stage = self.stage.get(..self.reading.wanted.staged).filter(|_| self.reading.wanted.copied)?;
        while let Some((kind, record)) = first_record(stage) {
            if kind == COPY {
                return Reader::new(record).text().ok();
            }
            stage = &stage[STAGE_HEAD + record.len()..];
        }
        None
    }
}

/// The memory for staged records, and the data that decides which records to stage.
pub(super) struct Stage<'p, 'm> {
    pub config: &'p PoolConfig<'m>,
    pub members: &'p Members<'m>,
    pub bytes: &'p mut [u8],
}

impl Wanted {
    /// All zero bits.
    pub const NONE: Wanted = Wanted {
        staged: 0,
        intents: 0,
        skipped: 0,
        header: Header { join: false, nodes: 0, user_state_len: 0 },
        nodes: 0,
        foreign: false,
        inadmissible: false,
        copied: false,
        others: false,
        live: false,
        has_more: false,
        clocks: Clocks { member: 0, event: 0, query: 0 },
        own: Own { is_wrong: false, state: NodeState::Alive, incarnation: 0, ltime: 0, left: false },
        lot: 0,
    };

    /// Stages a part of the state if we need it.
    pub fn want(&mut self, stage: &mut Stage<'_, '_>, part: &Part<'_>) {
        match *part {
            Part::Header(header) => {
                self.header = header;
                self.lot = ((u64::from(self.lot) * u64::from(header.nodes)) >> 32) as u32;
            }
            Part::Node(Ok(ref node)) => self.want_node(stage, node),
            Part::Node(Err(_)) | Part::LongEvents => self.skip(),
            Part::Clock(clock, ltime) => self.clocks.set(clock, ltime),
            Part::Left(node) => self.want_intent(stage, node, None),
            Part::Status { node, ltime } => self.want_intent(stage, node, Some(ltime)),
            Part::Events(_) if !crate::serf::EVENTS => {}
            Part::Events(slot) => self.stage(stage, EVENTS, &|w| w.bytes(slot)),
        }
    }

    /// Stages the record of a member if we need it. Unknown clients are only staged while less than half of the stage
    /// is in use, and if our table has room or this is a join. If our table is full, `lot` picks one of the others.
    fn want_node(&mut self, stage: &mut Stage<'_, '_>, node: &Node<'_>) {
        let config = stage.config;
        let (alive, is_alive) = (&node.alive, node.state == NodeState::Alive);
        self.nodes += 1;
        if !understand(stage.members.get(MemberId::SELF).vsn, alive.vsn.unwrap_or_default()) {
            self.foreign = true;
            return self.skip();
        }
        // Skip our own record under a previous name.
        if alive.address == stage.members.get(MemberId::SELF).address() && config.is_copy(alive.node, alive.meta) {
            return;
        }
        self.others |= alive.node != config.name;
        self.live |= is_alive && alive.node != config.name;
        if node.state != NodeState::Left && !config.admits(alive.node, alive.meta) {
            self.inadmissible = true;
            if !self.copied && config.is_copy(alive.node, alive.meta) {
                self.copied = true;
                self.stage(stage, COPY, &|w| w.text(alive.node));
            }
        }
        let Stage { members, bytes, .. } = stage;
        let own = members.get(MemberId::SELF);
        let known = members.find(alive.node);
        match known {
            // If the address is not ours, the record is from another agent with our name. Such a record has to be
            // staged.
            Some(MemberId::SELF) if alive.address == own.address() => {
                let is_true = is_alive
                    && alive.incarnation == own.incarnation
                    && alive.meta == members.meta(MemberId::SELF)
                    && alive.vsn.is_none_or(|vsn| vsn == own.vsn);
                (self.own.is_wrong, self.own.state, self.own.incarnation) = (!is_true, node.state, alive.incarnation);
                return;
            }
            // Most of a state is known already. Keep the room for news, and for the data that follows the member
            // records.
            Some(id) if !members.is_news(id, node) => return,
            _ => {}
        }
        let drawn = self.lot == 0 && is_alive;
        self.lot = self.lot.saturating_sub(1);
        // Skip suspect and dead records of unknown members. The room is for live members.
        if known.is_none() && !is_alive {
            return;
        }
        let has_room = (!members.is_full() || self.header.join) && self.staged < bytes.len() / 2;
        let kind = if known.is_some() || has_room || tags::is_server(alive.meta) {
            NODE
        } else if members.is_full() && drawn {
            self.lot = u32::MAX;
            SAMPLE
        } else {
            self.has_more = true;
            return self.skip();
        };
        let before = self.staged;
        self.stage(stage, kind, &|w| node.emit(w));
        // A small stage does not even take three servers.
        self.has_more |= known.is_none() && self.staged == before;
    }

    /// Stages that `node` has left, or, with an `ltime`, the Lamport time of its status.
    fn want_intent(&mut self, stage: &mut Stage<'_, '_>, node: &str, ltime: Option<u64>) {
        let members = stage.members;
        if node == stage.config.name {
            match ltime {
                Some(ltime) => self.own.ltime = ltime,
                None => self.own.left = true,
            }
            return;
        }
        // There are at most two records for each member: its status, and that it has left. Stage no more of them than a
        // full table can use, because the others are forged.
        if self.intents >= 2 * members.capacity() {
            return self.skip();
        }
        // Intents would only waste room if they are old, or about members that are neither known nor staged.
        let wanted = match (members.find(node), ltime) {
            (None, _) => is_staged(&stage.bytes[..self.staged], node),
            (Some(_), None) => true,
            (Some(id), Some(ltime)) => {
                // A status with the same time is only news if the member has failed here, because the other side may
                // know that it has left.
                let slot = members.get(id);
                ltime > slot.status_ltime || (ltime == slot.status_ltime && slot.status() == MemberStatus::Failed)
            }
        };
        if wanted {
            self.intents += 1;
            self.stage(stage, if ltime.is_some() { STATUS } else { LEFT }, &|w| {
                w.text(node);
                if let Some(ltime) = ltime {
                    w.uint(ltime);
                }
            });
        }
    }

    fn stage(&mut self, stage: &mut Stage<'_, '_>, kind: u8, emit: &dyn Fn(&mut Writer<'_>)) {
        let room = stage.bytes.get_mut(self.staged..).unwrap_or_default();
        let mut writer = Writer::new(room);
        writer.bytes(&[kind, 0, 0]);
        emit(&mut writer);
        let len = writer.len() - STAGE_HEAD;
        writer.patch(1, &(len as u16).to_le_bytes());
        match writer.finish() {
            Some(whole) if len <= usize::from(u16::MAX) => self.staged += whole,
            _ => self.skip(),
        }
    }

    fn skip(&mut self) {
        self.skipped = self.skipped.saturating_add(1);
    }
}

/// The first record in a stage and its kind.
fn first_record(stage: &[u8]) -> Option<(u8, &[u8])> {
    let [kind, low, high, rest @ ..] = stage else { return None };
    let len = usize::from(u16::from_le_bytes([*low, *high]));
    Some((*kind, rest.get(..len)?))
}

fn is_staged(mut stage: &[u8], node: &str) -> bool {
    // A large stage belongs to a large table, where all staged members will be found. So it need not be searched for
    // each intent.
    const SEARCHED: usize = 16 * 1024;
    if stage.len() > SEARCHED {
        return true;
    }
    while let Some((kind, record)) = first_record(stage) {
        if kind & (NODE | SAMPLE) != 0
            && Node::parse(&mut Reader::new(record)).is_ok_and(|staged| staged.alive.node == node)
        {
            return true;
        }
        stage = &stage[STAGE_HEAD + record.len()..];
    }
    false
}
