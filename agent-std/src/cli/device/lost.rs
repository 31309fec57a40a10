//! Tells a token that a restore may have lost from one that was deleted without a record in [`revoked`](super::revoked).

use agent_base::model::RaftConfigurationReply;
use serde_json::Value;

use super::cluster::board_acls::BoardAcls;
use crate::cli::client::Client;

/// Returns the index at which the cluster was last restored from a snapshot. `None`: it never was, or does not say.
///
/// # Errors
/// The request has failed. It needs `operator:read`.
pub fn restored_index(client: &Client) -> Result<Option<u64>, String> {
    let reply =
        client.with_hints().get::<RaftConfigurationReply>("/v1/operator/raft/configuration", &[("restored", "true")]);
    reply
        .map(|reply| reply.restored_index)
        .map_err(|error| format!("it is unknown whether the cluster was restored: {error}"))
}

/// Checks that a restore can have lost a token of the board `name`, which now has `tokens`.
///
/// # Errors
/// The text says why the token counts as deleted on purpose.
pub fn check(client: &Client, acls: &BoardAcls, name: &str, tokens: &[Value]) -> Result<(), String> {
    if restored_index(client)?.is_none() {
        let why = "the cluster reports no restore from a snapshot, so the token was probably deleted on purpose, unless \
                   the agent or the leader is older than 0.3";
        return Err(why.to_owned());
    }
    // A restore loses the policy together with the first token.
    if tokens.is_empty() && acls.policy(name).is_some() {
        let why = "its policy is still there, so the token was probably deleted on purpose, unless the board was \
                   provisioned again after the snapshot";
        return Err(why.to_owned());
    }
    Ok(())
}
