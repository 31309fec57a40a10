//! `/v1/internal/ui/list/agent-token`: whether a cluster folder is the one that this agent has its token from.
//!
//! `acl enable` asks this before the cluster knows any token, so it needs no rights. Whoever can guess the digest could
//! just as well try the token itself.

use agent_rpc::acl::own_tokens::digest;
use serde_json::json;

use super::{Api, ApiRequest, Reply};

/// Returns whether the agent has a token, and whether `?digest=` is that of its token.
pub(super) fn compare(api: &Api, ask: &ApiRequest) -> Reply {
    let token = api.local.tokens().map(|own| own.agent()).unwrap_or_default();
    // Comparing digests of the digests keeps the time from revealing how much of a guess is right.
    let matches = !token.is_empty() && digest(ask.params.first("digest")) == digest(&digest(&token));
    Reply::json(&json!({ "HasToken": !token.is_empty(), "Matches": matches }))
}
