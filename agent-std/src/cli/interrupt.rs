//! Lets a command finish or revert its change after Ctrl-C, SIGTERM or SIGHUP.

use std::{
    io::{self, Write as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use agent_base::os::command_signals::Signals;

/// Time between two looks at whether Ctrl-C has come.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Notes Ctrl-C, so that the command can clean up before it ends.
pub(super) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// From now on, Ctrl-C no longer ends the process.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen() -> Result<Self, String> {
        let failed = |error: io::Error| format!("Error listening for signals: {error}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let mut signals = runtime.block_on(async { Signals::listen_with_hangup() }).map_err(failed)?;
        let flag = Arc::new(AtomicBool::new(false));
        let noted = flag.clone();
        thread::spawn(move || {
            runtime.block_on(signals.stop());
            noted.store(true, Ordering::Relaxed);
            tell("Cleaning up. Ctrl-C again ends this at once.");
            // The second one does not wait for a server or a tool that hangs.
            runtime.block_on(signals.ctrl_c());
            tell("The cleanup is not finished, so changes may remain. Repeat the command to complete them.");
            std::process::exit(1);
        });
        Ok(Interrupt(flag))
    }

    pub fn has_come(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// # Errors
    /// It has come.
    pub fn check(&self) -> Result<(), String> {
        if self.has_come() { Err("Interrupted.".to_owned()) } else { Ok(()) }
    }

    /// Runs `work`, which must need no cleanup, and stops waiting for it at Ctrl-C.
    ///
    /// # Errors
    /// That of `work`, or Ctrl-C has come.
    pub fn wait_for<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        self.check()?;
        let worker = thread::spawn(work);
        while !worker.is_finished() {
            thread::sleep(POLL_INTERVAL);
            self.check()?;
        }
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Writes a line to standard error. `eprintln!` would panic if the terminal is closed.
fn tell(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
