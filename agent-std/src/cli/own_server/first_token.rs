//! Gives an empty cluster its management token.
//!
//! With `acl bootstrap`, the first user of the machine who calls it would own the cluster. So the server starts with the token in
//! a config file. That file is deleted afterwards, and the server is restarted. A server that has the setting creates the token
//! again whenever somebody has revoked it.

use std::{
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use agent_base::text::uuid;
use serde_json::{Value, json};

use super::{control, install, secrets, server::Server};
use crate::cli::{
    client::{Client, ClientError},
    cluster::folder::{self, MANAGEMENT},
    context::Context,
};

/// The config file with the token.
const FILE: &str = "management.hcl";
/// How long a server may need until it leads, and knows its tokens.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two attempts to use the token.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the server unless it runs, so that it knows the management token. Returns whether it had to be started.
///
/// # Errors
/// A file cannot be written, or the server does not start.
pub(in crate::cli) fn start(context: &mut Context<'_>, server: &mut Server) -> Result<bool, String> {
    let has_data = server.data_dir().join("raft").exists();
    if !has_data {
        write_file(server)?;
    }
    let mut was_started = control::start(context, server)?;
    // systemd may have started it without data before.
    if has_data && !server.master_dir().join(FILE).exists() && bootstrap(context, server)? {
        secrets::reset_keyrings(server)?;
        was_started |= control::start(context, server)?;
    }
    if server.master_dir().join(FILE).exists() {
        let client = server.connect(context, &server.management_token())?;
        let deadline = Instant::now() + TIMEOUT;
        // If the token never works, `acl enable` says why.
        while client.read("/v1/acl/token/self", &[]).is_err() && Instant::now() < deadline {
            // Only the leader's config file creates the token, and a grown cluster may have elected another server.
            if follows(&client, server) {
                bootstrap(context, server)?;
                break;
            }
            thread::sleep(POLL_INTERVAL);
        }
        install::delete(&server.master_dir().join(FILE))?;
        control::start(context, server)?;
    }
    Ok(was_started)
}

/// Whether another server is the leader.
fn follows(client: &Client, server: &Server) -> bool {
    let leader: String = client.get("/v1/status/leader", &[]).unwrap_or_default();
    leader.parse::<SocketAddr>().is_ok_and(|leader| leader.ip() != server.record.address)
}

/// Whether the cluster certainly does not know the token in a file.
///
/// # Errors
/// The file cannot be read.
pub(in crate::cli) fn is_unknown(context: &Context<'_>, server: &Server, token: &Path) -> Result<bool, String> {
    let client = server.connect(context, token)?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match client.read("/v1/acl/token/self", &[]) {
            Err(ClientError::Status { status: 403, .. }) => return Ok(true),
            // There is no leader yet.
            Err(_) if Instant::now() < deadline => thread::sleep(POLL_INTERVAL),
            _ => return Ok(false),
        }
    }
}

/// Gives the token to a cluster that has never had one. Returns whether it has taken it. Any other cluster refuses that, so a
/// revoked token does not return.
fn bootstrap(context: &Context<'_>, server: &Server) -> Result<bool, String> {
    let file = server.management_token();
    let Some(secret) = secrets::current(server, MANAGEMENT) else { return Ok(false) };
    // With that file, the user has opened the bootstrap again, for a new secret.
    if !is_unknown(context, server, &file)? || server.data_dir().join("acl-bootstrap-reset").exists() {
        return Ok(false);
    }
    match server.connect(context, &file)?.put_object("/v1/acl/bootstrap", &json!({ "BootstrapSecret": secret })) {
        Ok(_) => Ok(true),
        Err(ClientError::Status { status: 403, .. }) => Ok(false),
        Err(error) => Err(format!("The cluster does not take the token in {}: {error}", file.display())),
    }
}

fn write_file(server: &Server) -> Result<(), String> {
    let secret = folder::secret(&server.management_token(), || Ok(uuid()))?;
    let text = format!("acl {{\n  tokens {{\n    initial_management = {}\n  }}\n}}\n", Value::from(secret));
    folder::write(&server.master_dir().join(FILE), &text)?;
    server.save()
}
