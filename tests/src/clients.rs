//! Downloads programs and libraries that use Consul's HTTP API, as their authors publish them.
//!
//! They come from package registries that not every machine can reach. If a client is missing, its test is
//! [skipped](crate::skip).

use std::{
    path::PathBuf,
    process::{Command, Output},
};

use crate::{Result, peers::root};

/// Downloads the client `name` with `tests/clients.sh`, and returns its folder. Skips the test if this machine
/// cannot download it.
///
/// # Errors
///
/// When the checksum is wrong, or the client cannot be unpacked.
pub fn get(name: &str) -> Result<PathBuf> {
    let Output { status, stdout, stderr } =
        Command::new("bash").arg(root().join("tests/clients.sh")).arg(name).output()?;
    let said = String::from_utf8_lossy(&stderr);
    match status.code() {
        Some(0) => Ok(String::from_utf8(stdout)?.trim_end().into()),
        Some(2) => crate::skip::test(&format!("{name} cannot be downloaded: {said}")),
        _ => Err(said.into_owned().into()),
    }
}
