//! Gives agents new tokens in place of revoked ones.

use agent_base::text::uuid;
use agent_store::acl_builtin::RESERVED;
use serde_json::Value;

use super::backups;
use crate::cli::{
    acl::enable::agent_tokens::{are_noted, cause, failed, is_noted, is_unknown, remember, secrets_of},
    client::{Client, ClientError, text},
    cluster::folder,
    context::Context,
    input::credentials,
    own_server::{
        control, install,
        server::{NAME, Server},
    },
};

/// Writes new secrets in place of the revoked ones, and restarts the server if one was its own.
///
/// # Errors
/// A file cannot be written, or the server does not start.
pub(super) fn replace(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    let (client, cluster) = (server.connect(context, &server.management_token())?, server.home.cluster());
    let is_old_data =
        !are_noted(&client)? && (has_own_policies(&client).map_err(failed)? || backups::are_known(context, server)?);
    if is_old_data {
        // `setup` of 0.3.0 has activated the tokens of all machines, but has noted none.
        remember(&client, &cluster)?;
    }
    let cause = cause(is_old_data);
    for machine in folder::machines(&cluster) {
        let path = folder::acl_file(&cluster, &machine);
        let name = path.display().to_string();
        let before = credentials(&path, &name)?;
        let mut text = before.clone();
        for secret in secrets_of(&cluster, &machine)? {
            if is_unknown(&client, &secret)? && is_noted(&client, &secret)? {
                text = text.replace(&secret, &uuid());
            }
        }
        if text == before {
            continue;
        }
        if machine == NAME && !install::is_as_installed(server, "acl.hcl") {
            return Err(format!(
                "A token of {NAME} {cause}, but {} was changed by hand. Copy it to {name}, and repeat this command",
                server.config_dir().join("acl.hcl").display()
            ));
        }
        folder::write(&path, &text)?;
        context.say(&format!("A token of {machine} {cause}, so {name} has a new one."));
        if machine == NAME {
            control::start(context, server)?;
        } else {
            context.say(&format!("Copy that file to the config directory of {machine}, and reload the agent there."));
        }
    }
    Ok(())
}

/// Whether there are other policies than the built-in ones. A cluster that is new, or has lost its data, has none.
fn has_own_policies(client: &Client) -> Result<bool, ClientError> {
    let policies: Vec<Value> = client.list("/v1/acl/policies", &[])?;
    Ok(policies.iter().any(|policy| !text(policy, "ID").starts_with(RESERVED)))
}
