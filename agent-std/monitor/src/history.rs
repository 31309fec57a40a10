//! Records the history while this server leads: problems, restarts and crash reports of boards, and OTA updates.
//!
//! ```text
//! catalog's journal, findings ─> recorder (when) ─> changes, problems, services, boards (what) ─> drafts ─> Raft ─> store
//! ```
//!
//! Nothing is written while nothing changes. So the log cannot show when recording stopped. Instead, each server remembers
//! how far a leader has recorded (`other_servers`, `time_file`), and the next leader marks the time since then as a gap.

mod boards;
mod causes;
mod changes;
mod drafts;
mod other_servers;
mod problems;
mod recorder;
mod services;
#[cfg(test)]
mod tests;
mod time_file;

use std::{path::PathBuf, time::Duration};

use agent_base::{clock, long_work::GivingWay};
use agent_server::server::Server;
use tokio::time::{Instant, sleep};

use self::time_file::TimeFile;
pub(crate) use self::{problems::MORE, recorder::Recorder, services::LOST_FOR};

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
