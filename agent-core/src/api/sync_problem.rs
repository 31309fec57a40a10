//! Why a member cannot register in the catalog, and the gossip tag by which it says so.

/// Why an agent cannot register its node, services or checks.
///
/// Such an agent cannot write the reason into the catalog. It publishes it in the gossip tag [`TAG`](Self::TAG).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[non_exhaustive]
pub enum SyncProblem {
    /// No server is known, or none answers on its RPC port.
    NoServer,
    /// The servers close connections without TLS, and the encrypted channel is not available.
    TlsRequired,
    /// The agent has no ACL token, and the servers demand one.
    NoToken,
    /// The servers do not know the token, or it lacks the role that the encrypted channel needs.
    TokenRefused,
    /// The token lacks the right to write the node or one of its services.
    Denied,
    /// The agent must use the encrypted channel, but no server offers it, or the firmware has passed no entropy.
    NoChannel,
    /// The servers reject a registration for another reason, such as a name that a node with another ID has.
    Rejected,
    /// The agent itself has refused a service or check of its settings or firmware, for example for lack of memory.
    Incomplete,
}

impl SyncProblem {
    /// The name of the gossip tag. A member without a problem does not have the tag.
    pub const TAG: &'static str = "sync";

    /// All problems that this version knows.
    pub const ALL: &'static [SyncProblem] = &[
        Self::NoServer,
        Self::TlsRequired,
        Self::NoToken,
        Self::TokenRefused,
        Self::Denied,
        Self::NoChannel,
        Self::Rejected,
        Self::Incomplete,
    ];

    /// The value of the gossip tag. The meaning of a value never changes.
    pub const fn as_str(self) -> &'static str {
        match self {
            SyncProblem::NoServer => "no-server",
            SyncProblem::TlsRequired => "tls-required",
            SyncProblem::NoToken => "no-token",
            SyncProblem::TokenRefused => "token-refused",
            SyncProblem::Denied => "denied",
            SyncProblem::NoChannel => "no-channel",
            SyncProblem::Rejected => "rejected",
            SyncProblem::Incomplete => "incomplete",
        }
    }

    /// Reads the value of the gossip tag. `None`: a value of a later version.
    pub fn parse(value: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|problem| problem.as_str() == value)
    }
}
