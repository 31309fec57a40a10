//! The history of one node or service: its entries, their limits, and the availability that follows from them.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use agent_base::{
    clock::StoredTime,
    model::{Availability, ByteString, Effect, EntryType, StoredEntry},
};
use serde::{Deserialize, Serialize};

use super::{DAY, Timeline, spans::Spans};

/// The memory of an empty record in the table, of a board's marks without their texts, and of a [`Day`], in bytes.
const RECORD_BYTES: usize = 312;
const MARKS_BYTES: usize = 216;
const DAY_BYTES: usize = 24;

/// What a record is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// The problems of no single node, and the gaps in the history.
    #[default]
    Cluster,
    Node,
    /// The times in which a service had no healthy instance. Those of single instances belong to their nodes.
    Service,
}

/// The last values that a board has reported, from which the leader sees what changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BoardMarks {
    /// What tells its latest start from others.
    pub start: String,
    /// When that was noticed.
    pub started: StoredTime,
    /// The times of its last few unplanned restarts, oldest first.
    pub restarts: Vec<StoredTime>,
    /// The reason of the last of these.
    pub reason: String,
    /// Its last confirmed release.
    pub release: Option<u32>,
    /// The state of its update.
    pub update: String,
    /// Whether it waits for a spare.
    pub is_replaced: bool,
}

/// The history of a node, a service or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub scope: Scope,
    pub name: String,
    /// When recording began.
    pub since: StoredTime,
    /// Entries that ended before this time may be missing.
    pub complete_since: StoredTime,
    /// The entries that go on.
    pub open: Vec<StoredEntry>,
    pub board: Option<Box<BoardMarks>>,
    /// The other entries, one after the other in postcard. As structs, they would take five times the memory.
    ended: ByteString,
    /// The earliest end in `ended`.
    first_end: StoredTime,
    /// The latest one.
    #[serde(skip)]
    last_end: StoredTime,
    /// The effects of `ended`. [`Record::size`] leaves them out, because older servers must drop the same entries.
    #[serde(skip)]
    spans: Spans,
    /// From this time on, the availability follows from the entries. Before, it follows from `days`.
    exact_since: StoredTime,
    days: Vec<Day>,
}

/// The sums of entries that the size limit has dropped, from `start` to at most the next midnight in UTC. In milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Day {
    start: StoredTime,
    up: u32,
    down: u32,
    planned: u32,
}

impl Record {
    pub(super) fn new(scope: Scope, name: &str, now: StoredTime) -> Self {
        Record { scope, name: name.to_owned(), since: now, complete_since: now, exact_since: now, ..Record::default() }
    }

    /// All its entries.
    pub fn entries(&self) -> impl Iterator<Item = StoredEntry<&str>> {
        decode(&self.ended.0).map(|(entry, _)| entry).chain(self.open.iter().map(StoredEntry::as_ref))
    }

    /// The entries that go on, or have ended after this time.
    pub fn entries_after(&self, time: StoredTime) -> impl Iterator<Item = StoredEntry<&str>> {
        let ended = decode(if self.last_end > time { &self.ended.0 } else { &[] });
        let ended = ended.map(|(entry, _)| entry).filter(move |entry| entry.end > time);
        ended.chain(self.open.iter().map(StoredEntry::as_ref))
    }

    /// Since when it has not been in the catalog.
    pub fn removed_since(&self) -> Option<StoredTime> {
        self.open.first().filter(|entry| entry.what == EntryType::Removed).map(|entry| entry.start)
    }

    /// Whether it is down now.
    pub fn is_down(&self) -> bool {
        self.open.iter().any(|entry| entry.effect == Effect::Down)
    }

    /// For a service that is down because its last instance was removed while it failed: the entry that names the node and
    /// the check of that instance.
    pub fn lost_instance(&self) -> Option<&StoredEntry> {
        self.open.first().filter(|entry| self.scope == Scope::Service && !entry.node.is_empty())
    }

    /// How the last `days` before `now` were spent. Nothing is known after `recorded`.
    pub fn availability(&self, days: u64, now: StoredTime, recorded: StoredTime, timeline: &Timeline) -> Availability {
        let start = timeline.shown_before(now, Duration::from_millis(days * DAY));
        let [mut up, mut down, mut planned] = self.spent(start..recorded, timeline);
        // Nobody knows how the sums of a day that begins earlier are divided, so that day is unknown.
        for day in self.days.iter().filter(|day| (start..now).contains(&day.start)) {
            up += u64::from(day.up);
            down += u64::from(day.down);
            planned += u64::from(day.planned);
        }
        Availability { days, up, down, planned, unknown: (days * DAY).saturating_sub(up + down + planned) }
    }

    /// Returns the milliseconds of a stored time in which its entries show that it was up, down and in maintenance.
    pub fn spent(&self, time: Range<StoredTime>, timeline: &Timeline) -> [u64; 3] {
        self.measure(time.start.max(self.exact_since)..time.end, timeline.gaps())
    }

    /// Approximately the memory that it takes, in bytes. It is the same on all processors.
    pub fn size(&self) -> usize {
        let marks = self.board.as_deref().map_or(0, |marks| MARKS_BYTES + marks.reason.len() + marks.update.len());
        let open: usize = self.open.iter().map(StoredEntry::size).sum();
        RECORD_BYTES + 2 * self.name.len() + marks + open + self.ended.0.len() + self.days.len() * DAY_BYTES
    }

    /// Restores what is not stored.
    pub(super) fn loaded(&mut self) {
        self.last_end = decode(&self.ended.0).map(|(entry, _)| entry.end).max().unwrap_or_default();
        self.spans = Spans::default();
        self.spans.add(decode(&self.ended.0).map(|(entry, _)| (entry.start..entry.end, entry.effect)));
    }

    /// The times at which something was recorded in it.
    pub(super) fn times(&self) -> impl Iterator<Item = StoredTime> {
        let own = [self.since, self.complete_since, self.exact_since];
        self.entries().flat_map(|entry| [entry.start, entry.end]).chain(own)
    }

    /// Replaces all its times.
    pub(super) fn move_times(&mut self, moved: impl Fn(StoredTime) -> StoredTime) {
        let ended = self.take_ended();
        self.append(decode(&ended.0).map(|(entry, _)| {
            let start = moved(entry.start);
            StoredEntry { start, end: moved(entry.end).max(start), ..entry }
        }));
        self.days.retain(|day| moved(day.start) == day.start);
        let starts = self.open.iter_mut().map(|entry| &mut entry.start);
        let restarts = self.board.iter_mut().flat_map(|marks| &mut marks.restarts);
        let own = [&mut self.since, &mut self.complete_since, &mut self.exact_since];
        starts.chain(restarts).chain(own).for_each(|time| *time = moved(*time));
    }

    /// For the record of the cluster: the times in which nothing was recorded, or of which the gaps are forgotten.
    pub(super) fn gaps(&self) -> Vec<Range<StoredTime>> {
        let gaps = self.entries().filter(|entry| entry.what == EntryType::Unknown);
        gaps.map(|gap| gap.start..gap.end).chain(std::iter::once(StoredTime::ZERO..self.exact_since)).collect()
    }

    /// For the record of the cluster: replaces the gaps within `joined` by that one.
    pub(super) fn cover_gaps(&mut self, joined: StoredEntry<&str>) {
        let ended = self.take_ended();
        let mut replacement = Some(joined);
        self.append(decode(&ended.0).filter_map(|(entry, _)| {
            let is_covered = entry.what == EntryType::Unknown && joined.start <= entry.start && entry.end <= joined.end;
            if is_covered { replacement.take() } else { Some(entry) }
        }));
    }

    pub(super) fn append<'a>(&mut self, entries: impl IntoIterator<Item = StoredEntry<&'a str>>) {
        let mut times = Vec::new();
        for entry in entries {
            times.push((entry.start..entry.end, entry.effect));
            self.first_end = if self.ended.0.is_empty() { entry.end } else { self.first_end.min(entry.end) };
            self.last_end = self.last_end.max(entry.end);
            self.ended.0.extend(postcard::to_stdvec(&entry).unwrap_or_default());
        }
        self.ended.0.shrink_to_fit();
        self.spans.add(times);
    }

    /// Removes the entries that have ended.
    fn take_ended(&mut self) -> ByteString {
        self.last_end = StoredTime::ZERO;
        self.spans = Spans::default();
        std::mem::take(&mut self.ended)
    }

    /// Whether [`Record::trim`] would drop something.
    pub(super) fn exceeds(&self, bytes: usize, cutoff: StoredTime) -> bool {
        let has_old_day = self.days.first().is_some_and(|day| day.start < cutoff);
        has_old_day || !self.ended.0.is_empty() && (self.first_end < cutoff || self.size() > bytes)
    }

    /// Drops what has ended before `kept`, and then more until it is well below `bytes`. The oldest entries of the sort that
    /// takes the most room go first, so a flapping check does not push out the outages of its node.
    pub(super) fn trim(&mut self, bytes: usize, kept: Range<StoredTime>, gaps: &[Range<StoredTime>]) {
        let all = self.ended.clone();
        let entries: Vec<_> = decode(&all.0).filter(|(entry, _)| entry.end >= kept.start).collect();
        let mut sorts: BTreeMap<_, (usize, VecDeque<usize>)> = BTreeMap::new();
        for (at, (entry, size)) in entries.iter().enumerate() {
            // Without a gap, all time before it would be unknown.
            if entry.what == EntryType::Unknown && self.scope == Scope::Cluster {
                continue;
            }
            let sort = sorts.entry((entry.what, entry.kind, entry.service)).or_default();
            sort.0 += size;
            sort.1.push_back(at);
        }
        let size = self.size() - all.0.len() + entries.iter().map(|(_, size)| size).sum::<usize>();
        let mut excess = if size > bytes { size - bytes * 15 / 16 } else { 0 };
        let (mut is_kept, mut exact_since) = (vec![true; entries.len()], self.exact_since);
        while excess > 0
            && let Some(sort) = sorts.values_mut().max_by_key(|sort| sort.0)
            && let Some(at) = sort.1.pop_front()
        {
            let (entry, size) = entries[at];
            (is_kept[at], sort.0, excess) = (false, sort.0 - size, excess.saturating_sub(size));
            self.complete_since = self.complete_since.max(entry.end);
            if entry.effect != Effect::Up {
                exact_since = exact_since.max(entry.end.min(kept.end));
            }
        }
        self.sum_up(self.exact_since.max(kept.start)..exact_since, gaps);
        self.days.retain(|day| day.start >= kept.start);
        self.days.shrink_to_fit();
        self.exact_since = exact_since;
        self.take_ended();
        self.append(entries.iter().zip(is_kept).filter(|(_, is_kept)| *is_kept).map(|((entry, _), _)| *entry));
    }

    /// Adds a time to the sums of its days.
    fn sum_up(&mut self, Range { mut start, end }: Range<StoredTime>, gaps: &[Range<StoredTime>]) {
        while start < end {
            // A wrong clock leaves a gap of decades.
            if let Some(gap) = gaps.iter().find(|gap| gap.contains(&start)) {
                start = gap.end;
                continue;
            }
            let stop = end.min(StoredTime((start.0 / DAY + 1).saturating_mul(DAY)));
            let [up, down, planned] = self.measure(start..stop, gaps).map(|millis| millis as u32);
            let day =
                self.days.pop_if(|day| day.start.0 / DAY == start.0 / DAY).unwrap_or(Day { start, ..Day::default() });
            let [up, down, planned] = [(day.up, up), (day.down, down), (day.planned, planned)]
                .map(|(before, more)| before.saturating_add(more));
            self.days.push(Day { up, down, planned, ..day });
            start = stop;
        }
    }

    /// Returns the milliseconds of `time` in which it was up, down and in maintenance.
    fn measure(&self, time: Range<StoredTime>, gaps: &[Range<StoredTime>]) -> [u64; 3] {
        let mut sums = [0; 4];
        let mut end = time.end;
        // From the start of an entry that goes on, the effect is at least its own.
        for least in [Effect::Planned, Effect::Down, Effect::Unknown, Effect::Up] {
            let first = self.open.iter().filter(|entry| entry.effect == least).map(|entry| entry.start).min();
            let start = if least == Effect::Up { time.start } else { first.unwrap_or(end).max(time.start) };
            for (sum, more) in sums.iter_mut().zip(self.spans.measure(start..end, least, gaps)) {
                *sum += more;
            }
            end = end.min(start);
        }
        [Effect::Up, Effect::Down, Effect::Planned].map(|effect| sums[effect as usize])
    }
}

/// Returns each entry with its size in bytes.
fn decode(mut bytes: &[u8]) -> impl Iterator<Item = (StoredEntry<&str>, usize)> {
    std::iter::from_fn(move || {
        let (entry, rest) = postcard::take_from_bytes(bytes).ok()?;
        Some((entry, std::mem::replace(&mut bytes, rest).len() - rest.len()))
    })
}
