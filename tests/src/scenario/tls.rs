//! Tests clusters whose members reject connections without a certificate.

use std::{
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::KEY;
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, START_TIMEOUT, Status},
    http::{list, text},
    ports::{Network, Ports},
    proxy::Proxy,
    subject::Program,
    wait,
};

/// The value that is written. It must not be readable on the network.
const SECRET: &str = "a value that only members may read";

/// The agents' token. Without a token, the servers reject all requests.
const TOKEN: &str = "2f1b5c62-7a8e-4d0c-9b1f-0c7a5d9e3b48";

/// Certificates as Consul's own command creates them.
struct Certificates(TempDir);

impl Certificates {
    fn new() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-test-").tempdir()?;
        let make = |args: &[&str]| -> Result<()> {
            let output =
                Command::new(Program::Consul.program()?).arg("tls").args(args).current_dir(folder.path()).output()?;
            wait::check(output.status.success(), || String::from_utf8_lossy(&output.stderr).into_owned())
        };
        make(&["ca", "create"])?;
        make(&["cert", "create", "-server", "-dc=dc1"])?;
        make(&["cert", "create", "-client", "-dc=dc1"])?;
        Ok(Certificates(folder))
    }

    fn file(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Returns the settings that name the authority and the certificate `own`, which is `server` or `client`.
    fn settings(&self, own: &str) -> Value {
        json!({
            "ca_file": self.file("consul-agent-ca.pem"),
            "cert_file": self.file(&format!("dc1-{own}-consul-0.pem")),
            "key_file": self.file(&format!("dc1-{own}-consul-0-key.pem")),
        })
    }
}

/// Returns `first` with the keys of `more`.
fn with(mut first: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        first[key] = value.clone();
    }
    first
}

/// Starts a server and a client whose connections go through a recorder. Returns whether it recorded the written value.
fn written_and_heard(server: Program, client: Program, is_secret: bool) -> Result<bool> {
    let certificates = Certificates::new()?;
    let network = Network::free()?;
    let Ports { http, dns, server: rpc, serf_lan, serf_wan } = network.ports;
    let proxy = Proxy::new(network);
    (1..=2).try_for_each(|host| proxy.add(host))?;
    proxy.record();
    let settings = |host: u8, own: &str| {
        let common = json!({ "advertise_addr": proxy.address(host).to_string(), "encrypt": KEY });
        if !is_secret {
            return common;
        }
        // HTTPS uses the port of DNS, which this test does not need.
        let ports =
            json!({ "http": http, "https": dns, "dns": -1, "server": rpc, "serf_lan": serf_lan, "serf_wan": serf_wan });
        let strict = json!({
            "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true, "ports": ports,
            "acl": {
                "enabled": true, "default_policy": "deny",
                "tokens": { "master": TOKEN, "agent": TOKEN, "default": TOKEN },
            },
        });
        with(with(common, &strict), &certificates.settings(own))
    };
    let mut server = Agent::start(network, 1, server, Role::Server(1), &settings(1, "server"))?;
    server.ready()?;
    let mut client = Agent::start(network, 2, client, Role::Client(1), &settings(2, "client"))?;
    client.ready()?;
    // The client also sends its own registrations to the servers over RPC.
    client.http.put("/v1/agent/service/register", &json!({ "Name": "web", "Port": 8080 }).to_string())?;
    wait::until("the client and its service", SETTLE_TIMEOUT, || {
        server.sees(&client.name, Status::Alive)?;
        server.shows_check(&client.name, "serfHealth", "passing")?;
        server.shows_service(&client.name, "web")
    })?;
    client.http.put("/v1/kv/secret", SECRET)?;
    let value = client.http.ask("/v1/kv/secret?raw")?;
    wait::check(value.body == SECRET, || format!("{value:?}"))?;
    if is_secret {
        commands_need_a_certificate(&server, &certificates)?;
    }
    let (heard, bytes) = proxy.has_carried(SECRET);
    wait::check(bytes > SECRET.len(), || "the recorder heard nothing".to_owned())?;
    Ok(heard)
}

/// Runs the real command line against the HTTPS port of `agent`.
fn commands_need_a_certificate(agent: &Agent, certificates: &Certificates) -> Result<()> {
    let address = format!("-http-addr=https://{}:{}", agent.network.address(agent.host), agent.network.ports.dns);
    let ca = format!("-ca-file={}", certificates.file("consul-agent-ca.pem"));
    let own = ["cert", "key"].map(|part| {
        let file = if part == "cert" { "dc1-client-consul-0.pem" } else { "dc1-client-consul-0-key.pem" };
        format!("-client-{part}={}", certificates.file(file))
    });
    for kind in [Program::Consul, Program::Lictor] {
        let get = |flags: &[&String]| -> Result<_> {
            let mut command = Command::new(kind.program()?);
            Ok(command
                .args(["kv", "get", "-tls-server-name=localhost", &address])
                .args(flags)
                .arg("secret")
                .output()?)
        };
        let output = get(&[&ca, &own[0], &own[1]])?;
        let (value, complaint) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        wait::check(value.trim_end() == SECRET, || format!("{kind:?}: {value} {complaint}"))?;
        for flags in [&[&ca][..], &[&own[0], &own[1]]] {
            let refused = get(flags)?;
            wait::check(!refused.status.success(), || format!("{kind:?} needs no more than {flags:?}"))?;
        }
    }
    Ok(())
}

/// A server that rejects everything else accepts a client with the gossip key, a certificate and a token. The data that
/// the client writes cannot be read on the network. Without TLS it can, which shows that the recorder works.
///
/// # Errors
///
/// The expectation that was not met.
pub fn all_is_secret(server: Program, client: Program) -> Result<()> {
    let heard = written_and_heard(server, client, false)?;
    wait::check(heard, || "the recorder does not hear what is plain".to_owned())?;
    let heard = written_and_heard(server, client, true)?;
    wait::check(!heard, || "the value was to be read on the way".to_owned())
}

/// A server that requires certificates accepts a client that has only `ca_file`, and gives it a certificate. Both
/// continue to work after a restart.
///
/// # Errors
///
/// The expectation that was not met.
pub fn clients_get_certificates(server: Program, client: Program) -> Result<()> {
    let certificates = Certificates::new()?;
    let network = Network::free()?;
    let own = json!({
        "encrypt": KEY, "verify_incoming": true, "verify_server_hostname": true, "auto_encrypt": { "allow_tls": true },
        "connect": { "enabled": true },
    });
    let mut server = Agent::start(network, 1, server, Role::Server(1), &with(own, &certificates.settings("server")))?;
    server.ready()?;
    let own = json!({
        "encrypt": KEY, "ca_file": certificates.file("consul-agent-ca.pem"), "auto_encrypt": { "tls": true },
    });
    let mut client = Agent::start(network, 2, client, Role::Client(1), &own)?;
    client.ready()?;
    client.http.put("/v1/agent/service/register", &json!({ "Name": "web", "Port": 8080 }).to_string())?;
    is_served(&server, &client, "first")?;
    for agent in [&server, &client] {
        for path in ["/v1/connect/ca/roots", "/v1/agent/connect/ca/roots"] {
            let known = agent.http.get(path)?;
            let authority = text(&known["Roots"][0], "RootCert");
            wait::check(authority.starts_with("-----BEGIN CERTIFICATE"), || format!("{path}: {known}"))?;
        }
    }
    server.terminate()?;
    server.restart()?;
    server.ready()?;
    is_served(&server, &client, "second")?;
    client.kill()?;
    client.restart()?;
    client.ready()?;
    is_served(&server, &client, "third")
}

/// All agents have the same certificate, which is also the authority that they trust. `openssl req -x509` creates such
/// certificates.
///
/// # Errors
///
/// The expectation that was not met.
pub fn one_certificate_is_enough(server: Program, client: Program) -> Result<()> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent-std/rpc/src/tls/fixtures/authority.pem");
    let settings = json!({
        "ca_file": file, "cert_file": file, "key_file": file, "verify_incoming": true, "verify_outgoing": true,
        "verify_server_hostname": true,
    });
    let network = Network::free()?;
    let mut server = Agent::start(network, 1, server, Role::Server(1), &settings)?;
    server.ready()?;
    let mut client = Agent::start(network, 2, client, Role::Client(1), &settings)?;
    client.ready()?;
    client.http.put("/v1/agent/service/register", &json!({ "Name": "web", "Port": 8080 }).to_string())?;
    is_served(&server, &client, "only")
}

/// Checks that the data which the client registers and writes arrives at the server.
fn is_served(server: &Agent, client: &Agent, value: &str) -> Result<()> {
    wait::until("the client to be served", SETTLE_TIMEOUT, || client.http.put("/v1/kv/value", value))?;
    wait::until("its service", SETTLE_TIMEOUT, || server.shows_service(&client.name, "web"))?;
    let read = server.http.ask("/v1/kv/value?raw")?;
    wait::check(read.body == value, || format!("{read:?}"))
}

/// Three servers and a client change to TLS while keys are written: certificates first, then `verify_outgoing`, then
/// `verify_incoming`, each by a reload of one agent after the other. Finally, each server is restarted.
///
/// # Errors
///
/// The expectation that was not met.
pub fn a_running_cluster_changes_over(kind: Program) -> Result<()> {
    let certificates = Certificates::new()?;
    let network = Network::free()?;
    let mut agents = Vec::new();
    for host in 1..=4 {
        let role = if host == 4 { Role::Client(3) } else { Role::Server(3) };
        agents.push(Agent::start(network, host, kind, role, &json!({ "encrypt": KEY }))?);
    }
    for agent in &mut agents {
        agent.ready()?;
    }
    let (writer, stop) = (agents[3].http.clone(), AtomicBool::new(false));
    thread::scope(|scope| -> Result<()> {
        let writing = scope.spawn(|| -> Result<usize> {
            let mut written = 0;
            while !stop.load(Ordering::Relaxed) {
                writer.put(&format!("/v1/kv/{written}"), "value")?;
                written += 1;
            }
            Ok(written)
        });
        let changed = change_over(&agents, &certificates);
        stop.store(true, Ordering::Relaxed);
        let written = writing.join().map_err(|_| "the writer panicked")?;
        changed?;
        wait::check(written? > 0, || "nothing was written meanwhile".to_owned())
    })?;
    start_anew(&mut agents)?;
    // An agent that has not changed is rejected, and receives the reason.
    let mut late = Agent::start(network, 5, kind, Role::Client(3), &json!({ "encrypt": KEY }))?;
    wait::until("the one without TLS to be turned away", SETTLE_TIMEOUT, || {
        late.sees(&agents[0].name, Status::Alive)?;
        let answer = late.http.try_put("/v1/kv/late", "value")?;
        wait::check(answer.status == 500 && answer.body.contains("verify_outgoing"), || format!("{answer:?}"))?;
        let logs: String = agents.iter().map(Agent::log).collect();
        wait::check(logs.contains("Non-TLS connection attempted with VerifyIncoming set"), || "no log of it".to_owned())
    })?;
    late.kill()
}

fn change_over(agents: &[Agent], certificates: &Certificates) -> Result<()> {
    for step in [
        json!({}),
        json!({ "verify_outgoing": true, "verify_server_hostname": true }),
        json!({ "verify_incoming": true }),
    ] {
        for agent in agents {
            let own = if agent.host == 4 { "client" } else { "server" };
            agent.set(&with(certificates.settings(own), &step))?;
            agent.http.put("/v1/agent/reload", "")?;
        }
    }
    Ok(())
}

/// Restarts one server after the other, because older connections continue without TLS until one of their ends
/// restarts.
fn start_anew(agents: &mut [Agent]) -> Result<()> {
    for at in 0..3 {
        agents[at].terminate()?;
        agents[at].restart()?;
        agents[at].ready()?;
        wait::until("the servers to be one cluster again", START_TIMEOUT, || {
            let peers = agents[at].http.get("/v1/operator/autopilot/health")?;
            let healthy = list(&peers["Servers"]).iter().filter(|server| server["Healthy"] == true).count();
            wait::check(healthy == 3, || {
                let names: Vec<&str> = list(&peers["Servers"]).iter().map(|server| text(server, "Name")).collect();
                format!("{healthy} of {names:?} are healthy")
            })
        })?;
        // A request to a server that is stopping may fail. The next attempt succeeds.
        wait::until("a write", SETTLE_TIMEOUT, || agents[3].http.put("/v1/kv/after", "value"))?;
    }
    Ok(())
}
