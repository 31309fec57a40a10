//! Copies the server's config files from the cluster directory to where it reads them.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use agent_base::{
    text::{hex, io_error_text},
    whole_file,
};
use agent_config::{
    Settings,
    load::{self, Format, Sources},
};
use sha2::{Digest as _, Sha256};

use super::{home::Home, server::Server};
use crate::cli::input::short;

/// The state of the config directory after [`copy_files`].
#[derive(Debug, Default)]
pub(in crate::cli) struct Copied {
    /// For [`Record::installed`](super::server::Record::installed).
    pub hashes: BTreeMap<String, String>,
    /// The files that differ from those in the record.
    pub changed: Vec<String>,
    /// The files that were changed by hand in the config directory. They were not copied.
    pub conflicts: Vec<String>,
}

/// Makes the config directory follow the master copy. A file that the user has written or changed there stays.
///
/// # Errors
/// A file cannot be read or written. The text names it.
pub(in crate::cli) fn copy_files(server: &Server) -> Result<Copied, String> {
    let (from, to, installed) = (server.master_dir(), server.config_dir(), &server.record.installed);
    Home::create(&to)?;
    let mut copied = Copied::default();
    let names = file_names(&from).map_err(|error| failed("reading", &from, &error))?;
    for name in &names {
        let (bytes, target) = (read(&from.join(name))?, to.join(name));
        let (wanted, present, before) = (hash(&bytes), hash_of(&target)?, installed.get(name));
        if present.as_ref().is_some_and(|present| *present != wanted && Some(present) != before) {
            copied.conflicts.push(name.clone());
            copied.hashes.extend(before.map(|before| (name.clone(), before.clone())));
            continue;
        }
        if present.as_ref() != Some(&wanted) {
            whole_file::write(&target, &bytes).map_err(|error| failed("writing", &target, &error))?;
        }
        if present.as_ref() != Some(&wanted) || before != Some(&wanted) {
            copied.changed.push(name.clone());
        }
        copied.hashes.insert(name.clone(), wanted);
    }
    for (name, before) in installed.iter().filter(|(name, _)| !names.contains(name)) {
        let target = to.join(name);
        if hash_of(&target)?.as_ref() == Some(before) {
            fs::remove_file(&target).map_err(|error| failed("deleting", &target, &error))?;
        }
        copied.changed.push(name.clone());
    }
    Ok(copied)
}

/// Checks the config files in `folder`, so that a mistake does not stop a server that runs.
///
/// # Errors
/// They are invalid, or would take the socket away through which commands reach the server.
pub(in crate::cli) fn check(server: &Server, folder: &Path) -> Result<(), String> {
    if settings(folder)?.http.iter().any(|listen| listen.to_string() == server.http_address()) {
        return Ok(());
    }
    let why =
        format!("addresses.http must also have {}, through which commands reach the server", server.http_address());
    Err(invalid(folder, &why))
}

/// Reads the config files in `folder`.
///
/// # Errors
/// They are invalid.
pub(in crate::cli) fn settings(folder: &Path) -> Result<Settings, String> {
    resolve(vec![folder.to_owned()]).map_err(|why| invalid(folder, &why))
}

/// Reads the master copy together with the user's own files in the config directory, as the server will after [`copy_files`].
///
/// # Errors
/// They are invalid.
pub(in crate::cli) fn next_settings(server: &Server) -> Result<Settings, String> {
    let (master, config) = (server.master_dir(), server.config_dir());
    let mut paths = BTreeMap::new();
    for name in file_names(&config).unwrap_or_default() {
        if !server.record.installed.contains_key(&name) {
            paths.insert(name.clone(), config.join(name));
        }
    }
    for name in file_names(&master).map_err(|error| failed("reading", &master, &error))? {
        paths.insert(name.clone(), master.join(name));
    }
    let paths = paths.into_values().filter(|path| Format::of(path).is_some());
    resolve(paths.collect()).map_err(|why| invalid(&master, &why))
}

fn resolve(paths: Vec<PathBuf>) -> Result<Settings, String> {
    let written = load::read_all(&Sources { paths, ..Sources::default() });
    written.and_then(load::Loaded::whole).and_then(|written| Settings::resolve(written, false))
}

fn invalid(folder: &Path, why: &str) -> String {
    format!("Error in the config files of {}: {}", folder.display(), why.trim_end())
}

/// Whether a file is missing, or empty, as a damaged file system leaves it.
pub(in crate::cli) fn is_lost(path: &Path) -> bool {
    !fs::metadata(path).is_ok_and(|file| file.len() > 0)
}

/// Deletes a file, if it exists.
///
/// # Errors
/// The text names it.
pub(in crate::cli) fn delete(path: &Path) -> Result<(), String> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("deleting", path, &error)),
        _ => Ok(()),
    }
}

/// Whether a file in the config directory is the one that was copied there.
pub(in crate::cli) fn is_as_installed(server: &Server, name: &str) -> bool {
    let present = hash_of(&server.config_dir().join(name)).ok().flatten();
    present.is_some() && present.as_ref() == server.record.installed.get(name)
}

/// Returns the names of the files in a directory, in their order.
///
/// # Errors
/// The system's error.
pub(in crate::cli) fn file_names(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.path().is_file() {
            names.extend(entry.file_name().into_string());
        }
    }
    names.sort();
    Ok(names)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    short(path, &path.display().to_string())
}

fn hash_of(path: &Path) -> Result<Option<String>, String> {
    path.exists().then(|| read(path).map(|bytes| hash(&bytes))).transpose()
}

fn hash(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!("Error {action} {}: {}", path.display(), io_error_text(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::own_server::server::Runner;

    #[test]
    fn the_master_copy_is_followed_and_edits_by_hand_stay() {
        let folder = tempfile::tempdir().unwrap();
        let mut server = Server::new(Home { path: folder.path().to_owned() }, Runner::User, [127, 0, 0, 1].into());
        let (master, config) = (server.master_dir(), server.config_dir());
        fs::create_dir_all(&master).unwrap();
        for name in ["both", "edited", "gone", "newer", "same"] {
            fs::write(master.join(name), "first").unwrap();
        }
        assert_eq!(copy_files(&server).unwrap().changed.len(), 5);
        let copied = copy_files(&server).unwrap();
        assert_eq!(copied.changed.len(), 5, "the record does not have them yet");
        server.record.installed = copied.hashes;
        assert!(copy_files(&server).unwrap().changed.is_empty());

        for name in ["both", "edited", "own"] {
            fs::write(config.join(name), "by hand").unwrap();
        }
        for name in ["both", "newer"] {
            fs::write(master.join(name), "second").unwrap();
        }
        fs::remove_file(master.join("gone")).unwrap();
        let copied = copy_files(&server).unwrap();
        assert_eq!(copied.changed, ["newer", "gone"]);
        assert_eq!(copied.conflicts, ["both", "edited"]);
        let texts = ["both", "edited", "newer", "own"].map(|name| fs::read_to_string(config.join(name)).unwrap());
        assert_eq!(texts, ["by hand", "by hand", "second", "by hand"]);
        assert!(!config.join("gone").exists());
    }
}
