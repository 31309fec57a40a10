//! Protects the files that commands write. Another file at that path may be the only copy of a key or a backup.

use std::{io, path::Path};

use agent_base::os::is_standard_output;

use super::error::Error;
use crate::cli::{context::Context, files};

/// Discards the command's messages if `path` is standard output, where they would follow the data or overwrite it.
/// Errors and warnings still go to standard error.
pub fn keep_messages_out(context: &mut Context<'_>, path: Option<&str>) {
    if path.is_some_and(|path| is_standard_output(Path::new(path))) {
        // A sink has no size, so no memory is leaked.
        context.out = Box::leak(Box::new(io::sink()));
    }
}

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
