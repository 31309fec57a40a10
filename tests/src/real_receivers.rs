//! The real Alertmanager and ntfy, on loopback.

use std::{fs, net::SocketAddr, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    Result,
    cluster::SETTLE_TIMEOUT,
    http::{Client, list},
    peers,
    ports::{self, Network},
    process::Process,
    skip, wait,
};

/// A receiver of alerts. It runs until it is dropped.
#[derive(Debug)]
pub struct RealReceiver {
    /// The settings `url` and `format` that send alerts to it.
    pub notify: Value,
    http: Client,
    // Dropped before `_folder`, which has its log.
    _process: Process,
    _folder: TempDir,
}

impl RealReceiver {
    /// Starts Debian's Alertmanager, which passes its notifications on to `webhook`.
    ///
    /// # Errors
    /// It is not installed, or does not start.
    pub fn alertmanager(webhook: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let route = json!({"receiver": "hook", "group_wait": "0s", "group_interval": "1s"});
        let config = json!({"route": route, "receivers": [{"name": "hook", "webhook_configs": [{"url": webhook}]}]});
        fs::write(folder.path().join("config.yml"), config.to_string())?;
        let (mut command, address) = (Command::new("prometheus-alertmanager"), free_address()?);
        command.current_dir(folder.path()).arg(format!("--web.listen-address={address}"));
        command.args(["--config.file=config.yml", "--storage.path=data", "--cluster.listen-address="]);
        let notify = json!({"url": format!("http://{address}/api/v2/alerts")});
        Self::start(command, folder, address, "/api/v2/status", notify)
    }

    /// Starts ntfy with its default limits, after it was installed from conda-forge if necessary.
    ///
    /// # Errors
    /// It does not start.
    pub fn ntfy() -> Result<Self> {
        let prefix = peers::root().join("target/tools/ntfy");
        let (program, mut install) = (prefix.join("bin/ntfy"), Command::new("micromamba"));
        install.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]).arg(&prefix).arg("ntfy");
        if !program.exists() && !install.status().is_ok_and(|status| status.success()) {
            skip::test("micromamba cannot install ntfy from conda-forge");
        }
        let (mut command, address) = (Command::new(program), free_address()?);
        command.args(["serve", &format!("--listen-http={address}")]);
        let notify = json!({"url": format!("http://{address}/site"), "format": "text"});
        Self::start(command, tempfile::tempdir()?, address, "/v1/health", notify)
    }

    fn start(command: Command, folder: TempDir, address: SocketAddr, path: &str, notify: Value) -> Result<Self> {
        let (process, http) =
            (Process::start("the receiver", command, &folder.path().join("log"))?, Client::new(address));
        wait::until("the receiver", SETTLE_TIMEOUT, || http.get(path))?;
        Ok(RealReceiver { notify, http, _process: process, _folder: folder })
    }

    /// Returns Alertmanager's open alerts with this name.
    ///
    /// # Errors
    /// It does not answer.
    pub fn alerts(&self, name: &str) -> Result<Vec<Value>> {
        let all = self.http.get("/api/v2/alerts")?;
        Ok(list(&all).iter().filter(|alert| alert["labels"]["alertname"] == name).cloned().collect())
    }

    /// Returns ntfy's messages, the oldest first. Each call counts against its rate limit of one request in 5 s.
    ///
    /// # Errors
    /// It does not answer.
    pub fn messages(&self) -> Result<Vec<Value>> {
        let all = String::from_utf8(self.http.get_bytes("/site/json?poll=1")?)?;
        Ok(all.lines().map(serde_json::from_str).collect::<std::result::Result<_, _>>()?)
    }
}

fn free_address() -> Result<SocketAddr> {
    Ok(SocketAddr::new(Network::free()?.address(1), ports::spare()?))
}
