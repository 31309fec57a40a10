//! Finds the programs of the real agents. `cluster.rs` starts them.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use crate::{Result, skip};

/// The path of `consul` (1.8.7), `serf` (0.9.4) or `serf-0.10` (0.10.1), installed if need be.
///
/// The environment variable `LICTOR_PEERS` names the directory that has them. Without it, `cargo xtask peers` says
/// where they are, and installs what is missing.
///
/// # Errors
///
/// When it is missing, and no reason is known.
///
/// # Panics
///
/// If `tests/peers.sh` has noted why it cannot be downloaded, the test is [skipped](skip::test).
pub fn program(name: &str) -> Result<PathBuf> {
    static FOLDER: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    let folder = match std::env::var_os("LICTOR_PEERS") {
        Some(folder) => PathBuf::from(folder),
        None => FOLDER.get_or_init(|| install().map_err(|error| error.to_string())).clone()?,
    };
    let program = folder.join(name);
    if program.is_file() {
        return Ok(program);
    }
    match std::fs::read_to_string(folder.join(format!("{name}.missing"))) {
        Ok(why) => skip::test(&why),
        Err(_) => Err(format!("no real peer at {}", program.display()).into()),
    }
}

/// The workspace's root folder.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn install() -> Result<PathBuf> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["run", "--quiet", "--package", "xtask", "--", "peers"])
        .current_dir(root())
        .output()?;
    let (out, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    match out.lines().last() {
        Some(folder) if output.status.success() => Ok(folder.into()),
        _ => Err(format!("`cargo xtask peers` failed: {errors}").into()),
    }
}
