//! All outputs of an [`Agent`](crate::agent::Agent), or of a [`Pool`](crate::pool::Pool) that is used alone.

use super::{Asked, CheckId, Member, MemberEvent, Port, StreamId, Ticket};
use crate::{
    net::SocketAddr,
    time::{Duration, Instant},
};

/// One piece of work for the driver. Call [`Agent::poll_output`](crate::agent::Agent::poll_output) again until it
/// returns `Wait`.
#[must_use]
#[derive(Clone, Copy, Debug)]
pub enum Output<'a> {
    /// Send the first `len` bytes of the poll buffer as a datagram. If it cannot be sent at once, drop and count it.
    Transmit {
        /// The socket to send from.
        port: Port,
        /// Destination.
        to: SocketAddr,
        /// Bytes in the buffer given to `poll_output`.
        len: usize,
    },
    /// Open a TCP connection, then report `Open` or `Failed` for `id`.
    Connect {
        /// The ID of the new connection.
        id: StreamId,
        /// The destination.
        to: Target<'a>,
        /// The purpose. It decides whether to use TLS, and what the first byte is.
        purpose: Purpose<'a>,
        /// If connecting takes longer than this, report `Failed`.
        timeout: Duration,
    },
    /// The core has bytes to send: call `fill_stream` whenever the socket has room, until it returns 0.
    Writable {
        /// The stream.
        id: StreamId,
    },
    /// Offer again the bytes that `handle_stream` did not take.
    Resume {
        /// The stream.
        id: StreamId,
    },
    /// Send everything that `fill_stream` has returned so far, then close the connection. The ID is not valid any more.
    Close {
        /// The stream.
        id: StreamId,
    },
    /// Look up the addresses of `name`, then call `handle_resolved`. The core repeats this at each attempt, so that it
    /// finds seeds that have moved.
    Resolve {
        /// To be passed to `handle_resolved`.
        ticket: Ticket,
        /// Host name, without port.
        name: &'a str,
    },
    /// Run a check that only the host can run, then call `handle_check`.
    RunCheck {
        /// The check.
        id: CheckId,
        /// Says what to run.
        check: HostCheck<'a>,
        /// If the check takes longer than this, report it as critical.
        timeout: Duration,
    },
    /// An event for the application.
    Event(Event<'a>),
    /// There is nothing more to do now. Sleep until this time or until the next input.
    Wait {
        /// The earliest deadline, at which `handle_timeout` has to be called. `None`: nothing is due until the next
        /// input.
        until: Option<Instant>,
        /// What the deadline is for. This is useful for logs and for counting wake-ups.
        why: Reason,
    },
}

/// The destination of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    /// An address.
    Address(SocketAddr),
    /// A host name, which the driver has to look up, and a port.
    Name(&'a str, u16),
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose<'a> {
    /// A stream of which the core writes every byte: no first byte, never TLS. It is for gossip (push/pull, TCP ping), or
    /// for calls through the [encrypted channel](crate::wire::channel).
    Gossip,
    /// Calls to a server. The driver uses TLS if that is configured, and sends byte 0 first (or opens a yamux stream).
    Rpc,
    /// A TCP or HTTP check.
    Check {
        /// The server name, if the check uses TLS.
        tls: Option<&'a str>,
        /// Whether TLS must verify the server's certificate.
        verify: bool,
    },
}

/// A check that the host runs. `key` is from the registration of the check
/// ([`CheckKind::Host`](crate::local::CheckKind)).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostCheck<'a> {
    /// The check's id, for logs.
    pub id: &'a str,
    /// Selects what to run, such as a script or a closure. Only the driver knows its meaning.
    pub key: u32,
}

/// An event for the application.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A change in the member table.
    Member(MemberEvent<'a>),
    /// A user event from any member. Each event is reported once.
    User {
        /// The Lamport time of the event.
        ltime: u64,
        /// Event name.
        name: &'a str,
        /// Payload.
        payload: &'a [u8],
    },
    /// A member, which may be this one, sent a query that the agent cannot answer by itself. Answer it with
    /// [`Command::Answer`](super::Command::Answer) or ignore it. If the query asked for a confirmation, the agent has
    /// sent one.
    Query {
        /// To be passed to [`Command::Answer`](super::Command::Answer).
        query: Asked,
        /// Query name.
        name: &'a str,
        /// Payload.
        payload: &'a [u8],
    },
    /// A member answered one of our queries. If its datagram arrives twice, this is reported twice.
    Answer {
        /// The ticket of the query.
        ticket: Ticket,
        /// The name of the member that answered.
        from: &'a str,
        /// The answer. `None`: the member only confirms that it received the query.
        payload: Option<&'a [u8]>,
    },
    /// The value of the watched key, reported at first and after every change.
    Watched {
        /// The key.
        key: &'a str,
        /// The value. If there is not enough memory, its end is missing. `None`: the key does not exist.
        value: Option<&'a [u8]>,
        /// The length of the whole value in bytes.
        octets: u32,
    },
    /// The gossip keys have changed at the request of a member. After
    /// [`Pool::hold_keys`](crate::pool::Pool::hold_keys), they change only when the application reports that it has
    /// persisted them.
    Keys,
    /// A command is finished.
    Finished {
        /// The ticket of the command.
        ticket: Ticket,
        /// The result.
        outcome: Outcome,
    },
    /// A service or check changed its state or reached the catalog. [`Agent::local`](crate::agent::Agent::local) has
    /// the details.
    Local,
    /// There is a problem in the cluster that an operator should solve.
    Trouble(ClusterProblem<'a>),
    /// Events were lost because the application did not poll in time. Look at the members and services instead.
    Lagged,
}

/// A problem in the cluster. Its `Display` text says what is wrong, where, and what to do.
#[derive(Clone, Copy, Debug)]
pub enum ClusterProblem<'a> {
    /// Two agents have the same name. The first one keeps it, and the second one does not become a member.
    SameName {
        /// The first agent.
        holder: Member<'a>,
        /// The address of the second agent.
        address: SocketAddr,
    },
    /// Two agents have the same node ID, for example because a disk image was copied. Both are members, but the catalog
    /// has only the first one.
    SameId {
        /// The first agent.
        holder: Member<'a>,
        /// The name of the second agent.
        name: &'a str,
        /// The address of the second agent.
        address: SocketAddr,
    },
    /// Most members that answered know another agent by our name. We are not a member then. Serf exits in this case; we
    /// keep running until this agent gets another name.
    NameLost {
        /// The local member.
        own: Member<'a>,
        /// Number of members that know us by our name.
        ours: u16,
        /// Number of members that answered.
        all: u16,
    },
    /// Another member has our node ID. As in Consul, we cannot join then. This is reported once a minute until one of
    /// the two has another ID.
    IdTaken {
        /// The local member.
        own: Member<'a>,
    },
    /// Twice in a row, a member answered the probes of other members, but not ours. This is reported once, until it
    /// answers us again.
    OneWay {
        /// The member.
        member: Member<'a>,
    },
}

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Done.
    Ok,
    /// A join has reached this many members. 0: only this agent itself answered, which is not an error.
    Joined(u16),
    /// The command failed. The text says why.
    Failed(&'static str),
}

/// Why a join failed. If a host name has several addresses, this is the error of the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// There was no answer.
    NoAnswer,
    /// The name cannot be looked up.
    UnknownName,
    /// The host exists, but nothing listens on the port.
    ConnectionRefused,
    /// The network has no route to the host.
    Unreachable,
    /// The connection was opened, but no member answered on it.
    NoMember,
    /// The other side encrypts gossip, and we have no key.
    OnlyTheyEncrypt,
    /// We encrypt gossip, and the other side has no key.
    OnlyWeEncrypt,
    /// The other side uses a gossip key that we do not have.
    OtherKey,
    /// The state of the other side cannot be merged with ours.
    OtherPool,
}

impl JoinError {
    /// Says what is wrong. Boards without a log have no room for all the texts, so there they are all the same.
    pub const fn text(self) -> &'static str {
        if !cfg!(any(test, feature = "log", feature = "defmt")) {
            return "no answer from another member";
        }
        match self {
            JoinError::NoAnswer => "no answer",
            JoinError::UnknownName => "no such host: the name cannot be looked up",
            JoinError::ConnectionRefused => "connection refused: nothing listens on that port",
            JoinError::Unreachable => "no route to host",
            JoinError::NoMember => "connected, but no member answers there: another gossip key, or not a gossip port",
            JoinError::OnlyTheyEncrypt => "remote state is encrypted and encryption is not configured",
            JoinError::OnlyWeEncrypt => "encryption is configured but remote state is not encrypted",
            JoinError::OtherKey => "remote state is encrypted with another gossip key",
            JoinError::OtherPool => "refused: other datacenter, segment or protocol version",
        }
    }
}

/// Why the core wants to be woken up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Nothing is due.
    Idle,
    /// A probe round: next probe, indirect probes, or its end.
    Probe,
    /// Queued gossip.
    Gossip,
    /// A push/pull with a random member, or the deadline of a stream.
    Stream,
    /// A suspicion runs out.
    Suspicion,
    /// Removing members, or reconnecting to failed ones.
    Reap,
    /// A join or a leave has to go on.
    Join,
    /// One of our queries is over.
    Query,
    /// Coalesced user events have to be delivered.
    Event,
    /// A check is due.
    Check,
    /// Anti-entropy or an RPC deadline.
    Rpc,
    /// A DNS query times out.
    Dns,
}

/// The earliest deadline found so far, and what it is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Next {
    pub at: Instant,
    pub why: Reason,
}

impl Next {
    /// Nothing is due.
    pub const NOTHING: Next = Next { at: Instant::END, why: Reason::Idle };

    /// Takes another deadline into account. [`Instant::END`] means that there is none.
    #[cfg_attr(target_pointer_width = "32", inline(never))] // a call takes less code
    pub fn at(&mut self, at: Instant, why: Reason) {
        if at < self.at {
            *self = Next { at, why };
        }
    }

    /// The output that asks the driver to wait for this deadline.
    pub fn wait(self) -> Output<'static> {
        Output::Wait { until: (self.why != Reason::Idle).then_some(self.at), why: self.why }
    }
}
