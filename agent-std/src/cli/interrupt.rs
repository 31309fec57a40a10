//! Lets a command finish or revert its change after Ctrl-C.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use agent_base::os::command_signals::Signals;

/// Notes Ctrl-C, so that the command can clean up before it ends.
pub(super) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// From now on, Ctrl-C no longer ends the process.
    ///
    /// # Errors
    /// The system's error.
    pub fn listen() -> Result<Self, String> {
        let failed = |error: std::io::Error| format!("Error listening for signals: {error}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let mut signals = runtime.block_on(async { Signals::listen() }).map_err(failed)?;
        let flag = Arc::new(AtomicBool::new(false));
        let noted = flag.clone();
        thread::spawn(move || {
            runtime.block_on(signals.stop());
            noted.store(true, Ordering::Relaxed);
            eprintln!("Cleaning up. Ctrl-C again ends this at once.");
            // The second one does not wait for a server or a tool that hangs.
            runtime.block_on(signals.ctrl_c());
            eprintln!("The cleanup is not finished, so changes may remain. Repeat the command to complete them.");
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
}
