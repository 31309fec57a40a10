//! The files of the records, and their locks.
//!
//! ```text
//! boards.d/.lock               locked while a command writes records
//! boards.d/oven/board.json
//! boards.d/oven/.busy          locked while a command delivers settings to this board
//! revoked-boards               from 0.3.0, with lines `KEY_ID NAME`. Each moves into its record
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use agent_base::{os, whole_file};
use agent_config::load::encoding;
use serde_json::Value;

use super::{Record, State};
use crate::cli::{cluster::folder, device::error::Error};

const FORMAT: u32 = 2;
const REVOKED: &str = "revoked-boards";
const BUSY: &str = ".busy";
/// How long a command waits for another one. That only needs some requests for each board.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// The records of a cluster directory.
pub struct Store {
    cluster: PathBuf,
    /// The key IDs in [`REVOKED`], by the boards' names in lower case.
    revoked: BTreeMap<String, BTreeSet<String>>,
    lock: Option<File>,
}

/// Keeps other commands from changing some boards, until it is dropped.
#[derive(Default)]
pub struct Reservation {
    paths: Vec<PathBuf>,
    locks: Vec<File>,
}

impl Store {
    /// Opens the directory for reading.
    pub fn open(cluster: &Path) -> Result<Self, Error> {
        let mut revoked: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let text = read_text(&cluster.join(REVOKED))?.unwrap_or_default();
        for (id, name) in text.lines().filter_map(|line| line.split_once(' ')) {
            revoked.entry(name.to_ascii_lowercase()).or_default().insert(id.to_owned());
        }
        Ok(Store { cluster: cluster.to_owned(), revoked, lock: None })
    }

    /// Opens the directory for writing, once no other command writes.
    pub fn lock(cluster: &Path) -> Result<Self, Error> {
        let lock = lock(&folder::boards(cluster).join(".lock"))?;
        let mut store = Store { lock: Some(lock), ..Store::open(cluster)? };
        // If a record cannot be read or written, the file stays, and still counts.
        if !store.revoked.is_empty()
            && store.revoked.keys().try_for_each(|name| store.write(&store.read(name)?)).is_ok()
        {
            delete(&cluster.join(REVOKED))?;
            store.revoked.clear();
        }
        Ok(store)
    }

    /// Exchanges the lock of the directory for one of some boards, which must be idle.
    pub fn reserve(&mut self, names: &[&str]) -> Result<Reservation, Error> {
        let mut reservation = Reservation::default();
        for name in names {
            let path = folder::board(&self.cluster, name).join(BUSY);
            // What a killed command has left may be a link to the file of another board.
            delete(&path)?;
            // The boards share one lock where the file system has links, because a process may only open about 1,000 files.
            if reservation.paths.first().is_none_or(|first| fs::hard_link(first, &path).is_err()) {
                reservation.locks.push(lock(&path)?);
            }
            reservation.paths.push(path);
        }
        self.lock = None;
        Ok(reservation)
    }

    /// Whether a command has a [`Reservation`] for this board.
    pub fn is_reserved(&self, name: &str) -> bool {
        let file = File::open(folder::board(&self.cluster, name).join(BUSY));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Returns the names of all boards that the directory knows, in lower case.
    pub fn names(&self) -> Result<BTreeSet<String>, Error> {
        let path = folder::boards(&self.cluster);
        let mut names: BTreeSet<String> = self.revoked.keys().cloned().collect();
        if path.exists() {
            for entry in fs::read_dir(&path).map_err(Error::file("reading", &path))? {
                let entry = entry.map_err(Error::file("reading", &path))?;
                if entry.path().is_dir() {
                    names.extend(entry.file_name().to_str().and_then(folder::board_name));
                }
            }
        }
        Ok(names)
    }

    /// Returns the path of a board's record.
    pub fn path(&self, name: &str) -> PathBuf {
        folder::board(&self.cluster, name).join("board.json")
    }

    /// Returns the record of a board. Without a file, its state is [`State::Absent`].
    pub fn read(&self, name: &str) -> Result<Record, Error> {
        let path = self.path(name);
        let mut record = match read_text(&path)? {
            Some(text) => parse(&path, &text)?,
            None => Record { format: FORMAT, name: name.to_owned(), ..Record::default() },
        };
        if !record.name.eq_ignore_ascii_case(name) {
            return Err(Error::invalid(path.display(), format!("it is the record of {}", record.name)));
        }
        record.revoked.extend(self.revoked.get(&name.to_ascii_lowercase()).into_iter().flatten().cloned());
        Ok(record)
    }

    /// Changes a record without a look at the cluster. It writes nothing if the record stays the same.
    pub(super) fn change(&self, name: &str, change: impl FnOnce(&mut Record)) -> Result<(), Error> {
        let stored = self.read(name)?;
        let mut record = stored.clone();
        change(&mut record);
        if record == stored {
            return Ok(());
        }
        record.note_replaced(&stored);
        self.write(&record)
    }

    /// Writes a record durably. One that says nothing takes the board's directory with it.
    pub(super) fn write(&self, record: &Record) -> Result<(), Error> {
        debug_assert!(self.lock.is_some());
        let path = self.path(&record.name);
        if record.state == State::Absent && record.revoked.is_empty() {
            delete(&path)?;
            // The directory stays if it has other files.
            let _ = fs::remove_dir(folder::board(&self.cluster, &record.name));
            return Ok(());
        }
        create_parent(&path)?;
        let text = serde_json::to_string_pretty(record).expect("the keys of its maps are text") + "\n";
        write(&path, &text)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // A file that stays has no effect without its lock.
        for path in &self.paths {
            let _ = fs::remove_file(path);
        }
    }
}

/// Deletes a file, if it exists.
pub fn delete(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted.map_err(Error::file("deleting", path)),
    }
}

fn parse(path: &Path, text: &str) -> Result<Record, Error> {
    // The parser's message could quote a secret.
    let damaged = |error: serde_json::Error| {
        Error::invalid(path.display(), format!("line {} is damaged. Take the file from a backup", error.line()))
    };
    if serde_json::from_str::<Value>(text).map_err(damaged)?["format"].as_u64() > Some(FORMAT.into()) {
        return Err(Error::invalid(path.display(), "a later version of Lictor has written it: use that version"));
    }
    let mut record: Record = serde_json::from_str(text).map_err(damaged)?;
    if record.format == 1 {
        record.distrust_site_cells();
    }
    record.format = FORMAT;
    Ok(record)
}

fn read_text(path: &Path) -> Result<Option<String>, Error> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(Error::file("reading", path))?,
    };
    Ok(Some(encoding::decode(&bytes).map_err(|why| Error::invalid(path.display(), why))?.to_string()))
}

/// Under `sudo`, the file gets the owner of its directory.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    whole_file::write(path, text.as_bytes())
        .and_then(|()| os::inherit_owner(path))
        .map_err(Error::file("writing", path))
}

fn create_parent(file: &Path) -> Result<(), Error> {
    let Some(folder) = file.parent().filter(|folder| !folder.is_dir()) else { return Ok(()) };
    os::create_private_dir(folder)
        .and_then(|()| whole_file::sync_directory(folder.parent().unwrap_or(folder)))
        .map_err(Error::file("creating", folder))
}

fn lock(path: &Path) -> Result<File, Error> {
    create_parent(path)?;
    let failed = Error::file("locking", path);
    let file = os::open_private(OpenOptions::new().write(true).create(true), path).map_err(&failed)?;
    os::inherit_owner(path).map_err(&failed)?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                return Err(Error::Busy("the boards".to_owned()));
            }
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As version 0.3.0 stores it for the secret `secret`. Never change this text.
    const STORED: &str = "8ae524dfaa99c62929d36823d1288b48 Pump 1\n";

    #[test]
    fn revocations_of_0_3_move_into_their_records() {
        let cluster = tempfile::tempdir().unwrap();
        fs::write(cluster.path().join(REVOKED), STORED).unwrap();
        Store::lock(cluster.path()).unwrap();
        assert!(!cluster.path().join(REVOKED).exists());
        let store = Store::open(cluster.path()).unwrap();
        assert_eq!(store.names().unwrap(), ["pump 1".to_owned()].into());
        let record = store.read("PUMP 1").unwrap();
        assert!(record.is_revoked("secret") && !record.is_revoked("other"));
    }

    #[test]
    fn format_2_is_read() {
        let record = parse(Path::new("board.json"), include_str!("fixtures/board-2.json")).unwrap();
        assert_eq!(record.seeds, ["10.0.0.1:8300"]);
        assert_eq!(record.changed_by_image(), ["wifi", "wifi_password"]);
        assert_eq!(record.pending_names(), ["node_meta.room", "wifi", "wifi_password"]);
        assert_eq!(record.displaced.as_ref().unwrap().draft.settings.wifi, "stable");
        assert!(record.was_replaced("site", "bolt") && !record.was_replaced("site", "acme"));
    }

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let fixture = include_str!("fixtures/board-1.json");
        let record = parse(Path::new("board.json"), fixture).unwrap();
        assert_eq!(record.site.as_deref(), Some("acme"));
        assert_eq!(record.secrets().count(), 2);
        assert_eq!(record.settings.unwrap().wifi, "barn");
        let later = parse(Path::new("board.json"), &fixture.replace("\"format\": 1", "\"format\": 3"));
        assert!(later.err().unwrap().to_string().contains("later version"));
    }

    #[test]
    fn a_reserved_board_blocks_no_other() {
        let cluster = tempfile::tempdir().unwrap();
        let reservation = Store::lock(cluster.path()).unwrap().reserve(&["oven", "gate"]).unwrap();
        let other = Store::lock(cluster.path()).unwrap();
        assert!(other.is_reserved("Oven") && other.is_reserved("gate"));
        assert!(!other.is_reserved("pump"));
        drop(reservation);
        assert!(!other.is_reserved("oven") && !other.is_reserved("gate"));
    }
}
