//! Keeps the revoked tokens of agents revoked. `acl enable` would create them again from the machines' `acl.hcl`.
//!
//! A token was revoked if `setup` has seen it work, and the cluster has the machine's policy, but not the token. A cluster that
//! has lost its data, or was restored to a time before that machine, lacks the policy too.

use agent_base::text::uuid;

use super::{
    control, secrets,
    server::{NAME, Server},
};
use crate::cli::{acl::enable::rights, client::ClientError, cluster::folder, context::Context, input::credentials};

/// Notes the tokens of all machines, after they were activated.
///
/// # Errors
/// The text names the file.
pub(super) fn remember(server: &Server) -> Result<(), String> {
    secrets::add_used(server, all(server)?.iter().map(|(_, secret)| marked(secret)))
}

/// Writes new secrets in place of the revoked ones, and restarts the server if one was its own.
///
/// # Errors
/// A file cannot be written, or the server does not start.
pub(super) fn replace_revoked(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    let client = server.connect(context, &server.management_token())?;
    let failed = |error: ClientError| format!("Error checking the tokens of the agents: {error}");
    for (machine, secret) in all(server)? {
        let is_revoked = match client.token_of(&secret) {
            Ok(_) => false,
            Err(ClientError::Status { status: 403, .. }) => {
                secrets::is_used(server, &marked(&secret))? && rights::has_policy(&client, &machine).map_err(failed)?
            }
            Err(error) => return Err(failed(error)),
        };
        if !is_revoked {
            continue;
        }
        let path = folder::acl_file(&server.home.cluster(), &machine);
        let name = path.display().to_string();
        folder::write(&path, &credentials(&path, &name)?.replace(&secret, &uuid()))?;
        context.say(&format!("A token of {machine} was revoked, so {name} has a new one."));
        if machine == NAME {
            control::start(context, server)?;
        } else {
            context.say(&format!("Copy that file to the config directory of {machine}, and reload the agent there."));
        }
    }
    Ok(())
}

/// Returns the secrets in the cluster directory, each after the name of its machine.
fn all(server: &Server) -> Result<Vec<(String, String)>, String> {
    let (cluster, mut all) = (server.home.cluster(), Vec::new());
    for machine in folder::machines(&cluster) {
        if let Some(tokens) = folder::acls(&cluster, &machine)?.and_then(|acls| acls.tokens) {
            all.extend([tokens.agent, tokens.default].map(|secret| (machine.clone(), secret)));
        }
    }
    Ok(all)
}

/// Keeps the secret of an agent from counting as a former management token.
fn marked(secret: &str) -> String {
    format!("agent:{secret}")
}
