//! The certificate authority of the service mesh: it moves with an archive, its key stays secret, and its
//! configuration waits for all servers.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use rcgen::KeyPair;
use serde_json::{Value, json};

use super::steps::{answers, kill_and_start, wait_for_answer};
use crate::{
    Result,
    cli::{has, is_refused, output},
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    mesh,
    subject::Program,
    wait,
};

const ROOTS: &str = "/v1/connect/ca/roots";
const CONFIGURATION: &str = "/v1/connect/ca/configuration";

/// Starts a server with the mesh and more `settings`, and waits until it signs.
fn server(kind: Program, settings: Value) -> Result<Agent> {
    let quick_rotation = json!({"connect": {"test_ca_leaf_root_change_spread": "1s"}});
    let server = mesh::cluster().program(kind).settings(quick_rotation).settings(settings).start_server()?;
    super::mesh_answers::signs(&server)?;
    Ok(server)
}

fn active(agent: &Agent) -> Result<Value> {
    let roots = agent.http.get(ROOTS)?;
    let found = list(&roots["Roots"]).iter().find(|root| root["Active"] == true && root["ID"] == roots["ActiveRootID"]);
    Ok(found.ok_or_else(|| format!("no root is active: {roots}"))?.clone())
}

/// Gives the authority a key, and returns the new root as soon as it signs.
fn replace_key(agent: &Agent, key: &str) -> Result<Value> {
    let old = active(agent)?;
    let config =
        json!({"PrivateKey": key, "ActivationDelay": "1s", "LeafCertTTL": "9h", "IntermediateCertTTL": "8760h"});
    agent.http.put(CONFIGURATION, &json!({"Provider": "consul", "Config": config}).to_string())?;
    wait::until("the new root", SETTLE_TIMEOUT, || {
        let root = active(agent)?;
        wait::check(root["ID"] != old["ID"], || "the old one signs".into()).map(|()| root)
    })
}

fn openssl(args: &[&str], folder: &Path) -> Result<String> {
    output(Command::new("openssl").args(args).current_dir(folder))
}

/// Waits until the agent gives `service` a certificate that OpenSSL accepts with this root alone.
fn signs_with(agent: &Agent, service: &str, root: &Value) -> Result<()> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("root.pem"), text(root, "RootCert"))?;
    wait::until("a certificate of the root", SETTLE_TIMEOUT, || {
        let leaf = agent.http.get(&format!("/v1/agent/connect/ca/leaf/{service}"))?;
        let domain = format!("spiffe://{}.consul/", text(root, "ExternalTrustDomain"));
        wait::check(text(&leaf, "ServiceURI").starts_with(&domain), || text(&leaf, "ServiceURI").to_owned())?;
        fs::write(folder.path().join("leaf.pem"), text(&leaf, "CertPEM"))?;
        openssl(&["verify", "-purpose", "sslclient", "-CAfile", "root.pem", "leaf.pem"], folder.path()).map(drop)
    })
}

/// A server restores the archive of another, whose root has been replaced once. It goes on to sign with that root, still
/// trusts the one before, and has the intentions.
pub fn moves(from: Program, to: Program) -> Result<()> {
    let (old, mut new) = (server(from, json!({}))?, server(to, json!({}))?);
    let first = active(&old)?;
    let second = replace_key(&old, &KeyPair::generate()?.serialize_pem())?;
    let rule = json!({"SourceName": "web", "DestinationName": "db", "Action": "deny", "Meta": {"why": "x"}});
    old.http.post("/v1/connect/intentions", &rule.to_string())?;
    signs_with(&new, "before", &active(&new)?)?;
    new.http.put_bytes("/v1/snapshot", &old.snapshot()?)?;
    // Consul's cache keeps the former roots until a restart. Lictor replaces the certificates that they have signed.
    if to == Program::Lictor {
        signs_with(&new, "before", &second)?;
    }
    kill_and_start(&mut new)?;
    signs_with(&new, "after", &second)?;
    let roots = new.http.get(ROOTS)?;
    for field in ["ID", "SigningKeyID", "SerialNumber", "NotAfter", "PrivateKeyBits"] {
        wait::check(active(&new)?[field] == second[field], || format!("{field}: {roots}, and not {second}"))?;
    }
    wait::check(list(&roots["Roots"]).iter().any(|root| root["ID"] == first["ID"]), || roots.to_string())?;
    let (found, wanted) = (new.http.get("/v1/connect/intentions")?, old.http.get("/v1/connect/intentions")?);
    wait::check(found == wanted, || format!("{found}, and not {wanted}"))?;
    answers(&new, CONFIGURATION, |stored| stored["Config"]["LeafCertTTL"] == "9h")
}

/// An RSA key signs, and is in no log, no answer and no file that others can read.
pub fn keeps_its_key() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let settings = json!({"log_level": "trace", "lictor": {"audit_log": folder.path().join("audit.log")}});
    let server = server(Program::Lictor, settings)?;
    signs_with(&server, "web", &active(&server)?)?;
    let key = openssl(&["genrsa", "-traditional", "2048"], folder.path())?;
    let root = replace_key(&server, &key)?;
    wait::check(root["PrivateKeyType"] == "rsa" && root["PrivateKeyBits"] == 2048, || root.to_string())?;
    signs_with(&server, "web", &root)?;

    // What `get-config` shows can be written back, and the key stays.
    let shown = server.http.get(CONFIGURATION)?;
    wait::check(shown["Config"]["PrivateKey"] == "hidden", || "the key is shown".into())?;
    server.http.put(CONFIGURATION, &shown.to_string())?;
    wait::check(list(&server.http.get(ROOTS)?["Roots"]).len() == 2, || "there is a third root".into())?;

    let archive = folder.path().join("all.snap");
    output(server.cli().command("snapshot save").arg(&archive))?;
    wait::check(fs::metadata(&archive)?.permissions().mode() & 0o077 == 0, || "others can read the archive".into())?;

    let secret = key.lines().nth(12).ok_or("the key is short")?;
    let damaged = json!({"Provider": "consul", "Config": {"PrivateKey": key.replacen("-----\n", "-----\n!", 1)}});
    let refusal = server.http.try_put(CONFIGURATION, &damaged.to_string())?;
    wait::check(refusal.status == 500 && refusal.body.contains("PrivateKey: "), || refusal.body.clone())?;
    let mut texts = vec![refusal.body];
    for path in [ROOTS, CONFIGURATION, "/v1/agent/connect/ca/roots", "/v1/agent/self", "/v1/agent/metrics"] {
        texts.push(server.http.ask(path)?.body);
    }
    texts.push(server.log());
    wait::check(!texts.iter().any(|text| text.contains(secret)), || "the key is in a log or an answer".into())?;
    wait::check(!files_with(folder.path(), CONFIGURATION.as_bytes())?.is_empty(), || "there is no audit log".into())?;
    wait::check(files_with(folder.path(), secret.as_bytes())?.is_empty(), || "the key is in the audit log".into())?;
    let holders = files_with(&server.data(""), secret.as_bytes())?;
    wait::check(!holders.is_empty() && holders.iter().all(|mode| mode & 0o077 == 0), || format!("modes {holders:?}"))
}

/// Returns the modes of the files below `folder` that contain `secret`.
fn files_with(folder: &Path, secret: &[u8]) -> Result<Vec<u32>> {
    let mut modes = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            modes.extend(files_with(&path, secret)?);
        } else if fs::read(&path)?.windows(secret.len()).any(|part| part == secret) {
            modes.push(fs::metadata(&path)?.permissions().mode());
        }
    }
    Ok(modes)
}

/// While one server has no mesh, as during an upgrade, the others write nothing that it may be unable to read: neither
/// their `ca_config`, nor what an operator asks for. They do as soon as it has one.
pub fn waits_for_all_servers() -> Result<()> {
    let meshed = json!({"connect": {"enabled": true, "ca_config": {"leaf_cert_ttl": "24h"}}});
    // It stands for an election much later than the others, so that one of those leads.
    let behind = json!({"performance": {"raft_multiplier": 10}});
    let settings_of = |_, host| if host == 3 { behind.clone() } else { meshed.clone() };
    let mut cluster = Cluster::plain().servers(3).settings_of(settings_of).start()?;
    let [first, second, last] = &mut cluster.servers[..] else { unreachable!("there are three servers") };
    let cause = format!("the server {:?} has no service mesh yet", last.name);
    wait::until("a leader whose settings wait", SETTLE_TIMEOUT, || {
        if first.http.get("/v1/status/leader")? == last.rpc().to_string() {
            kill_and_start(last)?;
        }
        has(&(first.log() + &second.log()), "connect.ca_config waits, because")
    })?;
    let intend = || mesh::intend(first, "", "web", "deny", "db");
    let configure = || mesh::ask(first, "PUT", CONFIGURATION, "", &json!({"Provider": "consul"}));
    wait::until("two refusals", SETTLE_TIMEOUT, || {
        is_refused(intend(), &cause)?;
        is_refused(configure(), &cause)
    })?;

    last.kill()?;
    last.set(&meshed)?;
    last.restart()?;
    wait_for_answer(last, CONFIGURATION, |stored| stored["Config"]["LeafCertTTL"] == "24h")?;
    // If one of the refused requests had been carried out, this would be a duplicate.
    wait::until("the intention", SETTLE_TIMEOUT, intend).map(drop)
}
