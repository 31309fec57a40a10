//! ACLs: what the rules in policies mean, and which rules a token has.
//!
//! ```text
//! rules (HCL, JSON) ─parse─> Rules ─┐
//! identities ──────────────> Rules ─┴─> RuleAuthorizer, which answers as authorizer::Authorizer
//! ```
//!
//! On a server, `agent_server::acl` finds the rules of a token in the store. On a client, [`agent`] asks the servers.
//!
//! [`Question`] is a question about a token, in the terms of Consul's API. [`RuleAuthorizer::explain`] answers it, and
//! says which rule has decided.

use agent_base::model::GoTime;

pub mod agent;
mod folded;
mod identity;
mod judge;
pub mod own_tokens;
mod question;
pub mod rules;
mod table;

/// The error for a secret that does not exist, or no longer exists.
pub const NOT_FOUND: &str = "ACL not found";

/// The beginning of the keys in which agents list the requests that only `acl.default_policy = "allow"` allows. The
/// name of the agent's node follows, and a slash.
pub const WOULD_REFUSE: &str = "lictor/would-refuse/";

/// The name of the policy with which `lictor acl enable` keeps its rules from refusing anything too early. A rule that
/// allows reading also forbids writing, whatever the default policy is. This policy allows these writes again. It
/// stands for `acl.default_policy = "allow"`, so an agent that denies by default ignores it.
pub const TRANSITION_POLICY: &str = "lictor-acl-enable";

/// Whether a token with this expiration time has expired. As in Consul, Go's zero time means that it never expires.
pub fn has_ended(at: Option<GoTime>) -> bool {
    at.is_some_and(|at| at != GoTime::default() && at <= GoTime::now())
}

#[cfg(test)]
mod tests;
mod translate;

pub use identity::TokenRules;
pub use judge::RuleAuthorizer;
pub use question::Question;
pub use rules::{Rule, RuleKind, Rules, RulesError, Verdict};
pub use translate::translate;
