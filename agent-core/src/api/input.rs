//! All inputs of an [`Agent`](crate::agent::Agent) besides time and datagrams.

use super::{CheckDef, ServiceDef};
use crate::{health::Health, net::SocketAddr, time::Instant, wire::serf::Filters};

/// The port that a datagram or connection belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// LAN gossip, Consul's 8301.
    Gossip,
    /// DNS, Consul's 8600.
    Dns,
}

/// Identifies a TCP connection. The core creates these IDs. Each contains a generation, so that a late event of an old
/// socket does no harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StreamId {
    pub(crate) owner: Owner,
    pub(crate) slot: u16,
    pub(crate) generation: u16,
}

/// Which part of the agent a stream belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// The gossip pool.
    Pool,
    /// Checks, and calls to servers.
    Agent,
}

/// What happened on a TCP stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamInput<'a> {
    /// The connection that [`Output::Connect`](super::Output::Connect) asked for is open.
    Open,
    /// Bytes have arrived.
    Data(&'a [u8]),
    /// The other side has finished sending.
    Eof,
    /// Connecting failed or timed out, or the connection broke. The ID is not valid any more.
    Failed,
}

/// Identifies a command or address look-up, so that [`Event::Finished`](super::Event::Finished) or the result can refer
/// to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ticket(pub(crate) u32);

/// A query from another member, which [`Event::Query`](super::Event::Query) reports. [`Command::Answer`] answers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The address for the answer.
    pub(crate) to: SocketAddr,
    pub(crate) ltime: u64,
    pub(crate) id: u32,
    pub(crate) relay_factor: u8,
    /// Answers after this time are ignored.
    pub(crate) until: Instant,
    /// The number of bytes that all answers together may have. An address that does not belong to a member gets no more
    /// bytes than it sent. `u32::MAX`: a member asked, and there is no limit.
    pub(crate) room: u32,
}

/// Identifies a check of this agent while it is registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CheckId {
    pub(crate) slot: u16,
    pub(crate) generation: u8,
}

impl CheckId {
    /// The check's position in [`LocalRegions::checks`](crate::local::LocalRegions::checks). A driver can use it as the
    /// index of a table of its own. After the check is removed, another one may get the same index.
    pub const fn index(self) -> usize {
        self.slot as usize
    }
}

/// A command of the application. Each command returns a [`Ticket`] at once. If it takes time, its end is reported by
/// [`Event::Finished`](super::Event::Finished).
#[derive(Clone, Copy, Debug)]
pub enum Command<'a> {
    /// Join a cluster by a push/pull with `seed` (`host`, `host:port`, `ip` or `ip:port`). The command is finished when
    /// the push/pull is over.
    Join {
        /// An address or a host name. The driver looks host names up at each attempt.
        seed: &'a str,
        /// Ignore user events that are older than the join (Consul always does).
        ignore_old: bool,
    },
    /// Leave the cluster gracefully: announce it by gossip, then tell a server by push/pull. When the command is
    /// finished, the process may stop.
    Leave,
    /// Mark a failed member as left, as `consul force-leave` does.
    ForceLeave {
        /// The member's name.
        node: &'a str,
        /// Also remove the member from the tables of all members at once.
        prune: bool,
    },
    /// Replace our tags and announce them. They may have at most 512 bytes when encoded.
    SetTags(&'a [(&'a str, &'a str)]),
    /// Change the address at which others reach us, for example after a new DHCP lease or in another network.
    SetAddress(SocketAddr),
    /// Send a user event to all members.
    UserEvent {
        /// Event name.
        name: &'a str,
        /// Payload; name and payload together at most 512 bytes.
        payload: &'a [u8],
        /// Allow members to deliver only the latest of several events with this name.
        coalesce: bool,
    },
    /// Send a query to members, including ourselves. Each answer is reported by [`Event::Answer`](super::Event::Answer)
    /// until the query is finished.
    Query {
        /// The name of the query. Every agent answers internal queries such as `_serf_list-keys` by itself.
        name: &'a str,
        /// The payload. The encoded query may have at most 1024 bytes.
        payload: &'a [u8],
        /// Selects the members to ask. [`Filters::NONE`] selects all.
        filters: Filters<'a>,
        /// Members confirm that they received the query, even if they do not answer it.
        ack: bool,
        /// Each answer is sent again through this many other members, at most 5. This helps where many datagrams are
        /// lost.
        relay_factor: u8,
    },
    /// Answer the query of a member. Send only one answer; the other side ignores a second one.
    Answer {
        /// The query.
        query: Asked,
        /// The answer. Together with its header and our name, it may have at most 1024 bytes.
        payload: &'a [u8],
    },
    /// Register or replace a service.
    Register(&'a ServiceDef<'a>),
    /// Remove a service and its checks.
    Deregister {
        /// Service id.
        id: &'a str,
    },
    /// Register or replace a check.
    RegisterCheck(&'a CheckDef<'a>),
    /// Remove a check.
    DeregisterCheck {
        /// Check id.
        id: &'a str,
    },
    /// Set the state of a TTL check (`/v1/agent/check/pass|warn|fail|update`).
    UpdateTtl {
        /// Check id.
        id: &'a str,
        /// New state.
        health: Health,
        /// Note or output.
        output: &'a str,
    },
    /// Watch a key of the key-value store. [`Event::Watched`](super::Event::Watched) reports its value at first and
    /// after every change. This ends the previous watch, but not that of
    /// [`Agent::watch_second`](crate::agent::Agent::watch_second). A watch permanently uses one of the agent's connections.
    Watch {
        /// The key. Empty: end the watch.
        key: &'a str,
    },
    /// Compare everything with the catalog now (full anti-entropy).
    Sync,
}

/// Why a command was refused. Nothing was changed unless a variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The table that the text names is full. Remove something, or give the table more memory.
    Full(&'static str),
    /// The command is not valid. The text says why.
    Invalid(&'static str),
    /// No service, check or member has that name.
    Unknown,
    /// The agent is leaving or has left.
    Leaving,
}

impl CommandError {
    /// Creates a [`CommandError::Invalid`]. Boards without a log have no room for all the texts, so there they are all
    /// the same.
    pub(crate) const fn invalid(why: &'static str) -> Self {
        let told = cfg!(any(not(target_os = "none"), feature = "log", feature = "defmt"));
        CommandError::Invalid(if told { why } else { "not valid" })
    }
}

impl core::fmt::Display for CommandError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            CommandError::Full(region) => write!(f, "no room left in {region}"),
            CommandError::Invalid(why) => f.write_str(why),
            CommandError::Unknown => f.write_str("no such name"),
            CommandError::Leaving => f.write_str("the agent is leaving"),
        }
    }
}

impl core::error::Error for CommandError {}
