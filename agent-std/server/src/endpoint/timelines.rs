//! The availability and the timeline of a node or service.

use std::time::Duration;

use agent_base::clock::{StoredTime, millis};
use agent_health::{ListingKind, ListingQuery, Past, Severity};
use agent_store::state::history::{DAY, HistoryTable, Record, Scope};

use super::{
    history::{CHARTED_GAP, Present},
    *,
};

/// Number of slices in a timeline. For a day, each is half an hour.
const SLICES: u64 = 48;

/// The last days of all nodes, or of all services.
pub(crate) struct Period<'a> {
    table: &'a HistoryTable,
    may: &'a dyn Authorizer,
    present: Present,
    scope: Scope,
    days: u64,
    /// The stored times at which the slices begin, and at which the last one ends.
    edges: Vec<StoredTime>,
}

impl<'a> Period<'a> {
    pub fn new(state: &'a State, may: &'a dyn Authorizer, present: Present, scope: Scope, days: u64) -> Self {
        let table = state.history();
        let edge = |before: u64| {
            table.timeline().shown_before(present.now, Duration::from_millis(before * days * DAY / SLICES))
        };
        Period { table, may, present, scope, days, edges: (0..=SLICES).rev().map(edge).collect() }
    }

    /// Returns `None` if the list needs none.
    pub fn of_list(
        state: &'a State,
        may: &'a dyn Authorizer,
        present: Present,
        wish: &ListingQuery<'_>,
    ) -> Option<Self> {
        let scope = if wish.kind == ListingKind::Services { Scope::Service } else { Scope::Node };
        (wish.days > 0).then(|| Period::new(state, may, present, scope, wish.days))
    }

    pub fn availability_of(&self, record: &Record) -> Availability {
        record.availability(self.days, self.present.now, self.present.recorded(), self.table.timeline())
    }

    /// Returns a letter for the worst that each slice has, the oldest first: `d` for down, `m` for maintenance, `w` for
    /// another problem or an unplanned restart, `?` for unknown, and `u` for up.
    pub fn timeline_of(&self, record: &Record) -> String {
        let timeline = self.table.timeline();
        let slices = self.edges.windows(2).zip(self.troubled(record));
        let letters = slices.map(|(edges, is_troubled)| {
            let [up, down, planned] = record.spent(edges[0]..edges[1].min(self.present.recorded()), timeline);
            // The time before its first record does not make the first slice unknown.
            let length = millis(timeline.shown(edges[1]).since(timeline.shown(edges[0].max(record.since))));
            match () {
                () if down > 0 => 'd',
                () if planned > 0 => 'm',
                () if is_troubled => 'w',
                () if up == 0 || length.saturating_sub(up) >= CHARTED_GAP => '?',
                () => 'u',
            }
        });
        letters.collect()
    }

    /// Returns for each slice whether it has a problem that has left the node available.
    fn troubled(&self, record: &Record) -> [bool; SLICES as usize] {
        let mut troubled = [false; SLICES as usize];
        let slice = |time: StoredTime| self.edges[1..SLICES as usize].partition_point(|edge| *edge <= time);
        for entry in record.entries_after(self.edges[0]) {
            let is_trouble =
                entry.effect == Effect::Up && matches!(entry.status, Severity::Warning | Severity::Critical);
            if is_trouble && (entry.service.is_empty() || self.may.reads(Resource::Service(entry.service))) {
                let end = if entry.is_open() { StoredTime::MAX } else { entry.end.max(entry.start) };
                troubled[slice(entry.start)..=slice(end)].fill(true);
            }
        }
        troubled
    }
}

impl Past for Period<'_> {
    fn availability(&self, name: &str) -> Option<Availability> {
        self.table.record(self.scope, name).map(|record| self.availability_of(record))
    }

    fn timeline(&self, name: &str) -> Option<String> {
        self.table.record(self.scope, name).map(|record| self.timeline_of(record))
    }
}
