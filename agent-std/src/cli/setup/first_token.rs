//! Gives an empty cluster its management token.
//!
//! With `acl bootstrap`, the first user of the machine who calls it would own the cluster. So the server starts with the token in
//! a config file. That file is deleted afterwards, and the server is restarted. A server that has the setting creates the token
//! again whenever somebody has revoked it.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use agent_base::text::uuid;
use serde_json::Value;

use super::{
    control, install, secrets,
    server::{NAME, Server},
};
use crate::cli::{client::ClientError, cluster::folder, context::Context};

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
pub(super) fn start(context: &mut Context<'_>, server: &mut Server) -> Result<bool, String> {
    let has_data = server.data_dir().join("raft").exists();
    if !has_data {
        write_file(server)?;
    }
    let mut was_started = control::start(context, server)?;
    // systemd may have started it without data before.
    if has_data && !server.master_dir().join(FILE).exists() && is_empty(context, server)? {
        secrets::reset_keyrings(server)?;
        write_file(server)?;
        was_started = control::start(context, server)?;
    }
    if server.master_dir().join(FILE).exists() {
        let client = server.connect(context, &server.management_token())?;
        let deadline = Instant::now() + TIMEOUT;
        // If the token never works, `acl enable` says why.
        while client.read("/v1/acl/token/self", &[]).is_err() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        install::delete(&server.master_dir().join(FILE))?;
        control::start(context, server)?;
    }
    Ok(was_started)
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

/// Whether the cluster knows neither the management token, which may have been revoked, nor that of its own server.
fn is_empty(context: &Context<'_>, server: &Server) -> Result<bool, String> {
    if server.management_token().exists() && !is_unknown(context, server, &server.management_token())? {
        return Ok(false);
    }
    let Some(tokens) = folder::acls(&server.home.cluster(), NAME)?.and_then(|acls| acls.tokens) else {
        return Ok(false);
    };
    let file = server.home.path.join("agent-token");
    folder::write(&file, &tokens.agent)?;
    let unknown = is_unknown(context, server, &file);
    let _ = fs::remove_file(file);
    unknown
}

fn write_file(server: &Server) -> Result<(), String> {
    let secret = folder::secret(&server.management_token(), || Ok(uuid()))?;
    let text = format!("acl {{\n  tokens {{\n    initial_management = {}\n  }}\n}}\n", Value::from(secret));
    folder::write(&server.master_dir().join(FILE), &text)?;
    server.save()
}
