//! Runs the commands with which the manual makes a cluster: `cluster create`, `acl enable` and `setup`.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use super::{Agent, Cluster};
use crate::{
    Result,
    cli::{Cli, output},
    skip,
};

/// The directory of `lictor setup`, below the home directory.
pub(super) const SETUP_DIRECTORY: &str = ".local/share/lictor";

impl Cluster {
    /// Runs `acl enable`, and returns its output.
    pub fn enable_acls(&mut self) -> Result<String> {
        let said = self.run("acl enable")?;
        self.read_token()?;
        Ok(said)
    }

    /// Adds a client to a secure cluster, with the rights of a gateway for devices.
    pub fn add_gateway(&mut self, settings: &Value) -> Result<&mut Agent> {
        let flag = format!("-gateway=client-{}", self.clients.len() + 1);
        self.join_client(self.kind, &[flag], settings)
    }

    /// Writes the files of all servers and clients, and of more clients on `new_hosts`.
    pub(super) fn run_cluster_create(&self, new_hosts: &[u8], flags: &[String]) -> Result<()> {
        // Each agent runs in its own folder.
        let mut create = self.command("cluster create -config-dir=. -data-dir=data");
        create.args((1..=self.plan.servers).map(|host| format!("-server={}", self.advertised(host))));
        let clients = self.clients.iter().map(|client| &client.host).chain(new_hosts);
        create.args(clients.map(|host| format!("-client={}", self.advertised(*host))));
        output(create.args(flags)).map(drop)
    }

    /// Runs `lictor setup`, and stops its server. That command needs the default ports, so it runs in a network namespace,
    /// where it sees no systemd either.
    pub(super) fn run_setup(&mut self) -> Result<()> {
        const NAMESPACES: [&str; 3] = ["--map-root-user", "--net", "--mount"];
        const SCRIPT: &str =
            r#"mount -t tmpfs none /run; ip link set lo up; trap '"$0" stop' EXIT; "$0" setup -bind="$1""#;
        if output(Command::new("unshare").args(NAMESPACES).arg("true")).is_err() {
            skip::test("`lictor setup` needs a network namespace, which this user cannot create");
        }
        let mut setup = self.in_home(Path::new("unshare")).command(&NAMESPACES);
        output(setup.args(["sh", "-ec", SCRIPT]).arg(&self.program).arg(self.advertised(1).to_string()))?;
        std::os::unix::fs::symlink(self.path(SETUP_DIRECTORY).join("cluster"), self.path("cluster"))?;
        self.read_token()
    }

    /// The settings with which commands find the server of `lictor setup` on free ports.
    pub(super) fn setup_listeners(&self) -> Value {
        let socket = self.path(SETUP_DIRECTORY).join("http.sock");
        json!({"addresses": {"http": format!("{} unix://{}", self.network.address(1), socket.display())}})
    }

    /// Runs `program` as the user who has run `lictor setup`.
    pub(super) fn in_home(&self, program: &Path) -> Cli {
        let home = self.directory.path();
        let cli = Cli::new(program, home).with_variable("HOME", home);
        cli.with_variable("XDG_DATA_HOME", "").with_variable("SUDO_USER", "")
    }

    fn read_token(&mut self) -> Result<()> {
        fs::read_to_string(self.path("cluster/management-token"))?.trim().clone_into(&mut self.token);
        for agent in self.servers.iter_mut().chain(&mut self.clients) {
            agent.token.clone_from(&self.token);
        }
        Ok(())
    }
}
