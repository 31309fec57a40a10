//! The cluster that the manual recommends, on loopback addresses: made by the real `cluster create` and `acl enable`,
//! with TLS, encrypted gossip and ACLs. Boards join it with `device provision -cluster`.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    Result,
    cluster::{LEAVE_TIMEOUT, START_TIMEOUT, Status},
    http::{Client, list, text},
    ports::Network,
    process::Process,
    qemu::{self, Board, Forward, Model},
    skip,
    subject::Program,
    wait,
};

/// The config file with what only tests need, such as free ports. It is read after those of `cluster create`.
const TEST_CONFIG: &str = "zz-test.json";

/// Running servers, and the directory in which their owner works. It contains the folder `cluster`.
#[derive(Debug)]
pub struct SecureCluster {
    /// The servers are its hosts from 1 on. Boards use the hosts after them.
    pub network: Network,
    /// The servers. They end before `folder` is deleted.
    pub servers: Vec<Server>,
    /// The clients, whose hosts follow those of the servers.
    pub clients: Vec<Server>,
    /// The secret of the management token. It is empty before [`SecureCluster::enable_acls`].
    pub token: String,
    /// The absolute path of the program that runs commands and new clients.
    pub program: PathBuf,
    /// Whether `lictor setup` has made it, with `folder` as the home directory.
    is_from_setup: bool,
    folder: TempDir,
}

/// A server or client that runs in its folder of `cluster create`.
#[derive(Debug)]
pub struct Server {
    /// Its node name, such as `server-1`.
    pub name: String,
    /// Its HTTP API. Requests have no token unless they bring one.
    pub http: Client,
    /// Its DNS port.
    pub dns: SocketAddr,
    /// Its process.
    pub process: Process,
    /// The absolute path of the program that [`Server::start`] runs.
    pub program: PathBuf,
    folder: PathBuf,
}

impl SecureCluster {
    /// Creates and starts a cluster with this many servers, and enables its ACLs.
    ///
    /// # Errors
    /// A command fails, or the servers elect no leader within [`START_TIMEOUT`].
    pub fn start(servers: u8) -> Result<Self> {
        SecureCluster::start_program(&Program::Lictor.program()?, servers)
    }

    /// Like [`SecureCluster::start`], with another `lictor` for servers and commands, such as an earlier release.
    ///
    /// # Errors
    /// The same.
    pub fn start_program(program: &Path, servers: u8) -> Result<Self> {
        let mut cluster = SecureCluster::create_at(program, None, servers, &[], &json!({}))?;
        cluster.enable_acls()?;
        Ok(cluster)
    }

    /// Like [`SecureCluster::start`], with one server that real boards reach at `address`. Its HTTP and DNS stay on loopback.
    ///
    /// # Errors
    /// The same.
    pub fn start_at(address: Ipv4Addr) -> Result<Self> {
        let mut cluster = SecureCluster::create_at(&Program::Lictor.program()?, Some(address), 1, &[], &json!({}))?;
        cluster.enable_acls()?;
        Ok(cluster)
    }

    /// Runs `cluster create` with more `flags`, and starts the servers with more `settings`. Their tokens are not valid yet.
    ///
    /// # Errors
    /// The command fails, or a server cannot be started.
    pub fn create(servers: u8, flags: &[&str], settings: &Value) -> Result<Self> {
        SecureCluster::create_at(&Program::Lictor.program()?, None, servers, flags, settings)
    }

    /// Starts the server of `lictor setup` with more `settings`. Commands find it and its token by themselves, as in the guides.
    ///
    /// That command needs the default ports, so it runs in a network namespace, where it sees no systemd either. Its server
    /// then continues on free ports.
    ///
    /// # Errors
    /// The command fails, or the server does not lead within [`START_TIMEOUT`].
    pub fn set_up(settings: &Value) -> Result<Self> {
        const NAMESPACES: [&str; 3] = ["--map-root-user", "--net", "--mount"];
        const SCRIPT: &str =
            r#"mount -t tmpfs none /run; ip link set lo up; trap '"$0" stop' EXIT; "$0" setup -bind="$1""#;
        if output(Command::new("unshare").args(NAMESPACES).arg("true")).is_err() {
            skip::test("`lictor setup` needs a network namespace, which this user cannot create");
        }
        let mut cluster = SecureCluster::without_agents(&Program::Lictor.program()?, 1)?;
        cluster.is_from_setup = true;
        let address = cluster.network.address(1).to_string();
        let mut setup = cluster.command_of(Path::new("unshare"));
        output(setup.args(NAMESPACES).args(["sh", "-ec", SCRIPT]).arg(&cluster.program).arg(&address))?;

        let own = cluster.path(".local/share/lictor");
        std::os::unix::fs::symlink(own.join("cluster"), cluster.path("cluster"))?;
        fs::read_to_string(cluster.path("cluster/management-token"))?.trim().clone_into(&mut cluster.token);
        let mut settings = settings.clone();
        settings["addresses"] = json!({"http": format!("{address} unix://{}", own.join("http.sock").display())});
        cluster.servers.push(cluster.start_agent("server-1".to_owned(), 1, &settings)?);
        cluster.ready()?;
        Ok(cluster)
    }

    fn without_agents(program: &Path, servers: u8) -> Result<Self> {
        Ok(SecureCluster {
            network: Network::free(servers)?,
            servers: Vec::new(),
            clients: Vec::new(),
            token: String::new(),
            program: std::path::absolute(program)?,
            is_from_setup: false,
            folder: tempfile::Builder::new().prefix("lictor-test-").tempdir()?,
        })
    }

    fn create_at(
        program: &Path,
        address: Option<Ipv4Addr>,
        servers: u8,
        flags: &[&str],
        settings: &Value,
    ) -> Result<Self> {
        let mut cluster = SecureCluster::without_agents(program, servers)?;
        let network = cluster.network;
        let addresses: Vec<String> = (1..=servers)
            .map(|host| format!("-server={}", address.map_or(network.address(host), Into::into)))
            .collect();
        // Each server runs in its own folder.
        let mut args = vec!["cluster", "create", "-config-dir=.", "-data-dir=data"];
        args.extend(addresses.iter().map(String::as_str).chain(flags.iter().copied()));
        cluster.run(&args)?;
        for host in 1..=servers {
            cluster.servers.push(cluster.start_agent(format!("server-{host}"), host, settings)?);
        }
        Ok(cluster)
    }

    /// Adds clients as the manual says, with more `flags` for `cluster create`. Starts them with more `settings`, and waits
    /// until they have joined.
    ///
    /// # Errors
    /// A command fails, or a client does not join within [`START_TIMEOUT`].
    pub fn add_clients(&mut self, count: u8, flags: &[&str], settings: &Value) -> Result<()> {
        let servers = u8::try_from(self.servers.len())?;
        let flag =
            |host| format!("-{}={}", if host <= servers { "server" } else { "client" }, self.network.address(host));
        let mut create = self.command(&["cluster", "create", "-config-dir=.", "-data-dir=data"])?;
        output(create.args((1..=servers + count).map(flag)).args(flags))?;
        self.run(&["acl", "enable"])?;
        for number in 1..=count {
            let name = format!("client-{number}");
            self.clients.push(self.start_agent(name.clone(), servers + number, settings)?);
            wait::until(&format!("{name} to join"), START_TIMEOUT, || {
                self.sees(&name, Status::Alive)?;
                self.shows_check(&name, "serfHealth", "passing")
            })?;
        }
        Ok(())
    }

    fn start_agent(&self, name: String, host: u8, settings: &Value) -> Result<Server> {
        let (folder, address, ports) =
            (self.path("cluster").join(&name), self.network.address(host), self.network.ports);
        let own = json!({
            "client_addr": address,
            "ports": {
                "http": ports.http, "dns": ports.dns, "server": ports.server,
                "serf_lan": ports.serf_lan, "serf_wan": ports.serf_wan,
            },
        });
        fs::write(folder.join(TEST_CONFIG), own.to_string())?;
        set(&folder, settings)?;
        let (http, dns) = (Client::new((address, ports.http).into()), (address, ports.dns).into());
        Ok(Server {
            process: spawn(&self.program, &name, &folder)?,
            program: self.program.clone(),
            name,
            http,
            dns,
            folder,
        })
    }

    /// Waits for a leader, and runs `acl enable`. Returns its output.
    ///
    /// # Errors
    /// There is no leader within [`START_TIMEOUT`], or the command fails.
    pub fn enable_acls(&mut self) -> Result<String> {
        self.ready()?;
        let said = self.run(&["acl", "enable"])?;
        fs::read_to_string(self.path("cluster/management-token"))?.trim().clone_into(&mut self.token);
        Ok(said)
    }

    /// Waits until all servers know a leader.
    ///
    /// # Errors
    /// A server has ended, or knows none within [`START_TIMEOUT`].
    pub fn ready(&mut self) -> Result<()> {
        self.servers.iter_mut().try_for_each(|Server { name, http, process, .. }| {
            wait::until(&format!("{name} to know a leader"), START_TIMEOUT, || {
                process.check_running()?;
                let leader = http.get("/v1/status/leader")?;
                wait::check(leader.as_str().is_some_and(|leader| !leader.is_empty()), || format!("leader {leader}"))
            })
        })
    }

    /// Stops all servers, starts them again with their data, and waits for a leader.
    ///
    /// # Errors
    /// See [`Server::stop`] and [`SecureCluster::ready`].
    pub fn restart(&mut self) -> Result<()> {
        self.servers.iter_mut().try_for_each(Server::stop)?;
        self.servers.iter_mut().try_for_each(Server::start)?;
        self.ready()
    }

    /// The path of a file in the directory in which commands run.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A command of our program that runs beside the folder `cluster`, and talks to the first server. It has no token, except after
    /// [`SecureCluster::set_up`].
    ///
    /// # Errors
    /// The program does not exist.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        wait::check(self.program.exists(), || format!("{} does not exist", self.program.display()))?;
        let mut command = self.command_of(&self.program);
        command.args(args);
        Ok(command)
    }

    fn command_of(&self, program: &Path) -> Command {
        let mut command = command_in(self.folder.path(), program);
        if self.is_from_setup {
            command.env("HOME", self.folder.path()).env_remove("XDG_DATA_HOME").env_remove("SUDO_USER");
        } else {
            command.env("CONSUL_HTTP_ADDR", format!("{}:{}", self.network.address(1), self.network.ports.http));
        }
        command
    }

    /// Runs [`SecureCluster::command`], and returns its output followed by its warnings.
    ///
    /// # Errors
    /// The command fails. The message is its error output.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        output(&mut self.command(args)?)
    }

    /// Like [`SecureCluster::run`], with the management token in the environment.
    ///
    /// # Errors
    /// The command fails. The message is its error output.
    pub fn manage(&self, args: &[&str]) -> Result<String> {
        output(self.command(args)?.env("CONSUL_HTTP_TOKEN", &self.token))
    }

    /// Sends a request with the management token to the first server. Returns the answer, or null if it is empty.
    ///
    /// # Errors
    /// There is no answer, its status is not 200, or it is not JSON.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        self.servers.first().ok_or("no server")?.request(method, path, &self.token, body)
    }

    /// `GET path` with the management token.
    ///
    /// # Errors
    /// See [`SecureCluster::request`].
    pub fn get(&self, path: &str) -> Result<Value> {
        self.request("GET", path, "")
    }

    /// Runs `device provision -cluster` with more `flags` for the board `name`. Returns the image, which is also in the
    /// file `NAME.img`.
    ///
    /// # Errors
    /// The command fails.
    pub fn provision(&self, name: &str, flags: &[&str]) -> Result<Vec<u8>> {
        let file = format!("{name}.img");
        self.run(&[&["device", "provision", "-cluster=cluster", &format!("-out={file}")], flags, &[name]].concat())?;
        Ok(fs::read(self.path(&file))?)
    }

    /// Provisions a board, and starts it in QEMU as host `host` of the network.
    ///
    /// # Errors
    /// See [`SecureCluster::provision`].
    ///
    /// # Panics
    /// The firmware cannot be built, or QEMU does not start.
    pub fn start_board(&self, model: &'static Model, name: &str, host: u8) -> Result<Board> {
        let forward = Forward::new(&self.network, host);
        let image = self.provision(name, &[&format!("-advertise={}:{}", forward.address, forward.gossip)])?;
        Ok(Board::start_with_page(model, host, qemu::Network::Forward(forward), &image))
    }

    /// Checks that the first server sees the member `name` in `status`.
    ///
    /// # Errors
    /// It does not.
    pub fn sees(&self, name: &str, status: Status) -> Result<()> {
        self.finds("/v1/agent/members", |member| text(member, "Name") == name && member["Status"] == status as u64)
    }

    /// Checks that the catalog has `service` on `node`.
    ///
    /// # Errors
    /// It does not.
    pub fn shows_service(&self, node: &str, service: &str) -> Result<()> {
        self.finds(&format!("/v1/catalog/service/{service}"), |row| text(row, "Node") == node)
    }

    /// Checks that `check` of `node` is in `status` in the catalog.
    ///
    /// # Errors
    /// It is not.
    pub fn shows_check(&self, node: &str, check: &str, status: &str) -> Result<()> {
        let is_it = |row: &Value| text(row, "CheckID") == check && text(row, "Status") == status;
        self.finds(&format!("/v1/health/node/{node}"), is_it)
    }

    fn finds(&self, path: &str, is_it: impl Fn(&Value) -> bool) -> Result<()> {
        let rows = self.get(path)?;
        wait::check(list(&rows).iter().any(is_it), || format!("{path} has {rows}"))
    }
}

impl Server {
    /// The path of a file in its config directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Sends a request with a token.
    ///
    /// # Errors
    /// See [`SecureCluster::request`].
    pub fn request(&self, method: &str, path: &str, token: &str, body: &str) -> Result<Value> {
        let mut answer = self.http.send(method, path, token, body)?;
        let body = answer.body_mut().read_to_string()?;
        wait::check(answer.status() == 200, || format!("{method} {path}: status {}: {body}", answer.status()))?;
        Ok(if body.is_empty() { Value::Null } else { serde_json::from_str(&body)? })
    }

    /// Sends SIGTERM, and waits for its end.
    ///
    /// # Errors
    /// It does not end within [`LEAVE_TIMEOUT`].
    pub fn stop(&mut self) -> Result<()> {
        self.process.signal(Signal::TERM)?;
        self.process.wait(LEAVE_TIMEOUT).map(drop)
    }

    /// Starts it again with its data, after it has ended. [`SecureCluster::ready`] waits for it.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(&mut self) -> Result<()> {
        self.process = spawn(&self.program, &self.name, &self.folder)?;
        Ok(())
    }

    /// Replaces or adds top-level settings for its next start. They take precedence over those of `cluster create`.
    ///
    /// # Errors
    /// The system's error.
    pub fn set(&self, settings: &Value) -> Result<()> {
        set(&self.folder, settings)
    }
}

fn set(folder: &Path, settings: &Value) -> Result<()> {
    let path = folder.join(TEST_CONFIG);
    let mut config: Value = serde_json::from_slice(&fs::read(&path)?)?;
    for (key, value) in settings.as_object().into_iter().flatten() {
        config[key] = value.clone();
    }
    Ok(fs::write(path, config.to_string())?)
}

fn spawn(program: &Path, name: &str, folder: &Path) -> Result<Process> {
    let mut command = command_in(folder, program);
    command.args(["agent", "-config-dir=."]);
    Process::start(name, command, &folder.join("log"))
}

/// Our program in `folder`. Settings in the user's environment must not change a test.
fn command_in(folder: &Path, program: &Path) -> Command {
    let mut command = Command::new(program);
    for (key, _) in std::env::vars_os().filter(|(key, _)| key.to_string_lossy().starts_with("CONSUL_")) {
        command.env_remove(key);
    }
    command.current_dir(folder);
    command
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    wait::check(output.status.success(), || errors.to_string())?;
    Ok(String::from_utf8(output.stdout)? + &errors)
}
