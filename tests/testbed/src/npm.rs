//! Packages from npm that only tests use.

use std::{path::PathBuf, process::Command};

use crate::{Result, peers::root};

/// Downloads package `name`, which `tests/npm.sh` must list, and returns its folder. `None`: npm is not installed.
///
/// # Errors
///
/// When npm cannot download it, or the checksum is wrong.
pub fn package(name: &str) -> Result<Option<PathBuf>> {
    let folder = root().join("target/npm");
    let output = Command::new("bash").arg(root().join("tests/npm.sh")).arg(name).arg(&folder).output()?;
    match output.status.code() {
        Some(0) => Ok(Some(folder.join(name))),
        Some(2) => Ok(None),
        _ => Err(String::from_utf8_lossy(&output.stderr).into_owned().into()),
    }
}
