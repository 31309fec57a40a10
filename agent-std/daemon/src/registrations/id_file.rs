//! A file in `data_dir` with the IDs of services. It is a JSON list, and only exists while that list is not empty.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use agent_base::whole_file;
use agent_config::Settings;
use tokio::task::spawn_blocking;

/// The file, and the IDs in it.
#[derive(Default)]
pub(super) struct IdFile {
    /// `None` until it is read, and without `data_dir`.
    path: Option<PathBuf>,
    stored: Vec<String>,
}

impl IdFile {
    /// Reads the file with this name. After an error, it counts as empty.
    pub fn read(&mut self, config: &Settings, name: &str) -> io::Result<()> {
        self.path = config.data_dir.as_ref().map(|folder| folder.join(name));
        if let Some(path) = &self.path {
            self.stored = read(path)?;
        }
        Ok(())
    }

    pub fn ids(&self) -> &[String] {
        &self.stored
    }

    /// Replaces the IDs, unless they are the same.
    pub async fn save(&mut self, ids: Vec<String>) -> io::Result<()> {
        let Some(path) = self.path.clone() else { return Ok(()) };
        if ids != self.stored {
            self.stored = spawn_blocking(move || write(&path, &ids).map(|()| ids)).await??;
        }
        Ok(())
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
        let path = folder.path().join("ids.json");
        fs::write(&path, FIRST).unwrap();
        assert_eq!(read(&path).unwrap(), ["shop", "web-1"]);
        write(&path, &[]).unwrap();
        assert!(!path.exists() && read(&path).unwrap().is_empty());
    }
}
