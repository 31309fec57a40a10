//! The leader's passes: it takes the catalog's journal, and writes what differs from the history.
//!
//! A pass that cannot follow the last one begins a new stretch: after an election, a restore, a failed write, a pause, or a step
//! of the clock. Only then is the whole catalog read.

use std::{ops::Range, time::Duration};

use agent_base::{
    clock::{Clock, Elapsed, Now, StoredTime, TOLERANCE, UnixTime},
    feature::Feature,
    log_seldom, long_work,
    model::Recorded,
};
use agent_health::Finding;
use agent_server::server::Server;
use agent_store::state::{
    CatalogStep, Interest, Topic,
    command::Command,
    history::{FORMAT, HistoryChange},
};
use tokio::time::timeout;

use super::{
    LOG,
    changes::{Changes, Step},
    drafts::commands,
};

/// A longer time between two passes is a gap: the server was paused, or had no quorum.
const LONGEST_STEP: Duration = Duration::from_secs(5);
/// Timeout for a write or a barrier of Raft.
const RAFT_TIMEOUT: Duration = Duration::from_secs(10);

/// Records the history while its server leads. Call [`Recorder::step`] every second.
pub struct Recorder {
    server: Server,
    /// `None` unless the last pass has succeeded.
    stretch: Option<Stretch>,
}

struct Stretch {
    changes: Changes,
    /// The last pass, and its stored time.
    last: Now,
    recorded: Recorded,
    /// The latest time for the next pass.
    next_until: Elapsed,
}

/// The time from the last pass to this one.
struct Pass {
    last: Now,
    now: Now,
    stored: Range<StoredTime>,
}

impl Pass {
    /// Returns the stored time of a log entry from this pass, which the leader's clock has dated `unix`.
    fn date(&self, unix: UnixTime) -> StoredTime {
        let Pass { last, now, .. } = *self;
        let by_former_clock = last.unix..=last.unix + now.elapsed.since(last.elapsed);
        if now.has_stepped_since(last) && by_former_clock.contains(&unix) {
            return self.stored.start + unix.since(last.unix);
        }
        if unix <= now.unix + TOLERANCE {
            return self.stored.end - now.unix.since(unix);
        }
        // The clock has stepped and returned within this pass.
        self.stored.start
    }
}

impl Recorder {
    /// Creates one that has not recorded yet.
    pub fn new(server: Server) -> Self {
        Recorder { server, stretch: None }
    }

    /// Records if this server leads, and notes how far the history is complete.
    pub async fn step(&mut self, clock: Clock<'_>) {
        let view = self.server.consensus().view();
        let stretch = self.stretch.take().filter(|stretch| stretch.recorded.term == view.term);
        if view.is_leader && matches!(timeout(RAFT_TIMEOUT, self.server.consensus().lease_read()).await, Ok(Ok(()))) {
            let last = stretch.as_ref().map(|stretch| stretch.last);
            self.stretch = match self.follow(stretch, clock).await {
                Some(stretch) => Some(stretch),
                None => self.begin(view.term, last, clock).await,
            };
        }
        if self.stretch.is_none() {
            self.server.store().end_journal();
        }
        // A leader of 0.2.0 does not say how far it has recorded, so this server's own clock must do. One before it does not
        // write its term.
        let state = self.server.store().state();
        let history = state.history();
        let has_old_leader = !view.is_leader && history.is_format_1() && history.term() == view.term && view.term > 0;
        if let Some(age) = view.last_contact.filter(|_| has_old_leader && self.server.clock_error().is_none()) {
            let until = history.stored(clock().unix - age);
            self.server.set_recorded(Recorded { term: view.term, restored: state.restored_index(), until });
        }
    }

    /// Continues a stretch. `None`: it has ended.
    async fn follow(&self, stretch: Option<Stretch>, clock: Clock<'_>) -> Option<Stretch> {
        let Stretch { mut changes, last, mut recorded, next_until } = stretch?;
        let (steps, state) = self.server.store().take_journal()?;
        let now = clock();
        let passed = now.elapsed.since(last.elapsed);
        if now.elapsed > next_until || state.history().term() != recorded.term {
            return None;
        }
        let has_stepped = now.has_stepped_since(last);
        let start = recorded.until;
        recorded.until = if has_stepped { start + passed } else { state.history().now(now.unix).max(start) };

        if steps.len() >= long_work::LONG / 10 {
            long_work::begins().await;
        }
        let pass = Pass { last, now, stored: start..recorded.until };
        let mut time = start;
        let dated = |CatalogStep { unix_millis, nodes }| {
            time = pass.date(UnixTime(unix_millis)).clamp(time, recorded.until);
            Step { time, nodes }
        };
        let steps = steps.into_iter().map(dated).collect();
        changes.crash_reports = self.server.take_crash_reports();
        let updates = changes.follow(&state, steps, self.findings(now.unix), recorded.until);
        let commands = commands(updates, state.history(), recorded);
        drop(state);
        self.write(commands, recorded).await?;
        if has_stepped {
            let seconds = (now.unix.0 as i64 - (last.unix + passed).0 as i64) / 1000;
            log::warn!(target: LOG, "this server's clock has stepped by {seconds:+} s, or the machine was suspended");
            return None;
        }
        Some(Stretch { changes, last: now, recorded, next_until: now.elapsed + LONGEST_STEP })
    }

    /// Writes a gap, and compares the whole catalog with the history. `last` is the last pass of this leader.
    async fn begin(&self, term: u64, last: Option<Now>, clock: Clock<'_>) -> Option<Stretch> {
        let store = self.server.store();
        let state = store.state();
        let restored = state.restored_index();
        let before = clock();
        let mut gap_start = self.server.recorded_until(&state);
        if state.history().is_format_1() {
            // It may be from a time when this server's clock was ahead.
            gap_start = gap_start.min(state.history().stored(before.unix));
        }
        // The gap of a step has no length to keep, so the stored times may return to the clock.
        let has_stepped = last.is_some_and(|last| before.has_stepped_since(last));
        let lag = if has_stepped || !self.server.all_support(Feature::WHOLE_GAPS) { 0 } else { state.history().lag() };
        drop(state);
        let gap = HistoryChange {
            format: FORMAT,
            term,
            restored,
            gap_since: Some(gap_start),
            lag,
            losses_until: Some(0),
            ..<_>::default()
        };
        self.propose(gap).await?;
        store.give_way(&[Interest::Topic(Topic::Checks)]).await;

        let state = store.begin_journal();
        let now = clock();
        if now.has_stepped_since(before) || state.history().term() != term {
            return None;
        }
        let recorded = Recorded { term, restored, until: state.history().now(now.unix) };
        let (changes, updates) = Changes::begin(&state, self.findings(now.unix), gap_start, recorded.until);
        let commands = commands(updates, state.history(), recorded);
        drop(state);
        self.write(commands, recorded).await?;
        // The journal has followed the catalog meanwhile, however long the comparison took.
        Some(Stretch { changes, last: now, recorded, next_until: clock().elapsed + LONGEST_STEP })
    }

    /// Returns the findings to record. A host that waits for its first result after a start has no problem yet.
    fn findings(&self, now: UnixTime) -> Vec<Finding> {
        let mut found = self.server.findings(now);
        found.retain(|finding| !self.server.is_briefly_unchecked(finding));
        found
    }

    /// Writes the updates of one pass, which has `recorded` everything until its time.
    async fn write(&self, commands: Vec<HistoryChange>, recorded: Recorded) -> Option<()> {
        for command in commands {
            self.propose(command).await?;
        }
        self.server.note_recorded(recorded);
        Some(())
    }

    async fn propose(&self, change: HistoryChange) -> Option<()> {
        let why = match timeout(RAFT_TIMEOUT, self.server.propose(Command::History(Box::new(change)))).await {
            Ok(Ok(_)) => return Some(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timeout".to_owned(),
        };
        log_seldom!(warn, "the history cannot be written, so this time will be shown as unknown: {why}");
        None
    }
}
