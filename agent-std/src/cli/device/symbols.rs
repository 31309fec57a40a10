//! Keeps the ELF files of releases, so that crash reports and logs are decoded without a flag.
//!
//! They are `firmware.d/BOARD.RELEASE.HASH.elf` in the cluster directory, with the hash by which boards identify their code. Release
//! 0 is firmware from a cable. `device sign` may run on a computer without that directory, so it writes them beside the release,
//! where `device update` finds them.

use std::{
    cmp::Reverse,
    fs,
    path::{Path, PathBuf},
};

use agent_base::{text::io_error_text, whole_file};
use agent_core::log_ring::Code;
use object::{Object as _, ObjectSection as _};

use super::cable::firmware;
use crate::cli::{cluster::folder, context::Context, files};

/// Maximum number of files for one kind of board. An RP2040 or STM32 has two for each release.
const MAX_FILES: usize = 64;
/// The ends of the names beside a release, for each slot. Such files are replaced, so no user's file may have these names.
const BESIDE: [&str; 2] = [".lictor-1.elf", ".lictor-2.elf"];

/// Copies the `programs` of a release into the cluster `directory`. A failure is only a warning, because the release works without
/// them.
pub(crate) fn keep(context: &mut Context<'_>, directory: &Path, board: &str, release: u32, programs: &[PathBuf]) {
    let folder = folder::firmware(directory);
    match programs.iter().try_for_each(|program| keep_one(&folder, board, release, program)) {
        Ok(()) => prune(&folder, board),
        Err(why) => context.complain(&format!("Warning: {why}. `device crashes` will need -elf for this firmware")),
    }
}

/// Copies the `programs` of a release beside its `file`.
pub(crate) fn write_beside(context: &mut Context<'_>, file: &str, programs: &[PathBuf]) {
    for (program, end) in programs.iter().zip(BESIDE) {
        let target = format!("{file}{end}");
        match read(program).and_then(|bytes| files::write_public(&target, &bytes)) {
            Ok(()) => context.say(&format!("Copy {target} with it, for `device crashes`")),
            Err(why) => context.complain(&format!("Warning: {why}. `device crashes` will need -elf for this release")),
        }
    }
}

/// Returns the ELF files beside the `file` of a release.
pub(crate) fn beside(file: &str) -> Vec<PathBuf> {
    BESIDE.iter().map(|end| PathBuf::from(format!("{file}{end}"))).filter(|path| path.is_file()).collect()
}

/// Returns the files that may be the firmware `code`. Those of `release` come first, because another release with the same machine
/// code may have other line numbers.
pub(crate) fn candidates(directory: Option<&Path>, code: Code, release: Option<u32>) -> Vec<PathBuf> {
    let end = format!(".{:08x}.elf", code.hash());
    let mut kept = directory
        .map_or_else(Vec::new, |directory| newest_first(&folder::firmware(directory), |name| name.ends_with(&end)));
    if let Some(release) = release {
        kept.sort_by_key(|path| !path.to_string_lossy().ends_with(&format!(".{release}{end}")));
    }
    kept
}

fn keep_one(folder: &Path, board: &str, release: u32, program: &Path) -> Result<(), String> {
    let bytes = read(program)?;
    // No board can name a file without code.
    let Some(code) = code_of(&bytes) else { return Ok(()) };
    fs::create_dir_all(folder)
        .map_err(|error| format!("cannot create {}: {}", folder.display(), io_error_text(&error)))?;
    let path = folder.join(format!("{board}.{release}.{:08x}.elf", code.hash()));
    if !has_lines(&bytes) && read(&path).is_ok_and(|kept| has_lines(&kept)) {
        return Ok(());
    }
    write(&path, &bytes)
}

/// Whether an ELF file has the debug information for files and lines.
pub(crate) fn has_lines(program: &[u8]) -> bool {
    object::File::parse(program).is_ok_and(|elf| elf.section_by_name(".debug_line").is_some())
}

/// Returns what a board reports about this firmware. It reads whole words.
fn code_of(program: &[u8]) -> Option<Code> {
    let elf = object::File::parse(program).ok()?;
    // The second name is that of ESP-IDF.
    let section = elf.section_by_name(".text").or_else(|| elf.section_by_name(".flash.text"))?;
    let (words, _) = section.data().ok()?.as_chunks::<4>();
    Some(Code::of(section.address().try_into().ok()?, words.as_flattened().iter().copied()))
}

fn prune(folder: &Path, board: &str) {
    let own = newest_first(folder, |name| name.starts_with(&format!("{board}.")) && name.ends_with(".elf"));
    for path in own.iter().skip(MAX_FILES) {
        // The next release tries again.
        let _ = fs::remove_file(path);
    }
}

/// Returns the files whose names are wanted, the newest first.
fn newest_first(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<_> =
        entries.filter(|entry| is_wanted(&entry.file_name().to_string_lossy())).map(|entry| entry.path()).collect();
    paths.sort_by_cached_key(|path| Reverse(path.metadata().and_then(|file| file.modified()).ok()));
    paths
}

fn read(program: &Path) -> Result<Vec<u8>, String> {
    firmware::read(program).map_err(|why| format!("cannot read {}: {why}", program.display()))
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    whole_file::write(path, bytes)
        .map_err(|error| format!("cannot write {}: {}", path.display(), io_error_text(&error)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn create(folder: &Path, name: &str, seconds: u64) {
        fs::create_dir_all(folder).unwrap();
        fs::File::create(folder.join(name)).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
    }

    #[test]
    fn the_file_of_the_reported_release_comes_first() {
        let directory = tempfile::tempdir().unwrap();
        let (folder, code) = (folder::firmware(directory.path()), Code::of(0, *b"code"));
        let name = |release: u32| format!("door.{release}.{:08x}.elf", code.hash());
        [7, 17, 18].into_iter().for_each(|release| create(&folder, &name(release), release.into()));
        create(&folder, "door.19.00000000.elf", 19);
        let found = |release| candidates(Some(directory.path()), code, release);
        assert_eq!(found(Some(7)), [7, 18, 17].map(|release| folder.join(name(release))));
        assert_eq!(found(None), [18, 17, 7].map(|release| folder.join(name(release))));
    }

    #[test]
    fn only_the_oldest_files_of_one_kind_are_deleted() {
        let folder = tempfile::tempdir().unwrap();
        (1..=MAX_FILES as u64 + 2).for_each(|release| create(folder.path(), &format!("door.{release}.0.elf"), release));
        create(folder.path(), "door-2.1.0.elf", 0);
        prune(folder.path(), "door");
        let exists = |name: &str| folder.path().join(name).exists();
        assert_eq!(["door.2.0.elf", "door.3.0.elf", "door-2.1.0.elf"].map(exists), [false, true, true]);
    }
}
