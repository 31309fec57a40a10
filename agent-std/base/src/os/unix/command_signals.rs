//! Signals for commands that run a child process. Some of them end the command. Those that programs use as messages are
//! forwarded to the child.

use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::Child,
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    task::JoinSet,
};

/// Signals that end the command.
const STOPS: [Signal; 2] = [Signal::INT, Signal::TERM];

/// Signals that programs use as messages. The remaining signals are not received: they suspend a program, end it at
/// once, or concern its terminal.
const FOR_CHILD: [Signal; 5] = [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::ALARM];

/// Receives signals.
pub struct Signals {
    arrived: mpsc::UnboundedReceiver<Signal>,
    out: mpsc::UnboundedSender<Signal>,
    listening: JoinSet<()>,
}

impl Signals {
    /// Starts to receive the signals that end the command. From now on, they no longer end the process.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen() -> io::Result<Self> {
        let (out, arrived) = mpsc::unbounded_channel();
        let mut signals = Signals { arrived, out, listening: JoinSet::new() };
        signals.add(&STOPS)?;
        Ok(signals)
    }

    /// Starts to receive the signals that are only for a child. Call this just before a child starts. Until then,
    /// these signals must end the process. Otherwise, a waiting command would continue after its terminal was
    /// closed. Signals that this process ignores are still ignored, also by the child, because `nohup` relies on that.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen_for_child(&mut self) -> io::Result<()> {
        if self.listening.len() > STOPS.len() {
            return Ok(());
        }
        let wanted: Vec<Signal> = FOR_CHILD.into_iter().filter(|kind| !is_ignored(*kind)).collect();
        self.add(&wanted)
    }

    /// Like [`Signals::listen`], for a command that must also clean up if its terminal is closed, except under `nohup`.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen_with_hangup() -> io::Result<Self> {
        let mut signals = Signals::listen()?;
        if !is_ignored(Signal::HUP) {
            signals.add(&[Signal::HUP])?;
        }
        Ok(signals)
    }

    fn add(&mut self, kinds: &[Signal]) -> io::Result<()> {
        for &kind in kinds {
            let (mut stream, out) = (signal(SignalKind::from_raw(kind.as_raw()))?, self.out.clone());
            self.listening.spawn(async move { while stream.recv().await.is_some() && out.send(kind).is_ok() {} });
        }
        Ok(())
    }

    /// Waits for the next signal. No signal is lost if the future is dropped.
    pub async fn next(&mut self) -> Signal {
        match self.arrived.recv().await {
            Some(signal) => signal,
            // The sender lives as long as this value.
            None => std::future::pending().await,
        }
    }

    /// Waits for a signal that ends the command while no child is running. SIGHUP and SIGQUIT are among them, because
    /// they no longer end the process by themselves after [`Signals::listen_for_child`].
    pub async fn stop(&mut self) {
        loop {
            let signal = self.next().await;
            if stops(signal) || signal == Signal::HUP || signal == Signal::QUIT {
                return;
            }
        }
    }

    /// Waits for Ctrl-C, with which a user cuts the cleanup after [`Signals::stop`] short. A second SIGTERM does not mean
    /// that: `timeout` sends it to the command, and then to the command's process group.
    pub async fn ctrl_c(&mut self) {
        while self.next().await != Signal::INT {}
    }
}

/// Whether this process ignores a signal. If the system does not say so, the signal counts as not ignored.
fn is_ignored(kind: Signal) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    // The value is a hexadecimal number. Its lowest bit stands for signal 1.
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or_default();
    (ignored >> (kind.as_raw() - 1)) & 1 == 1
}

/// Whether a signal ends the command.
pub fn stops(signal: Signal) -> bool {
    STOPS.contains(&signal)
}

/// Forwards a signal to the child if it is still running.
pub fn forward(child: &Child, signal: Signal) {
    if let Some(id) = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) {
        // The child may have ended in the meantime.
        let _ = kill_process(id, signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn signals_for_a_child_are_received_once_there_is_one() {
        let mut signals = Signals::listen().unwrap();
        assert_eq!(signals.listening.len(), STOPS.len());
        signals.listen_for_child().unwrap();
        let count = signals.listening.len();
        signals.listen_for_child().unwrap();
        assert_eq!(signals.listening.len(), count);
        assert!(!is_ignored(Signal::USR2) && is_ignored(Signal::PIPE), "Rust's programs ignore SIGPIPE");
        kill_process(rustix::process::getpid(), Signal::USR2).unwrap();
        // Other tests may send other signals to this process.
        while signals.next().await != Signal::USR2 {}
    }
}
