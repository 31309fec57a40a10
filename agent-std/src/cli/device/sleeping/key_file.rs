//! The file to which `device add` and `device rotate` write a device's key.

use agent_embedded::sleeping::Key;

use super::report;
use crate::cli::{
    device::{error::Error, output_file},
    files,
};

/// Refuses a file that cannot be written, or that contains anything other than a device's key. As text, only the
/// `current` key counts, because a gossip key looks the same.
pub fn check(path: &str, current: Option<&Key>) -> Result<(), Error> {
    output_file::check(path, "a key file of a sleeping device", |bytes| {
        let is_binary_key = bytes.len() == size_of::<Key>() && !bytes.is_ascii();
        is_binary_key || current.is_some_and(|current| report::key(path, bytes) == Ok(*current))
    })?;
    Ok(files::check_writable(path)?)
}
