//! Tests clusters whose members reject connections without a certificate.

use std::{path::Path, time::Duration};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::steps::{answers, kill_and_start, stop_and_start, wait_for_answer};
use crate::{
    Result,
    cli::Cli,
    cluster::{Agent, Cluster, ROOT, Role, SETTLE_TIMEOUT, Status},
    faults::Load,
    http::{list, text},
    mesh,
    ports::Network,
    subject::Program,
    wait,
};

/// The value that is written. It must not be readable on the network.
const SECRET: &str = "a value that only members may read";

/// Certificates as Consul's own command creates them.
struct Certificates(TempDir);

impl Certificates {
    fn new() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("lictor-test-").tempdir()?;
        let consul = Cli::new(&std::path::absolute(Program::Consul.program()?)?, folder.path());
        consul.run("tls ca create")?;
        consul.run("tls cert create -server -dc=dc1")?;
        consul.run("tls cert create -client -dc=dc1")?;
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

/// Starts a server and a client whose connections go through a recorder. Returns whether it recorded the written value.
fn written_and_heard(server: Program, client: Program, is_secret: bool) -> Result<bool> {
    let certificates = Certificates::new()?;
    let network = Network::free()?;
    let mut builder = Cluster::plain().network(network).program(server).encrypted().cuttable();
    if is_secret {
        let strict = json!({
            "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
            // HTTPS uses the port of DNS, which this test does not need.
            "ports": { "https": network.ports.dns, "dns": -1 },
            "acl": { "tokens": { "default": ROOT } },
        });
        builder = builder.acls().settings(strict);
        builder = builder.settings(certificates.settings("client")).server_settings(certificates.settings("server"));
    }
    let mut cluster = builder.start()?;
    cluster.proxy().record();
    cluster.add_client(client, &json!({}))?;
    let client = &cluster.clients[0];
    // The client also sends its own registrations to the servers over RPC.
    register_web(client)?;
    cluster.node(&client.name).wait_for_service("web")?;
    client.http.put("/v1/kv/secret", SECRET)?;
    let value = client.http.ask("/v1/kv/secret?raw")?;
    wait::check(value.body == SECRET, || format!("{value:?}"))?;
    if is_secret {
        commands_need_a_certificate(cluster.server(), &certificates)?;
    }
    let (heard, bytes) = cluster.proxy().has_carried(SECRET);
    wait::check(bytes > SECRET.len(), || "the recorder heard nothing".to_owned())?;
    Ok(heard)
}

/// Runs the real command line against the HTTPS port of `agent`.
fn commands_need_a_certificate(agent: &Agent, certificates: &Certificates) -> Result<()> {
    let address = format!("-http-addr=https://{}:{}", agent.address(), agent.network.ports.dns);
    let ca = format!("-ca-file={}", certificates.file("consul-agent-ca.pem"));
    let cert = format!("-client-cert={}", certificates.file("dc1-client-consul-0.pem"));
    let key = format!("-client-key={}", certificates.file("dc1-client-consul-0-key.pem"));
    for kind in [Program::Consul, Program::Lictor] {
        let cli = agent.cli().with_program(kind)?;
        let get = |flags: &[&str]| {
            cli.outcome(&[&["kv", "get", "-tls-server-name=localhost", &address], flags, &["secret"]].concat())
        };
        let read = get(&[&ca, &cert, &key])?;
        wait::check(read.out.trim_end() == SECRET, || format!("{kind:?}: {read:?}"))?;
        for flags in [&[ca.as_str()][..], &[&cert, &key]] {
            wait::check(get(flags)?.code != 0, || format!("{kind:?} needs no more than {flags:?}"))?;
        }
    }
    Ok(())
}

/// A server that rejects everything else accepts a client with the gossip key, a certificate and a token. The data that
/// the client writes cannot be read on the network. Without TLS it can, which shows that the recorder works.
pub fn all_is_secret(server: Program, client: Program) -> Result<()> {
    let heard = written_and_heard(server, client, false)?;
    wait::check(heard, || "the recorder does not hear what is plain".to_owned())?;
    let heard = written_and_heard(server, client, true)?;
    wait::check(!heard, || "the value was to be read on the way".to_owned())
}

/// A server that requires certificates accepts a client that has only `ca_file`, and gives it a certificate. Both
/// continue to work after a restart.
pub fn clients_get_certificates(server: Program, client: Program) -> Result<()> {
    let certificates = Certificates::new()?;
    let strict =
        json!({ "verify_incoming": true, "verify_server_hostname": true, "auto_encrypt": { "allow_tls": true } });
    let builder = mesh::cluster().program(server).encrypted();
    let mut cluster = builder.server_settings(strict).server_settings(certificates.settings("server")).start()?;
    let asks = json!({ "ca_file": certificates.file("consul-agent-ca.pem"), "auto_encrypt": { "tls": true } });
    register_web(cluster.add_client(client, &asks)?)?;
    is_served(&cluster, "first")?;
    for agent in cluster.agents() {
        for path in ["/v1/connect/ca/roots", "/v1/agent/connect/ca/roots"] {
            answers(agent, path, |known| text(&known["Roots"][0], "RootCert").starts_with("-----BEGIN CERTIFICATE"))?;
        }
    }
    cluster.restart()?;
    is_served(&cluster, "second")?;
    kill_and_start(&mut cluster.clients[0])?;
    is_served(&cluster, "third")
}

/// All agents have the same certificate, which is also the authority that they trust. `openssl req -x509` creates such
/// certificates.
pub fn one_certificate_is_enough(server: Program, client: Program) -> Result<()> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent-std/rpc/src/tls/fixtures/authority.pem");
    let settings = json!({
        "ca_file": file, "cert_file": file, "key_file": file, "verify_incoming": true, "verify_outgoing": true,
        "verify_server_hostname": true,
    });
    let cluster = Cluster::plain().program(server).client(client).settings(settings).start()?;
    register_web(&cluster.clients[0])?;
    is_served(&cluster, "only")
}

fn register_web(client: &Agent) -> Result<()> {
    client.http.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 8080}"#).map(drop)
}

/// Checks that the data which the client registers and writes arrives at the server.
fn is_served(cluster: &Cluster, value: &str) -> Result<()> {
    let client = &cluster.clients[0];
    wait::until("the client to be served", SETTLE_TIMEOUT, || client.http.put("/v1/kv/value", value))?;
    cluster.node(&client.name).wait_for_service("web")?;
    let read = cluster.server().http.ask("/v1/kv/value?raw")?;
    wait::check(read.body == value, || format!("{read:?}"))
}

/// Three servers and a client change to TLS while keys are written: certificates first, then `verify_outgoing`, then
/// `verify_incoming`, each by a reload of one agent after the other. Finally, each server is restarted.
pub fn a_running_cluster_changes_over(kind: Program) -> Result<()> {
    let certificates = Certificates::new()?;
    let mut cluster = Cluster::plain().program(kind).servers(3).clients(1).encrypted().start()?;
    let http = cluster.clients[0].http.clone();
    // A load makes at least one write, and every write must succeed.
    let mut writer =
        Load::start("the writer", Duration::ZERO, move |n| http.put(&format!("/v1/kv/{n}"), "value").map(drop));
    change_over(&cluster, &certificates)?;
    writer.stop()?;
    start_anew(&mut cluster)?;
    // An agent that has not changed is rejected, and receives the reason.
    let late = cluster.start_agent(kind, Role::Client(3), &json!({}))?;
    wait::until("the one without TLS to be turned away", SETTLE_TIMEOUT, || {
        late.sees(&cluster.server().name, Status::Alive)?;
        let answer = late.http.try_put("/v1/kv/late", "value")?;
        wait::check(answer.status == 500 && answer.body.contains("verify_outgoing"), || format!("{answer:?}"))?;
        let logs: String = cluster.agents().map(Agent::log).collect();
        wait::check(logs.contains("Non-TLS connection attempted with VerifyIncoming set"), || "no log of it".to_owned())
    })
}

fn change_over(cluster: &Cluster, certificates: &Certificates) -> Result<()> {
    for step in [
        json!({}),
        json!({ "verify_outgoing": true, "verify_server_hostname": true }),
        json!({ "verify_incoming": true }),
    ] {
        for agent in cluster.agents() {
            let own = if agent.host == 4 { "client" } else { "server" };
            agent.set(&certificates.settings(own))?;
            agent.set(&step)?;
            agent.http.put("/v1/agent/reload", "")?;
        }
    }
    Ok(())
}

/// Restarts one server after the other, because older connections continue without TLS until one of their ends
/// restarts.
fn start_anew(cluster: &mut Cluster) -> Result<()> {
    for server in &mut cluster.servers {
        stop_and_start(server)?;
        wait_for_answer(server, "/v1/operator/autopilot/health", |health| {
            list(&health["Servers"]).iter().filter(|server| server["Healthy"] == true).count() == 3
        })?;
        // A request to a server that is stopping may fail. The next attempt succeeds.
        wait::until("a write", SETTLE_TIMEOUT, || cluster.clients[0].http.put("/v1/kv/after", "value"))?;
    }
    Ok(())
}
