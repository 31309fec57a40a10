//! Tokens that the leader has created, but that this follower has not stored yet.
//!
//! A follower answers stale reads and its agent's own endpoints itself. Before it refuses a token, it asks the leader.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{BoxFuture, model::GoTime, sync::lock};
use agent_rpc::{
    Caller, Pool, Reply, Rpc, RpcError,
    acl::{NOT_FOUND, agent::LookUp, has_ended},
    authorizer::Authorizer,
};
use agent_store::state::State;
use tokio::time::{Instant, timeout};

use super::tokens::ServerTokens;
use crate::server::{CallError, Shared};

/// How long a call waits for the leader before its token is refused.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader's answer is valid at most.
const TTL: Duration = Duration::from_secs(5);

/// The leader's answers, by the secret of the token.
#[derive(Default)]
pub(crate) struct NewTokens(Mutex<HashMap<String, NewToken>>);

/// What the leader has said about a token.
#[derive(Clone)]
pub(super) struct NewToken {
    pub accessor: String,
    pub may: Arc<dyn Authorizer>,
    expires: Option<GoTime>,
    /// The [`State::acl_stamp`] before the question. If it changes, the store may have seen the token come and go.
    stamp: [u64; 4],
    until: Instant,
}

impl NewTokens {
    /// Returns the leader's answer about a token that `state` does not have, while that answer is valid.
    pub(super) fn get(&self, state: &State, secret: &str) -> Option<NewToken> {
        let all = lock(&self.0);
        let is_valid = |token: &&NewToken| {
            token.stamp == state.acl_stamp() && Instant::now() < token.until && !has_ended(token.expires)
        };
        all.get(secret).filter(is_valid).cloned()
    }

    fn insert(&self, secret: &str, token: NewToken) {
        let mut all = lock(&self.0);
        all.retain(|_, known| Instant::now() < known.until);
        all.insert(secret.to_owned(), token);
    }
}

impl Shared {
    /// Returns the address of the leader if it is another server. Its store may have more tokens.
    pub(crate) fn other_leader(&self) -> Option<SocketAddr> {
        let view = self.view();
        view.leader.filter(|_| !view.is_leader)
    }

    /// Asks the leader about a token that the store does not have. After `Ok`, the caller can repeat its request.
    pub(crate) async fn fetch_new_token(&self, acls: &ServerTokens, secret: &str) -> Result<(), CallError> {
        let stamp = self.config.store.state().acl_stamp();
        let found = async {
            let rpc = Rpc::new(Leader(self.config.pool.clone(), self.other_leader()?));
            let datacenter = &acls.datacenter;
            let look_up = LookUp { rpc: &rpc, datacenter, asker: secret, is_own: true, allow_stale: false };
            let token =
                look_up.token(secret, "secret").await.ok()?.filter(|token| !has_ended(token.expiration_time))?;
            let parts = look_up.parts(&token).await.ok()?;
            let may = acls.judge(&parts);
            let (accessor, expires) = (token.accessor_id, token.expiration_time);
            Some(NewToken { accessor, may, expires, stamp, until: Instant::now() + TTL })
        };
        match timeout(LEADER_TIMEOUT, found).await {
            Ok(Some(token)) => acls.new_tokens.insert(secret, token),
            // The store may have caught up in the meantime.
            _ if self.config.store.state().acl_stamp() != stamp && self.config.tokens.authorizer(secret).is_ok() => {}
            _ => return Err(CallError::refused(NOT_FOUND)),
        }
        Ok(())
    }
}

/// Sends calls to the leader at this address.
struct Leader(Pool, SocketAddr);

impl Caller for Leader {
    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        Box::pin(async move { Ok(self.0.call(self.1, method, &args).await?.into()) })
    }
}
