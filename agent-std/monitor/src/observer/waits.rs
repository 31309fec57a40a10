//! The one rule for a check that waits for its first result. Such a check is critical and has no output, but has not failed.

use std::{cell::LazyCell, collections::BTreeMap, time::Duration};

use agent_base::{
    clock::UnixTime,
    model::{CRITICAL, SERF_HEALTH, is_maintenance},
};
use agent_health::{NodeKind, restarts::Start};
use agent_store::state::{CheckRecord, HasId as _, NodeEntry};

use super::node::outline;

/// The longest wait. After it, the check has failed.
pub const FIRST_RESULT: Duration = Duration::from_secs(30);

/// When a node is observed.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// Since the start of any clock that does not step.
    pub time: Duration,
    /// Only when the observation begins: the time of day, which says how old the checks are.
    pub first_unix: Option<UnixTime>,
}

/// The waits of one node.
#[derive(Default)]
pub struct Waits {
    /// When each ends, by the ID of its check.
    ends: BTreeMap<Box<str>, Duration>,
    /// Until this time, its agent has only just started.
    starting_until: Duration,
}

impl Waits {
    /// Takes a new version of the node, in which any check may differ from the `earlier` one.
    pub fn follow_all(&mut self, entry: &NodeEntry, earlier: Option<&NodeEntry>, moment: Moment) {
        self.ends.retain(|id, _| entry.checks.get(&**id).is_some_and(|check| is_silent(check)));
        let silent = entry.checks.iter().filter(|check| is_silent(check));
        self.follow(entry, earlier, silent.map(|check| check.id()), moment);
    }

    /// Takes a new version of the node, in which only these `checks` differ.
    pub fn follow<'a>(
        &mut self,
        entry: &NodeEntry,
        earlier: Option<&NodeEntry>,
        checks: impl Iterator<Item = &'a str>,
        moment: Moment,
    ) {
        let kind = LazyCell::new(|| NodeKind::of(&outline(entry)));
        let has_just_started = match earlier {
            Some(earlier) => has_started(entry, earlier),
            // A server's own start is followed by an election.
            None => moment.first_unix.is_none() || *kind == NodeKind::Server,
        };
        if has_just_started {
            self.starting_until = moment.time + FIRST_RESULT;
        }
        for id in checks {
            let Some(check) = entry.checks.get(id).filter(|check| is_silent(check)) else {
                self.ends.remove(id);
                continue;
            };
            let was_critical = earlier.and_then(|it| it.checks.get(id)).is_some_and(|known| known.status() == CRITICAL);
            if was_critical || !lacks_result(entry, *kind, check, moment.time < self.starting_until) {
                continue;
            }
            let age = moment.first_unix.map_or(Duration::ZERO, |now| now.distance(UnixTime(entry.status_since(id))));
            if age < FIRST_RESULT {
                self.ends.insert(id.into(), moment.time + FIRST_RESULT - age);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn has(&self, check_id: &str) -> bool {
        self.ends.contains_key(check_id)
    }

    /// Returns whether any has ended.
    pub fn expire(&mut self, time: Duration) -> bool {
        let count = self.ends.len();
        self.ends.retain(|_, end| time < *end);
        self.ends.len() < count
    }
}

fn is_silent(check: &CheckRecord) -> bool {
    check.status() == CRITICAL && check.output().is_empty() && check.id() != SERF_HEALTH && !is_maintenance(check.id())
}

/// Whether a check that has become critical without an output has no result yet.
fn lacks_result(entry: &NodeEntry, kind: NodeKind, check: &CheckRecord, is_starting: bool) -> bool {
    let is_new = entry.transitions(check.id()).is_empty();
    match check.kind() {
        // Each result of these has an output.
        "http" | "tcp" | "udp" | "grpc" | "h2ping" | "alias" => true,
        // A program may fail without one.
        "script" | "docker" => is_new || is_starting,
        // So may a report. Only boards forget those when they restart.
        _ if kind == NodeKind::Board => is_new || is_starting,
        // No agent runs a check without a type, so its status is what somebody has written.
        other => is_new && !other.is_empty(),
    }
}

/// Whether the node's agent has started since its `earlier` version.
fn has_started(entry: &NodeEntry, earlier: &NodeEntry) -> bool {
    let answers = |entry: &NodeEntry| entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() != CRITICAL);
    if answers(entry) && !answers(earlier) {
        return true;
    }
    let [node, earlier] = [entry, earlier].map(outline);
    match Start::of(&node) {
        Some(start) => Start::of(&earlier).is_none_or(|earlier| earlier.id != start.id),
        None => Start::by_uptime(&earlier, &node).is_some(),
    }
}
