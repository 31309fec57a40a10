//! Runs a test program, and ends everything that it has started: when it ends, when it hangs, and when xtask ends.
//!
//! A process group is not enough, because `lictor setup` and emulated boards leave theirs. So each program runs below a
//! second copy of xtask, which inherits all orphans. Its standard input is a pipe from xtask. The system closes that
//! pipe however xtask ends, also by Ctrl-C or SIGKILL, so no signal has to be handled.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitOptions, getpid, kill_process, setsid, wait},
};

use crate::shell::{self, Result};

/// The task of the second copy. Its arguments are the program and that program's arguments.
pub const TASK: &str = "supervise";

/// Time between two looks at a process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long killed processes may take to end. One that waits for a disk or a device can take for ever.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// A program below its supervisor.
pub struct Supervised(Child);

impl Supervised {
    /// Starts `command` below the program `xtask`. Both write their output to `log`.
    ///
    /// # Errors
    /// The system's error.
    pub fn start(xtask: &Path, command: &Command, log: fs::File) -> io::Result<Supervised> {
        let mut supervisor = Command::new(xtask);
        supervisor.arg(TASK);
        let mut supervisor = shell::below(supervisor, command);
        supervisor.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).spawn().map(Supervised)
    }

    /// Waits for the end of the program. After `limit`, ends it and returns `None`.
    ///
    /// # Errors
    /// The system's error.
    pub fn wait(mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        let end = Instant::now() + limit;
        while Instant::now() < end {
            if let Some(status) = self.0.try_wait()? {
                return Ok(Some(status));
            }
            thread::sleep(POLL_INTERVAL);
        }
        drop(self.0.stdin.take());
        self.0.wait().map(|_| None)
    }
}

/// Runs [`TASK`], and exits with the program's exit code.
///
/// # Errors
/// When the program cannot be started, is ended by a signal or by this task, or leaves a process that cannot be ended.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let words: Vec<OsString> = args.raw_args()?.collect();
    let (program, arguments) = words.split_first().ok_or("the program is missing")?;
    // Ctrl-C must not reach this task, which has to outlive xtask. Linux also shares the processors equally between
    // sessions (autogroup), so the many threads or daemons of one program do not starve the cluster of another.
    setsid().map_err(|error| format!("cannot start a session: {error}"))?;
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid())).map_err(|error| format!("cannot inherit orphans: {error}"))?;
    // If a test has paused a process when xtask ends, the system may send SIGHUP to that process's whole group. So the
    // program is not in the group of this task either.
    let child = Command::new(program).args(arguments).stdin(Stdio::null()).process_group(0).spawn();
    let child = Pid::from_child(&child.map_err(|error| format!("cannot start {}: {error}", program.display()))?);
    let pipe = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let status = loop {
        // This also reaps orphans, whose end some tests wait for.
        match wait(WaitOptions::NOHANG) {
            Ok(Some((ended, status))) if ended == child => break Some(status),
            Ok(Some(_)) => {}
            _ if pipe.is_finished() => break None,
            _ => thread::sleep(POLL_INTERVAL),
        }
    };
    if status.is_none() {
        // Without /proc, this is the only process that is known.
        let _ = kill_process(child, Signal::KILL);
    }
    kill_descendants()?;
    let status = status.ok_or("the program was ended")?;
    match status.terminating_signal() {
        Some(signal) => Err(format!("the program was ended by signal {signal}").into()),
        None => std::process::exit(status.exit_status().unwrap_or(1)),
    }
}

/// Kills the children of this process until it has none. It inherits the children of each that it kills.
fn kill_descendants() -> Result<()> {
    let end = Instant::now() + KILL_TIMEOUT;
    loop {
        // Until a child is reaped, no other process can get its ID.
        let children = children();
        for &child in &children {
            let _ = kill_process(child, Signal::KILL);
        }
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        if wait(WaitOptions::NOHANG).is_err_and(|error| error == Errno::CHILD) {
            return Ok(());
        }
        if Instant::now() >= end {
            return Err(format!("these processes cannot be ended: {children:?}").into());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The children of this process.
fn children() -> Vec<Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    processes.filter(|&process| parent_of(process) == Some(getpid())).collect()
}

fn parent_of(process: Pid) -> Option<Pid> {
    let stat = fs::read(format!("/proc/{}/stat", process.as_raw_nonzero())).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The line is `ID (NAME) STATE PARENT …`, and the name may have spaces and brackets.
    let (_, fields) = stat.rsplit_once(')')?;
    Pid::from_raw(fields.split_whitespace().nth(1)?.parse().ok()?)
}
