//! Gives the new management token to the services and checks that were registered with a former one.
//!
//! `services register` sends that token without being asked, and the agent stores it with the service. After its revocation,
//! the agent could no longer write their status.

use std::fs;

use serde_json::Value;

use super::restore;
use crate::cli::{
    client::ClientError,
    cluster::folder::MANAGEMENT,
    context::Context,
    own_server::{control, install, saved_files::SavedFile, secrets, server::Server},
};

/// Where the agent's files in `registered` have their token, as JSON pointers.
const TOKENS: [&str; 2] = ["/1/Service/token", "/1/Check/token"];
/// The same for their IDs.
const IDS: [&str; 2] = ["/1/Service/id", "/1/Check/id"];

/// Rewrites the agent's files that have a revoked management token. If there are any, it restarts the server.
///
/// # Errors
/// A file cannot be written, or the server does not start.
pub(super) fn follow_token(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    let Some(current) = secrets::current(server, MANAGEMENT) else { return Ok(()) };
    let client = server.connect(context, &server.management_token())?;
    let folder = server.data_dir().join("registered");
    let mut outdated = Vec::new();
    for path in install::file_names(&folder).unwrap_or_default().iter().map(|name| folder.join(name)) {
        let entry: Value =
            fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        let token = TOKENS.iter().find_map(|pointer| entry.pointer(pointer)?.as_str()).unwrap_or_default();
        if token.is_empty() || !matches!(client.token_of(token), Err(ClientError::Status { status: 403, .. })) {
            continue;
        }
        if secrets::is_replaced(server, MANAGEMENT, token)? {
            outdated.push((path, entry));
        } else if let Some(id) = IDS.iter().find_map(|pointer| entry.pointer(pointer)) {
            context.complain(&format!(
                "Warning: {id} was registered with a token that no longer exists. Register it again"
            ));
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    control::pause(server)?;
    let written = outdated.into_iter().try_for_each(|(path, mut entry)| {
        for pointer in TOKENS {
            if let Some(token) = entry.pointer_mut(pointer) {
                *token = current.as_str().into();
            }
        }
        restore::write(server, &path, &SavedFile { mode: 0o600, bytes: entry.to_string().into_bytes() })
    });
    written.and(control::start(context, server))?;
    context.say("The services and checks that were registered with your former management token have the new one.\n");
    Ok(())
}
