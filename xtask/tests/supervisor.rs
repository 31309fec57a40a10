//! Tests that nothing which a test program has started outlives it, or the run.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, getsid};

/// Starts a daemon as `lictor setup` does: in a session of its own, and with a parent that ends. It prints its ID.
const DAEMON: &str = "(setsid sh -c 'echo $$; exec sleep 600' &) | head -n 1";

/// Runs a shell below a supervisor, which starts a daemon and goes on with `then`. Also returns the daemon's directory
/// in /proc.
fn supervise(then: &str) -> (Child, PathBuf) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["supervise", "sh", "-c", &format!("{DAEMON}; {then}")]);
    let mut supervisor = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(supervisor.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let daemon: u32 = line.trim().parse().unwrap();
    (supervisor, format!("/proc/{daemon}").into())
}

#[test]
fn all_processes_end_when_the_run_does() {
    let (mut supervisor, daemon) = supervise("sleep 600");
    assert!(daemon.exists());
    // The system closes this pipe when Ctrl-C ends xtask.
    drop(supervisor.stdin.take());
    assert!(!supervisor.wait().unwrap().success());
    assert!(!daemon.exists());
}

#[test]
fn a_program_that_ends_leaves_nothing_behind_and_keeps_its_result() {
    for (end, code) in [("exit 0", 0), ("exit 101", 101), ("kill -KILL $$", 1)] {
        let (mut supervisor, daemon) = supervise(end);
        // `wait` would close the pipe.
        let _pipe = supervisor.stdin.take();
        assert_eq!(supervisor.wait().unwrap().code(), Some(code), "{end}");
        assert!(!daemon.exists(), "{end}");
    }
}

#[test]
fn a_signal_to_the_group_of_the_program_does_not_end_the_supervisor() {
    let (mut supervisor, daemon) = supervise("kill -KILL 0");
    let _pipe = supervisor.stdin.take();
    assert_eq!(supervisor.wait().unwrap().code(), Some(1));
    assert!(!daemon.exists());
}

#[test]
fn each_program_has_a_session_of_its_own() {
    let (mut supervisor, _) = supervise("sleep 600");
    let process = Pid::from_child(&supervisor);
    assert_eq!(getsid(Some(process)).unwrap(), process);
    drop(supervisor.stdin.take());
    supervisor.wait().unwrap();
}
