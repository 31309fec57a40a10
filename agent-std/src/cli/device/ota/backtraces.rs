//! Finds out where a release has crashed, when its rollout has failed.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use agent_base::{
    model::{BoardCrash, Crashes},
    text::one_line,
};
use agent_embedded::report::Reset;
use agent_health::crashes::{groups, report_of};
use agent_rollout::{Board, Boards};
use tokio::time::sleep;

use super::orders::Cluster;
use crate::cli::device::inspect::{backtrace::Backtraces, crashes::PATH, defmt::Elf};

/// How long the reports may take. A board sends its own within seconds of its start, but older firmware sends none.
const TIMEOUT: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(500);
/// Maximum number of backtraces. `device crashes` has all.
const MAX_PLACES: usize = 3;

/// A release whose rollout has failed.
pub struct Failed<'a> {
    pub release: u32,
    /// The boards that have failed.
    pub boards: Boards,
    /// Whether one of them gives a panic as the reason of its start. Firmware in C only says it there.
    pub has_panic: bool,
    /// Its ELF files, if the command has them.
    pub programs: &'a [PathBuf],
    /// The cluster directory.
    pub directory: Option<&'a Path>,
}

impl Failed<'_> {
    /// Returns the lines of its backtraces. There are none if it has not crashed, or if the servers keep no reports.
    pub async fn backtraces(&self, cluster: &Cluster) -> Vec<String> {
        let given: Vec<Elf> =
            self.programs.iter().filter_map(|path| Elf::read(path.display().to_string()).ok()).collect();
        let crashes = self.wait_for_crashes(cluster, &given).await;
        let backtraces = Backtraces::decode(&crashes, &given, self.directory).await;
        let mut lines = Vec::new();
        for group in groups(&crashes, |crash| backtraces.place(crash)).iter().take(MAX_PLACES) {
            let (node, release) = (&group.example.node, self.release);
            lines.push(one_line(&format!(
                "Release {release} has crashed on {node} in {}: {}",
                group.place, group.cause
            )));
            lines.extend(backtraces.lines(group.example));
        }
        lines.extend(backtraces.warnings(&crashes));
        lines
    }

    async fn wait_for_crashes(&self, cluster: &Cluster, given: &[Elf]) -> Vec<BoardCrash> {
        let is_own = |crash: &BoardCrash| {
            let Some(report) = report_of(crash).filter(|_| self.boards.contains_key(&crash.node)) else { return false };
            // Firmware that crashes before `Ota::start` does not know its release.
            report.release().map_or_else(|| given.iter().any(|elf| elf.has(report.code())), |own| own == self.release)
        };
        let end = Instant::now() + TIMEOUT;
        loop {
            let Ok(Some(Crashes { mut crashes, .. })) = cluster.get::<Option<Crashes>>(PATH, &[]).await else {
                return Vec::new();
            };
            crashes.retain(is_own);
            let is_expected = self.has_panic || self.boards.values().any(has_crashed);
            if !crashes.is_empty() || !is_expected || Instant::now() >= end {
                return crashes;
            }
            sleep(POLL).await;
        }
    }
}

fn has_crashed(board: &Board) -> bool {
    board.metadata.is_some_and(|metadata| metadata.panic.is_some() || metadata.reset == Some(Reset::Watchdog))
}
