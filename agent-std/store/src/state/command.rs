//! The format of commands in the raft log: a format version, a kind, and the request in msgpack.
//!
//! The format has field names because log entries outlive the program that wrote them. A field that a later version
//! adds is zero in old entries, and older programs ignore it. Fields that are zero are not written: a registration has
//! about a hundred fields, and only ten or so are set. Versions and kinds are append-only.

use agent_base::{
    metrics::Time,
    model::{
        AutopilotRequest, ConfigEntryChange, CoordinateRequest, DeregisterRequest, IntentionRequest, KvsRequest,
        QueryRequest, RegisterRequest, SessionRequest, TxnOp, TxnReply,
    },
    msgpack,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    AuthorityChange, Refusal, RestorePiece,
    acl::AclChange,
    history::{Carrier, HistoryChange},
};
use crate::authority::Authority;

/// Format version of all kinds below.
const VERSION: u8 = 1;
/// Initial size of the buffer in bytes. Most commands fit, and larger ones are copied while the buffer grows.
const ROOM: usize = 1024;

// Append-only, because old logs must stay readable forever.
const REGISTER: u8 = 1;
const DEREGISTER: u8 = 2;
const KVS: u8 = 3;
const SESSION: u8 = 4;
const COORDINATES: u8 = 5;
const TXN: u8 = 6;
const QUERY: u8 = 7;
const AUTOPILOT: u8 = 8;
const RESTORE: u8 = 9;
const CONFIG_ENTRY: u8 = 10;
const ACL: u8 = 11;
const AUTHORITY: u8 = 12;
const INTENTION: u8 = 13;
const AUTHORITIES: u8 = 14;

/// A change of the store.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Registers a node, a service and checks.
    Register(Box<RegisterRequest>),
    /// Deregisters a node, a service or a check.
    Deregister(DeregisterRequest),
    /// Changes a key.
    Kvs(KvsRequest),
    /// Creates or ends a session. The id of a new one is chosen before the command is logged.
    Session(SessionRequest),
    /// Updates the coordinates of many nodes.
    Coordinates(Vec<CoordinateRequest>),
    /// Runs several operations, all or none.
    Txn(Vec<TxnOp>),
    /// Changes a prepared query. The id of a new one is chosen before the command is logged.
    Query(QueryRequest),
    /// Changes the configuration of autopilot.
    Autopilot(AutopilotRequest),
    /// Carries a piece of an archive to restore.
    Restore(RestorePiece),
    /// Changes a configuration entry.
    ConfigEntry(ConfigEntryChange),
    /// Changes policies, roles, tokens, auth methods and binding rules. The secrets of the changed tokens are included,
    /// because servers must know them.
    Acl(Box<AclChange>),
    /// Stores the first certificate authority. Earlier versions also stored its successors in this way.
    Authority(Box<Authority>),
    /// Changes an intention. The id of a new one is chosen before the command is logged.
    Intention(Box<IntentionRequest>),
    /// Replaces the certificate authorities and their configuration. Private keys are included.
    Authorities(Box<AuthorityChange>),
    /// Extends the history, or changes a silence. Older versions read it as the deregistration of no node.
    History(Box<HistoryChange>),
}

/// A log entry does not contain a command that this program can read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// A later version wrote the command, or a record of the archive in it.
    #[error("a command or record of format {version} and kind {kind}, written by a later version")]
    Unknown {
        /// Format version of the command or record.
        version: u8,
        /// Kind of the command or record.
        kind: u8,
    },
    /// The command is damaged.
    #[error("damaged command: {0}")]
    Damaged(#[from] msgpack::Error),
    /// The command is too short to have a version and a kind.
    #[error("damaged command: empty")]
    Empty,
}

impl Command {
    /// Encodes the command for the log. The caller's token is removed, because the log is no place for secrets.
    ///
    /// # Errors
    /// Fails if a request is nested deeper than the log allows; see [`msgpack::append_request`].
    pub fn encode(mut self) -> Result<Vec<u8>, msgpack::Error> {
        match &mut self {
            Command::Deregister(request) => request.token.clear(),
            Command::Kvs(request) => request.token.clear(),
            Command::Session(request) => request.token.clear(),
            Command::Coordinates(updates) => updates.iter_mut().for_each(|update| update.token.clear()),
            Command::Query(request) => request.token.clear(),
            Command::Autopilot(request) => request.token.clear(),
            Command::Intention(request) => request.token.clear(),
            Command::Register(_)
            | Command::Txn(_)
            | Command::Restore(_)
            | Command::ConfigEntry(_)
            | Command::Acl(_)
            | Command::Authority(_)
            | Command::Authorities(_)
            | Command::History(_) => {}
        }
        match &self {
            Command::Register(request) => registration(request),
            Command::Deregister(request) => with(DEREGISTER, request),
            Command::Kvs(request) => with(KVS, request),
            Command::Session(request) => with(SESSION, request),
            Command::Coordinates(updates) => with(COORDINATES, updates),
            Command::Txn(ops) => with(TXN, ops),
            Command::Query(request) => with(QUERY, request),
            Command::Autopilot(request) => with(AUTOPILOT, request),
            Command::Restore(piece) => with(RESTORE, piece),
            Command::ConfigEntry(change) => with(CONFIG_ENTRY, change),
            Command::Acl(change) => with(ACL, change),
            Command::Authority(authority) => with(AUTHORITY, authority),
            Command::Intention(request) => with(INTENTION, request),
            Command::Authorities(change) => with(AUTHORITIES, change),
            Command::History(change) => with(DEREGISTER, &Carrier { key: String::new(), history: Some(change) }),
        }
    }

    /// Decodes a command that [`Command::encode`] wrote.
    ///
    /// # Errors
    /// Fails if the command is damaged or was written by a later version.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandError> {
        let [version, kind, body @ ..] = bytes else { return Err(CommandError::Empty) };
        fn body_of<T: DeserializeOwned>(body: &[u8]) -> Result<T, CommandError> {
            Ok(msgpack::from_record(body)?)
        }
        Ok(match (*version, *kind) {
            (VERSION, REGISTER) => Command::Register(body_of(body)?),
            (VERSION, DEREGISTER) => match body_of::<Carrier<_>>(body)?.history {
                Some(change) => Command::History(change),
                None => Command::Deregister(body_of(body)?),
            },
            (VERSION, KVS) => Command::Kvs(body_of(body)?),
            (VERSION, SESSION) => Command::Session(body_of(body)?),
            (VERSION, COORDINATES) => Command::Coordinates(body_of(body)?),
            (VERSION, TXN) => Command::Txn(body_of(body)?),
            (VERSION, QUERY) => Command::Query(body_of(body)?),
            (VERSION, AUTOPILOT) => Command::Autopilot(body_of(body)?),
            (VERSION, RESTORE) => Command::Restore(body_of(body)?),
            (VERSION, CONFIG_ENTRY) => Command::ConfigEntry(body_of(body)?),
            (VERSION, ACL) => Command::Acl(body_of(body)?),
            (VERSION, AUTHORITY) => Command::Authority(body_of(body)?),
            (VERSION, INTENTION) => Command::Intention(body_of(body)?),
            (VERSION, AUTHORITIES) => Command::Authorities(body_of(body)?),
            (version, kind) => return Err(CommandError::Unknown { version, kind }),
        })
    }

    /// Like [`Command::decode`], but the piece of an archive stays a part of `bytes`.
    pub(super) fn decode_shared(bytes: &Bytes) -> Result<Self, CommandError> {
        let [VERSION, RESTORE, body @ ..] = &bytes[..] else { return Self::decode(bytes) };
        let RestorePiece::<&[u8]> { id, number, last, octets } = msgpack::from_slice(body)?;
        Ok(Command::Restore(RestorePiece { id, number, last, octets: bytes.slice_ref(octets) }))
    }
}

/// Returns the metric for the time that a command takes in the store, if its kind has one.
pub(super) fn metric(bytes: &[u8]) -> Option<Time> {
    Some(match *bytes.get(1)? {
        REGISTER => Time::FsmRegister,
        DEREGISTER => Time::FsmDeregister,
        KVS => Time::FsmKvs,
        SESSION => Time::FsmSession,
        COORDINATES => Time::FsmCoordinates,
        TXN => Time::FsmTxn,
        QUERY => Time::FsmQuery,
        AUTOPILOT => Time::FsmAutopilot,
        _ => return None,
    })
}

impl AclChange {
    /// Encodes the change for the log. The secrets of the changed tokens are included, because servers must know them.
    /// The caller's own token never is.
    pub fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        with(ACL, self)
    }
}

impl Authority {
    /// Encodes the authority for the log. The private key is included, because every server signs certificates.
    pub fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        with(AUTHORITY, self)
    }
}

/// Encodes a [`Command::Register`] for the log; see [`Command::encode`].
///
/// # Errors
/// The same as for [`Command::encode`].
pub fn registration(request: &RegisterRequest) -> Result<Vec<u8>, msgpack::Error> {
    if request.token.is_empty() && !request.from_board {
        return with(REGISTER, request);
    }
    with(REGISTER, &RegisterRequest { token: String::new(), from_board: false, ..request.clone() })
}

fn with<T: Serialize>(kind: u8, body: &T) -> Result<Vec<u8>, msgpack::Error> {
    let mut out = Vec::with_capacity(ROOM);
    out.extend([VERSION, kind]);
    msgpack::append_request(&mut out, body)?;
    Ok(out)
}

/// The result of a command. It is sent from the leader's store to the caller that proposed the command.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// Why the command was refused; empty if it was applied.
    pub error: String,
    /// Whether a conditional operation was applied, such as `cas`, `delete-cas`, `lock` or `unlock`.
    pub done: bool,
    /// Id of the session, prepared query or intention.
    pub text: String,
    /// Result of the transaction.
    pub txn: Option<TxnReply>,
}

impl Outcome {
    pub(super) fn refused(error: impl Into<String>) -> Self {
        Outcome { error: error.into(), ..Self::default() }
    }

    pub(super) fn of(result: Result<(), Refusal>) -> Self {
        result.map_or_else(|Refusal(error)| Self::refused(error), |()| Self::default())
    }

    pub(super) fn of_bool(result: Result<bool, Refusal>) -> Self {
        result.map_or_else(|Refusal(error)| Self::refused(error), |done| Outcome { done, ..Self::default() })
    }

    pub(super) fn of_text(result: Result<String, Refusal>) -> Self {
        result.map_or_else(|Refusal(error)| Self::refused(error), |text| Outcome { text, ..Self::default() })
    }

    /// Encodes the outcome for the network. This must succeed for every outcome. Otherwise the server would stop at
    /// this log entry, and again after each restart.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match msgpack::append_sparse(&mut out, self) {
            Ok(()) => out,
            Err(error) => Self::refused(format!("carried out, but the result cannot be sent: {error}")).encode(),
        }
    }

    /// Decodes an outcome.
    ///
    /// # Errors
    /// Fails if a server of another version sent something else.
    pub fn decode(bytes: &[u8]) -> Result<Self, msgpack::Error> {
        msgpack::from_slice(bytes)
    }
}
