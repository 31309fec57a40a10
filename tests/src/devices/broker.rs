//! The MQTT broker mosquitto, with a user and a password.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Result, cli::output, cluster::SETTLE_TIMEOUT, process::Process, wait};

/// A running broker with its data.
#[derive(Debug)]
pub struct Broker {
    // Dropped before `folder`, which has its log.
    process: Process,
    address: SocketAddr,
    folder: TempDir,
}

impl Broker {
    /// The user's name.
    pub const USER: &str = "lictor";
    /// The user's password.
    pub const PASSWORD: &str = "xy@zz/y";

    /// Starts a broker at this address. `more` is added to its settings.
    ///
    /// # Errors
    /// When mosquitto is missing or does not start.
    pub fn start(address: SocketAddr, more: &str) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-test-").tempdir()?;
        let (place, port) = (folder.path().display(), address.port());
        let made = Command::new("mosquitto_passwd")
            .args(["-c", "-b", &format!("{place}/users"), Self::USER, Self::PASSWORD])
            .status()
            .map_err(|error| {
                format!("mosquitto is missing: run `cargo xtask test --rest`, which installs it: {error}")
            })?;
        wait::check(made.success(), || format!("mosquitto_passwd: {made}"))?;
        let settings = format!(
            "listener {port} {}\nuser root\nallow_anonymous false\npassword_file {place}/users\npersistence true\n\
             persistence_location {place}/\n{more}",
            address.ip()
        );
        fs::write(folder.path().join("settings"), settings)?;
        Ok(Broker { process: run(folder.path())?, address, folder })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The value of `lictor.devices.mqtt`.
    pub fn url(&self) -> String {
        format!("mqtt://{}:{}@{}", Self::USER, Self::PASSWORD, self.address)
    }

    /// Its folder, which has its settings.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// What it has logged.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// A client of mosquitto, such as `mosquitto_sub`, that logs in there.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let (host, port) = (self.address.ip().to_string(), self.address.port().to_string());
        command.args(["-h", &host, "-p", &port, "-u", Self::USER, "-P", Self::PASSWORD]);
        command
    }

    /// Writes a message that the broker keeps.
    pub fn write(&self, topic: &str, payload: impl ToString) -> Result<()> {
        let args = ["-r", "-t", topic, "-m", &payload.to_string()];
        wait::until("a message", SETTLE_TIMEOUT, || output(self.command("mosquitto_pub").args(args))).map(drop)
    }

    /// Sends a message that the broker does not keep.
    pub fn send(&self, topic: &str, payload: impl ToString) -> Result<()> {
        output(self.command("mosquitto_pub").args(["-t", topic, "-m", &payload.to_string()])).map(drop)
    }

    /// Ends it in order: it writes the last wills of all devices, and stores what it keeps.
    ///
    /// # Errors
    /// When it does not end.
    pub fn stop(&mut self) -> Result<()> {
        self.process.signal(Signal::TERM)?;
        self.process.wait(SETTLE_TIMEOUT).map(drop)
    }

    /// Ends it at once.
    ///
    /// # Errors
    /// The system's error.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill()
    }

    /// Starts it again with its data.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn restart(&mut self) -> Result<()> {
        self.process = run(self.folder.path())?;
        Ok(())
    }
}

fn run(folder: &Path) -> Result<Process> {
    let mut command = Command::new("mosquitto");
    // Debian has it where only root finds it.
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH")?)).arg("-c").arg(folder.join("settings"));
    Process::start("mosquitto", command, &folder.join("log"))
}
