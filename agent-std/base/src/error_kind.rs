//! What the text of an error means. Consul's RPC and HTTP API carry an error as text alone, and every server that
//! forwards a call puts a prefix before it (rpc.md §5). Only this module searches such texts: all other code decides by
//! the [`ErrorKind`].

use crate::model::{INTENTION_NOT_FOUND, RATE_LIMITED, TOO_MANY_INTENTIONS};

/// The errors that some code tells apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorKind {
    /// The token does not exist.
    UnknownToken,
    /// The token lacks a right.
    Denied,
    /// A policy of the token has rules that cannot be read.
    InvalidPolicy,
    /// The cluster does not check tokens.
    AclsOff,
    /// The first token has been created already.
    Bootstrapped,
    /// The cluster has no leader.
    NoLeader,
    /// The disks of the servers are full.
    DiskFull,
    /// The client agent knows no server.
    NoServers,
    /// No server of that datacenter is known.
    NoDatacenter,
    /// The limit for calls is reached, and another server may take this one.
    ServerBusy,
    /// The limit for calls is reached.
    RateLimited,
    /// The limit for signing certificates is reached.
    SigningLimited,
    /// The server does not have the method. It closes the stream.
    UnknownMethod,
    /// The server cannot read the call. It closes the stream.
    InvalidCall,
    /// The service mesh is off.
    MeshOff,
    /// Gossip has no member of this name.
    UnknownMember,
    /// There is no such prepared query.
    UnknownQuery,
    /// There is no such intention.
    UnknownIntention,
    /// There is an intention with this source and destination already.
    DuplicateIntention,
    /// The answer would have more intentions than the limit allows.
    TooManyIntentions,
    /// An ID is not a UUID.
    InvalidUuid,
    /// A check-and-set of a transaction found another index.
    StaleIndex,
    /// A transaction's check of a key has failed.
    KeyChanged,
    /// Nothing listens at the address.
    NotListening,
    /// The agent's configuration lacks `data_dir`.
    NoDataDir,
    /// Any other error.
    #[default]
    Other,
}

/// Parts of the texts, in which each quoted name is empty. The first match counts.
const KNOWN: &[(&str, ErrorKind)] = &[
    // The rest of this text may have words from the policy.
    ("ACL policy \"\":", ErrorKind::InvalidPolicy),
    ("agent: No node found with name", ErrorKind::UnknownMember),
    // The HTTP API puts "Permission denied" before it.
    ("ACL bootstrap no longer allowed", ErrorKind::Bootstrapped),
    ("ACL not found", ErrorKind::UnknownToken),
    ("Permission denied", ErrorKind::Denied),
    ("ACL support disabled", ErrorKind::AclsOff),
    // For agents, the catalog puts "No cluster leader" before it.
    (": nothing is written until ", ErrorKind::DiskFull),
    ("No cluster leader", ErrorKind::NoLeader),
    ("No known Consul servers", ErrorKind::NoServers),
    ("No path to datacenter", ErrorKind::NoDatacenter),
    ("rate limit exceeded, try again later or against a different server", ErrorKind::ServerBusy),
    ("rate limit exceeded", ErrorKind::RateLimited),
    (RATE_LIMITED, ErrorKind::SigningLimited),
    ("can't find method", ErrorKind::UnknownMethod),
    ("rpc: ", ErrorKind::InvalidCall),
    ("msgpack", ErrorKind::InvalidCall),
    ("Connect must be enabled", ErrorKind::MeshOff),
    ("Query not found", ErrorKind::UnknownQuery),
    (INTENTION_NOT_FOUND, ErrorKind::UnknownIntention),
    ("duplicate intention found", ErrorKind::DuplicateIntention),
    (TOO_MANY_INTENTIONS, ErrorKind::TooManyIntentions),
    ("UUID", ErrorKind::InvalidUuid),
    ("index is stale", ErrorKind::StaleIndex),
    ("failed index check for key", ErrorKind::KeyChanged),
    ("failed to check index, key", ErrorKind::KeyChanged),
    ("data_dir cannot be empty", ErrorKind::NoDataDir),
    ("connection refused", ErrorKind::NotListening),
    ("no such file or directory", ErrorKind::NotListening),
];

impl ErrorKind {
    /// Classifies a text. What is in quotes does not count, because users choose the names of keys and services.
    pub fn of(text: &str) -> Self {
        let text = without_names(text);
        KNOWN.iter().find(|(part, _)| text.contains(part)).map_or(ErrorKind::Other, |(_, kind)| *kind)
    }

    /// Whether the token was refused: it does not exist, or it lacks the right.
    pub fn is_denied(self) -> bool {
        matches!(self, ErrorKind::UnknownToken | ErrorKind::Denied)
    }
}

/// Returns the right that a text of the kind [`ErrorKind::Denied`] names, if it names one.
pub fn missing_right(text: &str) -> Option<&str> {
    text.split_once("Missing ").map(|(_, right)| right.trim())
}

/// Returns the unknown keys that an error about a config file names, such as `ports.htpp`.
pub fn invalid_keys(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split("invalid config key ").skip(1).filter_map(|rest| rest.split_whitespace().next())
}

/// Removes what is between double quotes.
fn without_names(text: &str) -> String {
    let (mut kept, mut is_quoted) = (String::new(), false);
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '"' => {
                is_quoted = !is_quoted;
                kept.push(letter);
            }
            '\\' if is_quoted => drop(letters.next()),
            _ if is_quoted => {}
            _ => kept.push(letter),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_classified_with_any_prefix_and_without_their_names() {
        for (text, kind) in [
            ("rpc error making call: rpc error making call: ACL not found", ErrorKind::UnknownToken),
            ("Permission denied: Missing service:write on web", ErrorKind::Denied),
            ("Permission denied: ACL bootstrap no longer allowed (reset index: 9)", ErrorKind::Bootstrapped),
            ("RPC rate limit exceeded", ErrorKind::RateLimited),
            ("rpc: can't find method Internal.Listing", ErrorKind::UnknownMethod),
            ("rpc: can't find service Nothing.Here", ErrorKind::InvalidCall),
            (r#"ACL policy "a": Permission denied is no rule"#, ErrorKind::InvalidPolicy),
            (r#"failed to set key "Permission denied", index is stale"#, ErrorKind::StaleIndex),
            (r#"invalid session "\" No cluster leader""#, ErrorKind::Other),
            ("", ErrorKind::Other),
        ] {
            assert_eq!(ErrorKind::of(text), kind, "{text}");
        }
    }
}
