//! The IDs of the watched hosts that were created through this agent. A request about one of them waits for the servers, and
//! all others work without them.
//!
//! Only the catalog says whether such a host exists, and who has created it. Each ID is an empty file in `watched/`, named by its SHA-256.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Mutex};

use agent_base::{sync::lock, text::hex, whole_file};
use agent_config::Settings;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

pub(crate) struct WatchedIds {
    /// `None` if nothing is written to disk.
    folder: Option<PathBuf>,
    files: Mutex<BTreeSet<String>>,
}

impl WatchedIds {
    pub fn load(config: &Settings) -> Self {
        Self::in_folder(config.data_dir.as_ref().filter(|_| !config.dev).map(|data_dir| data_dir.join("watched")))
    }

    fn in_folder(folder: Option<PathBuf>) -> Self {
        let entries = folder.iter().flat_map(fs::read_dir).flatten().flatten();
        let files = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        WatchedIds { folder, files: Mutex::new(files) }
    }

    pub fn has(&self, id: &str) -> bool {
        lock(&self.files).contains(&file_name(id))
    }

    /// Returns when the ID is on disk.
    pub async fn insert(&self, id: &str) -> io::Result<()> {
        if let Some(folder) = self.folder.clone().filter(|_| !self.has(id)) {
            let path = folder.join(file_name(id));
            let write = move || {
                fs::create_dir_all(&folder)?;
                fs::File::create(path)?.sync_all()?;
                folder.ancestors().take(2).try_for_each(whole_file::sync_directory)
            };
            spawn_blocking(write).await??;
        }
        lock(&self.files).insert(file_name(id));
        Ok(())
    }

    pub async fn remove(&self, id: &str) {
        if !lock(&self.files).remove(&file_name(id)) {
            return;
        }
        if let Some(path) = self.folder.as_ref().map(|folder| folder.join(file_name(id))) {
            // If the file stays, the next registration after a restart needs the servers, and tries again.
            let _ = spawn_blocking(|| fs::remove_file(path)).await;
        }
    }
}

fn file_name(id: &str) -> String {
    hex(&Sha256::digest(id.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file of the ID `abc`, as 0.4.0 writes it. Never rewrite this.
    const RELEASED: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[tokio::test]
    async fn ids_outlast_a_restart() {
        let data_dir = tempfile::tempdir().unwrap();
        let folder = data_dir.path().join("watched");
        let load = || WatchedIds::in_folder(Some(folder.clone()));
        load().insert("a/b").await.unwrap();
        fs::write(folder.join(RELEASED), "").unwrap();
        assert_eq!(["a/b", "abc", "other"].map(|id| load().has(id)), [true, true, false]);
        load().remove("abc").await;
        assert!(!load().has("abc"));
    }
}
