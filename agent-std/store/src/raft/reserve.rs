//! A file that only reserves disk space. When the disk is full, the log takes this space piece by piece.
//!
//! Reads need a leader, and an election must be written to the disks of a majority. A follower must also store the entries
//! that a leader has accepted before it learned that the disk is full. And the alert about a full disk must be stored, or
//! it would never end.

use std::io;

use super::disk::Disk;

const NAME: &str = "reserve";
/// Size of the file in bytes. It has room for the largest value of a key and for thousands of elections.
pub(super) const RESERVE_BYTES: u64 = 1 << 20;
/// Bytes that are released at a time. They are few, because the program that has filled the disk may take the rest.
const PIECE: u64 = 16 << 10;

/// Creates the file, or fills it up again.
pub(super) fn fill(disk: &dyn Disk) -> io::Result<()> {
    let mut file = match disk.open(NAME) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(NAME),
        opened => opened,
    }?;
    let mut piece = vec![0; PIECE as usize];
    for at in (file.len()?..RESERVE_BYTES).step_by(PIECE as usize) {
        // A file system that compresses would need no space for zeros.
        rand::fill(&mut piece[..]);
        file.write_at(&piece, at)?;
    }
    Ok(())
}

/// Returns the bytes that are left.
pub(super) fn len(disk: &dyn Disk) -> u64 {
    disk.open(NAME).and_then(|file| file.len()).unwrap_or(0)
}

/// Returns how much of the reserve a command of this many bytes may take, if each block of the disk takes a whole piece.
pub(super) fn cost(bytes: usize) -> u64 {
    const BLOCK: u64 = 4 << 10;
    const HEADER: u64 = 64;
    (bytes as u64 + HEADER) * (PIECE / BLOCK)
}

/// Frees a piece of the file. Returns `false` if there is none left.
pub(super) fn release(disk: &dyn Disk) -> bool {
    let Ok(mut file) = disk.open(NAME) else { return false };
    file.len().is_ok_and(|len| len > 0 && file.truncate(len.saturating_sub(PIECE)).is_ok())
}
