//! Records the history while this server leads: problems, restarts of boards, and OTA updates.
//!
//! ```text
//! catalog, its transitions, findings ─> changes (what differs from the history) ─> batches in Raft ─> store
//! ```
//!
//! Nothing is written while nothing changes. So the log cannot show when recording stopped. Instead, each server remembers
//! the last time at which it saw a leader record, and the next leader marks the time since then as a gap.

mod boards;
mod changes;
#[cfg(test)]
mod tests;

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use agent_base::{log_seldom, time::unix_millis};
use agent_health::Finding;
use agent_store::state::{
    Interest, State, Topic,
    command::Command,
    history::{HistoryChange, Update},
};
use tokio::time::{Instant, sleep, timeout};

pub use self::boards::restarting;
use crate::server::Server;

/// The shortest time between two passes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a pass is at least this multiple of its duration, which limits the processor time in a large cluster.
const PAUSE_FACTOR: u32 = 20;
/// A longer time between two passes, in milliseconds, is a gap: the server was suspended, or its clock was set.
const LONGEST_STEP: u64 = 30_000;
/// Timeout for a write or a barrier of Raft.
const RAFT_TIMEOUT: Duration = Duration::from_secs(10);
/// A batch ends when it has this many bytes. That is about 1,000 failed nodes.
const BATCH_BYTES: usize = 400_000;
/// Time between two writes of the file. A restart of all servers makes up to this much more time unknown.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The file in `data_dir` with the last time at which a leader recorded, in Unix milliseconds.
const FILE: &str = "history-time";

/// Runs for ever. `is_disk_full` says whether this server cannot write its log.
pub async fn run(server: Server, data_dir: Option<PathBuf>, is_disk_full: impl Fn() -> bool) {
    let file = data_dir.map(|folder| folder.join(FILE));
    let stored = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok());
    // A time in the future is from a wrong clock.
    server.shared.recorded_until.store(stored.filter(|it| *it <= unix_millis()).unwrap_or(0), Ordering::Relaxed);
    let (mut recorder, mut saved) = (Recorder::new(server), Instant::now());
    loop {
        let pause = if is_disk_full() { INTERVAL } else { recorder.step(unix_millis()).await };
        if let Some(file) = file.clone().filter(|_| saved.elapsed() >= SAVE_INTERVAL) {
            let text = recorder.server.shared.recorded_until.load(Ordering::Relaxed).to_string();
            // It needs no sync: an older or damaged file only makes more time unknown.
            tokio::task::spawn_blocking(move || std::fs::write(file, text));
            saved = Instant::now();
        }
        sleep(pause).await;
    }
}

struct Recorder {
    server: Server,
    /// The last pass, if it has succeeded.
    last: Option<Pass>,
}

struct Pass {
    term: u64,
    unix_millis: u64,
    state: Arc<State>,
    /// `None` if the next pass may find changes even with the same catalog and findings.
    findings: Option<Vec<Finding>>,
}

impl Recorder {
    fn new(server: Server) -> Self {
        Recorder { server, last: None }
    }

    /// Records if this server leads, and notes whether anybody does. Returns the time until the next call.
    async fn step(&mut self, now: u64) -> Duration {
        let (view, mut pause) = (self.server.consensus().view(), INTERVAL);
        let last = self.last.take().filter(|it| it.term == view.term && it.unix_millis.abs_diff(now) <= LONGEST_STEP);
        let is_recorded = if view.is_leader {
            let recorded = timeout(RAFT_TIMEOUT, self.record(view.term, last, now)).await.ok().flatten();
            pause = pause.max(recorded.unwrap_or_default() * PAUSE_FACTOR).min(Duration::from_millis(LONGEST_STEP / 3));
            recorded.is_some()
        } else {
            // A leader of an older version never writes its term.
            self.server.store().state().history().term() == view.term
        };
        if let Some(age) = view.last_contact.filter(|_| is_recorded) {
            self.server.shared.recorded_until.store(now.saturating_sub(age.as_millis() as u64), Ordering::Relaxed);
        }
        pause
    }

    /// Writes what has changed. Returns how long it took to find that, or `None` if it cannot be written.
    async fn record(&mut self, term: u64, last: Option<Pass>, now: u64) -> Option<Duration> {
        let Server { shared } = &self.server;
        match last {
            None => self.server.consensus().read_barrier().await.ok()?,
            Some(_) => self.server.consensus().lease_read().await.ok()?,
        }
        self.server.store().give_way(&[Interest::Topic(Topic::Checks)]).await;
        let (began, state) = (Instant::now(), self.server.store().state());
        let findings = [(shared.config.findings)(), shared.late_boards(&state)].concat();
        let gap_since = last.is_none().then(|| shared.recorded_until.load(Ordering::Relaxed));
        let last = last.filter(|last| last.state.restored_index() == state.restored_index());
        let is_same = |last: &Pass| {
            last.state.catalog_index() == state.catalog_index() && last.findings.as_ref() == Some(&findings)
        };
        let (updates, is_waiting) = match &last {
            Some(last) if is_same(last) => (Vec::new(), false),
            _ => changes::find(&state, last.as_ref().map(|last| &*last.state), findings.clone(), now),
        };
        let (took, restored) = (began.elapsed(), state.restored_index());
        let mut batches = batches(updates);
        batches.extend((batches.is_empty() && gap_since.is_some()).then(Vec::new));
        for (number, updates) in batches.into_iter().enumerate() {
            let gap_since = gap_since.filter(|_| number == 0);
            let change = HistoryChange { term, restored, gap_since, updates, silence: None };
            if let Err(error) = self.server.propose(Command::History(Box::new(change))).await {
                log_seldom!(warn, "the history cannot be written, so this time will be shown as unknown: {error}");
                return None;
            }
        }
        self.last = Some(Pass { term, unix_millis: now, state, findings: (!is_waiting).then_some(findings) });
        Some(took)
    }
}

fn batches(updates: Vec<Update>) -> Vec<Vec<Update>> {
    let (mut all, mut bytes) = (Vec::<Vec<Update>>::new(), BATCH_BYTES);
    for update in updates {
        let entries: usize = update.open.iter().chain(&update.ended).map(|entry| entry.size()).sum();
        let size = size_of::<Update>() + update.name.len() + entries + if update.board.is_some() { 300 } else { 0 };
        bytes += size;
        match all.last_mut() {
            Some(batch) if bytes <= BATCH_BYTES => batch.push(update),
            _ => {
                all.push(vec![update]);
                bytes = size;
            }
        }
    }
    all
}
