//! The outcomes of a call, besides its reply.

use agent_base::model::QueryOptions;
use agent_rpc::{RpcError, acl::NOT_FOUND};
use agent_store::{consensus::ConsensusError, state::command::Outcome};

/// Why a call failed. The variant decides whether the connection stays open (rpc.md §3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The endpoint refused the call. The connection stays open.
    Refused(RpcError),
    /// Raft cannot store a command at present, whatever it is. It may have been stored if leadership was lost meanwhile.
    Unavailable(String),
    /// The method is unknown or its arguments are invalid. The connection is closed after the reply.
    Fatal(String),
    /// The token with this secret is unknown here, but the leader or the primary datacenter may know it. Fetch it and
    /// repeat the call.
    UnknownToken(String),
}

impl From<RpcError> for CallError {
    fn from(error: RpcError) -> Self {
        CallError::Refused(error)
    }
}

impl From<CallError> for RpcError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(error) => error,
            CallError::Unavailable(text) | CallError::Fatal(text) => RpcError::Endpoint(text),
            CallError::UnknownToken(_) => RpcError::endpoint(NOT_FOUND),
        }
    }
}

impl CallError {
    pub fn refused(text: impl Into<String>) -> Self {
        CallError::Refused(RpcError::endpoint(text))
    }
}

impl std::fmt::Display for CallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CallError::Refused(error) => error.fmt(f),
            CallError::Unavailable(text) | CallError::Fatal(text) => f.write_str(text),
            CallError::UnknownToken(_) => f.write_str(NOT_FOUND),
        }
    }
}

/// How up to date the answer to a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The state of this server, however stale.
    Stale,
    /// The leader's state. The leader relies on its lease.
    Default,
    /// The leader's state. A majority confirms that it is still the leader.
    Consistent,
}

impl Freshness {
    pub fn of(options: &QueryOptions) -> Self {
        match options {
            QueryOptions { require_consistent: true, .. } => Freshness::Consistent,
            QueryOptions { allow_stale: true, .. } => Freshness::Stale,
            _ => Freshness::Default,
        }
    }
}

/// Whether a session can lock a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    /// The session can lock the key, or already holds the lock.
    Free,
    /// Another session holds the lock.
    Taken,
    /// The session that held the lock has ended, and its lock delay is not over yet. See
    /// [`Store::is_delayed`](agent_store::state::Store::is_delayed).
    Delayed,
}

/// Why this server could not answer a call itself.
#[derive(Clone)]
pub enum Unanswered {
    /// Another server may lead by now, or what the call has checked is out of date. The call must be tried again.
    Moved,
    /// The call failed, and this is the answer.
    Failed(CallError),
}

impl From<CallError> for Unanswered {
    fn from(error: CallError) -> Self {
        Unanswered::Failed(error)
    }
}

impl From<RpcError> for Unanswered {
    fn from(error: RpcError) -> Self {
        Unanswered::Failed(error.into())
    }
}

impl From<ConsensusError> for Unanswered {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::NotLeader => Unanswered::Moved,
            ConsensusError::Unclear(text) | ConsensusError::Unavailable(text) => {
                Unanswered::Failed(CallError::Unavailable(text))
            }
            ConsensusError::Refused(text) => Unanswered::Failed(CallError::refused(text)),
        }
    }
}

/// Decodes the store's answer to a command. If the store refused the command, that is an error.
pub fn outcome(answer: &[u8]) -> Result<Outcome, Unanswered> {
    let outcome = Outcome::decode(answer).map_err(RpcError::from).map_err(CallError::from)?;
    if outcome.error.is_empty() { Ok(outcome) } else { Err(CallError::refused(outcome.error).into()) }
}
