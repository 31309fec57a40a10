//! Flap damping. If a member fails and returns again and again, its services appear and disappear for all clients, and
//! each change is a write to the catalog. If this happens too often, the member stays critical until it has not failed
//! for some time. Its health check says why.
//!
//! Consul has no such rule, and the numbers are our own. All servers count failures, not only the leader, so that a new
//! leader knows them, too.
//!
//! A board that needs long for its network is declared failed at each restart. Such a failure stops counting when the board reports
//! a planned start.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use agent_base::member::MemberInfo;
use agent_health::restarts::Start;
use tokio::time::Instant;

/// Time for which a failure counts.
const FAILURE_WINDOW: Duration = Duration::from_secs(600);
/// Number of failures within the window after which a member is held critical. An upgrade causes fewer restarts, even
/// if it is repeated.
const LIMIT: usize = 5;
/// A member is released when its last failure was this long ago. This is about twice the longest time for which a pool
/// of 1,000 members suspects a member before it declares the failure.
const RELEASE_AFTER: Duration = Duration::from_secs(150);
/// What was observed, and the advice, for a board that fails repeatedly. The first sentence must fit into a row of
/// `lictor history`.
const UNPROBED: &str = "The board has failed more than once in ten minutes. Check its power and its link. If \
    NAT or a firewall hides its gossip port, convert it with `lictor device set NAME -remote`";

/// The times at which members have failed.
#[derive(Debug, Default)]
pub(super) struct Flaps {
    failures: HashMap<String, VecDeque<Instant>>,
    /// The boards that have reported no other start since their last failure.
    interrupted: HashMap<String, Interrupted>,
}

/// The start of a board during which it has failed.
#[derive(Debug)]
pub(super) struct Interrupted {
    pub start: String,
    /// Whether a command has announced its end.
    pub is_ordered: bool,
}

impl Flaps {
    /// Takes the latest start of a board. If it is new and planned, the failure before it does not count.
    pub fn started(&mut self, node: &str, start: Start<'_>) {
        let Some(former) = self.interrupted.get(node) else { return };
        if former.start == start.id {
            return;
        }
        let is_planned = start.is_planned() || former.is_ordered && start.may_be_by_cable();
        if is_planned && let Some(times) = self.failures.get_mut(node) {
            times.pop_back();
        }
        self.interrupted.remove(node);
    }

    /// Records a failure of a member. Returns whether the member is held critical now.
    pub fn failed(&mut self, node: &str, interrupted: Option<Interrupted>, now: Instant) -> bool {
        self.failures.retain(|_, times| {
            times.retain(|&at| now.duration_since(at) < FAILURE_WINDOW);
            !times.is_empty()
        });
        self.interrupted.retain(|other, _| other != node && self.failures.contains_key(other));
        if let Some(interrupted) = interrupted {
            self.interrupted.insert(node.to_owned(), interrupted);
        }
        let times = self.failures.entry(node.to_owned()).or_default();
        // More failures than the limit make no difference.
        if times.len() > LIMIT {
            times.pop_front();
        }
        times.push_back(now);
        let held = self.release(node, now).is_some();
        if held {
            log::warn!(
                "{node} fails and returns again and again: it stays critical until it is calm for {RELEASE_AFTER:?}"
            );
        }
        held
    }

    /// Returns why a member is held critical, or `None` if it is not.
    pub fn held(&self, member: &MemberInfo, now: Instant) -> Option<String> {
        self.release(&member.name, now)?;
        let held = format!(
            "Agent is flapping: it failed {LIMIT} times or more within {} minutes, and is held critical until it has not \
             failed for {} s",
            FAILURE_WINDOW.as_secs() / 60,
            RELEASE_AFTER.as_secs()
        );
        Some(if member.peer().is_board() { format!("{held}. {UNPROBED}") } else { held })
    }

    /// Returns what earlier failures say about a member that has failed. While it is held, that is the same text as when
    /// it is alive, so that its changes cause no writes.
    pub fn cause(&self, member: &MemberInfo, now: Instant) -> Option<String> {
        // A first failure looks like a power cut. A board that has returned reaches the cluster.
        let has_returned = member.peer().is_board() && self.recent(&member.name, now) > 1;
        self.held(member, now).or_else(|| has_returned.then(|| UNPROBED.to_owned()))
    }

    /// Returns when the next member is released.
    pub fn next(&self, now: Instant) -> Option<Instant> {
        self.failures.keys().filter_map(|node| self.release(node, now)).min()
    }

    fn release(&self, node: &str, now: Instant) -> Option<Instant> {
        let release = *self.failures.get(node)?.back()? + RELEASE_AFTER;
        (self.recent(node, now) >= LIMIT && now < release).then_some(release)
    }

    fn recent(&self, node: &str, now: Instant) -> usize {
        self.failures.get(node).into_iter().flatten().filter(|&&at| now.duration_since(at) < FAILURE_WINDOW).count()
    }
}

#[cfg(test)]
mod tests {
    use agent_core::pool::MemberStatus::Alive;

    use super::{super::tests::member, *};

    #[test]
    fn only_a_board_that_fails_repeatedly_gets_the_advice_about_nat() {
        let (mut flaps, now, machine) = (Flaps::default(), Instant::now(), member("a", "node", Alive));
        let board = MemberInfo { tags: vec![("build".into(), "1.8.7".into())], ..machine.clone() };
        for failures in 1..=LIMIT {
            flaps.failed("a", None, now);
            let advises = |member| flaps.cause(member, now).is_some_and(|cause| cause.contains("-remote"));
            assert_eq!([&board, &machine].map(advises), [failures > 1, false]);
        }
        assert_eq!(flaps.cause(&board, now), flaps.held(&board, now));
        assert_eq!(flaps.cause(&board, now + FAILURE_WINDOW), None);
    }

    #[test]
    fn a_failure_before_a_planned_start_does_not_count() {
        let is_held = |reason: &str, is_ordered: bool, restarts: bool| {
            let (mut flaps, now) = (Flaps::default(), Instant::now());
            for number in 0..LIMIT {
                let id = |number: usize| if restarts { number.to_string() } else { "7".to_owned() };
                flaps.failed("a", Some(Interrupted { start: id(number), is_ordered }), now);
                flaps.started("a", Start { id: &id(number + 1), reason });
            }
            flaps.held(&member("a", "node", Alive), now).is_some()
        };
        assert!(!is_held("requested", false, true) && !is_held("update", false, true) && !is_held("pin", true, true));
        assert!(is_held("pin", false, true) && is_held("panic a.rs:1", true, true));
        assert!(is_held("requested", true, false), "its link has failed after an earlier restart");
    }

    #[test]
    fn a_member_is_held_after_too_many_failures_and_released_later() {
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let mut flaps = Flaps::default();
        for n in 0..4 {
            flaps.failed("a", None, at(n * 60));
            assert_eq!(flaps.held(&member("a", "node", Alive), at(n * 60 + 30)), None);
        }
        flaps.failed("a", None, at(240));
        assert!(flaps.held(&member("a", "node", Alive), at(270)).unwrap().contains("within 10 minutes"));
        assert_eq!(flaps.held(&member("b", "node", Alive), at(270)), None);
        assert_eq!(flaps.next(at(270)), Some(at(390)));
        assert_eq!((flaps.held(&member("a", "node", Alive), at(390)), flaps.next(at(390))), (None, None));
        // Old failures do not count any more.
        flaps.failed("a", None, at(1_000));
        assert_eq!(flaps.held(&member("a", "node", Alive), at(1_010)), None);
    }
}
