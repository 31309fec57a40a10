//! What a new leader takes over: the ages of the problems, and the problems that have ended before they were reported.
//!
//! The catalog dates each change of a check. The check keeps its status until the next change, so its age includes any time
//! without a leader. The history has the same dates. A problem that no check shows is only
//! known for the time in which a leader has recorded it. No time before a restore counts, because a problem of the snapshot
//! may have ended since.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use agent_base::{
    clock::{StoredTime, UnixTime},
    model::{EntryType, StoredEntry},
};
use agent_health::{ProblemKind, Severity, Silences};
use agent_server::server::Server;
use agent_store::state::{
    NodeEntry, State,
    history::{HistoryTable, Record, Scope, Timeline, stored_id},
};

use super::{
    alert::{Alert, Key, Phase, site_name},
    symptoms::QUIET,
    tracker::{first_hold, sync_time},
};
use crate::history::MORE;

/// The previous leader may have missed what has ended in this much recorded time before the election.
const HANDOVER: Duration = Duration::from_secs(10);
/// A failure that has outlasted more gaps does not wait for a sync again, or a leader that keeps crashing would never report it.
const MAX_SYNCS: usize = 2;

/// A time before this leader in which a problem had one status.
pub struct Earlier {
    pub alert: Alert,
    /// It begins with the problem, which may have had another status or short breaks since.
    pub time: Range<UnixTime>,
    /// How much of `time` counts towards `after`.
    pub lasted: Duration,
    /// How much of that has had this status, without a break.
    pub status_lasted: Duration,
    pub outcome: Outcome,
}

/// What has become of an [`Earlier`] problem.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    GoesOn,
    /// It has ended after the previous leader last stored its alerts.
    EndedUnseen,
    /// It has ended before that, so the stored alerts have all that the receiver must know.
    Ended,
}

/// The catalog and the history at the time of an election.
pub struct Past<'a> {
    state: &'a State,
    /// With the gap of this election.
    table: HistoryTable,
    /// The start of that gap.
    recorded: StoredTime,
    /// All gaps, sorted. The timeline joins those that touch, as they do after each crash of all servers.
    gaps: Vec<Range<StoredTime>>,
    now: StoredTime,
    /// Also those that have ended.
    silences: Silences,
    after: Duration,
}

impl<'a> Past<'a> {
    /// Reads what a server knows that has just begun to lead.
    pub fn new(server: &Server, state: &'a State, now: UnixTime, after: Duration) -> Self {
        let history = state.history();
        // The recorder may not have had its turn yet, and cannot write to full disks.
        let has_gap = history.term() == server.consensus().view().term;
        let table = if has_gap { history.clone() } else { history.with_gap(server.recorded_until(state), now) };
        let recorded = table.timeline().gaps().last().map_or(StoredTime::ZERO, |gap| gap.start);
        let of_cluster = table.record(Scope::Cluster, "").into_iter().flat_map(Record::entries);
        let gaps = of_cluster.filter(|entry| entry.what == EntryType::Unknown).map(|gap| gap.start..gap.end).collect();
        let silences = Silences::new(table.stored_silences().to_vec());
        Past { state, now: table.now(now), table, recorded, gaps, silences, after }
    }

    /// Whether this leader's clock is behind the times that its predecessor has recorded. The history then has the shortest gap.
    pub fn is_clock_behind(&self) -> bool {
        self.timeline().gaps().last().is_some_and(|gap| gap.end.since(gap.start) <= Duration::from_millis(1))
    }

    /// Returns the past of the `present` problems, and the problems that have ended lately. Those of one alert are sorted by time.
    /// `stored` is when the previous leader last stored its alerts.
    pub fn problems<'p>(&self, present: impl Iterator<Item = &'p Alert>, stored: Option<StoredTime>) -> Vec<Earlier> {
        let key = |alert: &Alert| (alert.kind, alert.node.clone(), stored_id(&alert.check));
        let mut present: BTreeMap<Key, &Alert> = present.map(|alert| (key(alert), alert)).collect();
        let handover = self.timeline().recorded_before(self.recorded, HANDOVER);
        let seen_until = match stored {
            Some(stored) if stored > self.now => handover,
            Some(stored) => stored.max(handover),
            None => StoredTime::MAX,
        };
        let read_from = self.timeline().recorded_before(handover, self.after);

        let mut found: BTreeMap<Key, Vec<Earlier>> = BTreeMap::new();
        for record in self.table.records().filter(|record| record.scope != Scope::Service) {
            for entry in record.entries_after(read_from) {
                let Some(alert) = self.alert_of(record, entry) else { continue };
                let key = alert.key();
                let goes_on = |own: &&Alert| entry.is_open() && own.level == alert.level && own.phase != Phase::Lost;
                let earlier = if let Some(own) = present.get(&key).copied().filter(goes_on) {
                    present.remove(&key);
                    self.earlier(own.clone(), entry.start..self.now, Outcome::GoesOn)
                } else {
                    let end = if entry.is_open() { self.unrecorded_end(&alert, entry) } else { entry.end };
                    if end <= self.table.restored_at() {
                        continue;
                    }
                    let is_unseen = end > seen_until;
                    self.earlier(alert, entry.start..end, if is_unseen { Outcome::EndedUnseen } else { Outcome::Ended })
                };
                self.append(found.entry(key).or_default(), earlier);
            }
        }
        // The history lacks the last second before a crash, and some checks of a node with very many problems.
        for (key, alert) in present {
            let earlier = self.earlier(alert.clone(), self.start_of(alert)..self.now, Outcome::GoesOn);
            self.append(found.entry(key).or_default(), earlier);
        }
        found.into_values().flatten().collect()
    }

    fn timeline(&self) -> &Timeline {
        self.table.timeline()
    }

    /// Returns the alert for an entry of a node or of the cluster, unless such an entry has none.
    fn alert_of(&self, record: &Record, entry: StoredEntry<&str>) -> Option<Alert> {
        if entry.what != EntryType::Problem || entry.status == Severity::Maintenance {
            return None;
        }
        let kind = ProblemKind::parse(entry.kind).filter(|kind| !QUIET.contains(kind))?;
        let node = self.state.node(&record.name);
        let name = node.map_or(&record.name, |node| &node.node.node);
        let site = site_name(node.map_or("", NodeEntry::site));
        Some(Alert { site, ..Alert::recorded(kind, name, entry, self.unix(entry.start)) })
    }

    /// When a present problem began that has no entry in the record of its node.
    fn start_of(&self, alert: &Alert) -> StoredTime {
        if alert.phase == Phase::Lost
            && let Some(loss) = self.table.loss(&alert.service)
        {
            return loss.start.min(self.now);
        }
        let start = self.stored(alert.since);
        let record = self.table.record(Scope::Node, &alert.node);
        if record.and_then(|record| record.open.last()).is_some_and(|entry| entry.kind == MORE) {
            return start;
        }
        // The history would have an earlier start, so that is from a wrong clock.
        start.max(self.recorded)
    }

    /// When a problem has ended whose entry is still open. The recorder will end that entry at the same time.
    fn unrecorded_end(&self, alert: &Alert, entry: StoredEntry<&str>) -> StoredTime {
        let changed = self.state.node(&alert.node).map_or(0, |node| node.status_since(entry.check));
        let end = match changed {
            _ if entry.check.is_empty() => self.now,
            0 => self.stored(UnixTime(self.state.last_check_removal())),
            _ => self.stored(UnixTime(changed)),
        };
        end.max(self.recorded).max(entry.start)
    }

    /// Converts a time of the catalog. One in the future counts as the present.
    fn stored(&self, unix: UnixTime) -> StoredTime {
        self.table.stored(unix).min(self.now)
    }

    /// Converts a time of the history to this leader's clock.
    fn unix(&self, stored: StoredTime) -> UnixTime {
        UnixTime(stored.0.saturating_sub(self.table.lag()))
    }

    fn earlier(&self, alert: Alert, time: Range<StoredTime>, outcome: Outcome) -> Earlier {
        let time = time.start.max(self.table.restored_at()).min(time.end)..time.end;
        let timeline = self.timeline();
        let known = match alert.catalog_check() {
            Some(_) => self.age_of_check(time.clone()),
            None => timeline.recorded(time.clone()),
        };
        let id = if alert.kind == ProblemKind::Check { alert.check.clone() } else { alert.kind.name() };
        let silenced_until = self.silences.until_of_removed(&alert.node, &alert.site, &alert.service, &id, &alert.name);
        let lasted = known.min(timeline.shown(time.end).since(UnixTime(silenced_until)));
        Earlier { alert, time: self.unix(time.start)..self.unix(time.end), lasted, status_lasted: lasted, outcome }
    }

    /// How much of the time in which a check has failed counts towards `after`. The gaps count, but no recovery could be written
    /// in them. So they alone do not make it due before the [`sync_time`] has passed.
    fn age_of_check(&self, time: Range<StoredTime>) -> Duration {
        let timeline = self.timeline();
        let length = timeline.length(time.clone());
        let later = &self.gaps[self.gaps.partition_point(|gap| gap.end <= time.start)..];
        let gaps = &later[..later.partition_point(|gap| gap.start < time.end)];
        let Some(last) = gaps.last() else { return length };
        // The gap of a restore is no crash.
        let crashes = &gaps[gaps.partition_point(|gap| gap.start <= self.table.restored_at())..];
        if crashes.len() > MAX_SYNCS {
            return length;
        }
        let confirmed = self.after - sync_time(self.after) + time.end.since(last.end);
        length.min(confirmed).max(timeline.recorded(time))
    }

    /// Adds the next time of a problem. It continues the last one if the break between them was too short to end an alert.
    fn append(&self, all: &mut Vec<Earlier>, mut next: Earlier) {
        if let Some(last) = all.last() {
            let pause = next.time.start.since(last.time.end);
            if pause < first_hold(self.after) {
                next.lasted += last.lasted.min(self.after).saturating_sub(pause / 2);
                next.time.start = last.time.start;
            }
        }
        all.push(next);
    }
}
