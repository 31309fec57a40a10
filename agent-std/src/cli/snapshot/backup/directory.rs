//! The directory with the backups.
//!
//! The number in a file's name gives the order, because the clock may be wrong. Nothing is deleted before the new backup is
//! durable and has been read back.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use agent_base::{text::io_error_text, whole_file};
use agent_store::archive::{self, ArchiveError};

use crate::cli::{
    own_server::{install::delete, saved_files::SavedFiles},
    snapshot::checked,
};

/// The snapshot of what the server had before `setup -restore`.
pub(in crate::cli) const BEFORE_RESTORE: &str = "before-restore.snap";

/// A new backup.
#[derive(Debug)]
pub(super) struct Saved {
    pub path: PathBuf,
    pub index: u64,
    pub warnings: Vec<String>,
}

/// Adds `archive` and `files` to the backups in `folder`, and deletes those that are older than `keep` intact ones.
pub(super) fn store(
    folder: &Path,
    archive: &[u8],
    files: Option<&SavedFiles>,
    now: SystemTime,
    keep: usize,
) -> Result<Saved, String> {
    let (meta, content) = checked(archive).map_err(|error| format!("Error verifying snapshot: {error}"))?;
    // Newer servers may write records that this program does not know.
    let mut warnings: Vec<_> =
        content.err().map(|error| format!("servers of this version cannot restore it: {error}")).into_iter().collect();
    // An interrupted run may have left a part of a file.
    for suffix in [".snap.new", ".files.tar.gz.new"] {
        list(folder, suffix)?.iter().try_for_each(|(_, draft)| delete(draft))?;
    }
    let older = list(folder, ".snap")?;
    let path = folder.join(next_name(folder, now));
    // The snapshot comes last, so that none lacks its files.
    let beside = SavedFiles::beside(&path);
    if let Some(files) = files {
        let written = files.encode().and_then(|bytes| whole_file::write(&beside, &bytes));
        written.map_err(|error| failed("writing to", folder, &error))?;
        SavedFiles::of_snapshot(&path)?;
    }
    if let Err(error) = whole_file::write(&path, archive) {
        delete(&beside)?;
        return Err(failed("writing to", folder, &error));
    }
    verify(&path)?.map_err(|error| format!("Error verifying {}: {error}", path.display()))?;

    let mut intact = 1;
    let mut has_complete = files.is_some_and(|files| files.manifest.unsaved.is_empty());
    for (_, old) in older {
        // The last complete backup stays, however many incomplete ones follow it.
        if !has_complete && is_complete(&old) {
            has_complete = true;
            continue;
        }
        // One old file must not make the new backup fail, which would then be repeated every minute.
        match (verify(&old), intact < keep) {
            (Err(why), _) => warnings.push(why),
            (Ok(Ok(_)), true) => intact += 1,
            (Ok(Err(error)), true) => {
                warnings.push(format!("{} is damaged, and does not count: {error}", old.display()))
            }
            // The snapshots of servers that have lost their data must not replace those that can bring it back.
            (Ok(Ok(index)), false) if index > meta.index => warnings.push(format!(
                "{} stays, because its index {index} is higher than the cluster's. Have the servers lost their data?",
                old.display()
            )),
            (Ok(_), false) => warnings.extend(delete(&old).and_then(|()| delete(&SavedFiles::beside(&old))).err()),
        }
    }
    Ok(Saved { path, index: meta.index, warnings })
}

/// Returns the snapshots in a directory, the newest first.
///
/// # Errors
/// The text names the directory.
pub(in crate::cli) fn snapshots(folder: &Path) -> Result<Vec<PathBuf>, String> {
    Ok(list(folder, ".snap")?.into_iter().map(|(_, path)| path).collect())
}

/// Returns the newest snapshot if it is younger than `limit`. One from the future does not count, because the clock was wrong.
pub(super) fn younger_than(folder: &Path, limit: Duration, now: SystemTime) -> Result<Option<PathBuf>, String> {
    let age = |path: &Path| now.duration_since(fs::metadata(path).ok()?.modified().ok()?).ok();
    let newest = snapshots(folder)?.into_iter().next();
    Ok(newest.filter(|path| age(path).is_some_and(|age| age < limit)))
}

/// Returns the snapshots among these paths, the newest first.
pub(in crate::cli) fn snapshots_among(paths: Vec<PathBuf>) -> Vec<PathBuf> {
    numbered(paths, ".snap").into_iter().map(|(_, path)| path).collect()
}

/// Returns the file name of the snapshot that follows those in `folder`.
pub(in crate::cli) fn next_name(folder: &Path, now: SystemTime) -> String {
    let older = list(folder, ".snap").unwrap_or_default();
    let number = older.first().map_or(1, |(newest, _)| u64::from(*newest) + 1);
    let time = humantime::format_rfc3339_seconds(now.max(SystemTime::UNIX_EPOCH)).to_string().replace(['-', ':'], "");
    format!("lictor-{number:06}-{time}.snap")
}

/// Whether Lictor writes a file with this name into the directory.
pub(in crate::cli) fn is_own_file(path: &Path) -> bool {
    path.ends_with(BEFORE_RESTORE) || [".snap", ".files.tar.gz"].iter().any(|suffix| number(path, suffix).is_some())
}

/// Returns the files `lictor-NUMBER-TIME` with this suffix and their numbers, the newest first.
fn list(folder: &Path, suffix: &str) -> Result<Vec<(u32, PathBuf)>, String> {
    let paths = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    Ok(numbered(paths.map_err(|error| failed("reading", folder, &error))?, suffix))
}

fn numbered(paths: Vec<PathBuf>, suffix: &str) -> Vec<(u32, PathBuf)> {
    let mut found = Vec::from_iter(paths.into_iter().filter_map(|path| Some((number(&path, suffix)?, path))));
    found.sort_unstable_by(|a, b| b.cmp(a));
    found
}

fn number(path: &Path, suffix: &str) -> Option<u32> {
    let name = path.file_name()?.to_str()?.strip_prefix("lictor-")?.strip_suffix(suffix)?;
    let (number, time) = name.split_once('-')?;
    let is_time = time.replace(|letter: char| letter.is_ascii_digit(), "0") == "00000000T000000Z";
    number.parse().ok().filter(|_| is_time)
}

/// Returns the index of an archive, or why it is damaged. The outer error means that it cannot be opened.
fn verify(path: &Path) -> Result<Result<u64, ArchiveError>, String> {
    let file = File::open(path).map_err(|error| failed("reading", path, &error))?;
    Ok(archive::read(file, |_| Ok(())).map(|(meta, ())| meta.index))
}

fn is_complete(snapshot: &Path) -> bool {
    matches!(SavedFiles::of_snapshot(snapshot), Ok(Some(files)) if files.manifest.unsaved.is_empty())
}

fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!("Error {action} {}: {}", path.display(), io_error_text(error))
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;
    use agent_store::{archive::Meta, state::State};

    use super::*;
    use crate::cli::{
        own_server::{
            home::Home,
            server::{Runner, Server},
        },
        tests::run_with,
    };

    fn snapshot(index: u64) -> Vec<u8> {
        let (meta, mut bytes) = (Meta { version: 1, index, ..Meta::default() }, Vec::new());
        archive::write(meta, 1, |out| State::default().write_consul(index, out), &mut bytes).unwrap();
        bytes
    }

    /// The clock goes back as the index grows.
    fn add(folder: &Path, index: u64) -> Saved {
        store(folder, &snapshot(index), None, SystemTime::UNIX_EPOCH + Duration::from_secs(1000 - index), 2).unwrap()
    }

    fn numbers(folder: &Path) -> Vec<u32> {
        list(folder, ".snap").unwrap().into_iter().map(|(number, _)| number).collect()
    }

    #[test]
    fn the_last_ones_stay_whatever_the_clock_says() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let (own, draft) = (folder.join("lictor-1-mine.snap"), folder.join("lictor-000001-19700101T000000Z.snap.new"));
        fs::write(&own, snapshot(1)).unwrap();
        fs::write(&draft, "half").unwrap();
        let saved = [10, 20, 20, 40].map(|index| add(folder, index));
        assert_eq!(numbers(folder), [4, 3]);
        assert_eq!(saved[3].path, folder.join("lictor-000004-19700101T001600Z.snap"));
        assert!(saved.iter().all(|saved| saved.warnings.is_empty()), "{saved:?}");
        assert!(own.exists());
        assert!(!draft.exists());
    }

    #[test]
    fn a_backup_is_due_after_the_limit_and_after_a_wrong_clock() {
        let folder = tempfile::tempdir().unwrap();
        let (day, hour) = (Duration::from_secs(86_400), Duration::from_secs(3600));
        assert_eq!(younger_than(folder.path(), day, SystemTime::now()), Ok(None));
        let [_, newest] = [10, 20].map(|index| add(folder.path(), index).path);
        let now = SystemTime::now();
        assert_eq!(younger_than(folder.path(), day, now + hour), Ok(Some(newest)));
        assert_eq!(younger_than(folder.path(), day, now + day + hour), Ok(None));
        assert_eq!(younger_than(folder.path(), day, now - hour), Ok(None));
    }

    #[test]
    fn damaged_snapshots_replace_no_intact_one() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let [_, second] = [10, 20].map(|index| add(folder, index));
        let whole = snapshot(30);
        let cut = &whole[..whole.len() / 2];
        assert!(store(folder, cut, None, SystemTime::now(), 1).unwrap_err().starts_with("Error verifying snapshot"));
        assert_eq!(numbers(folder), [2, 1]);

        fs::write(second.path, cut).unwrap();
        assert!(add(folder, 30).warnings[0].contains("is damaged"));
        assert_eq!(numbers(folder), [3, 2, 1]);
        add(folder, 40);
        assert_eq!(numbers(folder), [4, 3]);
    }

    #[test]
    fn an_unreadable_snapshot_only_causes_a_warning() {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("nowhere", folder.path().join("lictor-000001-19700101T000000Z.snap")).unwrap();
        assert!(add(folder.path(), 10).warnings[0].starts_with("Error reading "));
    }

    #[test]
    fn a_cluster_that_has_lost_its_data_replaces_no_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let [.., last] = [500, 600, 5, 6, 7].map(|index| add(folder.path(), index));
        assert_eq!(numbers(folder.path()), [5, 4, 2, 1]);
        assert_eq!(last.warnings.len(), 2);
    }

    #[test]
    fn incomplete_backups_never_replace_the_last_complete_one() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let server = Server::new(Home { path: folder.join("gone") }, Runner::User, [10, 0, 0, 1].into());
        let (incomplete, mut complete) = (SavedFiles::collect(&server), SavedFiles::collect(&server));
        complete.manifest.unsaved.clear();
        for files in [Some(&complete), Some(&complete), Some(&incomplete), None, Some(&incomplete)] {
            store(folder, &snapshot(1), files, SystemTime::now(), 1).unwrap();
        }
        assert_eq!(numbers(folder), [5, 2]);
        assert_eq!(fs::read_dir(folder).unwrap().count(), 4);
    }

    #[test]
    fn a_failure_names_its_cause_and_deletes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let [_, _] = [10, 20].map(|index| add(folder.path(), index));
        let path = folder.path().to_str().unwrap();
        let no_agent = format!("-http-addr=unix://{path}/none");
        for (keep, why) in [("-keep=0", "-keep must be at least 1"), ("-keep=1", "Error saving snapshot: ")] {
            let ran = run_with(Product::Lictor, &["snapshot", "backup", &no_agent, keep, path], &[], "");
            assert_eq!(ran.code, 1);
            assert!(ran.err.starts_with(why), "{}", ran.err);
        }
        assert_eq!(numbers(folder.path()), [2, 1]);
        let missing = store(&folder.path().join("none"), &snapshot(30), None, SystemTime::now(), 1);
        assert!(missing.unwrap_err().starts_with("Error reading "));
    }
}
