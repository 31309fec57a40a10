use std::{fs, io::Write as _};

use agent_base::product::Product;
use flate2::{Compression, write::GzEncoder};

use super::*;

/// The file of `backup`. Never rewrite it.
const FORMAT_1: &[u8] = include_bytes!("../fixtures/backup-1.tar");
/// `tar -c -C /var/lib lictor-backup` with three backups of 0.4.0, of which only the last has a board. Never rewrite it.
const DIRECTORY: &[u8] = include_bytes!("../fixtures/directory-0.4.0.tar");
const CONTENTS: &str = "It has 1 board, 1 watched host and 1 receiver of alerts.";

/// What has become of a file.
struct Opened {
    backup: Result<Backup, String>,
    description: String,
    warnings: String,
}

fn open(bytes: &[u8]) -> Opened {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("copy");
    fs::write(&path, bytes).unwrap();
    let mut warnings = Vec::new();
    let mut context = Context {
        product: Product::Lictor,
        input: &mut io::empty(),
        out: &mut io::sink(),
        err: &mut warnings,
        env: &|_| None,
        terminal: <_>::default(),
    };
    let backup = Backup::open(&mut context, &path, Need::ClusterDirectory);
    let description = backup.as_ref().map(|backup| backup.describe()).unwrap_or_default();
    Opened { backup, description, warnings: String::from_utf8(warnings).unwrap() }
}

#[test]
fn the_stored_formats_are_read_with_and_without_gzip() {
    for plain in [FORMAT_1, DIRECTORY] {
        let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
        compressed.write_all(plain).unwrap();
        for bytes in [plain, &compressed.finish().unwrap()] {
            let Opened { backup, description, warnings } = open(bytes);
            assert!(backup.unwrap().has_cluster_directory());
            assert!(description.ends_with(CONTENTS) && description.contains(" 2027-01-"), "{description}");
            assert_eq!(warnings, "");
        }
    }
}

#[test]
fn a_snapshot_is_not_taken_for_an_archive() {
    let Opened { description, .. } = open(&open(FORMAT_1).backup.unwrap().snapshot);
    assert!(description.ends_with("It has 1 board, 1 watched host and no config files."), "{description}");
}

#[test]
fn damage_never_passes_for_a_backup() {
    let content = |bytes: &[u8]| open(bytes).backup.ok().map(|it| (it.meta, it.files.map(|files| files.authority())));
    let whole = content(FORMAT_1);
    for at in (0..FORMAT_1.len()).step_by(101) {
        let mut changed = FORMAT_1.to_vec();
        changed[at] ^= 0x10;
        for damaged in [&FORMAT_1[..at], &changed] {
            assert!([&None, &whole].contains(&&content(damaged)), "at {at} of {}", damaged.len());
        }
    }
}

#[test]
fn a_damaged_backup_is_skipped_with_a_warning() {
    let newest = open(DIRECTORY).backup.unwrap().snapshot;
    let at = DIRECTORY.windows(newest.len()).position(|part| part == newest).unwrap();
    let mut damaged = DIRECTORY.to_vec();
    damaged[at + newest.len() / 2] ^= 0x10;
    let Opened { description, warnings, .. } = open(&damaged);
    assert!(description.contains("It has 0 boards"), "{description}");
    assert!(warnings.contains("a backup is skipped"), "{warnings}");
}

#[test]
fn only_the_file_name_of_an_entry_is_kept() {
    let Backup { name, snapshot, .. } = open(FORMAT_1).backup.unwrap();
    // `set_path` refuses such a name.
    let outside = format!("../../{}", name.display());
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..outside.len()].copy_from_slice(outside.as_bytes());
    header.set_size(snapshot.len() as u64);
    header.set_cksum();
    let mut tar = tar::Builder::new(Vec::new());
    tar.append(&header, &snapshot[..]).unwrap();
    assert_eq!(open(&tar.into_inner().unwrap()).backup.unwrap().name, name);
}
