//! What the error in a server's reply means. Consul's RPC carries an error as text alone, and every server that forwards
//! a call puts a prefix before it (rpc.md §5). Nothing else in the core searches such a text.

use crate::serf::filter::has;

/// The results of a call that the core tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The call has succeeded.
    None,
    /// The server has no leader, or has lost it during the call.
    NoLeader,
    /// The disks are full, or the limit for calls is reached. Another server would not help.
    Later,
    /// The server knows a leader, but cannot call it.
    LeaderUnreachable,
    /// The token does not exist.
    UnknownToken,
    /// The token lacks a right.
    Denied,
    /// The server is too old for the method.
    UnknownMethod,
    /// No server of that datacenter is known.
    NoDatacenter,
    /// The service of a check is not in the catalog.
    MissingService,
    /// The service or check to remove is not in the catalog.
    UnknownEntry,
    /// Any other error.
    Other,
}

impl ErrorKind {
    /// Classifies the error of a reply, which is empty on success.
    pub(crate) fn of(error: &str) -> Self {
        // The first match counts. A part must end within the 64 bytes that are stored, also behind a follower's prefix.
        const KNOWN: &[(&str, ErrorKind)] = &[
            ("has disk space", ErrorKind::Later),
            ("No cluster leader", ErrorKind::NoLeader),
            ("rate limit", ErrorKind::Later),
            ("ACL not found", ErrorKind::UnknownToken),
            ("Permission denied", ErrorKind::Denied),
            ("can't find method", ErrorKind::UnknownMethod),
            ("No path to datacenter", ErrorKind::NoDatacenter),
            ("Missing service ", ErrorKind::MissingService),
            ("Unknown ", ErrorKind::UnknownEntry),
            // The passing errors of Consul, and of Lictor before 0.4.
            ("the disk of", ErrorKind::Later),
            ("leadership ", ErrorKind::NoLeader),
            ("not the leader", ErrorKind::NoLeader),
            ("leader not found", ErrorKind::NoLeader),
            ("raft is ", ErrorKind::NoLeader),
            ("timed out ", ErrorKind::NoLeader),
            ("getting client", ErrorKind::LeaderUnreachable),
            ("call: EOF", ErrorKind::LeaderUnreachable),
            ("call: i/o ", ErrorKind::LeaderUnreachable),
            ("call: connection ", ErrorKind::LeaderUnreachable),
            ("session shutdown", ErrorKind::LeaderUnreachable),
            ("stream closed", ErrorKind::LeaderUnreachable),
        ];
        let unknown = if error.is_empty() { ErrorKind::None } else { ErrorKind::Other };
        KNOWN.iter().find(|(part, _)| has(error, part)).map_or(unknown, |&(_, kind)| kind)
    }

    /// Whether the error is about the servers' state, and not about the call.
    pub(crate) fn is_passing(self) -> bool {
        matches!(self, ErrorKind::NoLeader | ErrorKind::Later | ErrorKind::LeaderUnreachable)
    }

    /// Whether the token was refused.
    pub(crate) fn is_denied(self) -> bool {
        matches!(self, ErrorKind::UnknownToken | ErrorKind::Denied)
    }
}
