//! Programs that keep running after the command that has started them: a server without systemd, and emulated boards.
//!
//! The file `NAME.pid` has the process ID, and is the program's standard input. That keeps it locked for exactly as long as
//! the program runs, so an ID that another process has got after a reboot is never taken for ours.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use agent_base::{
    os,
    text::{io_error_text, one_line},
};

/// A server first hands its last requests over, which takes a few seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two looks at a program that should end.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many lines of a log an error shows.
const LAST_LINES: usize = 5;

/// A program, which may or may not be running.
pub(super) struct Background {
    folder: PathBuf,
    name: &'static str,
}

impl Background {
    /// The program whose files in `folder` have this name.
    pub fn new(folder: &Path, name: &'static str) -> Self {
        Background { folder: folder.to_owned(), name }
    }

    /// The file with its output. That of the run before ends with `.old`.
    pub fn log(&self) -> PathBuf {
        self.file("log")
    }

    pub fn is_running(&self) -> bool {
        File::open(self.file("pid")).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Starts the program in the folder.
    ///
    /// # Errors
    /// It runs already, cannot be started, or a file cannot be written.
    pub fn start(&self, mut command: Command) -> Result<(), String> {
        let program = command.get_program().to_string_lossy().into_owned();
        self.spawn(&mut command).map_err(|error| format!("Error starting {program}: {}", io_error_text(&error)))
    }

    /// Ends the program, and waits for that. Returns whether it was running.
    ///
    /// # Errors
    /// It still runs.
    pub fn stop(&self) -> Result<bool, String> {
        if !self.is_running() {
            return Ok(false);
        }
        let path = self.file("pid");
        let id = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        let id = id.ok_or_else(|| format!("Error stopping the {}: {} has no process ID", self.name, path.display()))?;
        os::terminate(id).map_err(|error| format!("Error stopping process {id}: {}", io_error_text(&error)))?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.is_running() {
            if Instant::now() >= deadline {
                return Err(format!("Process {id} has not ended within {} s", STOP_TIMEOUT.as_secs()));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(true)
    }

    /// Returns the end of the log, indented.
    pub fn last_lines(&self) -> String {
        let bytes = fs::read(self.log()).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<String> = text.lines().map(|line| format!("    {}", one_line(line))).collect();
        lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
    }

    fn spawn(&self, command: &mut Command) -> io::Result<()> {
        os::detach(command, &self.folder)?;
        let mut id = os::open_private(OpenOptions::new().read(true).write(true).create(true), &self.file("pid"))?;
        id.try_lock().map_err(|_| io::Error::other("it is already running"))?;
        id.set_len(0)?;
        // There is none before the first start.
        let _ = fs::rename(self.log(), self.file("log.old"));
        let log = os::open_private(OpenOptions::new().append(true).create(true), &self.log())?;
        os::hand_over(&self.folder)?;
        let child = command.stdin(id.try_clone()?).stdout(log.try_clone()?).stderr(log).spawn()?;
        writeln!(id, "{}", child.id())
    }

    fn file(&self, ending: &str) -> PathBuf {
        self.folder.join(format!("{}.{ending}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleep() -> Command {
        let mut command = Command::new("sleep");
        command.arg("60");
        command
    }

    #[test]
    fn a_program_runs_once_until_it_is_stopped() {
        let folder = tempfile::tempdir().unwrap();
        let program = Background::new(folder.path(), "sleeper");
        assert_eq!(program.stop(), Ok(false));
        program.start(sleep()).unwrap();
        assert!(program.is_running());
        assert!(program.start(sleep()).unwrap_err().ends_with("it is already running"));
        assert_eq!(program.stop(), Ok(true));
        assert!(!program.is_running());
    }

    #[test]
    fn an_id_from_before_a_reboot_stops_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let mut other = sleep().spawn().unwrap();
        fs::write(folder.path().join("sleeper.pid"), other.id().to_string()).unwrap();
        assert_eq!(Background::new(folder.path(), "sleeper").stop(), Ok(false));
        assert!(other.try_wait().unwrap().is_none());
        other.kill().unwrap();
        other.wait().unwrap();
    }
}
