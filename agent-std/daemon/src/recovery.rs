//! `raft/peers.json`: allows an operator to recover a cluster that has permanently lost a majority of its servers.

use std::{fs, io, path::Path, sync::Arc};

use agent_base::whole_file;
use agent_store::{
    raft::{self, Disk, RecoveredData, Survivor, SurvivorError, peers},
    state::{Machine, Store},
};

/// Name of the file, as in Consul.
pub const FILE: &str = "peers.json";
/// Name of a file beside it with instructions for operators.
const INFO: &str = "peers.info";
const INFO_TEXT: &str = "\
If a majority of this cluster's servers is permanently lost, the remaining servers cannot elect a leader. To recover:

1. Stop the remaining servers. `lictor operator raft recover -dry-run -data-dir=DIR` shows what data each of them has.
   Continue with the server whose last entry has the greatest term and, if several have that term, the greatest index.
2. On that server, do one of these:
   - Run the same command without -dry-run, and start the server. It is then the only server of the cluster.
   - Write a file peers.json beside this one, which lists all servers that the cluster is to have, and start the server.
     It reads the file, logs the result and deletes the file:

   [
     { \"id\": \"NODE-ID, from the file node-id in the data_dir\", \"address\": \"10.1.0.1:8300\", \"non_voter\": false }
   ]

3. On every other server, delete the directory `raft` in its data_dir before you start it. The leader sends it all data. With
   its old data, the server would still belong to the old cluster, and the new one would ignore it.
";

/// Why the recovery has failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The file cannot be read, removed or understood.
    #[error("{path}: {reason}")]
    File {
        /// Path of the file.
        path: String,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// This server cannot be the one that continues the cluster.
    #[error("recovery failed: {0}")]
    Survivor(#[from] SurvivorError),
}

/// Gives this server the configuration in `peers.json`, if the file exists. The server must not be running yet.
///
/// # Errors
/// See [`RecoveryError`]. The server must not start after an error, because it would not have the cluster that its
/// operator expects.
pub fn carry_out(folder: &Path, own: &raft::Server, disk: &Arc<dyn Disk>) -> Result<(), RecoveryError> {
    let info = folder.join(INFO);
    if !info.exists()
        && let Err(error) = whole_file::write(&info, INFO_TEXT.as_bytes())
    {
        log::warn!("{}: {error}", info.display());
    }
    let path = folder.join(FILE);
    let failed = |reason: String| RecoveryError::File { path: path.display().to_string(), reason };
    let wrong = |reason: String| {
        failed(format!("{reason}; nothing was recovered. Fix the file, or remove it to start as before"))
    };
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(wrong(error.to_string())),
    };
    log::info!("found peers.json file, recovering Raft configuration...");
    let survivor = Survivor::open(&own.id, Arc::clone(disk), Machine::new(Arc::new(Store::default())))?;
    let servers = peers::parse(&text, &survivor.found().servers, own).map_err(wrong)?;
    let RecoveredData { last: (index, term), known_decided, .. } = *survivor.found();
    survivor.recover(&servers)?;
    fs::remove_file(&path).and_then(|()| whole_file::sync_directory(folder)).map_err(|error| {
        failed(format!("{error}; the cluster has been recovered. Remove this file before you start the server again"))
    })?;
    log::info!(
        "deleted peers.json file after successful recovery: everything up to index {index}, term {term} is kept, {} \
         entries of it without knowing whether the lost servers had decided them; the servers are {}",
        index - known_decided.min(index),
        servers.iter().map(|server| format!("{} ({})", server.name, server.address)).collect::<Vec<_>>().join(", ")
    );
    Ok(())
}
