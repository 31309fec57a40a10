//! Finds out whether the disk of a server accepts writes. Raft alone would only notice at its next write, and never
//! returns from one that hangs.

use std::{
    io,
    path::{Path, PathBuf},
};

use agent_base::os::is_disk_failure;
use agent_health::storage::STALL;
use agent_store::raft::Directory;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskState {
    Works,
    /// It is read-only, or its device has failed.
    Unwritable,
    /// The probe has not ended within [`STALL`].
    Stalled,
    /// The probe has failed for another reason: there is no data, no room or no permission.
    Unknown,
}

/// Runs one probe at a time, so that a stalled disk holds only one thread.
pub(crate) struct DiskProbe {
    raft_dir: PathBuf,
    running: Option<JoinHandle<io::Result<()>>>,
}

impl DiskProbe {
    pub fn new(data_dir: &Path) -> Self {
        DiskProbe { raft_dir: data_dir.join("raft"), running: None }
    }

    /// See [`Directory::probe_file_system`].
    pub async fn file_system(&mut self) -> DiskState {
        self.run(Directory::probe_file_system).await
    }

    /// See [`Directory::probe_device`].
    pub async fn device(&mut self) -> DiskState {
        self.run(Directory::probe_device).await
    }

    /// Continues the last probe if that has not ended. It is cancel safe.
    async fn run(&mut self, probe: fn(&Path) -> io::Result<()>) -> DiskState {
        let path = self.raft_dir.clone();
        let running = self.running.get_or_insert_with(|| spawn_blocking(move || probe(&path)));
        let Ok(result) = timeout(STALL, running).await else { return DiskState::Stalled };
        self.running = None;
        match result {
            Ok(Ok(())) => DiskState::Works,
            Ok(Err(error)) if is_disk_failure(&error) => DiskState::Unwritable,
            _ => DiskState::Unknown,
        }
    }
}
