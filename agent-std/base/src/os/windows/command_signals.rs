//! Windows sends no signals. What is typed at a terminal reaches a child process by itself.

use std::io;

use tokio::process::Child;

use super::{Signal, SignalKind, signal};

/// Ctrl+C, or the end of the session.
#[derive(Clone, Copy)]
pub struct Stop;

/// Waits for what ends a command.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Starts to wait. From now on, Ctrl+C no longer ends the process.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen() -> io::Result<Self> {
        Ok(Signals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// The same as [`Signals::listen`], because Windows has no SIGHUP.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen_with_hangup() -> io::Result<Self> {
        Signals::listen()
    }

    /// Has no effect, because there are no messages for a child.
    ///
    /// # Errors
    /// None.
    pub fn listen_for_child(&mut self) -> io::Result<()> {
        Ok(())
    }

    pub async fn next(&mut self) -> Stop {
        tokio::select! {
            _ = self.interrupt.recv() => Stop,
            _ = self.terminate.recv() => Stop,
        }
    }

    pub async fn stop(&mut self) {
        self.next().await;
    }

    pub async fn ctrl_c(&mut self) {
        self.interrupt.recv().await;
    }
}

pub fn stops(_: Stop) -> bool {
    true
}

/// Has no effect: the child has got it already.
pub fn forward(_child: &Child, _: Stop) {}
