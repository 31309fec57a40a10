//! The file of `backup`: a plain tar with the two files that the timer writes for one backup. This is a stored format.
//!
//! A tar of the timer's whole directory, with or without gzip, is read in the same way. Entries are only read into memory, so
//! their paths can do no harm.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read},
    path::{Path, PathBuf},
};

use agent_base::{archive_limits::MAX_ARCHIVE, time::unix_now, whole_file};
use flate2::bufread::MultiGzDecoder;

/// The first bytes of gzip (RFC 1952 §2.3.1).
const GZIP: [u8; 2] = [0x1f, 0x8b];
/// The entries of a snapshot, which is a tar too.
const OF_SNAPSHOT: [&str; 3] = ["meta.json", "state.bin", "SHA256SUMS"];

/// The files in an archive.
pub(super) struct Listing {
    pub paths: Vec<PathBuf>,
    /// Why the rest of the archive cannot be read.
    pub damage: Option<io::Error>,
}

/// Whether `path` is a tar file other than a snapshot. A pipe is not read, because the caller could not read it again.
pub(in crate::cli) fn is_archive(path: &Path) -> bool {
    let first = || Some(open(path).ok()?.entries().ok()?.next()?.ok()?.path().ok()?.into_owned());
    !whole_file::is_special(path) && first().is_some_and(|first| !OF_SNAPSHOT.iter().any(|name| first.ends_with(name)))
}

/// Returns an archive with these files, which only their owner can read after `tar -x`.
pub(super) fn pack(files: &[(PathBuf, &[u8])]) -> io::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o600);
        header.set_size(bytes.len() as u64);
        header.set_mtime(unix_now().as_secs());
        tar.append_data(&mut header, name, *bytes)?;
    }
    tar.into_inner()
}

/// Lists all entries except directories, as far as the archive can be read.
pub(super) fn list(archive: &Path) -> Listing {
    let mut paths = Vec::new();
    let mut add_all = || {
        for entry in open(archive)?.entries()? {
            let entry = entry?;
            if !entry.header().entry_type().is_dir() {
                paths.push(entry.path()?.into_owned());
            }
        }
        Ok(())
    };
    let damage = add_all().err();
    Listing { paths, damage }
}

/// Returns the content of the entry `name`. The error is [`io::ErrorKind::NotFound`] if there is none.
pub(super) fn read(archive: &Path, name: &Path) -> io::Result<Vec<u8>> {
    for entry in open(archive)?.entries()? {
        let entry = entry?;
        if entry.path()? == name {
            return read_limited(entry);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Reads one file of a backup. One that is too long is cut off, and then fails its checksum.
pub(super) fn read_limited(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(MAX_ARCHIVE as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn open(path: &Path) -> io::Result<tar::Archive<Box<dyn Read>>> {
    let mut file = BufReader::new(File::open(path)?);
    let is_compressed = file.fill_buf()?.starts_with(&GZIP);
    Ok(tar::Archive::new(if is_compressed { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) }))
}
