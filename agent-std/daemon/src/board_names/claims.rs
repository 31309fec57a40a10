//! Knows which of our names belong to other hosts.
//!
//! A host that starts later is heard when it probes for its name. One that was there first is found by a *check*, which is an
//! ordinary query for the name. A probe of our own would make a host that is probing at the same time rename itself.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::Ipv4Addr,
    time::Duration,
};

use tokio::time::Instant;

use super::wire::Name;

/// A host multicasts a record once a second at most (RFC 6762 §6), so it may ignore a check right after an answer to somebody
/// else. A name is only checked once we would have heard that answer.
const LISTEN_TIME: Duration = Duration::from_millis(1100);
/// Wi-Fi does not retransmit multicast, so a check has three queries. It ends one interval after the last one.
const QUERIES: u32 = 3;
const QUERY_INTERVAL: Duration = Duration::from_millis(125);
/// A client that asks for a name later than this waits for another check, because a probe may have been lost.
const CHECK_LIFETIME: Duration = Duration::from_secs(60);
/// Time between two queries for a name that another host has.
const CLAIM_INTERVAL: Duration = Duration::from_secs(30);
/// A host keeps its name while it is off overnight, so that no answer can disturb its next probe.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The same for a host that will not probe for that name again. It includes an unanswered query.
const SHORT_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Default)]
pub struct Claims {
    names: HashMap<Name, Checks>,
    conflicts: BTreeMap<Name, Conflict>,
    /// When to send a query for a name.
    queries: BTreeSet<(Instant, Name)>,
    /// When the names in `conflicts` are queried next.
    next_round: Option<Instant>,
    /// Whether a conflict has begun or ended since [`Claims::take_change`].
    has_changed: bool,
}

/// Who has used one of our names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Claimant {
    /// A host that has this name.
    Owner,
    /// A server of another cluster, which gives way as we do.
    OtherCluster,
}

struct Checks {
    listening_since: Instant,
    /// When the last check has ended, or will end.
    end: Option<Instant>,
    /// Whether the board has a responder of its own, as with ESPHome.
    answers_itself: bool,
}

struct Conflict {
    host: Ipv4Addr,
    last_heard: Instant,
    /// False if it has used another name since, or is a server of another cluster.
    may_probe: bool,
}

impl Claims {
    /// Starts to listen for claims of a name. Returns whether it is new.
    pub fn add(&mut self, now: Instant, name: &Name) -> bool {
        let is_new = !self.names.contains_key(name);
        if is_new {
            self.names.insert(name.clone(), Checks { listening_since: now, end: None, answers_itself: false });
        }
        is_new
    }

    pub fn retain(&mut self, is_ours: impl Fn(&Name) -> bool) {
        self.names.retain(|name, _| is_ours(name));
        self.conflicts.retain(|name, _| is_ours(name));
        self.queries.retain(|(_, name)| is_ours(name));
    }

    /// Ends the conflicts whose host has turned out to be the board. It announces a new address before the catalog has that.
    pub fn end_conflicts_with_boards(&mut self, is_board: impl Fn(&Name, Ipv4Addr) -> bool) {
        self.end_conflicts(|name, conflict| is_board(name, conflict.host));
    }

    /// Forgets that any name was free, because probes may have been missed.
    pub fn forget_checks(&mut self) {
        self.names.clear();
        self.queries.clear();
    }

    /// Begins a check at `start`, unless there is a recent one. Returns when its result is known.
    pub fn check(&mut self, start: Instant, name: &Name) -> Instant {
        let Some(checks) = self.names.get_mut(name) else { return start };
        if self.conflicts.contains_key(name) {
            return start;
        }
        if let Some(end) = checks.end.filter(|end| start < *end + CHECK_LIFETIME) {
            return end;
        }
        let start = start.max(checks.listening_since + LISTEN_TIME);
        let end = start + QUERY_INTERVAL * QUERIES;
        self.queries.extend((0..QUERIES).map(|number| (start + QUERY_INTERVAL * number, name.clone())));
        checks.end = Some(end);
        checks.answers_itself = false;
        end
    }

    /// Notes that the board has used its name itself.
    pub fn on_own_answer(&mut self, name: &Name) {
        if let Some(checks) = self.names.get_mut(name) {
            checks.answers_itself = true;
        }
    }

    /// Notes that another host has used one of our names.
    pub fn on_claim(&mut self, now: Instant, name: &Name, host: Ipv4Addr, claimant: Claimant) {
        let conflict = Conflict { host, last_heard: now, may_probe: claimant == Claimant::Owner };
        if self.conflicts.insert(name.clone(), conflict).is_none() {
            agent_base::log_seldom!(warn, "multicast DNS: the host {host} has the name {name}, so it is not announced");
            self.has_changed = true;
        }
        self.next_round.get_or_insert(now + CLAIM_INTERVAL);
    }

    /// Notes that a host has announced its own address under these names.
    pub fn on_names_of_host(&mut self, host: Ipv4Addr, names: &BTreeSet<&Name>) {
        for (name, conflict) in &mut self.conflicts {
            if conflict.host == host && !names.contains(name) {
                conflict.may_probe = false;
            }
        }
    }

    /// Returns the names that must be queried now.
    pub fn poll(&mut self, now: Instant) -> BTreeSet<Name> {
        let mut names = BTreeSet::new();
        while self.queries.first().is_some_and(|(due, _)| *due <= now) {
            names.extend(self.queries.pop_first().map(|(_, name)| name));
        }
        if self.next_round.is_some_and(|due| due <= now) {
            self.end_conflicts(|_, conflict| {
                let timeout = if conflict.may_probe { CLAIM_TIMEOUT } else { SHORT_TIMEOUT };
                conflict.last_heard + timeout <= now
            });
            names.extend(self.conflicts.keys().cloned());
            self.next_round = (!self.conflicts.is_empty()).then_some(now + CLAIM_INTERVAL);
        }
        names
    }

    /// Their names are checked again before the next answer.
    fn end_conflicts(&mut self, is_over: impl Fn(&Name, &Conflict) -> bool) {
        for (name, _) in self.conflicts.extract_if(.., |name, conflict| is_over(name, conflict)) {
            self.has_changed = true;
            if let Some(checks) = self.names.get_mut(&name) {
                checks.end = None;
            }
        }
    }

    /// Whether a conflict has begun or ended since the last call.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.queries.first().map(|(due, _)| *due).into_iter().chain(self.next_round).min()
    }

    /// Whether we may answer for a name.
    pub fn is_free(&self, now: Instant, name: &Name) -> bool {
        let is_checked = |checks: &Checks| checks.end.is_some_and(|end| end <= now) && !checks.answers_itself;
        !self.is_taken(name) && self.names.get(name).is_some_and(is_checked)
    }

    pub fn is_taken(&self, name: &Name) -> bool {
        self.conflicts.contains_key(name)
    }

    /// Returns the names that other hosts have, with their addresses.
    pub fn conflicts(&self) -> impl ExactSizeIterator<Item = (&Name, Ipv4Addr)> {
        self.conflicts.iter().map(|(name, conflict)| (name, conflict.host))
    }
}
