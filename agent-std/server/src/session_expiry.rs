//! When sessions expire. Only the leader knows it: each session gets its full time again when another server leads.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard},
};

use agent_base::{
    go_duration::parse_duration,
    metrics::Level,
    model::{Nanos, Session, SessionRequest},
    sync::lock,
};
use agent_store::state::{State, command::Command};
use tokio::{task::JoinSet, time::Instant};

use crate::server::Server;

/// A session expires this many TTLs after its last renewal. This gives clients time for delays. The factor is Consul's.
const TTL_FACTOR: u32 = 2;
/// Number of expired sessions that are ended at the same time. Raft writes all of these commands to the disk together.
pub const SESSIONS_PER_BATCH: usize = 128;

/// When each session with a TTL expires.
#[derive(Default)]
pub struct SessionExpiry(Mutex<HashMap<String, Instant>>);

impl SessionExpiry {
    fn all(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        lock(&self.0)
    }

    /// Restarts the TTL of a session, if it has one.
    pub fn renew(&self, id: &str, ttl: &str) {
        let ttl = parse_duration(ttl).ok().map(Nanos::duration).filter(|ttl| !ttl.is_zero());
        if let Some(ttl) = ttl {
            self.all().insert(id.into(), Instant::now() + ttl * TTL_FACTOR);
        }
    }

    /// Forgets a session that has ended.
    pub fn forget(&self, id: &str) {
        self.all().remove(id);
    }

    /// Restarts the TTL of every session, and forgets sessions that no longer exist.
    pub fn restart(&self, state: &State) {
        self.all().clear();
        self.adopt(state);
    }

    /// Starts the TTL of sessions for which none is running. That happens if Raft creates a session after its client's
    /// request has timed out.
    pub fn adopt(&self, state: &State) {
        for session in state.sessions() {
            if !self.all().contains_key(&session.id) {
                self.renew(&session.id, &session.ttl);
            }
        }
    }

    /// Returns when the next session expires.
    pub fn next(&self) -> Option<Instant> {
        let all = self.all();
        Level::TtlSessions.set(all.len());
        all.values().min().copied()
    }
}

/// Ends all sessions that have expired.
pub async fn end_expired(server: &Server) {
    let now = Instant::now();
    let expired: Vec<String> =
        server.sessions().all().iter().filter(|(_, at)| **at <= now).map(|(id, _)| id.clone()).collect();
    for ids in expired.chunks(SESSIONS_PER_BATCH) {
        let mut ends = JoinSet::new();
        for id in ids {
            // It takes a while to end thousands of sessions. If a session was renewed in the meantime, it keeps its
            // locks.
            if server.sessions().all().get(id).is_none_or(|at| *at > Instant::now()) {
                continue;
            }
            let (server, id) = (server.clone(), id.clone());
            ends.spawn(async move {
                let session = Session { id: id.clone(), ..Session::default() };
                let request = SessionRequest { op: "destroy".into(), session, ..SessionRequest::default() };
                if server.propose(Command::Session(request)).await.is_ok() {
                    server.sessions().forget(&id);
                }
            });
        }
        ends.join_all().await;
    }
}
