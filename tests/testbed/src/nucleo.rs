//! The Nucleo-H743ZI in [Renode](https://renode.io). The files in `tests/nucleo` describe the board.

use std::{
    env, fs,
    io::Write as _,
    net::UdpSocket,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
};

use agent_core::wire::crc;
use rustix::io::{FdFlags, fcntl_setfd};

use crate::{Result, board_log::Log, peers::root, skip, wait};

/// The board's directory below `boards/`.
pub const NAME: &str = "nucleo-h743zi";

/// Returns the path of Renode. If it is not on the `PATH`, this installs it from conda-forge in the user's cache (1 GB).
///
/// # Errors
/// When it cannot be downloaded.
pub fn install() -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    if let Some(program) = env::split_paths(&path).map(|directory| directory.join("renode")).find(|it| it.is_file()) {
        return Ok(fs::canonicalize(program)?);
    }
    let output = Command::new("bash").arg(root().join("tests/clients.sh")).arg("renode").output()?;
    wait::check(output.status.success(), || {
        format!("Renode is not on the PATH: {}", String::from_utf8_lossy(&output.stderr).trim_end())
    })?;
    Ok(Path::new(String::from_utf8(output.stdout)?.trim_end()).join("renode"))
}

/// Like [`install`], but skips the test if that fails.
pub fn install_or_skip() {
    if let Err(why) = install() {
        skip::test(&why.to_string());
    }
}

/// A board on a cable of a [`Switch`](crate::ether::Switch). Dropping it ends its emulator.
pub struct Nucleo {
    /// What the firmware and Renode have logged.
    pub log: Arc<Log>,
    directory: tempfile::TempDir,
    emulator: Child,
}

impl Nucleo {
    /// Starts a board whose MAC address ends with `number`. `settings` and `credentials` are the images of `device provision`
    /// and `device credentials`, or empty.
    ///
    /// # Errors
    /// When Renode cannot be installed or started.
    pub fn start(firmware: &Path, number: u8, cable: UdpSocket, settings: &[u8], credentials: &[u8]) -> Result<Self> {
        let (program, directory) = (install()?, tempfile::tempdir()?);
        fs::copy(firmware, directory.path().join("firmware.elf"))?;
        fs::write(directory.path().join("settings"), settings)?;
        fs::write(directory.path().join("credentials"), credentials)?;

        // Renode's own output goes to standard error, so that the pipe has only the firmware's log.
        let (cable_fd, log_fd) = (cable.as_raw_fd(), cable.as_raw_fd() + 1);
        let mut renode = Command::new("bash");
        renode.arg("-c").arg(format!(r#"exec "$0" "$@" {log_fd}>&1 >&2"#)).arg(&program);
        // Without `--console`, it would accept commands on a TCP port of all interfaces. Its log has a false error about
        // `MACCR.SARC` for every frame. Errors in scripts are shown without it.
        renode.args(["--console", "--disable-gui", "--plain", "--hide-log", "--execute"]).arg(format!(
            r#"$id={}; $cable={cable_fd}; $log={log_fd}; include "{}""#,
            unique_id(number),
            root().join("tests/nucleo/board.resc").display()
        ));
        renode.current_dir(&directory).envs(["XDG_CONFIG_HOME", "TMPDIR"].map(|name| (name, directory.path())));
        // The launcher from conda-forge expects an activated environment.
        if let Some(prefix) = program.ancestors().nth(2).filter(|prefix| prefix.join("conda-meta").exists()) {
            renode.env("CONDA_PREFIX", prefix).env("DOTNET_ROOT", prefix.join("lib/dotnet"));
        }
        renode.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        fcntl_setfd(&cable, FdFlags::empty())?;
        let mut emulator = renode.spawn().map_err(|error| format!("cannot start Renode: {error}"))?;
        drop(cable);
        let log = Arc::new(Log::default());
        log.follow(&format!("board {number}"), firmware, &mut emulator);
        Ok(Nucleo { log, directory, emulator })
    }

    /// Cuts the power and restores it. Only the flash keeps its content.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn power_cycle(&mut self) -> Result<()> {
        self.send("PowerCycle")
    }

    /// Plugs the network cable in, or unplugs it.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_link(&mut self, is_up: bool) -> Result<()> {
        self.send(&format!("SetLink {is_up}"))
    }

    /// Presses or releases the blue button.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_button(&mut self, is_pressed: bool) -> Result<()> {
        self.send(&format!("SetButton {is_pressed}"))
    }

    /// The terminal device that is its serial port. It exists once the firmware runs.
    pub fn serial_path(&self) -> PathBuf {
        self.directory.path().join("serial")
    }

    fn send(&mut self, command: &str) -> Result<()> {
        let input = self.emulator.stdin.as_mut().ok_or("its input is a pipe")?;
        Ok(writeln!(input, "board {command}")?)
    }
}

impl Drop for Nucleo {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.emulator.kill();
        let _ = self.emulator.wait();
    }
}

/// The first word of a chip ID from which the firmware derives a MAC address that ends with `number`.
fn unique_id(number: u8) -> u32 {
    let last_byte = |id: u32| crc::checksum([id, 0, 0].map(u32::to_le_bytes).as_flattened()).to_le_bytes()[3];
    (0..u32::MAX).find(|id| last_byte(*id) == number).expect("one of some hundred IDs")
}
