//! Changes the services and checks that the server's agent stores. Its API does not return their tokens or whole definitions, so
//! this edits their files.

use std::{collections::BTreeSet, fs, path::PathBuf};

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
/// The same for the ID of the service, or else of the check.
const IDS: [&str; 3] = ["/1/Service/id", "/1/Check/service_id", "/1/Check/id"];

/// One of the agent's files.
pub(super) struct Registration {
    path: PathBuf,
    pub entry: Value,
}

impl Registration {
    /// Returns the ID of its service, or of a check without one. `None`: it is neither a service nor a check.
    pub fn owner(&self) -> Option<String> {
        let mut ids = IDS.iter().filter_map(|pointer| self.entry.pointer(pointer)?.as_str());
        ids.find(|id| !id.is_empty()).map(str::to_owned)
    }
}

/// Returns the files that can be read.
pub(super) fn read(server: &Server) -> Vec<Registration> {
    let folder = server.data_dir().join("registered");
    let paths = install::file_names(&folder).unwrap_or_default().into_iter().map(|name| folder.join(name));
    let read = |path| Some(Registration { entry: serde_json::from_slice(&fs::read(&path).ok()?).ok()?, path });
    paths.filter_map(read).collect()
}

/// Writes the `changed` files. If there are any, it restarts the server.
///
/// # Errors
/// A file cannot be written, or the server does not start.
pub(super) fn write(context: &mut Context<'_>, server: &mut Server, changed: &[Registration]) -> Result<(), String> {
    if changed.is_empty() {
        return Ok(());
    }
    control::pause(server)?;
    let written = changed.iter().try_for_each(|Registration { path, entry }| {
        restore::write(server, path, &SavedFile { mode: 0o600, bytes: entry.to_string().into_bytes() })
    });
    // A socket unit may have started the server before the last file was written.
    server.record.needs_restart = true;
    written.and(control::start(context, server))?;
    super::check_token(context, server)
}

/// Gives the new management token to the services and checks that were registered with a former one.
///
/// `services register` sends that token without being asked, and the agent stores it with the service. After its revocation,
/// the agent could no longer write their status.
///
/// # Errors
/// See [`write`].
pub(super) fn follow_token(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    let Some(current) = secrets::current(server, MANAGEMENT) else { return Ok(()) };
    let client = server.connect(context, &server.management_token())?;
    let (mut outdated, mut refused) = (Vec::new(), BTreeSet::new());
    for mut registration in read(server) {
        let entry = &mut registration.entry;
        let token = TOKENS.iter().find_map(|pointer| entry.pointer(pointer)?.as_str()).unwrap_or_default();
        if token.is_empty() || !matches!(client.token_of(token), Err(ClientError::Status { status: 403, .. })) {
            continue;
        }
        if !secrets::is_replaced(server, MANAGEMENT, token)? {
            refused.extend(registration.owner());
            continue;
        }
        for pointer in TOKENS {
            if let Some(token) = entry.pointer_mut(pointer) {
                *token = current.as_str().into();
            }
        }
        outdated.push(registration);
    }
    for id in refused {
        context
            .complain(&format!("Warning: {id:?} was registered with a token that no longer exists. Register it again"));
    }
    write(context, server, &outdated)?;
    if !outdated.is_empty() {
        context
            .say("The services and checks that were registered with your former management token have the new one.\n");
    }
    Ok(())
}
