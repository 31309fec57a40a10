//! Keeps the IDs of services that `deregister_critical_service_after` has removed, until the catalog has removed them too.
//!
//! Without this file, an agent that restarts while it has no server would not know why they are gone, and nobody would report
//! them as lost. It is a JSON list, and only exists while that list is not empty.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use agent_base::{log_seldom, whole_file};
use agent_config::Settings;
use tokio::task::spawn_blocking;

use crate::driver::{AgentKind, Handle};

const FILE: &str = "reaped-services.json";

/// The file, and the IDs in it.
#[derive(Default)]
pub(crate) struct ReapedServices {
    /// `None` until it is read, and without `data_dir`.
    path: Option<PathBuf>,
    stored: Vec<String>,
}

impl ReapedServices {
    /// Reads the file, and passes its IDs to the core.
    pub async fn restore(config: &Settings, handle: &Handle<AgentKind>) -> Self {
        let Some(path) = config.data_dir.as_ref().map(|folder| folder.join(FILE)) else { return Self::default() };
        let stored = read(&path).unwrap_or_else(|error| {
            log::warn!("{FILE} cannot be read, so a lost service may get no alert: {error}");
            Vec::new()
        });
        let ids = stored.clone();
        // An agent that has stopped syncs nothing.
        let _ = handle.with(move |agent, _| ids.iter().for_each(|id| agent.restore_reaped(id))).await;
        ReapedServices { path: Some(path), stored }
    }

    /// Whether the file must follow the next syncs.
    pub fn exists(&self) -> bool {
        !self.stored.is_empty()
    }

    /// Brings the file up to date with the core.
    pub async fn save(&mut self, handle: &Handle<AgentKind>) {
        let Some(path) = self.path.clone() else { return };
        let ids = handle.with(|agent, _| Vec::from_iter(agent.local().reaped_services().map(str::to_owned)));
        let Ok(ids) = ids.await else { return };
        if ids == self.stored {
            return;
        }
        match spawn_blocking(move || write(&path, &ids).map(|()| ids)).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(ids) => self.stored = ids,
            Err(error) => log_seldom!(warn, "{FILE} cannot be written, so a restart may hide a lost service: {error}"),
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn write(path: &Path, ids: &[String]) -> io::Result<()> {
    if !ids.is_empty() {
        return whole_file::write(path, &serde_json::to_vec(ids)?);
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never rewrite this text.
    const FIRST: &str = r#"["shop","web-1"]"#;

    #[test]
    fn the_file_is_read_whole_and_removed_when_it_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        fs::write(&path, FIRST).unwrap();
        assert_eq!(read(&path).unwrap(), ["shop", "web-1"]);
        write(&path, &[]).unwrap();
        assert!(!path.exists() && read(&path).unwrap().is_empty());
    }
}
