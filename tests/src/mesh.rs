//! Services of the mesh that send back what they get, and their proxies.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    Result,
    clock::Clock,
    cluster::{Agent, Builder, Cluster, SETTLE_TIMEOUT},
    http::list,
    process::Process,
    subject::Program,
    wait,
};

/// A proxy gives up on a call after 10 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Who is the proxy of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    /// `connect proxy` of this program.
    Command(Program),
    /// The agent, which needs `lictor.proxies`.
    Agent,
}

/// A service that is to be started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plan<'a> {
    /// Its name and ID.
    pub name: &'a str,
    /// The services that it calls. A name that ends with `.query` is a prepared query.
    pub upstreams: &'a [&'a str],
    /// The token of its registration and its proxy.
    pub token: &'a str,
    /// Its tags.
    pub tags: &'a [&'a str],
    /// Where it listens, if it is not to be an [`Echo`].
    pub address: Option<SocketAddr>,
    /// The wall clock of its proxy.
    pub clock: Option<&'a Clock>,
}

/// A registered service with a sidecar.
#[derive(Debug)]
pub struct Service {
    /// Its name and ID.
    pub name: String,
    /// The body of its registration.
    pub registration: Value,
    /// Where its sidecar listens for callers.
    pub public: SocketAddr,
    /// Its proxy, unless the agent is that.
    pub command: Option<ProxyCommand>,
    upstreams: Vec<(String, SocketAddr)>,
    _echo: Echo,
}

impl Service {
    /// Registers a service with `agent`, and starts its proxy.
    ///
    /// # Errors
    ///
    /// When the agent refuses it, or the proxy cannot be started.
    pub fn start(agent: &Agent, proxy: Proxy, plan: Plan<'_>) -> Result<Self> {
        let ip = agent.gossip().ip();
        let echo = Echo::start(ip)?;
        let local = plan.address.unwrap_or(echo.address);
        let mut ports = free_addresses(ip, plan.upstreams.len() + 1)?;
        let public = ports.remove(0);
        let upstreams: Vec<_> = plan.upstreams.iter().map(|name| (*name).to_owned()).zip(ports).collect();
        let upstream = |(name, address): &(String, SocketAddr)| {
            let (kind, name) =
                name.strip_suffix(".query").map_or(("service", &**name), |name| ("prepared_query", name));
            json!({
                "DestinationType": kind, "DestinationName": name,
                "LocalBindAddress": ip, "LocalBindPort": address.port(),
            })
        };
        // Without an address, Consul's proxy would listen on all, and Consul's agent checks 127.0.0.1.
        let has_address = proxy == Proxy::Command(Program::Consul);
        let checked = if agent.kind() == Program::Consul && !has_address { Ipv4Addr::LOCALHOST.into() } else { ip };
        let registration = json!({
            "Name": plan.name, "Port": local.port(), "Tags": plan.tags,
            "Address": if has_address { ip.to_string() } else { String::new() },
            "Connect": {"SidecarService": {
                "Port": public.port(),
                // The usual check would take up to ten seconds.
                "Check": {"TCP": SocketAddr::new(checked, public.port()), "Interval": "1s", "Timeout": "20s"},
                "Proxy": {
                    "LocalServiceAddress": local.ip(), "Config": {"local_connect_timeout_ms": 20_000},
                    "Upstreams": upstreams.iter().map(upstream).collect::<Value>(),
                },
            }},
        });
        ask(agent, "PUT", "/v1/agent/service/register", plan.token, &registration)?;
        let command = match proxy {
            Proxy::Command(program) => {
                let flags = [format!("-sidecar-for={}", plan.name), format!("-token={}", plan.token)];
                Some(ProxyCommand::start(program, agent, &flags, plan.clock)?)
            }
            Proxy::Agent => None,
        };
        Ok(Service { name: plan.name.to_owned(), registration, public, command, upstreams, _echo: echo })
    }

    /// The local address of one of its upstreams.
    ///
    /// # Errors
    ///
    /// When it has none of this name.
    pub fn upstream(&self, name: &str) -> Result<SocketAddr> {
        let found = self.upstreams.iter().find(|(known, _)| known == name);
        Ok(found.ok_or_else(|| format!("{} has no upstream {name}", self.name))?.1)
    }

    /// Calls an upstream once, and returns the open connection.
    ///
    /// # Errors
    ///
    /// When no echo comes back.
    pub fn call(&self, name: &str) -> Result<TcpStream> {
        call(self.upstream(name)?).map_err(|error| format!("{} calls {name}: {error}", self.name).into())
    }

    /// Calls an upstream until that works.
    ///
    /// # Errors
    ///
    /// When it does not within [`SETTLE_TIMEOUT`].
    pub fn reaches(&self, name: &str) -> Result<TcpStream> {
        wait::until("a call", SETTLE_TIMEOUT, || self.call(name))
    }
}

/// A running `connect proxy`.
#[derive(Debug)]
pub struct ProxyCommand {
    /// Dropped before `_folder`, which has its log.
    pub process: Process,
    _folder: TempDir,
}

impl ProxyCommand {
    /// Starts a proxy beside `agent`.
    ///
    /// # Errors
    ///
    /// When the program cannot be started.
    pub fn start(program: Program, agent: &Agent, flags: &[String], clock: Option<&Clock>) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-test-").tempdir()?;
        let mut command = Command::new(program.program()?);
        command.args(["connect", "proxy", &format!("-http-addr={}", agent.http.address())]).args(flags).env_clear();
        if let Some(clock) = clock {
            clock.apply(&mut command);
        }
        let name = format!("{program:?}'s proxy {}", flags.first().map_or("", String::as_str));
        Ok(ProxyCommand { process: Process::start(&name, command, &folder.path().join("log"))?, _folder: folder })
    }
}

/// A server that sends back what it gets, until it is dropped.
#[derive(Debug)]
pub struct Echo {
    /// Where it listens.
    pub address: SocketAddr,
    is_over: Arc<AtomicBool>,
}

impl Echo {
    /// Listens on a free port of `ip`.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn start(ip: IpAddr) -> Result<Self> {
        Echo::at((ip, 0).into())
    }

    /// Listens at this address.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn at(address: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind(address)?;
        let echo = Echo { address: listener.local_addr()?, is_over: Arc::default() };
        let is_over = echo.is_over.clone();
        thread::spawn(move || {
            for mut stream in listener.incoming().take_while(|_| !is_over.load(Ordering::Relaxed)).flatten() {
                thread::spawn(move || {
                    let (mut buffer, _) = (vec![0; 1 << 16], stream.set_nodelay(true));
                    while let Ok(count @ 1..) = stream.read(&mut buffer)
                        && stream.write_all(&buffer[..count]).is_ok()
                    {}
                    let _ = stream.shutdown(Shutdown::Write);
                });
            }
        });
        Ok(echo)
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        // This wakes its thread.
        let _ = TcpStream::connect(self.address);
    }
}

/// A plain cluster whose servers have the mesh.
pub fn cluster<'a>() -> Builder<'a> {
    Cluster::plain().server_settings(json!({"connect": {"enabled": true}}))
}

/// Returns different addresses of `ip` whose ports are free now.
///
/// # Errors
///
/// The system's error.
pub fn free_addresses(ip: IpAddr, count: usize) -> Result<Vec<SocketAddr>> {
    (0..count).map(|_| Ok(SocketAddr::new(ip, crate::ports::spare()?))).collect()
}

/// Connects to an [`Echo`], and returns the connection when it has answered.
///
/// # Errors
///
/// When it does not.
pub fn call(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, CALL_TIMEOUT)?;
    stream.set_read_timeout(Some(CALL_TIMEOUT))?;
    stream.set_nodelay(true)?;
    echoes(&stream).map(|()| stream)
}

/// Checks that a connection to an [`Echo`] still works.
///
/// # Errors
///
/// When it does not.
pub fn echoes(mut stream: &TcpStream) -> Result<()> {
    let mut heard = [0; 5];
    stream.write_all(b"hello")?;
    stream.read_exact(&mut heard)?;
    wait::check(&heard == b"hello", || format!("the echo is {heard:?}"))
}

/// Waits until the other side ends a connection of [`call`].
///
/// # Errors
///
/// When it stays open.
pub fn ends(mut stream: &TcpStream) -> Result<()> {
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    wait::check(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), || format!("it has not ended: {read:?}"))
}

/// Sends a request with a token, and returns the answer. It is null if it is no JSON.
///
/// # Errors
///
/// When its status is not 200.
pub fn ask(agent: &Agent, method: &str, path: &str, token: &str, body: &Value) -> Result<Value> {
    let mut answer = agent.http.send(method, path, token, &body.to_string())?;
    let text = answer.body_mut().read_to_string()?;
    wait::check(answer.status() == 200, || format!("{method} {path}: status {}: {text}", answer.status()))?;
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

/// Creates an intention, and returns its path.
///
/// # Errors
///
/// When the agent refuses it.
pub fn intend(agent: &Agent, token: &str, source: &str, action: &str, destination: &str) -> Result<String> {
    let intention = json!({"SourceName": source, "DestinationName": destination, "Action": action});
    let made = ask(agent, "POST", "/v1/connect/intentions", token, &intention)?;
    Ok(format!("/v1/connect/intentions/{}", made["ID"].as_str().ok_or("an intention without an ID")?))
}

/// Waits until the cache of `agent` has `count` healthy instances of a service in the mesh.
///
/// # Errors
///
/// When it does not within [`SETTLE_TIMEOUT`].
pub fn has_instances(agent: &Agent, service: &str, count: usize) -> Result<()> {
    wait::until(&format!("{count} instances of {service}"), SETTLE_TIMEOUT, || {
        let found = agent.http.get(&format!("/v1/health/connect/{service}?passing=1&stale&cached"))?;
        wait::check(list(&found).len() == count, || found.to_string())
    })
}

/// Lets this process have as many descriptors as it can get. Programs that it starts inherit that.
///
/// # Errors
///
/// The system's error.
pub fn allow_many_connections() -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}
