//! The changes that have not arrived yet, and the bounds on their wait.

use std::collections::VecDeque;

use super::{
    workload::{CHECKS, LONGEST_PROBE, PROBES, SERVICES},
    *,
};

/// Calls until the same caller has the connection again: one for each of the six callers, and heartbeats between them.
const CALLS_PER_TURN: u64 = 9;
/// Calls of one round of anti-entropy: two reads, the node, and each service and check. Its end takes a turn too.
const CALLS_PER_ROUND: u64 = (3 + SERVICES + CHECKS + PROBES + 1) as u64;

/// Something that waits for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    Check(u16),
    Service(u16),
    Metadata,
    FullSync,
    /// A watched key. The last one is that of OTA orders.
    Key(u16),
    /// A search of the application.
    Search,
    /// A DNS query that needs a server.
    Query,
    /// A request of an operator.
    Request,
    /// A TCP check, which needs a connection slot.
    Probe(u16),
}

impl Entry {
    fn is_synced(self) -> bool {
        matches!(self, Entry::Check(_) | Entry::Service(_) | Entry::Metadata | Entry::FullSync)
    }
}

struct Change {
    version: u32,
    at: Instant,
    /// The number of turns before it.
    turns: usize,
}

pub(super) struct Ledger {
    kind: Kind,
    round_trip: Duration,
    waiting: BTreeMap<Entry, VecDeque<Change>>,
    /// The entries of all calls of anti-entropy so far.
    turns: Vec<Entry>,
    /// No wait counts before this time, because of the start or a failover.
    excused_until: Instant,
}

impl Ledger {
    pub fn new(kind: Kind, round_trip: Duration) -> Self {
        Ledger { kind, round_trip, waiting: BTreeMap::new(), turns: vec![], excused_until: Instant::ZERO + secs(6) }
    }

    pub fn excuse_until(&mut self, until: Instant) {
        self.excused_until = self.excused_until.max(until);
    }

    pub fn on_change(&mut self, at: Instant, entry: Entry, version: u32) {
        self.waiting.entry(entry).or_default().push_back(Change { version, at, turns: self.turns.len() });
    }

    /// This version has arrived, and replaces all earlier ones.
    pub fn on_arrival(&mut self, entry: Entry, version: u32) {
        self.waiting.entry(entry).or_default().retain(|change| change.version > version);
    }

    pub fn is_waiting(&self, entry: Entry) -> bool {
        self.waiting.get(&entry).is_some_and(|changes| !changes.is_empty())
    }

    /// The bound in turns. While a change waits, any other entry is sent once, besides a call that was under way.
    pub fn on_turn(&mut self, entry: Entry) {
        self.turns.push(entry);
        for (other, change) in self.oldest_changes() {
            if other.is_synced() && other != entry && change.at > self.excused_until {
                let later = &self.turns[change.turns + 1..];
                let count = later.iter().filter(|turn| **turn == entry).count();
                assert!(count <= 1, "{other:?} has waited since {:?} for {later:?}", change.at);
            }
        }
    }

    /// The bound in time, which also holds for the changes during a failover.
    pub fn assert_nothing_is_overdue(&self, now: Instant) {
        for (entry, change) in self.oldest_changes() {
            let waited = now.saturating_since(change.at.max(self.excused_until));
            assert!(waited <= self.limit(entry), "{entry:?} has waited for {waited:?} at {now:?}");
        }
    }

    fn oldest_changes(&self) -> impl Iterator<Item = (Entry, &Change)> {
        self.waiting.iter().filter_map(|(entry, changes)| Some((*entry, changes.front()?)))
    }

    fn limit(&self, entry: Entry) -> Duration {
        // A machine only sends its coordinate besides.
        let calls = if self.kind == Kind::Machine { 2 } else { CALLS_PER_TURN };
        let turns = |count: u64| self.round_trip.saturating_mul(calls * count);
        match entry {
            Entry::Check(_) | Entry::Service(_) | Entry::Metadata | Entry::FullSync => turns(CALLS_PER_ROUND),
            // A key waits for a heartbeat, and lets the chunks of a download go first for 5 s.
            Entry::Key(_) if self.kind == Kind::Remote => secs(6) + turns(4),
            // The other keys have blocking reads or pauses, and a failed read has a pause of its own.
            Entry::Key(_) => secs(60) + turns(4),
            Entry::Search | Entry::Query => secs(2) + turns(2),
            // A request waits for a heartbeat, a poll and the answer.
            Entry::Request => secs(2) + turns(3),
            Entry::Probe(_) => (LONGEST_PROBE + TICK).saturating_mul(PROBES.into()) + secs(1),
        }
    }
}
