//! What a service has been in each tick, by the rules of the manual.

use agent_health::Severity;

use super::{
    super::workload::{Instance, Node, SERVICES},
    Observations, SECOND, Tick,
    history::Recording,
    is_down,
};

/// "That wait is no failure for 30 s".
const FIRST_RESULT: usize = 30 * SECOND;

/// What a node or service has been in one tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Was {
    Up,
    Down,
    /// It has no instance, because this node has lost the last one.
    Lost(usize),
    Unknown,
    /// Its checks wait for their first results, and that may count as a failure.
    DownOrUnknown,
}

/// The best instance of a service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Best {
    Healthy,
    Waiting,
    Failing,
    Absent,
}

/// The nodes that may have an instance of a service.
pub fn hosts(service: &str) -> Vec<usize> {
    (0..SERVICES.len()).filter(|node| SERVICES[*node] == service).collect()
}

impl Observations {
    pub(super) fn of_service(&self, service: &str, recording: &Recording) -> Vec<Was> {
        let hosts = hosts(service);
        let best_of = |tick: &Tick| hosts.iter().map(|host| best(&tick.nodes[*host])).min().unwrap();
        let best: Vec<Best> = self.ticks.iter().map(best_of).collect();
        let mut new_loss = None;
        let mut loss = None;
        // Nothing that happens in a gap counts for the time after it, except a loss.
        let mut last_seen = Was::Unknown;
        let mut last_up = 0;
        let mut all = Vec::new();
        for at in 0..best.len() {
            if best[at] == Best::Absent {
                if hosts.iter().any(|host| self.is_retired_in(*host, at)) {
                    (loss, new_loss) = (None, None);
                }
                new_loss = hosts.iter().copied().find(|host| self.is_reaped_in(*host, at)).or(new_loss);
            }
            let was = match best[at] {
                Best::Healthy => Was::Up,
                Best::Failing => Was::Down,
                Best::Absent => loss.or(new_loss).map_or(Was::Unknown, Was::Lost),
                Best::Waiting if loss.is_some() || last_seen == Was::Down => Was::Down,
                Best::Waiting if self.may_have_waited_too_long(&best, last_up, at) => Was::DownOrUnknown,
                Best::Waiting => Was::Unknown,
            };
            if recording.is_seen[at] {
                if was == Was::Up {
                    loss = None;
                    last_up = at;
                } else if let Was::Lost(node) = was {
                    loss = Some(node);
                }
                new_loss = None;
                last_seen = was;
            }
            all.push(was);
        }
        all
    }

    fn is_reaped_in(&self, node: usize, at: usize) -> bool {
        let is_reaped = |at: usize| self.ticks[at].nodes[node].instance == Instance::Reaped;
        at > 0 && is_reaped(at) && !is_reaped(at - 1)
    }

    /// Whether a node's instance is deregistered on request.
    fn is_retired_in(&self, node: usize, at: usize) -> bool {
        let instance = |at: usize| self.ticks[at].nodes[node].instance;
        at > 0 && instance(at) == Instance::Absent && !matches!(instance(at - 1), Instance::Absent | Instance::Reaped)
    }

    /// A service is down if its "waits add up to 30 s without a healthy moment", and "a step of the clock may end a wait early".
    fn may_have_waited_too_long(&self, best: &[Best], last_up: usize, at: usize) -> bool {
        let is_waiting = |best: &&Best| **best == Best::Waiting;
        let start = at - best[..at].iter().rev().take_while(is_waiting).count();
        let end = at + best[at..].iter().take_while(is_waiting).count();
        best[last_up..end].iter().filter(is_waiting).count() >= FIRST_RESULT
            || self.has_wrong_clock(start.saturating_sub(FIRST_RESULT)..end)
    }
}

fn best(node: &Node) -> Best {
    match node.instance {
        Instance::Absent | Instance::Reaped => Best::Absent,
        _ if is_down(node) => Best::Failing,
        Instance::Waiting => Best::Waiting,
        Instance::Has(Severity::Critical) => Best::Failing,
        Instance::Has(_) => Best::Healthy,
    }
}
