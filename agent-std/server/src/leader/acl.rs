//! The leader's tasks for ACLs: it creates the objects that every cluster needs, and deletes expired tokens. For copies
//! from the primary datacenter see `copy`.

mod copy;

use std::time::Duration;

use agent_base::{
    model::{AclPolicy, AclToken, GoTime},
    text::uuid,
};
use agent_rpc::RpcError;
use agent_store::{
    acl_builtin::{self, ANONYMOUS, ANONYMOUS_SECRET, GLOBAL_MANAGEMENT},
    acl_hash,
    state::{AclChange, AclGone, State},
};
use tokio::time::sleep;

use super::RETRY_INTERVAL;
use crate::{acl::tokens::ServerTokens, server::Server};

/// Maximum time between two checks. An archive may have been restored in the meantime.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of tokens that one command deletes.
const TOKENS_PER_COMMAND: usize = 256;
/// Maximum number of old tokens that get their accessor IDs with one command, as in Consul. The command contains the
/// whole tokens, with their rules.
const UPGRADES_PER_COMMAND: usize = 128;

/// Runs for ever, and does its work while this server leads.
pub async fn run(server: Server) {
    let Some(acls) = server.acls() else { return };
    tokio::join!(keep(&server, acls), copy::run(&server, acls));
}

async fn keep(server: &Server, acls: &ServerTokens) {
    let mut has_failed = false;
    loop {
        let view = server.consensus().view();
        let mut next = Duration::MAX;
        if view.is_leader {
            let outcome = look_after(server, acls).await;
            let failed_before = std::mem::replace(&mut has_failed, outcome.is_err());
            next = match outcome {
                Ok(next) => next,
                Err(error) => {
                    // The first failure may only mean that this server is stopping, or that another one leads now.
                    if failed_before {
                        log::warn!("ACLs could not be initialized yet: {error}");
                    }
                    // Wait here. If raft has stopped, there is no change of leadership that we could wait for.
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            };
        }
        tokio::select! {
            () = server.consensus().leadership_change(&view) => {}
            () = sleep(next) => {}
        }
    }
}

/// Creates missing objects, and deletes expired tokens. Returns the time until the next check.
async fn look_after(server: &Server, acls: &ServerTokens) -> Result<Duration, RpcError> {
    let barrier = server.consensus().read_barrier().await;
    barrier.map_err(|error| RpcError::endpoint(error.to_string()))?;
    loop {
        let change = missing(&server.store().state(), acls);
        if change == AclChange::default() {
            break;
        }
        server.propose_acls(change).await?;
    }
    let (state, now) = (server.store().state(), GoTime::now());
    // As in Consul, Go's zero time means that a token never expires.
    let end = |token: &AclToken| token.expiration_time.filter(|at| *at != GoTime::default());
    let ends = state.acl().tokens().filter_map(|token| Some((end(token)?, &token.accessor_id)));
    let (over, later): (Vec<_>, Vec<_>) = ends.partition(|(at, _)| *at <= now);
    for tokens in over.chunks(TOKENS_PER_COMMAND) {
        let tokens = tokens.iter().map(|(_, id)| (*id).clone()).collect();
        let gone = AclGone { tokens, ..AclGone::default() };
        server.propose_acls(AclChange { gone, ..AclChange::default() }).await?;
    }
    let next = later.into_iter().map(|(at, _)| at.since(now).duration()).min();
    Ok(next.map_or(MAX_CHECK_INTERVAL, |next| next.clamp(RETRY_INTERVAL, MAX_CHECK_INTERVAL)))
}

/// Whether the token of `acl.tokens.initial_management` exists. Also true if this server does not create one.
pub fn has_initial_token(server: &Server) -> bool {
    server.acls().filter(|acls| acls.is_primary()).is_none_or(|acls| {
        let initial = acls.settings.tokens.initial_management.expose();
        initial.is_empty() || server.store().state().acl().token(initial).is_some()
    })
}

/// Returns the changes that create missing objects. If there are many, another call returns the next ones.
fn missing(state: &State, acls: &ServerTokens) -> AclChange {
    let (acl, mut change) = (state.acl(), AclChange::default());
    if acls.is_primary() {
        let built_in = acl_builtin::global_management();
        match acl.policies.get(GLOBAL_MANAGEMENT) {
            Some(known) if known.rules == built_in.rules => {}
            // An operator may have renamed the policy, but it must still allow everything.
            Some(known) => {
                let mut policy = AclPolicy { rules: built_in.rules, ..(**known).clone() };
                policy.hash = acl_hash::policy(&policy);
                change.policies.push(policy);
            }
            None => change.policies.push(built_in),
        }
        let read_only = acl_builtin::global_read_only();
        if acl.policies.get(&read_only.id).is_none() && !acl.policies.is_taken(&read_only) {
            change.policies.push(read_only);
        }
        // An anonymous token from before Consul 1.4 has no accessor ID, and gets one below.
        if acl.token(ANONYMOUS_SECRET).is_none() {
            change.tokens.push(acl_builtin::anonymous());
        }
        let initial = acls.settings.tokens.initial_management.expose();
        if !initial.is_empty() && acl.token(initial).is_none() {
            log::info!("created a management token from acl.tokens.initial_management");
            change.tokens.push(acl_builtin::manager("Master Token", initial.to_owned()));
            change.bootstrap = (state.bootstrap_index() == 0).then_some(0);
        }
    }
    // Tokens without an accessor ID are from before Consul 1.4. They come from a restored archive.
    for token in acl.tokens().filter(|token| token.accessor_id.is_empty()).take(UPGRADES_PER_COMMAND) {
        let accessor_id = if token.secret_id == ANONYMOUS_SECRET { ANONYMOUS.into() } else { uuid() };
        change.tokens.push(AclToken { accessor_id, ..(**token).clone() });
    }
    change
}

#[cfg(test)]
mod tests;
