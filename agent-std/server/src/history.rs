//! Records the history while this server leads: problems, restarts of boards, and OTA updates.
//!
//! ```text
//! catalog's journal, findings ─> recorder (when) ─> changes, services, boards (what) ─> drafts ─> Raft ─> store
//! ```
//!
//! Nothing is written while nothing changes. So the log cannot show when recording stopped. Instead, each server remembers
//! how far a leader has recorded (`other_servers`, `time_file`), and the next leader marks the time since then as a gap.

mod boards;
mod changes;
mod drafts;
mod other_servers;
mod recorder;
mod services;
#[cfg(test)]
mod tests;
mod time_file;

use std::{path::PathBuf, time::Duration};

use agent_base::{clock, long_work::GivingWay, model::Recorded, sync::lock};
use agent_store::state::State;
use tokio::time::{Instant, sleep};

pub(crate) use self::boards::restarting;
use self::time_file::TimeFile;
pub use self::{changes::stored_id, recorder::Recorder, services::LOST_FOR};
use crate::server::{Server, Shared};

/// The name in the log.
const LOG: &str = "agent.history";
/// Time between two passes.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two writes of the file. A power cut of all servers makes up to this much more time unknown.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The same while nothing is down, which spares SD cards.
const CALM_SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// Runs for ever. `is_disk_full` says whether this server cannot write its log.
pub async fn run(server: Server, data_dir: Option<PathBuf>, is_disk_full: impl Fn() -> bool) {
    let file = data_dir.map(|folder| TimeFile::open(&folder, server.clone()));
    let record = async {
        let clock = clock::system();
        let mut recorder = Recorder::new(server.clone());
        let mut saved = Instant::now();
        loop {
            if !is_disk_full() {
                GivingWay::new(Box::pin(recorder.step(&clock))).await;
            }
            let interval =
                if server.store().state().history().is_anything_down() { SAVE_INTERVAL } else { CALM_SAVE_INTERVAL };
            if let Some(file) = file.as_ref().filter(|_| saved.elapsed() >= interval) {
                file.save();
                saved = Instant::now();
            }
            let view = server.consensus().view();
            tokio::select! {
                () = sleep(INTERVAL) => {}
                () = server.consensus().leadership_change(&view) => {}
            }
        }
    };
    tokio::join!(record, other_servers::run(&server));
}

impl Server {
    /// By how many seconds this server's clock is ahead of those of the other servers. `None` if it is right, or if nobody
    /// can tell.
    pub fn clock_error(&self) -> Option<i64> {
        *lock(&self.shared.clock_error)
    }

    /// The stored time until which the history in `state` is complete.
    pub fn recorded_until(&self, state: &State) -> u64 {
        self.shared.recorded_until(state)
    }

    /// How far this server knows the history to be recorded.
    #[cfg(feature = "testing")]
    pub fn recorded(&self) -> Recorded {
        self.shared.recorded()
    }

    /// Takes that from another server, or from before a restart.
    #[cfg(feature = "testing")]
    pub fn note_recorded(&self, recorded: Recorded) {
        self.shared.note_recorded(recorded);
    }
}

impl Shared {
    pub(crate) fn recorded(&self) -> Recorded {
        *lock(&self.recorded)
    }

    /// See [`Server::recorded_until`].
    pub(crate) fn recorded_until(&self, state: &State) -> u64 {
        let mut known = self.recorded();
        // The file of 0.2.0 names no term.
        if known.term == 0 && state.history().is_format_1() {
            known.term = state.history().term();
            known.restored = state.restored_index();
        }
        state.recorded_until(known)
    }

    fn set_recorded(&self, recorded: Recorded) {
        *lock(&self.recorded) = recorded;
    }

    /// Takes `recorded` if it is news.
    fn note_recorded(&self, recorded: Recorded) {
        let term = self.view().term;
        let mut known = lock(&self.recorded);
        // After the loss of its Raft directory, a server may remember a later term of the former cluster.
        if recorded > *known || (known.term > term && recorded.term == term) {
            *known = recorded;
        }
    }
}
