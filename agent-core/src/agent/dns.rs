//! DNS of the agent: queries in progress, look-ups, and the directory that answers them.
//!
//! A query is stored as it arrived, and answered at the next poll directly into the driver's buffer. If a server has to
//! be asked, the query waits until the server has answered, or until it times out.
//!
//! # Without a server
//!
//! Answers of servers stay in memory until their slot is needed for another name. If no server can be asked, they are
//! used again as stale answers, by the rules of [`serve_stale`]. Our own services come from our own tables, and nodes
//! from the member table. These answers are never stale. A server that refuses our token has answered: the client gets
//! an error, and what was stored for this name is deleted.

mod directory;
mod finder;

use core::{cell::Cell, ops::ControlFlow};

use super::{Agent, turns::Caller};
use crate::{
    dns::{self, Instance, Kind, Lookup, Outcome, Transport, serve_stale},
    memory::least,
    net::{NOWHERE, SocketAddr},
    rpc::Task,
    rpc_error::ErrorKind,
    time::{Duration, Instant},
    wire::rpc::{Instance as Record, Item, Method, mix_texts, request},
};

pub use finder::{Endpoint, FindError, Finder};

use directory::{AgentDirectory, is_in, own_instances};

/// Maximum length of a query: its header, a name of 255 bytes, type and class, and an EDNS option.
const QUERY: usize = 320;
/// Number of instances stored per look-up: as many as a plain UDP answer contains (Consul `udp_answer_limit`).
const INSTANCES: usize = 3;
const _: () = assert!(INSTANCES <= crate::wire::rpc::fields::MAX_INSTANCES as usize);
/// 5 s: how long a query waits for a server. Clients give up after about this time.
const PATIENCE: Duration = Duration::from_secs(5);
/// 2 s: how long an answer is used without asking again. This is enough for the queries that a client sends together
/// (A, AAAA, SRV).
const FRESH: Duration = Duration::from_secs(2);
/// Maximum number of look-ups for one query. A name and the three aliases that are followed need four.
const ASKS: u8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Free,
    /// To be answered at the next poll.
    Ready,
    /// A look-up is under way.
    Waiting,
    /// A look-up is needed, but it is not its turn on the connection.
    Blocked,
}

/// Memory for a DNS query in progress.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct QuerySlot {
    stage: Stage,
    /// Number of look-ups so far.
    asks: u8,
    len: u16,
    from: SocketAddr,
    deadline: Instant,
    query: [u8; QUERY],
}

impl QuerySlot {
    /// A free slot; all zero bits.
    pub const EMPTY: Self =
        QuerySlot { from: NOWHERE, deadline: Instant::ZERO, len: 0, stage: Stage::Free, asks: 0, query: [0; QUERY] };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnswerState {
    /// There is no answer, or it is too old.
    Nothing,
    /// A server is being asked.
    Pending,
    /// The server did not answer, or only with an error.
    Failed,
    /// The server refuses our token.
    Refused,
    /// The server has answered.
    Known,
}

/// Memory for a look-up and the answer of a server to it.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct LookUpSlot {
    answer: AnswerState,
    /// `records` contains the answer of a server. If there are no records, the name does not exist.
    is_learnt: bool,
    /// The first record of the current answer has arrived.
    begun: bool,
    count: u8,
    /// Hash of the name and type that were looked up, and of the token.
    key: u64,
    /// Until this time, the answer is used without asking again.
    until: Instant,
    /// When the server answered.
    learnt: Instant,
    records: [Record; INSTANCES],
}

impl LookUpSlot {
    /// A free slot; all zero bits.
    pub const EMPTY: Self = LookUpSlot {
        key: 0,
        until: Instant::ZERO,
        learnt: Instant::ZERO,
        answer: AnswerState::Nothing,
        is_learnt: false,
        begun: false,
        count: 0,
        records: [Record::EMPTY; INSTANCES],
    };
}

/// All queries and look-ups.
pub(super) struct DnsTables<'m> {
    queries: &'m mut [QuerySlot],
    look_ups: &'m mut [LookUpSlot],
    /// Queries dropped because all slots were in use, or because they were too long.
    pub(super) dropped: u32,
}

impl<'m> DnsTables<'m> {
    pub(super) fn new(queries: &'m mut [QuerySlot], look_ups: &'m mut [LookUpSlot]) -> Self {
        DnsTables { queries, look_ups, dropped: 0 }
    }

    /// Stores a query. If there is no free slot, it replaces a query that waits for a server. The client repeats that
    /// one, and the server's answer will be there by then. This way queries that need no server are not held up.
    pub(super) fn take(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) {
        let free = least(self.queries.len(), &|index| match self.queries[index].stage {
            Stage::Free => 0,
            Stage::Ready => u64::MAX,
            // Replace the query with the latest deadline. Queries that can be answered without a server have earlier
            // deadlines.
            Stage::Waiting | Stage::Blocked => !self.queries[index].deadline.as_micros(),
        });
        let slot = free.and_then(|index| self.queries.get_mut(index));
        let Some(slot) = slot.filter(|_| bytes.len() <= QUERY) else {
            self.dropped = self.dropped.wrapping_add(1);
            return;
        };
        self.dropped = self.dropped.wrapping_add(u32::from(slot.stage != Stage::Free));
        slot.query[..bytes.len()].copy_from_slice(bytes);
        (slot.from, slot.deadline, slot.len) = (from, now + PATIENCE, bytes.len() as u16);
        (slot.stage, slot.asks) = (Stage::Ready, 0);
    }

    /// When the first waiting query times out, or [`Instant::END`].
    pub(super) fn due(&self) -> Instant {
        let waiting = self.queries.iter().filter(|slot| matches!(slot.stage, Stage::Waiting | Stage::Blocked));
        waiting.map(|slot| slot.deadline).fold(Instant::END, Instant::min)
    }

    /// Whether a query waits for the connection.
    pub(super) fn is_blocked(&self) -> bool {
        self.queries.iter().any(|slot| slot.stage == Stage::Blocked)
    }

    /// Queries that have timed out are answered now, with an error if necessary.
    pub(super) fn on_timeout(&mut self, now: Instant) {
        self.wake(|slot| matches!(slot.stage, Stage::Waiting | Stage::Blocked) && slot.deadline <= now);
    }

    /// Stores a record of the answer to the look-up in slot `index`.
    pub(super) fn on_item(&mut self, index: u16, item: &Item<'_>) {
        let Some(slot) = self.look_ups.get_mut(usize::from(index)) else { return };
        let record = match item {
            Item::Instance(record) | Item::Node(record, _) => *record,
            Item::Record(..) | Item::Value(_) | Item::Entry(_) => return,
        };
        slot.begin();
        if let Some(free) = slot.records.get_mut(usize::from(slot.count)) {
            *free = *record;
            slot.count += 1;
        }
    }

    /// The look-up in slot `index` is over. `error` is the server's error text, which is empty on success. `None`: the
    /// server did not answer.
    pub(super) fn on_end(&mut self, now: Instant, index: u16, error: Option<&str>) {
        if let Some(slot) = self.look_ups.get_mut(usize::from(index)) {
            slot.answer = AnswerState::Failed;
            let kind = error.map_or(ErrorKind::Other, ErrorKind::of);
            if kind.is_denied() {
                (slot.answer, slot.is_learnt, slot.count) = (AnswerState::Refused, false, 0);
            }
            // The error for an unknown datacenter is an answer too.
            if matches!(kind, ErrorKind::None | ErrorKind::NoDatacenter) {
                slot.begin();
                (slot.answer, slot.is_learnt, slot.learnt) = (AnswerState::Known, true, now);
            }
            slot.until = now + FRESH;
        }
        self.wake(|slot| slot.stage != Stage::Free);
    }

    fn wake(&mut self, which: impl Fn(&QuerySlot) -> bool) {
        for slot in self.queries.iter_mut().filter(|slot| which(slot)) {
            slot.stage = Stage::Ready;
        }
    }

    /// The slot of a look-up. There is at most one.
    fn slot(&self, key: u64) -> Option<&LookUpSlot> {
        self.look_ups.iter().find(|slot| slot.key == key && slot.answer != AnswerState::Nothing)
    }

    /// Chooses a slot for a look-up. Slots are preferred in this order: the one with the last answer to this look-up, a
    /// free one, one without a useful answer, and the one with the oldest answer.
    fn claim(&mut self, key: u64) -> Option<u16> {
        let index = least(self.look_ups.len(), &|index| {
            let slot = &self.look_ups[index];
            let rank = match slot.answer {
                AnswerState::Pending => return u64::MAX,
                AnswerState::Nothing => 1,
                _ if slot.key == key => 0,
                _ => 2 + u64::from(slot.is_learnt && slot.count != 0),
            };
            // The time has fewer than 61 bits for some 70,000 years.
            rank << 61 | slot.until.as_micros()
        })?;
        let slot = &mut self.look_ups[index];
        if slot.key != key {
            // The old records stay in memory, but none of them is valid any more.
            (slot.key, slot.is_learnt, slot.count) = (key, false, 0);
        }
        (slot.answer, slot.begun) = (AnswerState::Pending, false);
        Some(index as u16)
    }
}

impl LookUpSlot {
    /// The answer begins to arrive and replaces the previous one.
    fn begin(&mut self) {
        if !self.begun {
            (self.begun, self.is_learnt, self.count) = (true, false, 0);
        }
    }

    /// The last answer, if it can be used without asking again.
    fn fresh(&self, now: Instant) -> AnswerState {
        if self.until > now || self.answer == AnswerState::Pending { self.answer } else { AnswerState::Nothing }
    }

    /// Whether the stored answer of a server may still be used when no server can be asked.
    fn is_kept(&self, now: Instant) -> bool {
        self.is_learnt && now.saturating_since(self.learnt) < serve_stale::KEEP
    }
}

/// Hash of a look-up with `token`. Another token must not get its answer. The kind is shifted by a byte, so that it
/// cannot cancel out the first letter of the name: `west.node` must not have the same hash as `test.service`.
fn key_of(lookup: &Lookup, token: &str) -> u64 {
    mix_texts((lookup.kind() as u64) << 8, &[lookup.name(), lookup.tag(), lookup.datacenter(), token])
}

impl Agent<'_> {
    /// Calls `visit` for each of our own instances of the service in `lookup`, until it returns `Break`.
    pub fn own_instances(&self, lookup: &Lookup, visit: &mut dyn FnMut(Instance<'_>) -> ControlFlow<()>) {
        let _ = own_instances(self.config, &self.pool, &self.local, lookup, visit);
    }

    /// Writes the answer to a query into `buf`, if one can be answered now. Returns the destination and the length.
    #[inline(never)] // keeps this frame off the caller's stack
    pub(super) fn next_answer(&mut self, buf: &mut [u8]) -> Option<(SocketAddr, usize)> {
        loop {
            let index = self.next_query()?;
            let slot = &self.dns.queries[index];
            let from = slot.from;
            let query = slot.query.get(..usize::from(slot.len)).unwrap_or(&[]);
            let out_of_time = slot.deadline <= self.now || slot.asks >= ASKS;
            let extra = self.extra_meta;
            let meta = extra.with(self.node.meta);
            let directory = AgentDirectory {
                now: self.now,
                config: self.config,
                meta: &meta,
                token: self.node.default_token,
                pool: &self.pool,
                local: &self.local,
                tables: &self.dns,
                online: self.config.sync && self.has_server(),
                impatient: out_of_time,
                stale: Cell::new(false),
            };
            let mut outcome = dns::respond(&self.config.dns, &directory, query, Transport::Udp, &mut self.rng, buf);
            if let Outcome::Ask(lookup) = &outcome
                && !out_of_time
            {
                let key = key_of(lookup, self.node.default_token);
                let known = self.dns.slot(key);
                let kept = known.is_some_and(|slot| slot.is_kept(self.now)) || self.has_own(lookup);
                let answer = known.map_or(AnswerState::Nothing, |slot| slot.fresh(self.now));
                if !matches!(answer, AnswerState::Failed | AnswerState::Refused) {
                    let stage = if answer == AnswerState::Pending {
                        Stage::Waiting
                    } else {
                        self.look_up(Caller::Queries, lookup, key)
                    };
                    let slot = &mut self.dns.queries[index];
                    slot.stage = stage;
                    slot.asks += u8::from(stage == Stage::Waiting);
                    if kept {
                        slot.deadline = slot.deadline.min(self.now + serve_stale::PATIENCE);
                    }
                    continue;
                }
            }
            if matches!(outcome, Outcome::Ask(_) | Outcome::Recurse) {
                outcome = dns::fail(&self.config.dns, query, buf);
            }
            self.dns.queries[index].stage = Stage::Free;
            if let Outcome::Reply(len) = outcome {
                return Some((from, len));
            }
        }
    }

    /// The query with the earliest deadline among those that can go on.
    fn next_query(&self) -> Option<usize> {
        least(self.dns.queries.len(), &|index| {
            let slot = &self.dns.queries[index];
            let can_ask = slot.stage == Stage::Blocked && self.is_turn_of(Caller::Queries);
            if slot.stage == Stage::Ready || can_ask { slot.deadline.as_micros() } else { u64::MAX }
        })
    }

    /// Whether we have an instance of the service in `lookup` ourselves.
    fn has_own(&self, lookup: &Lookup) -> bool {
        lookup.kind() == Kind::Service
            && is_in(self.config.datacenter, lookup)
            && own_instances(self.config, &self.pool, &self.local, lookup, &mut |_| ControlFlow::Break(())).is_break()
    }

    /// Starts a look-up if it is the turn of `caller`.
    #[inline(never)]
    fn look_up(&mut self, caller: Caller, lookup: &Lookup, key: u64) -> Stage {
        if !self.is_turn_of(caller) {
            self.interrupt_heartbeat();
            return Stage::Blocked;
        }
        if caller == Caller::Search {
            self.turns.has_searched = true;
        } else {
            self.turns.end(caller);
        }
        // Without memory for look-ups, the query times out.
        let Some(slot) = self.dns.claim(key) else { return Stage::Waiting };
        let datacenter = if lookup.datacenter().is_empty() { self.config.datacenter } else { lookup.datacenter() };
        let scope = request::Scope { datacenter, token: self.node.default_token };
        let only_passing = self.config.dns.only_passing;
        let node = lookup.kind() == Kind::Node;
        let method = if node { Method::NodeServices } else { Method::ExecuteRemote };
        self.call(Task::LookUp(slot), method, &|w, _, _| match node {
            true => request::of_node(w, &scope, lookup.name()),
            false => {
                request::execute_remote(w, &scope, lookup.name(), lookup.tag(), only_passing, INSTANCES as u16);
            }
        });
        // If there was no connection for the call, it has already failed, and nothing would wake the query later.
        if self.session.is_free() { Stage::Ready } else { Stage::Waiting }
    }
}

#[cfg(test)]
mod tests {
    use std::vec::Vec;

    use super::*;
    use crate::{
        dns::{Directory, Found, Rules, respond},
        rand::Rng,
    };

    struct Elsewhere;

    impl Directory for Elsewhere {
        fn find(&self, _: &Lookup, _: &mut dyn FnMut(Instance<'_>) -> ControlFlow<()>) -> Found {
            Found::Ask
        }
    }

    fn key(name: &str) -> u64 {
        let labels = name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat());
        let query: Vec<u8> =
            [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0].into_iter().chain(labels).chain([0, 0, 1, 0, 1]).collect();
        let (rules, mut rng) = (Rules::new("consul", "dc1"), Rng::from_seed(&[0; 32]));
        match respond(&rules, &Elsewhere, &query, Transport::Udp, &mut rng, &mut [0; 512]) {
            Outcome::Ask(lookup) => key_of(&lookup, ""),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_name_has_its_own_key() {
        let names =
            ["west.node", "test.service", "nail.node", "mail.service", "west.service", "a.b.service", "b.a.service"];
        let keys: Vec<u64> = names.map(|name| key(&[name, ".dc2.consul"].concat())).into();
        for (at, one) in keys.iter().enumerate() {
            assert!(!keys[..at].contains(one), "{}", names[at]);
        }
    }
}
