//! Keeps a command from overwriting a file of another kind, which may be the only copy of a key or a backup.

use super::error::Error;
use crate::cli::files;

/// Checks that `path` is new, empty, or an earlier output of the same kind. `expected` names that kind, and
/// `is_expected` recognizes it by the beginning of the file.
///
/// # Errors
/// The file has other content, or `path` is `-`.
pub fn check(path: &str, expected: &'static str, is_expected: impl FnOnce(&[u8]) -> bool) -> Result<(), Error> {
    if path == "-" {
        return Err(Error::DashAsOutput);
    }
    match files::beginning(path) {
        Some(bytes) if !bytes.is_empty() && !is_expected(&bytes) => {
            Err(Error::OtherFile { path: path.to_owned(), expected })
        }
        _ => Ok(()),
    }
}
