//! The errors of a disk that has failed.

use std::io;

/// `EIO` has this number on Linux and macOS, and no [`io::ErrorKind`].
const EIO: i32 = 5;

/// Whether a write has failed because the file system is read-only, or because its device has failed.
pub fn is_disk_failure(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ReadOnlyFilesystem || cfg!(unix) && error.raw_os_error() == Some(EIO)
}
