//! The encrypted channel for the RPC of boards: its names and its bytes.

/// The ACL role that makes a token a key of the channel.
pub const ROLE: &str = "lictor-board";
/// The gossip tag of a server that accepts the channel. Its value is `1`.
pub const SERVER_TAG: &str = "ft_board";
