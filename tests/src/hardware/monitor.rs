//! Runs the tool that reads the log of a real board.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
    sync::mpsc::{RecvTimeoutError, Sender, channel},
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::Result;

/// How often a tool that has ended is started again.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);

/// A running `espflash monitor` or `probe-rs attach`. Dropping it ends the tool.
pub struct Monitor {
    log: PathBuf,
    stop: Sender<()>,
    supervisor: Option<JoinHandle<()>>,
}

impl Monitor {
    /// Starts `command` with its output in the file `log`. With `restarts`, it is started again whenever it ends.
    pub fn start(mut command: Command, restarts: bool, log: PathBuf) -> Result<Self> {
        // espflash switches a terminal to raw mode and reads its keys: standard input if that is one, otherwise the user's.
        // So it gets an unused one. `setsid` would work too, but then Ctrl-C would leave the tool running.
        let terminal = File::options().read(true).write(true).open("/dev/ptmx");
        let terminal = terminal.map_err(|error| format!("cannot open /dev/ptmx: {error}"))?;
        let output = File::options().create(true).append(true).open(&log)?;
        command.stdin(terminal).stderr(output.try_clone()?).stdout(output);
        let mut tool = command.spawn().map_err(|error| format!("cannot start {:?}: {error}", command.get_program()))?;
        let (stop, stopped) = channel();
        let supervisor = thread::spawn(move || {
            while stopped.recv_timeout(RESTART_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if restarts && matches!(tool.try_wait(), Ok(Some(_))) {
                    tool = command.spawn().unwrap_or(tool);
                }
            }
            // It may have ended already.
            let _ = tool.kill();
            let _ = tool.wait();
        });
        Ok(Monitor { log, stop, supervisor: Some(supervisor) })
    }

    /// What the tool has printed in all its runs.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.supervisor.take().map(JoinHandle::join);
    }
}
