//! The lock that decides which gateway reads a broker: a key that the gateway's session has acquired, as with
//! `lictor lock`.

use std::{sync::Arc, time::Duration};

use agent_base::{
    error_kind::ErrorKind,
    model::{
        ByteString, DirEntriesReply, DirEntry, KeyRequest, KvsRequest, Nanos, QueryOptions, SERF_HEALTH, Session,
        SessionRequest, SessionSpecificRequest, SessionsReply, TxnKvOp, TxnOp,
    },
};
use agent_rpc::RpcError;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{LOCKS, refused_keys};
use crate::run::{Cluster, Reader};

/// The session ends if it is not renewed for one to two times this long.
const TTL: Duration = Duration::from_secs(15);
/// Time between renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// How long a gateway waits for the lock before it asks again.
const WAIT: Duration = Duration::from_secs(300);
/// Pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);

/// A lock that this gateway holds.
pub(super) struct Lock<'a> {
    cluster: &'a Cluster,
    key: String,
    session: String,
}

/// What a call that has failed was about.
enum Resource {
    Key,
    Session,
}

impl<'a> Lock<'a> {
    /// Waits until `node` has the lock `key`. `on_answer` learns what the token may not write, if anything.
    pub async fn acquire(cluster: &'a Cluster, node: &str, key: String, on_answer: impl Fn(String)) -> Self {
        let (mut index, mut is_explained) = (0, false);
        loop {
            let attempt = try_to_acquire(cluster, node, &key, &mut index).await;
            on_answer(match &attempt {
                Err((_, why)) if why.kind() != ErrorKind::Denied => String::new(),
                Err((Resource::Session, _)) => format!("session:{node}"),
                other => refused_keys(other.is_err()),
            });
            match attempt.map_err(|(_, why)| why) {
                Ok(Some(session)) => return Lock { cluster, key, session },
                Ok(None) => {}
                Err(why) if why.kind() == ErrorKind::Denied && !is_explained => {
                    log::error!("{key} cannot be locked: {why}. `lictor device policy -gateway` shows the permissions");
                    is_explained = true;
                }
                // The agent is not in the catalog yet, or there is no leader.
                Err(error) => log::debug!("{key} is not locked yet: {error}"),
            }
            sleep(PAUSE).await;
        }
    }

    /// The ID of the session that holds it.
    pub fn session(&self) -> &str {
        &self.session
    }

    /// Returns when the lock is lost, and why. While the servers do not answer, the gateway keeps reading the broker,
    /// because a last will that is not retained comes only once.
    ///
    /// It wakes `restored` if the index of the key changes, which our servers raise after a restore. That has undone what was written
    /// while it ran.
    pub async fn lost(&self, restored: &Notify) -> String {
        let Lock { cluster, key, session } = self;
        let mut renewed = Instant::now();
        let mut known_index = 0;
        loop {
            sleep(RENEW_INTERVAL).await;
            match self.renew().await {
                Ok(true) => renewed = Instant::now(),
                Ok(false) => return "its session has ended".to_owned(),
                Err(error) if error.is_denied() && renewed.elapsed() > TTL => {
                    return format!("the servers refuse its token: {error}");
                }
                Err(_) => continue,
            }
            match read(cluster, key, 0).await {
                Ok((index, Some(entry))) if entry.session == *session => {
                    if index != known_index {
                        known_index = index;
                        restored.notify_one();
                    }
                }
                Ok(_) => return format!("the key {key} was changed"),
                Err(error) => log::debug!("reading {key}: {error}"),
            }
        }
    }

    async fn renew(&self) -> Result<bool, RpcError> {
        let Lock { cluster, session, .. } = self;
        let request = SessionSpecificRequest {
            datacenter: cluster.datacenter.clone(),
            session_id: session.clone(),
            session: session.clone(),
            options: cluster.options(),
        };
        let reply: SessionsReply = cluster.rpc.call("Session.Renew", &request).await?;
        Ok(reply.sessions.is_some_and(|sessions| !sessions.is_empty()))
    }

    /// Gives the lock to the next gateway.
    pub async fn release(self) {
        if let Err(error) = end(self.cluster, self.session).await {
            log::debug!("releasing {}: {error}", self.key);
        }
    }
}

/// Returns the operation that fails a transaction if the `reader` has lost its lock. `None`: it has never had one.
pub(crate) fn fence(reader: &Reader) -> Option<TxnOp> {
    let key = format!("{LOCKS}{}", reader.place);
    let dir_ent = DirEntry { key, session: reader.session.clone()?, ..DirEntry::default() };
    Some(TxnOp { kv: Some(TxnKvOp { verb: "check-session".to_owned(), dir_ent }), ..TxnOp::default() })
}

/// Returns the node of the gateway that reads a broker.
pub(crate) async fn holder(cluster: &Cluster, place: &str) -> Result<Option<String>, RpcError> {
    let (_, entry) = read(cluster, &format!("{LOCKS}{place}"), 0).await?;
    let holder = entry.filter(|entry| !entry.session.is_empty()).and_then(|entry| entry.value);
    Ok(holder.map(|node| String::from_utf8_lossy(&node.0).into_owned()))
}

/// Returns the value of a key, whoever holds it.
pub(super) async fn load(cluster: &Cluster, key: &str) -> Result<Option<Vec<u8>>, RpcError> {
    let (_, entry) = read(cluster, key, 0).await?;
    Ok(entry.and_then(|entry| entry.value).map(|value| value.0))
}

/// Writes a key that `session` then holds, or deletes it if `value` is `None`. Returns whether this has happened.
pub(super) async fn store(
    cluster: Cluster,
    session: String,
    key: String,
    value: Option<Vec<u8>>,
) -> Result<bool, RpcError> {
    let is_deletion = value.is_none();
    let op = if is_deletion { "delete" } else { "lock" }.to_owned();
    let dir_ent = DirEntry { key, value: value.map(ByteString), session, ..DirEntry::default() };
    let request = KvsRequest { datacenter: cluster.datacenter.clone(), op, dir_ent, token: cluster.tokens.agent() };
    // Consul answers `false` to each deletion.
    let is_written: bool = cluster.rpc.call("KVS.Apply", &request).await?;
    Ok(is_written || is_deletion)
}

/// Waits until nobody holds the lock, and tries to get it. Returns the session that has it. `index` is that of the key.
async fn try_to_acquire(
    cluster: &Cluster,
    node: &str,
    key: &str,
    index: &mut u64,
) -> Result<Option<String>, (Resource, RpcError)> {
    let (of_key, of_session) = (|why| (Resource::Key, why), |why| (Resource::Session, why));
    let (found, entry) = read(cluster, key, std::mem::take(index)).await.map_err(of_key)?;
    if let Some(DirEntry { session, value, .. }) = entry.filter(|entry| !entry.session.is_empty()) {
        if value.is_none_or(|holder| holder.0 != node.as_bytes()) {
            *index = found;
            return Ok(None);
        }
        // This agent had the lock before it was restarted.
        end(cluster, session).await.map_err(of_session)?;
    }
    let session = Session {
        name: "device-gateway".to_owned(),
        node: node.to_owned(),
        // A gateway that does not know yet that it has lost the lock cannot make a device healthy, see `fence`.
        lock_delay: Nanos::default(),
        behavior: "release".to_owned(),
        ttl: format!("{}s", TTL.as_secs()),
        node_checks: Some(vec![SERF_HEALTH.to_owned()]),
        ..Session::default()
    };
    let session: String =
        cluster.rpc.call("Session.Apply", &request(cluster, "create", session)).await.map_err(of_session)?;
    let dir_ent = DirEntry {
        key: key.to_owned(),
        value: Some(ByteString(node.as_bytes().to_vec())),
        session: session.clone(),
        ..DirEntry::default()
    };
    let (datacenter, token) = (cluster.datacenter.clone(), cluster.tokens.agent());
    let lock = KvsRequest { datacenter, op: "lock".to_owned(), dir_ent, token };
    let locked: Result<bool, RpcError> = cluster.rpc.call("KVS.Apply", &lock).await;
    if matches!(locked, Ok(true)) {
        return Ok(Some(session));
    }
    end(cluster, session).await.map_err(of_session)?;
    locked.map(|_| None).map_err(of_key)
}

fn request(cluster: &Cluster, op: &str, session: Session) -> SessionRequest {
    let (datacenter, token) = (cluster.datacenter.clone(), cluster.tokens.agent());
    SessionRequest { datacenter, op: op.to_owned(), session, token }
}

/// Ends a session, which releases its lock.
async fn end(cluster: &Cluster, id: String) -> Result<(), RpcError> {
    let session = Session { id, ..Session::default() };
    let _: String = cluster.rpc.call("Session.Apply", &request(cluster, "destroy", session)).await?;
    Ok(())
}

/// Reads a key. With an index other than 0, waits until it changes.
async fn read(cluster: &Cluster, key: &str, index: u64) -> Result<(u64, Option<DirEntry>), RpcError> {
    let options = QueryOptions { min_query_index: index, max_query_time: WAIT.into(), ..cluster.options() };
    let request = KeyRequest { datacenter: cluster.datacenter.clone(), key: key.to_owned(), options };
    let reply: DirEntriesReply = cluster.rpc.call("KVS.Get", &request).await?;
    let entry = reply.entries.and_then(|entries| entries.into_iter().next());
    Ok((reply.meta.index, entry.map(Arc::unwrap_or_clone)))
}
