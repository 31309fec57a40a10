//! The server that `setup` has made on this machine: its record, its places, and how commands reach it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
};

use agent_base::os;
use clap::ArgMatches;
use serde::{Deserialize, Serialize};

use super::home::Home;
use crate::cli::{
    client::Client,
    cluster::folder::{self, MANAGEMENT},
    context::Context,
    flags,
    input::credentials,
};

/// The node name, as `cluster create` calls a first server.
pub(in crate::cli) const NAME: &str = "server-1";
/// The config file that gives commands their way to the server. It is read first, so that the user's own settings count.
pub(in crate::cli) const SOCKET_FILE: &str = "00-setup.hcl";
/// The name of the policy of its backups, and of the service that took them in 0.3.0.
pub(in crate::cli) const BACKUP_POLICY: &str = agent_health::storage::BACKUP_POLICY;
/// The format of `setup.json`.
const FORMAT: u32 = 1;

/// What runs the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::cli) enum Runner {
    /// `lictor.service` of the package.
    Systemd,
    /// A process of the user in the background.
    User,
}

/// The content of `setup.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) struct Record {
    format: u32,
    pub runner: Runner,
    pub address: IpAddr,
    /// The SHA-256 of each file that was copied to the config directory.
    pub installed: BTreeMap<String, String>,
    /// Whether the server has not read all of them yet.
    #[serde(default)]
    pub needs_restart: bool,
    /// Whether its backups have its files, and report their results. Those that 0.3.0 has set up do neither.
    #[serde(default)]
    pub saves_files: bool,
    /// The former address, until the user has learned who still has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<IpAddr>,
    /// Whether that move is part of a restore. The former address may then belong to another machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved_by_restore: bool,
    /// The socket units that `stop` has disabled. The next start enables them again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_sockets: BTreeSet<String>,
}

/// The server of this user.
pub(in crate::cli) struct Server {
    pub home: Home,
    pub record: Record,
}

impl Server {
    /// Describes a server that has no files yet.
    pub fn new(home: Home, runner: Runner, address: IpAddr) -> Self {
        Server {
            home,
            record: Record {
                format: FORMAT,
                runner,
                address,
                installed: BTreeMap::new(),
                needs_restart: false,
                saves_files: false,
                moved_from: None,
                moved_by_restore: false,
                stopped_sockets: BTreeSet::new(),
            },
        }
    }

    /// Returns the server of `home`, or `None` if `setup` has not run there.
    ///
    /// # Errors
    /// Its record cannot be read. The text names the file.
    pub fn load(home: Home) -> Result<Option<Self>, String> {
        let path = home.record();
        if !path.exists() {
            return Ok(None);
        }
        let name = path.display().to_string();
        let record: Record =
            serde_json::from_str(&credentials(&path, &name)?).map_err(|error| format!("Error in {name}: {error}"))?;
        if record.format != FORMAT {
            return Err(format!("{name} was written by a later version of Lictor: use that version"));
        }
        Ok(Some(Server { home, record }))
    }

    /// Returns the server of this user, if there is one whose record can be read.
    pub fn of_user(context: &Context<'_>) -> Option<Self> {
        Home::find(context).and_then(Server::load).ok().flatten()
    }

    /// Returns the server of this user if it runs, and the command names no other agent.
    ///
    /// # Errors
    /// See [`Server::load`].
    pub fn in_use(context: &Context<'_>, matches: &ArgMatches) -> Result<Option<Self>, String> {
        match Home::find(context) {
            Ok(home) if !Server::is_bypassed(context, matches) => Ok(Server::load(home)?.filter(Server::answers)),
            _ => Ok(None),
        }
    }

    /// Whether the command names an agent.
    pub fn is_bypassed(context: &Context<'_>, matches: &ArgMatches) -> bool {
        flags::is_given(matches, "http-addr") || context.env("CONSUL_HTTP_ADDR").is_some()
    }

    /// Returns the address of the user's server if `cluster` is its directory. The management token in there must not
    /// go to a TCP port, which any user can open while the server is down.
    pub fn address_for(context: &Context<'_>, cluster: &Path) -> Option<String> {
        let server = Server::of_user(context)?;
        let is_own = cluster.canonicalize().ok()? == server.home.cluster().canonicalize().ok()?;
        is_own.then(|| server.http_address())
    }

    /// # Errors
    /// The text names the file.
    pub fn save(&self) -> Result<(), String> {
        let text = serde_json::to_string_pretty(&self.record).map_err(|error| error.to_string())?;
        let text = text + "\n";
        // A full disk must not keep `setup` from starting the server.
        if !std::fs::read_to_string(self.home.record()).is_ok_and(|stored| stored == text) {
            folder::write(&self.home.record(), &text)?;
        }
        // The user's other commands must be able to read it, also if this one is killed.
        self.hand_over()
    }

    /// Gives the user what root has written to the directory.
    ///
    /// # Errors
    /// The text names the directory.
    pub fn hand_over(&self) -> Result<(), String> {
        os::hand_over(&self.home.path).map_err(|error| format!("Error in {}: {error}", self.home.path.display()))
    }

    /// Its directory in that of the cluster, with the master copy of its config files.
    pub fn master_dir(&self) -> PathBuf {
        self.home.cluster().join(NAME)
    }

    pub fn config_dir(&self) -> PathBuf {
        self.place("/etc/lictor", "config")
    }

    pub fn data_dir(&self) -> PathBuf {
        self.place("/var/lib/lictor", "data")
    }

    pub fn backup_dir(&self) -> PathBuf {
        self.place("/var/lib/lictor-backup", "backups")
    }

    /// The Unix socket of its HTTP API, in a directory to which no other user can write.
    pub fn socket(&self) -> PathBuf {
        self.place("/run/lictor/http.sock", "http.sock")
    }

    /// The same as a value of `-http-addr`.
    pub fn http_address(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    pub fn management_token(&self) -> PathBuf {
        self.home.cluster().join(MANAGEMENT)
    }

    pub fn answers(&self) -> bool {
        os::is_listening(&self.socket())
    }

    /// Returns a client with the token in a file, whatever the environment says.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn connect(&self, context: &Context<'_>, token: &Path) -> Result<Client, String> {
        Client::at(&self.http_address(), token)
            .map_err(|why| format!("Error connecting to {} agent: {why}", context.product.name()))
    }

    /// Returns the words with which the user starts a command that changes the server.
    pub fn command(&self, context: &Context<'_>) -> String {
        format!("{}{}", self.sudo(context), context.product.command())
    }

    /// Returns `sudo` and a blank if the user needs that for this server.
    pub fn sudo(&self, context: &Context<'_>) -> &'static str {
        let is_root_login = os::is_root() && context.env("SUDO_USER").is_none();
        if self.record.runner == Runner::Systemd && !is_root_login { "sudo " } else { "" }
    }

    /// # Errors
    /// This process may not change the server's files. `words` are those of the command that tries it.
    pub fn check_rights(&self, context: &Context<'_>, words: &str) -> Result<(), String> {
        if self.record.runner == Runner::Systemd && !os::is_root() {
            let command = self.command(context);
            return Err(format!("The server is a system service, so this needs root: run `{command} {words}`"));
        }
        Ok(())
    }

    fn place(&self, of_service: &str, of_user: &str) -> PathBuf {
        match self.record.runner {
            Runner::Systemd => PathBuf::from(of_service),
            Runner::User => self.home.path.join(of_user),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let home = Home { path: folder.path().to_owned() };
        assert!(Server::load(home.clone()).unwrap().is_none());
        let fixture = include_str!("fixtures/setup-1.json");
        std::fs::write(home.record(), fixture).unwrap();
        let server = Server::load(home.clone()).unwrap().unwrap();
        assert_eq!(server.record.address, IpAddr::from([10, 0, 0, 1]));
        assert_eq!(server.config_dir(), Path::new("/etc/lictor"));
        assert!(server.record.installed["agent.hcl"].starts_with("ba7816bf"));

        std::fs::write(home.record(), fixture.replace("\"format\": 1", "\"format\": 2")).unwrap();
        assert!(Server::load(home).err().unwrap().contains("later version"));
    }
}
