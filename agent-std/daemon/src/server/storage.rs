//! Watches the disk and the data of a running server.
//!
//! A single server without data begins an empty cluster, which looks healthy. Two files tell that from a new cluster:
//!
//! | file in `data_dir` | meaning |
//! | --- | --- |
//! | `had-data` | the server has belonged to a cluster |
//! | `raft/lost-data` | this directory has replaced that cluster's data, and no backup was restored since |

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use agent_base::whole_file;
use agent_config::Settings;
use agent_health::storage::{BACKUP_POLICY, HAD_DATA_FILE, LOST_DATA_FILE};
use agent_store::{
    raft::{Disk, Owner, Raft},
    state::Store,
};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::LOG;
use crate::disk_probe::{DiskProbe, DiskState};

/// Time between two probes of the disk.
const INTERVAL: Duration = Duration::from_secs(2);
/// If Raft's thread does not answer within this time, it may be waiting for the disk.
const RAFT_TIMEOUT: Duration = Duration::from_secs(2);

/// What a server knows about its disk and its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Storage {
    pub disk: DiskState,
    /// Raft waits, because the disk does not even have room for what its reserve is for.
    pub waits_for_room: bool,
    pub has_lost_data: bool,
}

/// Returns whether a server that begins a cluster by itself has lost its data, now or at an earlier start. It must be called
/// before the bootstrap.
pub(super) fn detect_loss(config: &Settings, data_dir: &Path, disk: &Arc<dyn Disk>) -> bool {
    let mark = loss_mark(data_dir);
    let is_empty = Owner::of(disk).is_ok_and(|owner| owner.is_none_or(|owner| !owner.has_begun));
    // `setup` only starts a server without data together with its first token. That also holds if all of `data_dir` is gone.
    let expects_data = config.is_of_setup && config.acl.tokens.initial_management.is_empty();
    if is_empty
        && (expects_data || data_dir.join(HAD_DATA_FILE).exists())
        && let Err(error) = whole_file::write(&mark, b"")
    {
        log::error!(target: LOG, "this server has lost its data, and cannot note that in {}: {error}", mark.display());
    }
    mark.exists()
}

/// Keeps `storage` up to date. It never ends by itself.
pub(super) async fn run(data_dir: PathBuf, raft: Raft, store: Arc<Store>, storage: watch::Sender<Storage>) {
    tokio::join!(follow_disk(&data_dir, &raft, &storage), follow_data(&data_dir, &raft, &store, &storage));
}

async fn follow_disk(data_dir: &Path, raft: &Raft, storage: &watch::Sender<Storage>) {
    let mut probe = DiskProbe::new(data_dir);
    loop {
        let is_raft_stuck = timeout(RAFT_TIMEOUT, raft.lease_read()).await.is_err();
        let disk = if is_raft_stuck { probe.device().await } else { probe.file_system().await };
        if disk == DiskState::Stalled && storage.borrow().disk != disk {
            log::error!(target: LOG, "the disk of data_dir is stalled");
        }
        let waits_for_room = is_raft_stuck && disk != DiskState::Stalled && raft.is_disk_full();
        storage.send_if_modified(|storage| {
            let before = std::mem::replace(storage, Storage { disk, waits_for_room, ..*storage });
            before != *storage
        });
        sleep(INTERVAL).await;
    }
}

async fn follow_data(data_dir: &Path, raft: &Raft, store: &Store, storage: &watch::Sender<Storage>) {
    if raft.server_changes().wait_for(|servers| !servers.is_empty()).await.is_err() {
        return;
    }
    let had_data = data_dir.join(HAD_DATA_FILE);
    let noted = spawn_blocking(move || if had_data.exists() { Ok(()) } else { whole_file::write(&had_data, b"") });
    if let Ok(Err(error)) = noted.await {
        log::warn!(target: LOG, "{HAD_DATA_FILE} cannot be written, so a loss of all data may cause no alert: {error}");
    }
    if !storage.borrow().has_lost_data {
        return;
    }
    log::error!(target: LOG, "this server has lost its data: restore a backup");
    let mark = loss_mark(data_dir);
    while !has_data_again(store) && !is_deleted(mark.clone()).await {
        sleep(INTERVAL).await;
    }
    // If the file stays, the next start comes to the same result.
    let _ = spawn_blocking(move || fs::remove_file(mark)).await;
    storage.send_modify(|storage| storage.has_lost_data = false);
}

/// Whether a backup was restored, or the user has told `setup` to go on without one.
fn has_data_again(store: &Store) -> bool {
    let state = store.state();
    state.restored_index() > 0 || state.acl().policies.by_name(BACKUP_POLICY).is_some()
}

async fn is_deleted(file: PathBuf) -> bool {
    matches!(spawn_blocking(move || file.try_exists()).await, Ok(Ok(false)))
}

fn loss_mark(data_dir: &Path) -> PathBuf {
    data_dir.join("raft").join(LOST_DATA_FILE)
}
