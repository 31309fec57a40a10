//! A small file system that a test can fill, so that writes fail with `ENOSPC`.
//!
//! It is a tmpfs in a mount namespace of its own. That needs `unshare` and `nsenter` (util-linux), but no root if the
//! system allows user namespaces.

use std::{
    fs::{self, File},
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tempfile::TempDir;

use crate::Result;

/// Mounts the disk, and keeps the namespace until its input is closed. A restore needs more than 8 MiB of free space.
const SCRIPT: &str = r#"mount -t tmpfs -o size=24m none "$0" && echo mounted && exec cat"#;

/// A disk that only the programs of [`Disk::wrap`] see. It keeps its files until it is dropped.
#[derive(Debug)]
pub struct Disk {
    holder: Child,
    mount_point: TempDir,
}

impl Disk {
    /// Mounts an empty disk.
    ///
    /// # Errors
    ///
    /// When the system does not allow that.
    pub fn new() -> Result<Self> {
        let mount_point = tempfile::Builder::new().prefix("lictor-disk-").tempdir()?;
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", SCRIPT]).arg(mount_point.path());
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(holder.stdout.take().ok_or("unshare has no output")?);
        if output.read_line(&mut String::new())? == 0 {
            return Err(String::from_utf8_lossy(&holder.wait_with_output()?.stderr).into_owned().into());
        }
        Ok(Disk { holder, mount_point })
    }

    /// Where programs find the disk.
    pub fn path(&self) -> &Path {
        self.mount_point.path()
    }

    /// Where the test itself finds the disk.
    pub fn outer_path(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.holder.id(), self.path().display()).into()
    }

    /// Returns a command that does the same as `inner`, and sees the disk.
    pub fn wrap(&self, inner: &Command) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.holder.id()));
        // Entering a mount namespace resets the working directory.
        command.args(["--user", "--mount", "--preserve-credentials", "env", "--chdir"]);
        command.arg(inner.get_current_dir().unwrap_or(self.path())).arg(inner.get_program()).args(inner.get_args());
        for (name, value) in inner.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }

    /// Takes all free space.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn fill(&self) -> Result<()> {
        match io::copy(&mut io::repeat(0), &mut File::create(self.ballast())?) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns the space that [`Disk::fill`] has taken.
    ///
    /// # Errors
    ///
    /// When the disk was not filled.
    pub fn make_room(&self) -> Result<()> {
        Ok(fs::remove_file(self.ballast())?)
    }

    fn ballast(&self) -> PathBuf {
        self.outer_path().join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
