//! Decides when the beginning and the end of a symptom are reported. It has no clock and no I/O.
//!
//! All times derive from the setting `after`:
//!
//! - A symptom is due when it has lasted that long. Time without it counts against that by half, so a check that fails
//!   more than a third of the time is reported, too.
//! - Its end is due after a third of `after`. That time grows if the symptom returns, see [`Entry::hold`].
//! - A message waits while more symptoms of the same kind are about to be due, so that one outage is one message.

use std::{collections::BTreeMap, time::Duration};

use agent_health::{Absence, ProblemKind};

use super::record::{Alert, Key, Status};

/// Maximum number of symptoms that are followed one by one. One more alert stands for all others.
pub(super) const MAX_ALERTS: usize = 2000;
/// A longer time between two steps does not count, because nothing was observed in it.
const LONGEST_STEP: Duration = Duration::from_secs(5);
/// A new leader observes an old symptom for this long before it reports it.
const CONFIRMATION: Duration = Duration::from_secs(3);
/// A symptom that returns within this multiple of `after` is flapping.
const MEMORY: u32 = 20;
/// From this number of due symptoms on, a message waits for all that have begun. Gossip finds failed members one by one.
const WAVE: usize = 3;
/// A message waits for other symptoms for at most this multiple of `after`.
const LONGEST_WAIT: u32 = 4;

#[derive(Default)]
pub(super) struct Tracker {
    entries: BTreeMap<Key, Entry>,
    last_step: Option<Duration>,
    /// Since when a message about beginnings waits, and one about ends.
    waiting: [Option<Duration>; 2],
}

#[derive(Default)]
struct Entry {
    /// What was last observed.
    alert: Alert,
    /// `None` while the symptom is there.
    absence: Option<Absence>,
    /// For how long it had lasted when it was first observed. The next step adds that to `lasted`.
    age: Option<Duration>,
    lasted: Duration,
    critical_for: Duration,
    absent_for: Duration,
    /// It has lasted long enough, and is reported even if it ends while its message waits.
    is_due: bool,
    /// What the receiver knows. `None` if it is not open.
    reported: Option<Alert>,
    /// How often it has ended within [`MEMORY`].
    ends: u8,
}

impl Entry {
    /// How long it must be gone until its end is reported.
    fn hold(&self, after: Duration) -> Duration {
        match self.ends {
            0 => after / 3,
            1 => after * 2,
            _ => after * MEMORY,
        }
    }

    fn pass(&mut self, time: Duration, after: Duration) {
        if let Some(age) = self.age.take() {
            self.lasted = age.min(after.saturating_sub(CONFIRMATION));
            return;
        }
        match self.absence {
            None => {
                self.lasted = (self.lasted + time).min(after);
                self.critical_for = if self.alert.is_critical { self.critical_for + time } else { Duration::ZERO };
                self.absent_for = Duration::ZERO;
                self.is_due |= match &self.reported {
                    None => self.lasted >= after,
                    Some(reported) => !reported.is_critical && self.critical_for >= after,
                };
            }
            Some(Absence::Unknown) => {
                (self.lasted, self.critical_for, self.is_due) = (Duration::ZERO, Duration::ZERO, false);
                self.absent_for = if self.reported.is_some() { Duration::ZERO } else { self.absent_for + time };
            }
            Some(Absence::Recovered | Absence::Removed) => {
                (self.lasted, self.critical_for) = (self.lasted.saturating_sub(time / 2), Duration::ZERO);
                self.absent_for += time;
            }
        }
    }

    /// The time until a message with this status is due. `None` if none is to be expected.
    fn due_in(&self, status: Status, after: Duration) -> Option<Duration> {
        match (status, self.absence, &self.reported) {
            (Status::Firing, ..) if self.is_due => Some(Duration::ZERO),
            (Status::Firing, None, None) => Some(after.saturating_sub(self.lasted).max(Duration::from_millis(1))),
            (Status::Resolved, Some(Absence::Recovered | Absence::Removed), Some(_)) if !self.is_due => {
                Some(self.hold(after).saturating_sub(self.absent_for))
            }
            _ => None,
        }
    }

    fn report(&mut self, status: Status) -> Option<Alert> {
        if status == Status::Firing {
            let alert = Alert { is_flapping: self.ends > 1, ..self.alert.clone() };
            // It was critical for long enough, even if it is a warning again by now.
            let was_warning = self.reported.is_some();
            self.is_due = false;
            self.reported = Some(Alert { is_critical: alert.is_critical || was_warning, was_warning, ..alert });
            return self.reported.clone();
        }
        (self.lasted, self.absent_for, self.ends) = (Duration::ZERO, Duration::ZERO, self.ends.saturating_add(1));
        let is_removed = self.absence == Some(Absence::Removed);
        self.reported.take().map(|alert| Alert { is_removed, is_flapping: false, ..alert })
    }
}

impl Tracker {
    /// Continues with the alerts that were open.
    pub fn new(open: Vec<Alert>) -> Self {
        let entry = |alert: Alert| {
            let (absence, ends) = (Some(Absence::Unknown), if alert.is_flapping { 2 } else { 0 });
            (alert.key(), Entry { reported: Some(alert.clone()), alert, absence, ends, ..Entry::default() })
        };
        Tracker { entries: open.into_iter().map(entry).collect(), ..Tracker::default() }
    }

    /// Returns the alerts whose beginning was reported, and whose end was not.
    pub fn open(&self) -> impl Iterator<Item = &Alert> {
        self.entries.values().filter_map(|entry| entry.reported.as_ref())
    }

    /// Takes all symptoms that exist now. `absence` says for a node and a check ID why it has no symptom.
    pub fn observe(&mut self, mut present: Vec<Alert>, unix_millis: u64, absence: impl Fn(&str, &str) -> Absence) {
        let is_first = self.last_step.is_none();
        if present.len() > MAX_ALERTS {
            let is_open = |alert: &Alert| self.entries.get(&alert.key()).is_some_and(|it| it.reported.is_some());
            present.sort_by_cached_key(|alert| (!is_open(alert), !alert.is_critical));
            let rest = present.split_off(MAX_ALERTS);
            present.push(Alert {
                kind: ProblemKind::Alerts,
                name: "too many problems".to_owned(),
                output: format!("{} more checks or nodes fail: see `lictor status`", rest.len()),
                is_critical: rest.iter().any(|alert| alert.is_critical),
                since: unix_millis,
                ..Alert::default()
            });
        }
        for entry in self.entries.values_mut() {
            entry.absence = Some(absence(&entry.alert.node, &entry.alert.check));
        }
        for alert in present {
            // The time under the previous leader counts, too.
            let age = Duration::from_millis(if is_first { unix_millis.saturating_sub(alert.since) } else { 0 });
            let entry = self.entries.entry(alert.key()).or_insert_with(|| Entry { age: Some(age), ..Entry::default() });
            let goes_on = entry.reported.is_some() || !entry.lasted.is_zero();
            let since = if goes_on { entry.alert.since } else { alert.since };
            if let Some(reported) = &mut entry.reported {
                reported.output.clone_from(&alert.output);
            }
            (entry.alert, entry.absence) = (Alert { since, ..alert }, None);
        }
    }

    /// Lets the time pass until `now`, and returns the messages that are due. Without `may_begin`, there are only ends.
    pub fn advance(&mut self, now: Duration, after: Duration, may_begin: bool) -> Vec<(Status, Vec<Alert>)> {
        let time = self.last_step.replace(now).map_or(Duration::ZERO, |last| now.saturating_sub(last));
        self.entries.retain(|_, entry| {
            entry.pass(time.min(LONGEST_STEP), after);
            // Another server has reported it.
            entry.is_due &= may_begin || entry.absence.is_none();
            let is_remembered = entry.absent_for < if entry.ends > 0 { after * MEMORY } else { after };
            entry.absence.is_none()
                || entry.reported.is_some()
                || entry.is_due
                || !entry.lasted.is_zero()
                || is_remembered
        });
        let statuses = [Status::Resolved].into_iter().chain(may_begin.then_some(Status::Firing));
        statuses.filter_map(|status| Some((status, self.message(status, now, after)?))).collect()
    }

    fn message(&mut self, status: Status, now: Duration, after: Duration) -> Option<Vec<Alert>> {
        let coming = || self.entries.values().filter_map(|it| Some((it.alert.kind, it.due_in(status, after)?)));
        let mut due: BTreeMap<ProblemKind, usize> = BTreeMap::new();
        coming().filter(|(_, time)| time.is_zero()).for_each(|(kind, _)| *due.entry(kind).or_default() += 1);
        let is_near = |(kind, time): (ProblemKind, Duration)| match due.get(&kind) {
            None => false,
            Some(count) => !time.is_zero() && time <= if *count < WAVE { after / 3 } else { after },
        };
        let must_wait = coming().any(is_near);
        let waiting = &mut self.waiting[usize::from(status == Status::Resolved)];
        if must_wait && now < *waiting.get_or_insert(now) + after * LONGEST_WAIT {
            return None;
        }
        *waiting = None;
        let entries = self.entries.values_mut().filter(|entry| entry.due_in(status, after) == Some(Duration::ZERO));
        Some(entries.filter_map(|entry| entry.report(status)).collect()).filter(|alerts: &Vec<_>| !alerts.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Status::{Firing, Resolved},
        *,
    };

    const AFTER: Duration = Duration::from_secs(30);

    fn alert(node: impl ToString, is_critical: bool) -> Alert {
        Alert { node: node.to_string(), is_critical, ..Alert::default() }
    }

    /// Runs for an hour. Returns the second, the status and the alerts of each message.
    fn run(
        mut tracker: Tracker,
        present: impl Fn(u64) -> Vec<Alert>,
        absence: impl Fn(u64) -> Absence,
    ) -> Vec<(u64, Status, Vec<Alert>)> {
        let mut messages = Vec::new();
        for second in 0..3600 {
            tracker.observe(present(second), second * 1000, |_, _| absence(second));
            let due = tracker.advance(Duration::from_secs(second), AFTER, true);
            messages.extend(due.into_iter().map(|(status, alerts)| (second, status, alerts)));
        }
        assert!(tracker.entries.is_empty(), "what has ended long ago is forgotten");
        messages
    }

    /// The messages about one check that fails in these seconds.
    fn of_one(fails: impl Fn(u64) -> bool) -> Vec<(u64, Status)> {
        let present = |second| fails(second).then(|| alert("a", true)).into_iter().collect();
        run(Tracker::default(), present, |_| Absence::Recovered).into_iter().map(|it| (it.0, it.1)).collect()
    }

    #[test]
    fn a_problem_has_one_beginning_and_one_end_and_a_short_one_has_none() {
        assert_eq!(of_one(|second| (10..200).contains(&second)), [(40, Firing), (209, Resolved)]);
        assert_eq!(of_one(|second| second < 1000 && second % 100 < 29), []);
    }

    #[test]
    fn flapping_is_reported_but_does_not_flood() {
        for (up, down, most) in [(1, 1, 2), (5, 25, 2), (15, 20, 4), (40, 40, 4), (120, 120, 6), (500, 60, 6)] {
            let messages = of_one(|second| second < 2000 && second % (up + down) >= up);
            assert!((2..=most).contains(&messages.len()), "{up} {down}: {messages:?}");
            assert!(messages.chunks(2).all(|pair| matches!(pair, [(_, Firing), (_, Resolved)])), "{messages:?}");
        }
    }

    #[test]
    fn two_hundred_failures_within_100_seconds_are_one_message() {
        let present =
            |second| (0..200).filter(|n| (n / 2..500 + n / 4).contains(&second)).map(|n| alert(n, true)).collect();
        let messages = run(Tracker::default(), present, |_| Absence::Recovered);
        let sizes: Vec<_> = messages.iter().map(|(_, status, alerts)| (*status, alerts.len())).collect();
        assert_eq!(sizes, [(Firing, 200), (Resolved, 200)]);
    }

    #[test]
    fn an_unrelated_problem_delays_no_message() {
        let present =
            |second| [0, 20].into_iter().filter(|n| (*n..100).contains(&second)).map(|n| alert(n, true)).collect();
        let times: Vec<u64> = run(Tracker::default(), present, |_| Absence::Recovered).iter().map(|it| it.0).collect();
        assert_eq!(times, [30, 50, 109]);
    }

    #[test]
    fn a_warning_that_becomes_critical_is_reported_once_more() {
        let present = |second| (second < 500).then(|| alert("a", second % 200 >= 100)).into_iter().collect();
        let messages = run(Tracker::default(), present, |_| Absence::Removed);
        let shown = |(second, _, alerts): &(u64, Status, Vec<Alert>)| {
            (*second, alerts[0].is_critical, alerts[0].was_warning, alerts[0].is_removed)
        };
        assert_eq!(
            messages.iter().map(shown).collect::<Vec<_>>(),
            [(30, false, false, false), (129, true, true, false), (509, true, true, true)]
        );
    }

    #[test]
    fn a_maintenance_or_a_failed_node_ends_nothing() {
        let present = |second| matches!(second, 0..100 | 1000..1100).then(|| alert("a", true)).into_iter().collect();
        let absence = |second| if second < 2000 { Absence::Unknown } else { Absence::Recovered };
        let times: Vec<u64> = run(Tracker::default(), present, absence).iter().map(|it| it.0).collect();
        assert_eq!(times, [30, 2009]);
    }

    #[test]
    fn a_new_leader_continues() {
        let mut tracker = Tracker::new(vec![alert("open", true), alert("ended", true)]);
        let present = vec![alert("open", true), Alert { since: 80_000, ..alert("young", true) }];
        tracker.observe(present, 100_000, |_, _| Absence::Recovered);
        let messages = (0..100).flat_map(|second| {
            let due = tracker.advance(Duration::from_secs(second), AFTER, true);
            due.into_iter().map(move |(status, alerts)| (second, status, alerts[0].node.clone(), alerts.len()))
        });
        assert_eq!(messages.collect::<Vec<_>>(), [(10, Resolved, "ended".into(), 1), (10, Firing, "young".into(), 1)]);
    }

    #[test]
    fn symptoms_above_the_limit_are_counted() {
        let mut tracker = Tracker::default();
        tracker.observe((0..MAX_ALERTS + 7).map(|n| alert(n, n == MAX_ALERTS)).collect(), 0, |_, _| Absence::Recovered);
        let messages: Vec<_> = (0..40).flat_map(|at| tracker.advance(Duration::from_secs(at), AFTER, true)).collect();
        let [(Firing, alerts)] = &messages[..] else { panic!("{} messages", messages.len()) };
        assert!(alerts.len() == MAX_ALERTS + 1 && alerts.iter().any(|alert| alert.output.starts_with("7 more")));
        assert!(alerts.iter().any(|alert| alert.is_critical), "critical ones come first");
    }
}
