//! Writes to sessions (rpc.md §6 Session, http.md §3).

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use agent_base::{
    model::{CRITICAL, DirEntry, Session},
    sync::lock,
};
use tokio::time::Instant;

use super::{
    Refusal,
    tables::{Change, Name, fold},
    watch::Topic,
};

/// The longest lock delay that Consul allows.
const MAX_LOCK_DELAY: Duration = Duration::from_secs(60);

/// Keys that cannot be locked yet because their session has ended, and until when. This is not part of the replicated
/// state, because the servers' clocks differ and wall clocks can jump. Every server measures the time itself, so that
/// the next leader also knows it.
#[derive(Default)]
pub(super) struct LockDelays(Mutex<HashMap<Name, Instant>>);

impl LockDelays {
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Instant>> {
        lock(&self.0)
    }

    pub fn begin(&self, released: Vec<(Name, Duration)>) {
        if released.is_empty() {
            return;
        }
        let (mut delays, now) = (self.lock(), Instant::now());
        // Remove expired delays before the map has to grow.
        if delays.len() + released.len() > delays.capacity() {
            delays.retain(|_, until| *until > now);
        }
        delays.extend(released.into_iter().map(|(key, delay)| (key, now + delay)));
    }

    pub fn has(&self, key: &str) -> bool {
        self.lock().get(key).is_some_and(|until| *until > Instant::now())
    }
}

impl Change {
    /// Applies operation `op` of `Session.Apply`. Returns the id of a new session.
    pub fn session(&mut self, op: &str, session: Session) -> Result<String, Refusal> {
        match op {
            "create" => self.create_session(session),
            "destroy" => {
                self.end_session(&session.id);
                Ok(String::new())
            }
            _ => Err(Refusal(format!("Invalid session operation '{op}'"))),
        }
    }

    fn create_session(&mut self, mut session: Session) -> Result<String, Refusal> {
        let key = fold(&session.node);
        let Some(entry) = self.state.nodes.get(&key) else { return Err(Refusal::new("Missing node registration")) };
        match session.behavior.as_str() {
            "" => session.behavior = "release".into(),
            "release" | "delete" => {}
            other => return Err(Refusal(format!("Invalid Behavior setting '{other}'"))),
        }
        for id in checks_of(&session) {
            match entry.checks.get(id) {
                None => return Err(Refusal(format!("Missing check '{id}' registration"))),
                Some(check) if check.status() == CRITICAL => {
                    return Err(Refusal(format!("Check '{id}' is in {CRITICAL} state")));
                }
                Some(_) => {}
            }
        }
        let id: Name = session.id.as_str().into();
        session.create_index = self.index;
        session.modify_index = self.index;
        self.with_node(&key, |entry| entry.sessions.insert(Arc::clone(&id)));
        self.state.sessions.insert(Arc::clone(&id), Arc::new(session));
        self.touch_session(&id, key);
        Ok(id.to_string())
    }

    /// Ends a session. Its keys are released or deleted, and cannot be locked again until the lock delay is over.
    pub(super) fn end_session(&mut self, id: &str) {
        let Some((id, session)) = self.state.sessions.remove_with_key(id) else { return };
        let key = fold(&session.node);
        self.with_node(&key, |entry| entry.sessions.remove(&id));
        self.touch_session(&id, key);
        self.end_queries_of(&id);
        let Some(keys) = self.state.held.remove(&id) else { return };
        let delay = session.lock_delay.duration().min(MAX_LOCK_DELAY);
        for key in keys {
            if !delay.is_zero() {
                self.released.push((Arc::clone(&key), delay));
            }
            if session.behavior == "delete" {
                self.kv_delete(&key);
            } else if let Some(entry) = self.state.kv.get(&key) {
                let released = DirEntry { session: String::new(), ..(**entry).clone() };
                self.kv_put(released);
            }
        }
    }

    fn touch_session(&mut self, id: &Name, node: Name) {
        self.state.indexes.sessions = self.index;
        self.touch(Topic::Sessions);
        self.touch(Topic::Session(Arc::clone(id)));
        self.touch(Topic::SessionsOf(node));
    }

    /// Ends all sessions of node `key` that depend on check `id`.
    pub(super) fn end_sessions_of_check(&mut self, key: &Name, id: &str) {
        let Some(entry) = self.state.nodes.get(key) else { return };
        let dying: Vec<Name> = entry
            .sessions
            .iter()
            .filter(|session| {
                let session = self.state.sessions.get(&**session);
                session.is_some_and(|session| checks_of(session).any(|check| check == id))
            })
            .cloned()
            .collect();
        dying.iter().for_each(|session| self.end_session(session));
    }
}

/// The checks that a session depends on. Requests have several fields for them.
fn checks_of(session: &Session) -> impl Iterator<Item = &str> {
    let services = session.service_checks.iter().flatten().map(|check| &check.id);
    session.node_checks.iter().flatten().chain(session.checks.iter().flatten()).chain(services).map(String::as_str)
}
