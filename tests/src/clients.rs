//! Downloads programs and libraries that use Consul's HTTP API, as their authors publish them.
//!
//! They come from package registries that not every machine can reach. If a client is missing, its test is
//! [skipped](crate::skip).

use std::{path::PathBuf, process::Command};

use crate::{Result, cli::Outcome, peers::root};

/// Downloads the client `name` with `tests/clients.sh`, and returns its folder. Skips the test if this machine
/// cannot download it.
///
/// # Errors
///
/// When the checksum is wrong, or the client cannot be unpacked.
pub fn get(name: &str) -> Result<PathBuf> {
    let script = Outcome::of(Command::new("bash").arg(root().join("tests/clients.sh")).arg(name))?;
    if script.code == 2 {
        crate::skip::test(&format!("{name} cannot be downloaded: {}", script.err));
    }
    Ok(script.success()?.out.trim_end().into())
}
