//! Compares the history and the receiver's messages with what has happened. Nothing here uses the product's rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use agent_base::clock::{StoredTime, TOLERANCE, UnixTime, millis};
use agent_health::{ProblemKind, Severity};
use agent_store::state::{
    State,
    history::{HistoryTable, Scope},
};

use super::{
    EPOCH, SERVERS, TICK,
    consensus::Network,
    workload::{ALWAYS_SILENCED, DISK, Instance, Node, Outage, SERVICES, Workload, name},
};
use crate::alerts::alert::{Alert, Key, Message, Status, Topic};

/// The survivors of a fault know the leader's last pass but one, and the next pass follows within a second. In ticks.
const UNKNOWN_BEFORE: usize = 32;
const UNKNOWN_AFTER: usize = 11;
/// A leader that is away for fewer ticks goes on without a gap.
const LONGEST_ABSENCE: usize = 50;
/// A time of so many ticks without a leader may not count towards `after`, and then neither do the unknown ticks around it.
const LONG_ABSENCE: usize = 100;
/// A problem must last this many ticks longer than `after`, because alerts and the history look only now and then.
const MARGIN: usize = 25;

/// The truth in one tick.
struct Tick {
    nodes: [Node; SERVICES.len()],
    has_leader: bool,
    is_clock_right: bool,
    is_disturbed: bool,
    is_receiver_well: bool,
}

/// What a node or service has been in one tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Was {
    Up,
    Down,
    /// It was lost: its last instance was removed after a minute of failure.
    Lost(usize),
    Unknown,
    /// The manual allows both down and unknown.
    NotUp,
}

/// What an alert is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Agent,
    Disk,
    Service,
}

#[derive(Default)]
pub struct Observations {
    ticks: Vec<Tick>,
    /// By the stored start of each stretch: its true start, and whether its leader's clock was right.
    stretches: BTreeMap<StoredTime, (u64, bool)>,
    /// What the receiver has accepted, and when.
    pub messages: Vec<(u64, Message)>,
}

impl Observations {
    pub fn note_tick(&mut self, network: &Network, workload: &Workload, is_disturbed: bool, is_receiver_well: bool) {
        let leader = network.leader();
        self.ticks.push(Tick {
            nodes: workload.nodes,
            is_receiver_well,
            has_leader: leader.is_some(),
            is_clock_right: leader.is_none_or(|leader| network.is_clock_right(leader)),
            is_disturbed: is_disturbed || leader.is_none(),
        });
    }

    /// Takes the leader's state after each of its passes.
    pub fn note_stretch(&mut self, state: &State, time: u64, is_clock_right: bool) {
        if let Some(gap) = state.history().timeline().gaps().last() {
            self.stretches.entry(gap.end).or_insert((time, is_clock_right));
        }
    }

    pub fn judge(&self, network: &Network, wave: &[Outage], after: Duration) {
        (0..SERVERS).for_each(|id| network.catch_up(id));
        let states = [0, 1, 2].map(|id| network.store(id).state());
        assert!(states.iter().all(|state| state.history() == states[0].history()), "the servers' histories differ");
        let table = states[0].history();
        let now = table.now(UnixTime(EPOCH + self.ticks.len() as u64 * TICK));
        let is_recorded = self.recorded_ticks(table, now);
        self.judge_gaps(&is_recorded);
        let slack = self.unnoticed_steps(&is_recorded) * 1000;

        let mut subjects: Vec<_> =
            (0..SERVICES.len()).map(|node| (Scope::Node, name(node), self.of_node(node))).collect();
        subjects.extend(
            BTreeSet::from(SERVICES).into_iter().map(|it| (Scope::Service, it.to_owned(), self.of_service(it))),
        );
        for (scope, name, truth) in &subjects {
            let time = |is_it: fn(Was) -> bool| {
                truth.iter().zip(&is_recorded).filter(|(was, is_recorded)| **is_recorded && is_it(**was)).count() as u64
                    * TICK
            };
            let recorded = table.record(*scope, name).unwrap().availability(1, now, now, table.timeline());
            let down = time(|was| matches!(was, Was::Down | Was::Lost(_)));
            let allowed = down.saturating_sub(slack)..=down + time(|was| was == Was::NotUp) + slack;
            assert!(
                allowed.contains(&recorded.down),
                "{name} was down for {allowed:?} ms, not {}\n{}",
                recorded.down,
                self.outages(table, *scope, name, truth)
            );
            let up = time(|was| was == Was::Up);
            assert!(recorded.up.abs_diff(up) <= slack, "{name} was up for {up} ms, not {}", recorded.up);
        }
        let longest = after.as_millis() as usize / TICK as usize + MARGIN;
        let counts = self.counted_ticks();
        self.judge_alerts(longest, &counts);
        for Outage { node, start, end } in wave {
            let time = (start / TICK) as usize..(end.unwrap() / TICK) as usize;
            let ticks = &self.ticks[time.clone()];
            let is_long = counts[time].iter().filter(|counts| **counts).count() >= longest;
            let is_named =
                self.messages.iter().flat_map(|(_, message)| &message.alerts).any(|alert| alert.node == *node);
            let has_wrong_clock = ticks.iter().any(|tick| !tick.is_clock_right);
            assert!(is_named || !is_long || has_wrong_clock, "no message names {node}, which failed at {start}");
        }
    }

    /// Returns for each tick whether it is in a stretch. Those with a right clock are shown at their true times, unless they
    /// contradict a longer one with a wrong clock. Nobody could tell which of the two is right.
    fn recorded_ticks(&self, table: &HistoryTable, now: StoredTime) -> Vec<bool> {
        let timeline = table.timeline();
        let ends = timeline.gaps().iter().skip(1).map(|gap| gap.start).chain([now]);
        let mut is_recorded = vec![false; self.ticks.len()];
        let mut wrong = 0;
        let mut moved = 0;
        for (start, end) in timeline.gaps().iter().map(|gap| gap.end).zip(ends) {
            let (time, is_clock_right) = self.stretches[&start];
            let length = millis(end.since(start));
            if !is_clock_right {
                wrong += length;
            } else if timeline.shown(start).distance(UnixTime(EPOCH + time)) > TOLERANCE {
                moved += length;
            }
            is_recorded[(time / TICK) as usize..((time + length) / TICK) as usize].fill(true);
        }
        assert!(moved <= wrong, "{wrong} ms with a wrong clock have moved {moved} ms with a right one");
        is_recorded
    }

    /// Counts how often a clock has stepped twice between two passes. Changes in between are only dated to the pass.
    fn unnoticed_steps(&self, is_recorded: &[bool]) -> u64 {
        let begins_stretch = |at: usize| self.stretches.values().any(|(time, _)| *time == at as u64 * TICK);
        let mut count = 0;
        let mut at = 0;
        for period in self.ticks.chunk_by(|one, next| one.is_clock_right == next.is_clock_right) {
            let is_unnoticed = (at..at + period.len()).all(|at| is_recorded[at] && !begins_stretch(at));
            count += u64::from(is_unnoticed);
            at += period.len();
        }
        count
    }

    /// Time is only unknown around a fault, and a long one is not counted.
    fn judge_gaps(&self, is_recorded: &[bool]) {
        for (at, is_recorded) in is_recorded.iter().enumerate() {
            let around = |range: Range<usize>| &self.ticks[range.start..range.end.min(self.ticks.len())];
            if *is_recorded {
                let is_away = around(at..at + LONGEST_ABSENCE + 1).iter().all(|tick| !tick.has_leader);
                assert!(!is_away, "the time {} counts, although no server leads", at as u64 * TICK);
            } else {
                let near = around(at.saturating_sub(UNKNOWN_AFTER)..at + UNKNOWN_BEFORE);
                let is_explained = at <= UNKNOWN_AFTER || near.iter().any(|tick| tick.is_disturbed);
                assert!(is_explained, "the time {} is unknown without a cause", at as u64 * TICK);
            }
        }
    }

    fn of_node(&self, node: usize) -> Vec<Was> {
        self.ticks.iter().map(|tick| if is_down(&tick.nodes[node]) { Was::Down } else { Was::Up }).collect()
    }

    fn of_service(&self, service: &str) -> Vec<Was> {
        let hosts: Vec<usize> = (0..SERVICES.len()).filter(|node| SERVICES[*node] == service).collect();
        // For how many ticks with a leader each instance has been critical, and the service has not been up.
        let mut critical_for = [0; SERVICES.len()];
        let mut not_up_for = 0;
        // The same for its check alone, whatever its node does.
        let mut failing_for = [0; SERVICES.len()];
        let mut calm_for = 0;
        // A lost service stays down until it is up, also if instances come and go that never work.
        let mut is_lost = false;
        let mut all: Vec<Was> = Vec::new();
        for (at, tick) in self.ticks.iter().enumerate() {
            calm_for = if tick.is_disturbed || !tick.is_clock_right { 0 } else { calm_for + 1 };
            let nodes = || hosts.iter().map(|host| &tick.nodes[*host]).filter(|node| node.instance != Instance::Absent);
            let is_healthy =
                |node: &Node| matches!(node.instance, Instance::Has(Severity::Passing | Severity::Warning));
            let before = all.last().copied().unwrap_or(Was::Unknown);
            // Only a short and undisturbed failure certainly does not continue.
            let longest = failing_for.into_iter().fold(not_up_for, usize::max);
            // Between two changes in one tick, it may have been down for no time, and a wait continues that.
            let changes =
                hosts.iter().filter(|host| tick.nodes[**host] != self.ticks[at.saturating_sub(1)].nodes[**host]);
            let is_certain = longest < 200 && calm_for > longest + UNKNOWN_BEFORE && changes.count() < 2;
            let is_calm_ahead = || self.ticks[at..].iter().take(300).all(|tick| !tick.is_disturbed);
            // If a node recovers and then loses its healthy instance in the same tick, the service was up in between.
            let earlier = &self.ticks[at.saturating_sub(1)].nodes;
            is_lost &= !hosts.iter().any(|host| is_healthy(&earlier[*host]) && !is_down(&tick.nodes[*host]));
            let was = match before {
                _ if nodes().any(|node| is_healthy(node) && !is_down(node)) => Was::Up,
                _ if nodes().next().is_some()
                    && nodes().all(|node| node.instance != Instance::Waiting || is_down(node)) =>
                {
                    Was::Down
                }
                Was::Lost(node) if nodes().next().is_none() => Was::Lost(node),
                _ if is_lost => Was::Down,
                Was::Down if nodes().next().is_none() => match hosts.iter().find(|host| critical_for[**host] >= 600) {
                    Some(host) if calm_for > UNKNOWN_BEFORE => Was::Lost(*host),
                    _ if is_certain => Was::Unknown,
                    _ => Was::NotUp,
                },
                Was::Unknown if nodes().next().is_none() && calm_for > 0 => Was::Unknown,
                Was::Up | Was::Unknown if is_certain && is_calm_ahead() => Was::Unknown,
                _ => Was::NotUp,
            };
            for host in &hosts {
                let node = &tick.nodes[*host];
                let is_failing = matches!(node.instance, Instance::Waiting | Instance::Has(Severity::Critical));
                failing_for[*host] = if is_failing { failing_for[*host] + 1 } else { 0 };
                let is_critical = node.instance == Instance::Has(Severity::Critical) && !node.has_failed;
                critical_for[*host] = if is_critical { critical_for[*host] + usize::from(tick.has_leader) } else { 0 };
            }
            not_up_for = if was == Was::Up { 0 } else { not_up_for + 1 };
            is_lost = was != Was::Up && (is_lost || matches!(was, Was::Lost(_)));
            all.push(was);
        }
        all
    }

    /// Returns for each tick whether a problem in it must count towards `after`.
    fn counted_ticks(&self) -> Vec<bool> {
        let mut counts: Vec<bool> = self.ticks.iter().map(|tick| tick.has_leader).collect();
        let mut at: usize = 0;
        for period in self.ticks.chunk_by(|one, next| one.has_leader == next.has_leader) {
            if !period[0].has_leader && period.len() >= LONG_ABSENCE {
                counts[at.saturating_sub(UNKNOWN_BEFORE)..at + period.len() + UNKNOWN_AFTER].fill(false);
            }
            at += period.len();
        }
        counts
    }

    /// `longest` is the number of ticks for which a critical problem may last without a message.
    fn judge_alerts(&self, longest: usize, counts: &[bool]) {
        for (node, service) in SERVICES.into_iter().enumerate() {
            let critical = |of: fn(&Node) -> bool| self.ticks.iter().map(|tick| of(&tick.nodes[node])).collect();
            let service = self.of_service(service);
            let is_lost = |(tick, was): (&Tick, Was)| was == Was::Lost(node) && !tick.nodes[node].is_service_silenced;
            let problems: [(Subject, bool, Vec<bool>); 4] = [
                (Subject::Agent, false, critical(|it| it.has_failed && !it.is_silenced)),
                (
                    Subject::Disk,
                    false,
                    critical(|it| it.disk == Severity::Critical && !it.has_failed && !it.is_silenced),
                ),
                (
                    Subject::Service,
                    false,
                    critical(|it| {
                        it.instance == Instance::Has(Severity::Critical) && !it.has_failed && !it.is_service_silenced
                    }),
                ),
                (Subject::Service, true, self.ticks.iter().zip(service).map(is_lost).collect()),
            ];
            for (subject, is_lost, is_critical) in problems {
                for start in self.long_periods(&is_critical, counts, longest) {
                    let is_reported = self.is_reported(node, subject, is_lost, start);
                    assert!(
                        is_reported,
                        "no message about {subject:?} on n{node} from {start} on; lost: {is_lost}\n{}",
                        self.story(node, start)
                    );
                }
            }
        }
        let open = self.open_at(u64::MAX);
        assert!(open.is_empty(), "these alerts never end: {open:?}");
        let mut alerts = self.messages.iter().flat_map(|(_, message)| &message.alerts);
        let is_silence_kept = alerts.all(|alert| alert.node != name(ALWAYS_SILENCED));
        assert!(is_silence_kept || self.has_wrong_clock(), "a silenced node has an alert");
    }

    /// Returns the start of each period with more than `longest` ticks under a leader whose clock is right.
    fn long_periods(&self, is_critical: &[bool], counts: &[bool], longest: usize) -> Vec<u64> {
        let mut starts = Vec::new();
        let mut period = None;
        for (at, tick) in self.ticks.iter().enumerate() {
            period = (is_critical[at] && tick.is_clock_right).then(|| period.unwrap_or((at, 0)));
            if let Some((start, length)) = period.as_mut().filter(|_| counts[at]) {
                *length += 1;
                starts.extend((*length == longest).then_some(*start as u64 * TICK));
            }
        }
        starts
    }

    /// Whether the receiver had a critical alert at the time `start`, or got one later that had begun by the end of the margin.
    fn is_reported(&self, node: usize, subject: Subject, is_lost: bool, start: u64) -> bool {
        let is_it = |alert: &&Alert| alert.node == name(node) && subject_of(alert) == subject && alert.is_critical();
        let says_enough = |alert: &Alert| alert.is_removed() || !is_lost;
        let later = self
            .messages
            .iter()
            .filter(|(time, message)| *time >= start && matches!(message.topic, Topic::Firing | Topic::Missed));
        let mut later = later.flat_map(|(_, message)| &message.alerts).filter(is_it);
        // A later outage of the same check only stands in for this one if the message had to wait for the receiver.
        let next = &self.ticks[((start / TICK) as usize).saturating_sub(300)..][..900];
        let may_be_merged = next.iter().any(|tick| !tick.is_receiver_well) || self.has_wrong_clock();
        let has_begun = |alert: &Alert| alert.since.0 <= EPOCH + start + MARGIN as u64 * TICK || may_be_merged;
        self.open_at(start).into_values().filter(is_it).any(says_enough)
            || later.any(|it| (says_enough(it) || it.is_missed()) && has_begun(it))
    }

    /// What a node or service has been over time, with the entries of its history in between.
    fn outages(&self, table: &HistoryTable, scope: Scope, name: &str, truth: &[Was]) -> String {
        let true_time = |stored: StoredTime| {
            let stretch = self.stretches.range(..=stored).next_back();
            stretch.map_or(0, |(start, (time, _))| time + millis(stored.since(*start)))
        };
        let mut lines = Vec::new();
        let mut last = String::new();
        for (at, (tick, was)) in self.ticks.iter().zip(truth).enumerate() {
            let hosts = tick.nodes.iter().zip(SERVICES).filter(|(_, service)| *service == name);
            let instances: Vec<_> = hosts.map(|(node, _)| (node.instance, is_down(node))).collect();
            let line = format!("{was:?} {instances:?} disturbed={}", tick.is_disturbed);
            if std::mem::replace(&mut last, line.clone()) != line {
                lines.push((at as u64 * TICK, line));
            }
        }
        for entry in table.record(scope, name).unwrap().entries() {
            let line = format!("    history: {} ({:?}) until {}", entry.name, entry.effect, true_time(entry.end));
            lines.push((true_time(entry.start), line));
        }
        lines.sort();
        lines.iter().map(|(at, line)| format!("{at} {line}")).collect::<Vec<_>>().join("\n")
    }

    /// What has happened to a node in the minute around this time, and the messages about it.
    fn story(&self, node: usize, time: u64) -> String {
        let near = time.saturating_sub(20_000)..time + 40_000;
        let mut lines = Vec::new();
        let mut last = String::new();
        for (at, tick) in self.ticks.iter().enumerate().filter(|(at, _)| near.contains(&(*at as u64 * TICK))) {
            let Tick { has_leader, is_clock_right, is_disturbed, is_receiver_well, .. } = tick;
            let line = format!(
                "{:?} leader={has_leader} clock={is_clock_right} disturbed={is_disturbed} receiver={is_receiver_well}",
                tick.nodes[node]
            );
            if std::mem::replace(&mut last, line.clone()) != line {
                lines.push((at as u64 * TICK, line));
            }
        }
        for (at, message) in self.messages.iter().filter(|(at, _)| *at < near.end + 60_000) {
            let own = message.alerts.iter().filter(|alert| alert.node == name(node));
            let line = |alert: &Alert| {
                format!("{:?} {} critical={} since={}", message.topic, alert.check, alert.is_critical(), alert.since.0)
            };
            lines.extend(own.map(|alert| (*at, line(alert))));
        }
        lines.sort();
        lines.iter().map(|(at, line)| format!("{at} {line}")).collect::<Vec<_>>().join("\n")
    }

    fn has_wrong_clock(&self) -> bool {
        self.ticks.iter().any(|tick| !tick.is_clock_right)
    }

    /// The receiver's open alerts before this time.
    fn open_at(&self, time: u64) -> BTreeMap<Key, &Alert> {
        let mut open = BTreeMap::new();
        for (_, message) in self.messages.iter().take_while(|(at, _)| *at < time) {
            for alert in &message.alerts {
                match message.topic.status() {
                    Status::Firing => open.insert(alert.key(), alert),
                    Status::Resolved | Status::Test => open.remove(&alert.key()),
                };
            }
        }
        open
    }
}

fn is_down(node: &Node) -> bool {
    node.has_failed || node.disk == Severity::Critical
}

fn subject_of(alert: &Alert) -> Subject {
    match alert.kind {
        ProblemKind::Failed => Subject::Agent,
        _ if alert.check == DISK => Subject::Disk,
        _ => Subject::Service,
    }
}
