//! The objects that every cluster with ACLs has: the policies that allow everything and all reads, and the anonymous
//! token, which applies to requests without a token.

use agent_base::{
    model::{AclLink, AclPolicy, AclToken, GoTime},
    text::uuid,
};

use crate::acl_hash;

/// ID of the policy that allows everything.
pub const GLOBAL_MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// ID of the policy that allows all reads. Consul has it since 1.16.
pub const GLOBAL_READ_ONLY: &str = "00000000-0000-0000-0000-000000000002";
/// Accessor ID of the anonymous token.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
/// Secret of the anonymous token.
pub const ANONYMOUS_SECRET: &str = "anonymous";
/// IDs with this prefix are reserved for built-in objects.
pub const RESERVED: &str = "00000000-0000-0000-0000-0000000000";
/// [`AclToken::kind`] of a token that allows everything, in the API from before Consul 1.4.
pub const MANAGEMENT: &str = "management";
/// [`AclToken::kind`] of all other tokens in that API.
pub const CLIENT: &str = "client";

/// Returns the policy that allows everything. Its rules must be identical to Consul's, because datacenters compare
/// policies by their hashes.
pub fn global_management() -> AclPolicy {
    let description = "Builtin Policy that grants unlimited access";
    policy(GLOBAL_MANAGEMENT, "global-management", description, all_rules("write"))
}

/// Returns the policy that allows all reads.
pub fn global_read_only() -> AclPolicy {
    let description = "Builtin Policy that grants unlimited read-only access to all components";
    let rules = all_rules("read") + "\nmesh = \"read\"\npeering = \"read\"";
    policy(GLOBAL_READ_ONLY, "builtin/global-read-only", description, rules)
}

fn policy(id: &str, name: &str, description: &str, rules: String) -> AclPolicy {
    let policy =
        AclPolicy { id: id.into(), name: name.into(), description: description.into(), rules, ..<_>::default() };
    AclPolicy { hash: acl_hash::policy(&policy), ..policy }
}

/// Returns rules that give this access to all resources of Consul 1.8.7.
fn all_rules(access: &str) -> String {
    let rule = |kind: &str| match kind {
        "acl" | "keyring" | "operator" => format!("\n{kind} = \"{access}\""),
        "service_prefix" => format!("\n{kind} \"\" {{\n\tpolicy = \"{access}\"\n\tintentions = \"{access}\"\n}}"),
        _ => format!("\n{kind} \"\" {{\n\tpolicy = \"{access}\"\n}}"),
    };
    let kinds = [
        "acl",
        "agent_prefix",
        "event_prefix",
        "key_prefix",
        "keyring",
        "node_prefix",
        "operator",
        "query_prefix",
        "service_prefix",
        "session_prefix",
    ];
    kinds.map(rule).concat()
}

/// Returns the anonymous token. It has no policies until an operator adds some.
pub fn anonymous() -> AclToken {
    let mut token = AclToken {
        accessor_id: ANONYMOUS.into(),
        secret_id: ANONYMOUS_SECRET.into(),
        description: "Anonymous Token".into(),
        create_time: GoTime::now(),
        ..AclToken::default()
    };
    token.hash = acl_hash::token(&token);
    token
}

/// Creates a token that allows everything, with this secret.
pub fn manager(description: &str, secret: String) -> AclToken {
    let mut token = AclToken {
        accessor_id: uuid(),
        secret_id: secret,
        description: description.into(),
        policies: Some(vec![AclLink { id: GLOBAL_MANAGEMENT.into(), name: String::new() }]),
        kind: MANAGEMENT.into(),
        create_time: GoTime::now(),
        ..AclToken::default()
    };
    token.hash = acl_hash::token(&token);
    token
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::*;

    /// These are the hashes that a Consul 1.8.7 server shows.
    #[test]
    fn hashes_equal_consuls() {
        let base64 = |hash: agent_base::model::ByteString| STANDARD.encode(hash.0);
        assert_eq!(base64(global_management().hash), "swIQt6up+s0cV4kePfJ2aRdKCLaQyykF4Hl1Nfdeumk=");
        assert_eq!(base64(anonymous().hash), "RNVFSWnfd5DUOuB8vplp+imivlIna3fKQVnkUHh21cA=");
    }
}
