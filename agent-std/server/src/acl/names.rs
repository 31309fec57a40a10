//! Which names are valid for policies, roles, auth methods and identities. The rules are Consul's.

pub use agent_base::acl_template::is_identity;

const LONGEST: usize = 256;

fn is_word(name: &str, longest: usize) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    (1..=longest).contains(&name.len()) && is_plain
}

/// Whether an auth method can have this name.
pub fn is_label(name: &str) -> bool {
    is_word(name, LONGEST / 2)
}

/// Whether a role can have this name.
pub fn is_role(name: &str) -> bool {
    is_word(name, LONGEST)
}

/// Whether a policy can have this name. As in Consul since 1.16, it may have one slash.
pub fn is_policy(name: &str) -> bool {
    name.len() <= LONGEST / 2 && name.splitn(2, '/').all(is_label)
}
