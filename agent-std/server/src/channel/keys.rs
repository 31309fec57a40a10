//! Which tokens are keys of the channel, and how one is found by its key ID.

use std::{collections::HashMap, net::IpAddr, num::NonZeroU32, sync::Mutex, time::Duration};

use agent_base::{
    board_token,
    model::{AclToken, DcRequest, GoTime, TokenIndexReply},
    sync::lock,
};
use agent_core::wire::channel::{KEY_ID, Keys, Refusal};
use agent_health::remote::revoked_key;
use agent_rpc::{
    Rpc,
    acl::has_ended,
    connections::{Clients, CountedConnection},
};
use agent_store::{
    acl_builtin::ANONYMOUS_SECRET,
    state::{AclTables, Interest, State, Store, acl_topic},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::slots::Slots;
use crate::{client_limiter::PerClientLimiter, server::Server};

/// Maximum time in which a server catches up with the leader before it refuses an unknown key.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum time between two such questions to the leader.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which an open channel looks whether its token has expired. A single timer would miss a change of the clock.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of channels of remote boards with one token. A board needs one: the others are dead, or a duplicate's.
const REMOTE_CHANNELS: usize = 4;
/// Calls per second of remote boards with one token. An OTA update needs about ten.
const REMOTE_CALLS: NonZeroU32 = NonZeroU32::new(20).expect("20 is not zero");

pub(super) type KeyId = [u8; KEY_ID];

/// The index of key IDs, and the limits that all channels share.
pub(crate) struct BoardKeys {
    index: Mutex<Index>,
    channels: Clients<(KeyId, IpAddr)>,
    /// When the leader was last asked for its index, and the result unless the call was cancelled.
    last_catch_up: tokio::sync::Mutex<Option<(Instant, Option<bool>)>>,
    /// Handshakes take turns for their curve multiplications, so that thousands of them do not delay Raft and heartbeats.
    pub(super) curve: tokio::sync::Mutex<()>,
    pub(super) remote_channels: Slots<KeyId>,
    pub(super) remote_calls: PerClientLimiter<KeyId>,
}

impl Default for BoardKeys {
    fn default() -> Self {
        let (index, channels, last_catch_up, curve) = Default::default();
        let remote_channels = Slots::new(REMOTE_CHANNELS, usize::MAX);
        let remote_calls = PerClientLimiter::new(REMOTE_CALLS);
        BoardKeys { index, channels, last_catch_up, curve, remote_channels, remote_calls }
    }
}

#[derive(Default)]
struct Index {
    /// The [`State::acl_stamp`] for which it was built.
    stamp: Option<[u64; 4]>,
    /// The secret for each key ID. Tokens without the role are included, so that they are not reported as lost,
    /// unless they come from a login: those are many, and change often.
    secrets: HashMap<KeyId, String>,
}

impl BoardKeys {
    /// Counts a channel. `None`: there are already `limit` with this token from this address.
    pub(super) fn admit(&self, secret: &str, from: IpAddr, limit: usize) -> Option<CountedConnection<(KeyId, IpAddr)>> {
        self.channels.admit((Keys::of(secret).id(), from), limit)
    }

    /// The secret of the token that has this key ID and is a key in `state`.
    fn secret(&self, state: &State, id: KeyId) -> Option<String> {
        let mut index = lock(&self.index);
        let valid = |index: &Index| index.secrets.get(&id).filter(|secret| key(state.acl(), secret).is_some()).cloned();
        // Only an unknown key rebuilds the index, and only once after each change of the ACLs.
        valid(&index).or_else(|| {
            if index.stamp.replace(state.acl_stamp()) != Some(state.acl_stamp()) {
                let known: HashMap<String, KeyId> = index.secrets.drain().map(|(id, secret)| (secret, id)).collect();
                let (keys, others): (Vec<_>, Vec<_>) =
                    state.acl().tokens().partition(|token| has_role(state.acl(), token));
                // Secrets that differ only in their case have one ID. The last one stays, and that must be the key.
                let secrets = others.into_iter().filter(|token| token.auth_method.is_empty()).chain(keys);
                let id_of = |secret: &String| known.get(secret).copied().unwrap_or_else(|| Keys::of(secret).id());
                index.secrets = secrets.map(|token| (id_of(&token.secret_id), token.secret_id.clone())).collect();
            }
            valid(&index)
        })
    }

    /// Returns the secret of the token with this key ID.
    pub(super) async fn find(&self, server: &Server, id: KeyId) -> Result<String, Refusal> {
        let look = || self.secret(&server.store().state(), id);
        if let Some(secret) = look() {
            return Ok(secret);
        }
        let is_current = timeout(CATCH_UP_TIMEOUT, self.catch_up(server)).await.unwrap_or(false);
        match look() {
            Some(secret) => Ok(secret),
            None if is_current => {
                server.shared.remote.note_refused(id);
                Err(Refusal::UnknownToken)
            }
            None => Err(Refusal::NotReady),
        }
    }

    /// Whether no token has this key ID, although nobody has deleted it on purpose.
    pub(crate) fn is_lost(&self, state: &State, id: KeyId) -> bool {
        // Looking for the secret brings the index up to date.
        let exists = self.secret(state, id).is_some() || lock(&self.index).secrets.contains_key(&id);
        !exists && state.kv(&revoked_key(&id)).1.is_none()
    }

    /// Waits until this server has all tokens that the leader has now. Returns `false` if the leader does not say which.
    /// All who wait share the next call to the leader, so a flood of unknown keys does not reach it.
    async fn catch_up(&self, server: &Server) -> bool {
        let arrived = Instant::now();
        let mut last = self.last_catch_up.lock().await;
        match *last {
            Some((began, Some(is_current))) if began > arrived => return is_current,
            Some((began, _)) => sleep_until(began + CATCH_UP_INTERVAL).await,
            None => {}
        }
        let (_, result) = last.insert((Instant::now(), None));
        let request = DcRequest { datacenter: server.datacenter().to_owned(), ..<_>::default() };
        let reply = Rpc::new(server.clone()).call("Status.TokenIndex", &request).await;
        if let Ok(TokenIndexReply { index }) = reply {
            server.applied(index).await;
        }
        *result.insert(reply.is_ok())
    }
}

/// Whether the token with this secret is a key now.
pub(crate) fn is_key(state: &State, secret: &str) -> bool {
    key(state.acl(), secret).is_some()
}

/// Waits until the token with this secret is no longer a key: it was deleted, has expired, has lost the role, or is gone
/// after a restore.
pub(super) async fn revoked(store: &Store, secret: &str) {
    loop {
        // Start to watch before the read, so that no change between the two is missed.
        let mut watch = store.watch(vec![Interest::Topic(acl_topic())]);
        let Some(expiry) = key(store.state().acl(), secret).map(|token| token.expiration_time) else { return };
        tokio::select! {
            () = watch.changed() => {}
            () = sleep(EXPIRY_INTERVAL), if expiry.is_some_and(|at| at != GoTime::default()) => {}
        }
    }
}

/// The token with this secret, if it is a key now.
fn key<'a>(acl: &'a AclTables, secret: &str) -> Option<&'a AclToken> {
    acl.token(secret).map(|token| &**token).filter(|token| has_role(acl, token) && !has_ended(token.expiration_time))
}

fn has_role(acl: &AclTables, token: &AclToken) -> bool {
    let mut roles = token.roles.iter().flatten().filter_map(|link| acl.roles.get(&link.id));
    token.secret_id != ANONYMOUS_SECRET && roles.any(|role| board_token::is_role_name(&role.name))
}
