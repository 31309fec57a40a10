//! `Board.Heartbeat` on the server that has the board's connection (channel.md §7).

use std::{net::IpAddr, sync::Arc, time::Duration};

use agent_base::{msgpack, name_case::fold};
use agent_core::wire::rpc::{
    fields,
    heartbeat::{CHANGED_KEYS, CHANGED_NODE},
};
use agent_rpc::authorizer::{Access, Resource};
use agent_store::state::{Interest, State, Topic};
use tokio::time::{Instant, timeout_at};

use crate::{
    endpoint::board::Scope,
    remote::{
        catalog::live_index,
        messages::{Forwarded, Heartbeat, Receipt, WatchedKey},
    },
    server::{CallError, Server},
};

/// The method's name.
pub(super) const METHOD: &str = "Board.Heartbeat";
/// Held replies are sent at multiples of this time, in nanoseconds. So the server wakes once for many boards, and their
/// next heartbeats share a call to the leader.
const GRID_NANOS: u32 = 500_000_000;

/// Reads the arguments of a heartbeat. `last` is the one before it on this connection.
pub(super) fn parse(
    args: Vec<u8>,
    last: Option<&Arc<Forwarded>>,
    secret: &str,
    datacenter: &str,
    source: IpAddr,
) -> Result<Arc<Forwarded>, CallError> {
    if args == msgpack::EMPTY_MAP {
        return last.cloned().ok_or_else(|| CallError::Fatal("the first heartbeat needs arguments".into()));
    }
    fields::check(METHOD, &args).map_err(invalid)?;
    if !msgpack::from_request::<Scope>(&args).map_err(invalid)?.is_own(secret, datacenter) {
        return Err(CallError::refused("Permission denied"));
    }
    let heartbeat: Heartbeat = msgpack::from_request(&args).map_err(invalid)?;
    heartbeat.validate().map_err(CallError::Fatal)?;
    if last.is_some_and(|last| last.heartbeat.node != heartbeat.node || last.heartbeat.id != heartbeat.id) {
        return Err(CallError::Fatal("the heartbeats of a connection must be for one node".into()));
    }
    let connection = last.map_or_else(|| rand::random_range(1..=u32::MAX), |last| last.connection);
    Ok(Arc::new(Forwarded {
        heartbeat,
        token: secret.to_owned(),
        source: source.to_canonical().to_string(),
        connection,
    }))
}

fn invalid(error: impl std::fmt::Display) -> CallError {
    CallError::Fatal(format!("invalid heartbeat: {error}"))
}

/// An accepted heartbeat that has not been answered yet.
pub(super) struct Hold<'a> {
    pub forwarded: &'a Forwarded,
    pub receipt: Receipt,
    /// That of the store when the heartbeat arrived.
    pub restored_index: u64,
    /// The end of its interval.
    pub due: Instant,
}

impl Hold<'_> {
    /// Waits until the reply is due, and returns its bits.
    pub async fn changed(&self, server: &Server) -> u8 {
        let Heartbeat { node, wait, leaving, .. } = &self.forwarded.heartbeat;
        let delay = GRID_NANOS - (self.due - server.shared.remote.began).subsec_nanos() % GRID_NANOS;
        loop {
            // Start to watch before the read, so that no change between the two is missed.
            let mut watch = server.store().watch(self.interests());
            {
                let state = server.store().state();
                let changed = self.changed_node() | self.changed_keys(server, &state);
                // Only the board's next heartbeat may repair the node: this connection may be dead.
                let is_outdated = live_index(&state, node) != Some(self.receipt.check)
                    || state.restored_index() != self.restored_index;
                if changed != 0 || is_outdated || !wait || *leaving {
                    return changed;
                }
            }
            if timeout_at(self.due + Duration::from_nanos(delay.into()), watch.changed()).await.is_err() {
                return 0;
            }
        }
    }

    /// The bit that requests a full sync, if the leader wants one.
    pub fn changed_node(&self) -> u8 {
        if self.receipt.sync { CHANGED_NODE } else { 0 }
    }

    /// The keys in use, each with its bit.
    fn keys(&self) -> impl Iterator<Item = (&WatchedKey, u8)> {
        self.forwarded.heartbeat.keys.iter().zip(CHANGED_KEYS).filter(|(watched, _)| !watched.key.is_empty())
    }

    fn interests(&self) -> Vec<Interest> {
        let node = Topic::Node((*fold(&self.forwarded.heartbeat.node)).into());
        self.keys().map(|(it, _)| Topic::Key(it.key.as_str().into())).chain([node]).map(Interest::Topic).collect()
    }

    /// A key that the token may not read always counts as changed, so that nothing about it is revealed.
    fn changed_keys(&self, server: &Server, state: &State) -> u8 {
        let is_current = |WatchedKey { key, index }: &WatchedKey| {
            let may = server.shared.config.tokens.authorizer(&self.forwarded.token);
            may.is_ok_and(|may| may.allows(Access::Read, Resource::Key(key)))
                && state.kv(key).1.map_or(0, |entry| entry.modify_index) == *index
        };
        self.keys().filter(|(watched, _)| !is_current(watched)).map(|(_, bit)| bit).sum()
    }
}
