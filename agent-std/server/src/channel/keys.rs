//! Which tokens are keys of the channel, and how one is found by its key ID.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use agent_base::model::{AclToken, DcRequest, GoTime, TokenIndexReply};
use agent_core::wire::channel::{KEY_ID, Keys, ROLE, Refusal};
use agent_rpc::{
    Rpc,
    acl::has_ended,
    connections::{Clients, CountedConnection},
};
use agent_store::{
    acl_builtin::ANONYMOUS_SECRET,
    state::{AclTables, Interest, State, Store, acl_topic},
};
use tokio::time::{sleep, timeout};

use crate::{acl::tokens::ServerTokens, server::Server};

/// Maximum time in which a server catches up with the leader before it refuses an unknown key.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which it looks whether it has.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which an open channel looks whether its token has expired. A single timer would miss a change of the clock.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

type KeyId = [u8; KEY_ID];

/// The index of key IDs, and the number of open channels.
#[derive(Default)]
pub(crate) struct BoardKeys {
    index: Mutex<Index>,
    channels: Clients<(KeyId, IpAddr)>,
}

#[derive(Default)]
struct Index {
    /// The [`State::acl_stamp`] for which it was built.
    stamp: Option<[u64; 4]>,
    secrets: HashMap<KeyId, String>,
}

impl BoardKeys {
    /// Counts a channel. `None`: there are already `limit` with this token from this address.
    pub(super) fn admit(&self, secret: &str, from: IpAddr, limit: usize) -> Option<CountedConnection<(KeyId, IpAddr)>> {
        self.channels.admit((Keys::of(secret).id(), from), limit)
    }

    /// The secret of the token that has this key ID and is a key in `state`.
    fn secret(&self, state: &State, id: KeyId) -> Option<String> {
        let mut index = self.index.lock().unwrap_or_else(PoisonError::into_inner);
        let valid = |index: &Index| index.secrets.get(&id).filter(|secret| key(state.acl(), secret).is_some()).cloned();
        // Only an unknown key rebuilds the index, and only once after each change of the ACLs.
        valid(&index).or_else(|| {
            if index.stamp.replace(state.acl_stamp()) != Some(state.acl_stamp()) {
                let known: HashMap<String, KeyId> = index.secrets.drain().map(|(id, secret)| (secret, id)).collect();
                let secrets = state.acl().tokens().filter(|token| has_role(state.acl(), token));
                let id_of = |secret: &String| known.get(secret).copied().unwrap_or_else(|| Keys::of(secret).id());
                index.secrets = secrets.map(|token| (id_of(&token.secret_id), token.secret_id.clone())).collect();
            }
            valid(&index)
        })
    }
}

/// Returns the secret of the token with this key ID.
pub(super) async fn find(server: &Server, tokens: &ServerTokens, id: KeyId) -> Result<String, Refusal> {
    let look = || tokens.board_keys.secret(&server.store().state(), id);
    if let Some(secret) = look() {
        return Ok(secret);
    }
    let is_current = timeout(CATCH_UP_TIMEOUT, catch_up(server)).await.unwrap_or(false);
    look().ok_or(if is_current { Refusal::UnknownToken } else { Refusal::NotReady })
}

/// Waits until this server has all tokens that the leader has now. Returns `false` if the leader does not say which.
async fn catch_up(server: &Server) -> bool {
    let request = DcRequest { datacenter: server.datacenter().to_owned(), ..<_>::default() };
    let Ok(TokenIndexReply { index }) = Rpc::new(server.clone()).call("Status.TokenIndex", &request).await else {
        return false;
    };
    while server.consensus().view().applied_index < index {
        sleep(CATCH_UP_INTERVAL).await;
    }
    true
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
    token.secret_id != ANONYMOUS_SECRET && roles.any(|role| role.name.eq_ignore_ascii_case(ROLE))
}
