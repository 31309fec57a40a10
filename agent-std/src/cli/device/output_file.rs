//! Protects the files that commands write. Another file at that path may be the only copy of a key or a backup.

use std::{
    io::{self, Write},
    path::Path,
};

use agent_base::os::is_standard_output;

use super::error::Error;
use crate::cli::{context::Context, files};

/// Sends the command's messages to standard error if `path` is standard output, where they would follow the data or
/// overwrite it. If both are the same file, the messages are discarded.
pub fn keep_messages_out(context: &mut Context<'_>, path: Option<&str>) {
    if path.is_some_and(|path| is_standard_output(Path::new(path))) {
        let is_shared = is_standard_output(Path::new("/dev/stderr"));
        let messages: Box<dyn Write> = if is_shared { Box::new(io::sink()) } else { Box::new(io::stderr()) };
        // The handle is needed until the program ends.
        context.out = Box::leak(messages);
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
