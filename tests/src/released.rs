//! Builds earlier releases of Lictor from git.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{Result, peers::root, skip, wait};

/// Returns the directory `name` with the sources of `commit`. Skips the test if git does not have them.
///
/// # Errors
/// They cannot be unpacked.
pub fn sources(commit: &str, name: &str) -> Result<PathBuf> {
    let folder = root().join("target/released").join(name);
    if !folder.join("Cargo.toml").exists() {
        let archive = tempfile::NamedTempFile::new()?;
        if !Command::new("git")
            .current_dir(root())
            .args(["archive", commit, "-o"])
            .arg(archive.path())
            .status()?
            .success()
        {
            skip::test("this checkout lacks the history of git");
        }
        fs::create_dir_all(&folder)?;
        run(Command::new("tar").current_dir(&folder).arg("xf").arg(archive.path()))?;
    }
    Ok(folder)
}

/// Runs cargo in such a directory, with its own `target`.
///
/// # Errors
/// It fails.
pub fn cargo(sources: &Path, args: &[&str]) -> Result<()> {
    run(Command::new("cargo").current_dir(sources).env_remove("LICTOR_XTASK").env_remove("CARGO_TARGET_DIR").args(args))
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status()?;
    wait::check(status.success(), || format!("{command:?}: {status}"))
}
