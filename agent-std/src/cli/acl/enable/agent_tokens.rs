//! Keeps the revoked tokens of agents revoked. `acl enable` would create them again from the machines' `acl.hcl`.
//!
//! Each token that was activated has an empty key below [`KEYS`], named by the SHA-256 of its secret. A token that has such a
//! key, but does not exist, was revoked. A restore takes both back to the same time. This is a stored format.

use std::path::Path;

use serde_json::json;

use super::rights::has_policy;
use crate::cli::{
    client::{Client, ClientError},
    cluster::folder,
    context::Context,
    own_server::{
        secrets::hash,
        server::{NAME, SOCKET_FILE},
    },
};

const KEYS: &str = "lictor/agent-tokens/";
/// The limit of a transaction.
const MAX_OPERATIONS: usize = 64;

/// Whether `setup` has created the directory `cluster`, or the one from which it was copied.
pub(in crate::cli) fn is_of_setup(cluster: &Path) -> bool {
    cluster.join(NAME).join(SOCKET_FILE).exists()
}

/// Whether the cluster has keys below [`KEYS`] that the client's token may read.
///
/// # Errors
/// There is no answer.
pub(in crate::cli) fn are_noted(client: &Client) -> Result<bool, String> {
    match noted(client) {
        Ok(keys) => Ok(!keys.is_empty()),
        Err(ClientError::BareStatus(403)) => Ok(false),
        Err(error) => Err(failed(error)),
    }
}

/// Notes the tokens of all machines in the directory `cluster`, after they were activated.
///
/// # Errors
/// A file cannot be read, or a key cannot be written.
pub(in crate::cli) fn remember(client: &Client, cluster: &Path) -> Result<(), String> {
    let noted = noted(client).map_err(failed)?;
    let mut writes = Vec::new();
    for machine in folder::machines(cluster) {
        for key in secrets_of(cluster, &machine)?.iter().map(|secret| key(secret)).filter(|key| !noted.contains(key)) {
            writes.push(json!({ "KV": { "Verb": "set", "Key": key } }));
        }
    }
    // A transaction writes the keys together, because the migration from 0.3.0 counts as done once any key exists.
    for transaction in writes.chunks(MAX_OPERATIONS) {
        client.put_object("/v1/txn", &transaction.into()).map_err(failed)?;
    }
    Ok(())
}

/// Checks that no machine in the directory `cluster` has a revoked token.
///
/// # Errors
/// The text names the first that has.
pub(in crate::cli) fn refuse_revoked(context: &Context<'_>, client: &Client, cluster: &Path) -> Result<(), String> {
    let has_keys = are_noted(client)?;
    let cause = cause(!has_keys);
    for machine in folder::machines(cluster) {
        // In data from 0.3.0, a machine counts as activated if the cluster has its policy.
        let was_active = !has_keys && has_policy(client, &machine).map_err(failed)?;
        for secret in secrets_of(cluster, &machine)? {
            if is_unknown(client, &secret)? && (is_noted(client, &secret)? || was_active) {
                return Err(format!(
                    "A token of {machine} {cause}, and this command would make it valid again. Repeat `{} setup` on \
                     {NAME} instead, which replaces it, and activates all tokens. If {} is a copy, update it afterwards",
                    context.product.command(),
                    folder::acl_file(cluster, &machine).display()
                ));
            }
        }
    }
    Ok(())
}

/// Says why the cluster does not know a token. Without keys, that is not certain.
pub(in crate::cli) fn cause(is_old_data: bool) -> &'static str {
    if is_old_data { "was revoked, or is newer than the cluster's data" } else { "was revoked" }
}

/// Whether the cluster has no token with this secret.
pub(in crate::cli) fn is_unknown(client: &Client, secret: &str) -> Result<bool, String> {
    match client.token_of(secret) {
        Ok(_) => Ok(false),
        Err(ClientError::Status { status: 403, .. }) => Ok(true),
        Err(error) => Err(failed(error)),
    }
}

/// Reads the key itself, because a list hides those that the client's token may not read.
pub(in crate::cli) fn is_noted(client: &Client, secret: &str) -> Result<bool, String> {
    Ok(client.find_object(&format!("/v1/kv/{}", key(secret))).map_err(failed)?.is_some())
}

fn noted(client: &Client) -> Result<Vec<String>, ClientError> {
    Ok(client.find(&format!("/v1/kv/{KEYS}"), &[("keys", "")])?.unwrap_or_default())
}

/// Returns the secrets in a machine's `acl.hcl`.
pub(in crate::cli) fn secrets_of(cluster: &Path, machine: &str) -> Result<Vec<String>, String> {
    let tokens = folder::acls(cluster, machine)?.and_then(|acls| acls.tokens);
    Ok(tokens.into_iter().flat_map(|tokens| [tokens.agent, tokens.default]).collect())
}

fn key(secret: &str) -> String {
    format!("{KEYS}{}", hash(secret))
}

/// Returns the message for a request that has failed.
pub(in crate::cli) fn failed(error: ClientError) -> String {
    format!("Error checking the tokens of the agents, and their keys in {KEYS}: {error}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_key_of_a_token_never_changes() {
        assert_eq!(
            super::key("abc"),
            "lictor/agent-tokens/ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
    }
}
