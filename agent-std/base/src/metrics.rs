//! All metrics under Consul's names, and the functions that the parts of the agent use to count.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use agent_core::pool::MemberChange;

use super::{
    number::{Counter, Timing},
    rpc_method::RpcMethod,
};
use crate::sync::lock;

pub mod by_service;

/// Name and meaning of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// The name without the prefix. `{node}` at its end stands for a label with this agent's name.
    pub name: &'static str,
    pub help: &'static str,
}

macro_rules! series {
    ($(#[$doc:meta])* $kind:ident of $number:ident in $all:ident: $($variant:ident $name:literal $help:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $kind {
            $(#[doc = $help] $variant,)*
        }

        impl $kind {
            const ALL: &[Description] = &[$(Description { name: $name, help: $help },)*];
        }

        static $all: [$number; $kind::ALL.len()] = [const { $number::new() }; $kind::ALL.len()];
    };
}

series! {
    /// Events that are counted.
    Count of Counter in COUNTS:
    ClientRpc "client.rpc" "Calls that this agent made to servers, itself included.",
    ClientRpcExceeded "client.rpc.exceeded" "Calls of this agent that limits.rpc_rate refused.",
    ClientRpcFailed "client.rpc.failed" "Calls of this agent that no server answered.",
    RpcAcceptConnection "rpc.accept_conn" "Connections that this server accepted on its RPC port.",
    RpcRequest "rpc.request" "Calls that came over the network.",
    RpcRequestError "rpc.request_error" "Calls over the network that were answered with an error.",
    RpcQuery "rpc.query" "Reads that this server answered itself.",
    RaftApply "raft.apply" "Commands that this server proposed as the leader.",
    RaftBarrier "raft.barrier" "Reads for which the leader asked a majority.",
    RaftVerifyLeader "raft.verify_leader" "Times that the leader asked a majority whether it still leads.",
    RaftHeartbeatTimeout "raft.transition.heartbeat_timeout" "Elections that began because no leader was heard.",
    RaftCandidate "raft.state.candidate" "Times that this server became a candidate.",
    RaftFollower "raft.state.follower" "Times that this server became a follower.",
    RaftLeader "raft.state.leader" "Times that this server became the leader.",
    SerfEvents "serf.events" "User events that this agent received.",
    MemberJoined "serf.member.join" "Members that joined or came back.",
    MemberFailed "serf.member.failed" "Members that failed.",
    MemberLeft "serf.member.left" "Members that left.",
    MemberUpdated "serf.member.update" "Members that changed their tags.",
    MemberFlapped "serf.member.flap" "Members that came back within a minute after they had failed.",
    GossipUdpSent "memberlist.udp.sent" "Bytes of gossip that were sent in datagrams.",
    GossipUdpReceived "memberlist.udp.received" "Bytes of gossip that came in datagrams.",
    GossipTcpSent "memberlist.tcp.sent" "Bytes of gossip that were sent over TCP.",
}

series! {
    /// Operations whose time is measured, in milliseconds.
    Time of Timing in TIMES:
    CatalogRegister "catalog.register" "Time to register nodes, services and checks, in milliseconds.",
    CatalogDeregister "catalog.deregister" "Time to deregister nodes, services and checks, in milliseconds.",
    KvsApply "kvs.apply" "Time to write or delete keys, in milliseconds.",
    SessionApply "session.apply" "Time to make or end sessions, in milliseconds.",
    SessionRenew "session.renew" "Time to renew sessions, in milliseconds.",
    TxnApply "txn.apply" "Time of transactions that write, in milliseconds.",
    TxnRead "txn.read" "Time of transactions that only read, in milliseconds.",
    QueryApply "prepared-query.apply" "Time to write prepared queries, in milliseconds.",
    QueryExecute "prepared-query.execute" "Time to execute prepared queries, in milliseconds.",
    QueryExecuteRemote "prepared-query.execute_remote" "Time to execute prepared queries for other datacenters, in milliseconds.",
    QueryExplain "prepared-query.explain" "Time to explain prepared queries, in milliseconds.",
    ConsistentRead "rpc.consistentRead" "Time until a majority confirmed a consistent read, in milliseconds.",
    RaftCommit "raft.commitTime" "Time from the proposal of a command until it was carried out, in milliseconds.",
    RaftWrite "raft.leader.dispatchLog" "Time to write entries to the log on disk, in milliseconds.",
    RaftLastContact "raft.leader.lastContact" "Time by which the answer of a follower is overdue, in milliseconds.",
    RaftFsmApply "raft.fsm.apply" "Time to carry out a command in the store, in milliseconds.",
    FsmRegister "fsm.register" "Time to register something in the store, in milliseconds.",
    FsmDeregister "fsm.deregister" "Time to deregister something in the store, in milliseconds.",
    FsmKvs "fsm.kvs" "Time to change a key in the store, in milliseconds.",
    FsmSession "fsm.session" "Time to make or end a session in the store, in milliseconds.",
    FsmTxn "fsm.txn" "Time of a transaction in the store, in milliseconds.",
    FsmQuery "fsm.prepared-query" "Time to change a prepared query in the store, in milliseconds.",
    FsmCoordinates "fsm.coordinate.batch-update" "Time to update coordinates in the store, in milliseconds.",
    FsmAutopilot "fsm.autopilot" "Time to change autopilot's configuration in the store, in milliseconds.",
    LeaderReconcile "leader.reconcile" "Time to compare all members with the catalog, in milliseconds.",
    LeaderReconcileMember "leader.reconcileMember" "Time to update the catalog after a change of a member, in milliseconds.",
    AclResolve "acl.ResolveToken" "Time to find out what a token may do, in milliseconds.",
    DnsDomain "dns.domain_query{node}" "Time to answer DNS queries for names, in milliseconds.",
    DnsPtr "dns.ptr_query{node}" "Time to answer DNS queries for addresses, in milliseconds.",
}

impl Count {
    /// Counts one event.
    pub fn one(self) {
        self.add(1);
    }

    /// Counts `count` events.
    pub fn add(self, count: u64) {
        COUNTS[self as usize].add(count);
    }
}

impl Time {
    /// Records that the operation took `span`.
    pub fn took(self, span: Duration) {
        TIMES[self as usize].record(span);
    }

    /// Measures from now until the value is dropped.
    pub fn start(self) -> Running {
        Running { time: self, began: Instant::now() }
    }
}

/// A measurement in progress, which ends when this is dropped.
#[derive(Debug)]
#[must_use = "it measures until it is dropped"]
pub struct Running {
    time: Time,
    began: Instant,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.time.took(self.began.elapsed());
    }
}

/// Numbers that can rise and fall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Reads that wait for a change.
    BlockingQueries,
    /// Sessions with a TTL that this server watches as the leader.
    TtlSessions,
    /// Entries that the leader wrote to its log at once, the last time.
    WrittenLogs,
    /// Entries that were committed at once, the last time.
    CommittedLogs,
}

static LEVELS: [AtomicUsize; 4] = [const { AtomicUsize::new(0) }; 4];

impl Level {
    /// Sets the current number.
    pub fn set(self, count: usize) {
        LEVELS[self as usize].store(count, Relaxed);
    }

    /// Adds one, until the returned value is dropped.
    pub fn enter(self) -> Present {
        LEVELS[self as usize].fetch_add(1, Relaxed);
        Present(self)
    }

    pub fn all() -> [(&'static str, &'static str, usize); 4] {
        let now = |level: Level| LEVELS[level as usize].load(Relaxed);
        [
            ("rpc.queries_blocking", "Reads that wait for a change at this server.", now(Level::BlockingQueries)),
            ("session_ttl.active", "Sessions with a TTL, as the leader counts them.", now(Level::TtlSessions)),
            (
                "raft.leader.dispatchNumLogs",
                "Entries in the leader's latest write to its log.",
                now(Level::WrittenLogs),
            ),
            ("raft.commitNumLogs", "Entries that were committed together most recently.", now(Level::CommittedLogs)),
        ]
    }
}

/// One item that a [`Level`] counts. Dropping it lowers the number.
#[derive(Debug)]
#[must_use = "it counts until it is dropped"]
pub struct Present(Level);

impl Drop for Present {
    fn drop(&mut self) {
        LEVELS[self.0 as usize].fetch_sub(1, Relaxed);
    }
}

/// Records that this server has answered a call itself, and how long that took.
pub fn answered(method: &str, took: Duration) {
    match RpcMethod::of(method) {
        RpcMethod { time: Some(time), .. } => time.took(took),
        RpcMethod { is_read: true, .. } => Count::RpcQuery.one(),
        _ => {}
    }
}

/// A member that comes back within this time after a failure has flapped, as in Consul.
const FLAP_WINDOW: Duration = Duration::from_secs(60);
/// When each member failed, for those that may still come back. Members change rarely, so the lock costs nothing here.
static FAILED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// Records that a member of a gossip pool joined, failed or left.
pub fn member_changed(change: MemberChange, name: &str) {
    let mut failed = lock(&FAILED);
    match change {
        MemberChange::Joined => {
            Count::MemberJoined.one();
            let flapped = failed.remove(name).is_some_and(|since| since.elapsed() < FLAP_WINDOW);
            Count::MemberFlapped.add(u64::from(flapped));
        }
        MemberChange::Failed => {
            Count::MemberFailed.one();
            failed.insert(name.to_owned(), Instant::now());
        }
        MemberChange::Left => {
            Count::MemberLeft.one();
            failed.remove(name);
        }
        // A failed member comes back, leaves or is reaped. If that event is lost, only its name stays here.
        MemberChange::Reaped => {
            failed.remove(name);
        }
        MemberChange::Updated => Count::MemberUpdated.one(),
    }
}

/// Measures how long the answer to a DNS query takes, until the value is dropped. `query` is the whole message.
pub fn dns_query(query: &[u8]) -> Running {
    // The type follows the name, which follows a header of 12 bytes.
    let mut rest = query.get(12..).unwrap_or_default();
    while let Some((&length @ 1..=63, tail)) = rest.split_first() {
        rest = tail.get(usize::from(length)..).unwrap_or_default();
    }
    const PTR: &[u8] = &[0, 0, 12];
    if rest.starts_with(PTR) { Time::DnsPtr.start() } else { Time::DnsDomain.start() }
}

pub enum Number<'a> {
    Count(&'a Counter),
    Time(&'a Timing),
}

/// Visits all numbers of this module, with their name and their description.
pub fn each(mut visit: impl FnMut(&'static str, &'static str, Number<'static>)) {
    let counts = COUNTS.iter().map(Number::Count).zip(Count::ALL);
    let times = TIMES.iter().map(Number::Time).zip(Time::ALL);
    for (number, described) in counts.chain(times) {
        visit(described.name, described.help, number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_comes_back_soon_has_flapped() {
        let flaps = || COUNTS[Count::MemberFlapped as usize].total();
        let before = flaps();
        for change in [MemberChange::Joined, MemberChange::Failed, MemberChange::Joined, MemberChange::Joined] {
            member_changed(change, "a member of this test alone");
        }
        // Other tests count members, too.
        assert!(flaps() > before);
        let is_known = || FAILED.lock().unwrap().contains_key("a member of this test alone");
        for end in [MemberChange::Joined, MemberChange::Left, MemberChange::Reaped] {
            member_changed(MemberChange::Failed, "a member of this test alone");
            assert!(is_known());
            member_changed(end, "a member of this test alone");
            assert!(!is_known(), "{end:?}");
        }
    }

    #[test]
    fn dns_queries_are_told_apart() {
        let query = |name: &[u8], kind: u8| [&[0; 12], name, &[0, 0, kind, 0, 1]].concat();
        let time = |query: &[u8]| dns_query(query).time;
        assert_eq!(time(&query(b"\x01a\x02bc", 1)), Time::DnsDomain);
        assert_eq!(time(&query(b"\x011\x04arpa", 12)), Time::DnsPtr);
        for cut in 0..20 {
            assert_eq!(time(&query(b"\x02ab\x3fx", 12)[..cut]), Time::DnsDomain);
        }
    }
}
