//! Errors of calls, with Consul's texts. Clients search for parts of these texts (rpc.md §5).

use agent_base::{error_kind::ErrorKind, msgpack};

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The endpoint refused the call. The text is Consul's, with one `rpc error making call: ` per hop. Nothing was
    /// changed, unless the text says otherwise.
    #[error("{0}")]
    Endpoint(String),
    /// There was no leader within the hold time. Nothing was changed, so the call can always be repeated.
    #[error("No cluster leader")]
    NoLeader,
    /// This client agent knows no server.
    #[error("No known Consul servers")]
    NoServers,
    /// The connection could not be made. Nothing was changed.
    #[error("rpc error getting client: {0}")]
    Connect(String),
    /// The connection broke, or the reply did not come in time. A write may or may not have happened.
    #[error("rpc error making call: {0}")]
    Broken(String),
    /// The arguments or the reply do not have the format of this method.
    #[error("rpc error making call: {0}")]
    Codec(#[from] msgpack::Error),
}

impl RpcError {
    /// Returns the error of an endpoint that refuses a call.
    pub fn endpoint(text: impl Into<String>) -> Self {
        RpcError::Endpoint(text.into())
    }

    /// Says what has gone wrong. Only a server's text is searched: the system's own errors may contain the same words.
    pub fn kind(&self) -> ErrorKind {
        match self {
            RpcError::Endpoint(text) => ErrorKind::of(text),
            RpcError::NoLeader => ErrorKind::NoLeader,
            RpcError::NoServers => ErrorKind::NoServers,
            RpcError::Connect(_) | RpcError::Broken(_) | RpcError::Codec(_) => ErrorKind::Other,
        }
    }

    /// Whether a server refused the token: it does not exist, or it lacks the right.
    pub fn is_denied(&self) -> bool {
        self.kind().is_denied()
    }

    /// Whether this agent or the called server found that the cluster has no leader.
    pub fn is_no_leader(&self) -> bool {
        self.kind() == ErrorKind::NoLeader
    }
}
