//! Answers calls here, or forwards them to the leader or to another datacenter.

use std::{borrow::Cow, net::SocketAddr, sync::Arc, time::Duration};

use agent_base::{
    BoxFuture,
    error_kind::ErrorKind,
    log_seldom,
    metrics::Time,
    model::{QueryOptions, ServerHealthReply},
    msgpack::{self, Boundary},
    rpc_method::RpcMethod,
    sync::lock,
};
use agent_rpc::{
    Reply, RpcError,
    acl::has_ended,
    args::Args,
    authorizer::Authorizer,
    client::{HOLD_TIMEOUT, MAX_RETRY_PAUSE},
};
use agent_store::{
    consensus::ConsensusView,
    state::command::{Command, Outcome},
};
use serde::Deserialize;
use tokio::time::{Instant, timeout};

use super::{CallError, Freshness, Lock, Shared, Unanswered, outcome};

/// An empty string in msgpack.
const EMPTY_TEXT: u8 = 0xa0;
/// How long a former leader may take to answer a ping. After that it counts as hanging.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

impl Shared {
    /// Returns the health of the servers, which only the leader knows.
    pub fn server_health(&self) -> ServerHealthReply {
        lock(&self.health).clone()
    }

    /// See [`Server::set_name_conflict`](super::Server::set_name_conflict).
    pub fn has_name_conflict(&self, name: &str) -> bool {
        lock(&self.name_conflicts).contains(name)
    }

    pub fn view(&self) -> ConsensusView {
        self.config.consensus.view()
    }

    /// Returns what a request's token may do.
    pub fn authorizer(&self, token: &str) -> Result<Arc<dyn Authorizer>, CallError> {
        let _measured = self.config.acls.as_ref().map(|_| Time::AclResolve.start());
        self.config.tokens.authorizer(token).map_err(|error| {
            let may_be_elsewhere = || {
                // A token that has expired can still be in the store. Asking the primary datacenter would not help
                // then. If it has not expired, it has only just been stored, and the next attempt finds it.
                let state = self.config.store.state();
                self.config.acls.as_ref().is_some_and(|acls| !acls.is_primary() || self.other_leader().is_some())
                    && state.acl().token(token).is_none_or(|known| !has_ended(known.expiration_time))
            };
            match error.kind() {
                ErrorKind::UnknownToken if may_be_elsewhere() => CallError::UnknownToken(token.into()),
                _ => error.into(),
            }
        })
    }

    /// Answers a call or forwards it. This is the only place where calls are forwarded: to another datacenter, or to
    /// the leader. If there is no leader, the call waits up to 7 s for one. `local` answers the call on this server, if
    /// this is the leader or if the read may be stale. It runs again if it returns [`Unanswered::Moved`].
    pub fn answer<'a, F: Future<Output = Result<Reply, Unanswered>> + Send + 'a>(
        &'a self,
        datacenter: &'a str,
        freshness: Freshness,
        method: &'a str,
        args: Args<'a>,
        local: impl Fn() -> F + Send + Sync + 'a,
    ) -> impl Future<Output = Result<Reply, CallError>> + Send + 'a {
        // Boxing gives one copy of this code for all methods, and a waiting call takes only as much memory as its own
        // method needs. Thousands of calls may wait here.
        let local = move || -> BoxFuture<'a, _> { Box::pin(local()) };
        async move { Box::pin(self.answer_by(datacenter, freshness, method, args, &local)).await }
    }

    /// Returns `args` without the caller's token if that token is only valid in this datacenter. In other datacenters,
    /// the caller has the rights of the anonymous token, as in Consul.
    fn without_local_token(&self, args: &[u8]) -> Option<Vec<u8>> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Caller {
            token: String,
        }
        let caller: Caller = msgpack::from_request(args).ok()?;
        self.config.store.state().acl().token(&caller.token).filter(|token| token.local)?;
        // Only the outermost map counts, because a prepared query has a token of its own.
        let mut at = match args.first()? {
            0x80..=0x8f => 1,
            0xde => 3,
            0xdf => 5,
            _ => return None,
        };
        let end_of = |from: usize| Some(from + Boundary::default().find(args.get(from..)?).ok()??);
        loop {
            let value = end_of(at)?;
            let end = end_of(value)?;
            if args.get(at..value)? == b"\xa5Token" {
                return Some([args.get(..value)?, &[EMPTY_TEXT], args.get(end..)?].concat());
            }
            at = end;
        }
    }

    async fn answer_by<'a>(
        &self,
        datacenter: &str,
        freshness: Freshness,
        method: &str,
        args: Args<'_>,
        local: &(dyn Fn() -> BoxFuture<'a, Result<Reply, Unanswered>> + Send + Sync),
    ) -> Result<Reply, CallError> {
        // An empty datacenter is an error in 1.8.7, and means the server's own datacenter since 1.15. No peer relies on
        // the error.
        if !datacenter.is_empty() && !datacenter.eq_ignore_ascii_case(&self.config.datacenter) {
            let args = args.msgpack().map_err(RpcError::from)?;
            let args = self.without_local_token(&args).map_or(args, Cow::Owned);
            return Ok(Box::pin(self.forward(datacenter, method, &args)).await?.into());
        }
        let mut deadline = Instant::now() + HOLD_TIMEOUT;
        loop {
            let view = self.view();
            let mut error = RpcError::NoLeader;
            if view.is_leader || freshness == Freshness::Stale {
                let asked = Instant::now();
                let answer = local().await;
                if !matches!(answer, Err(Unanswered::Moved)) {
                    agent_base::metrics::answered(method, asked.elapsed());
                }
                match answer {
                    Ok(reply) => return Ok(reply),
                    Err(Unanswered::Failed(CallError::UnknownToken(secret))) => {
                        Box::pin(self.fetch_token(&secret)).await?;
                        continue;
                    }
                    Err(Unanswered::Failed(failure)) => return Err(failure),
                    // A blocking read starts again, and the time that it has already waited does not count.
                    Err(Unanswered::Moved) => deadline += asked.elapsed(),
                }
            } else if let Some(leader) = view.leader {
                let (args, asked) = (args.msgpack().map_err(RpcError::from)?, Instant::now());
                let answer = tokio::select! {
                    biased;
                    answer = Box::pin(self.config.pool.call(leader, method, &args)) => answer,
                    () = self.lost(leader, &view) => {
                        if !RpcMethod::of(method).is_read {
                            return Err(RpcError::Broken("leadership lost while the call was under way".into()).into());
                        }
                        deadline = Instant::now() + HOLD_TIMEOUT;
                        continue;
                    }
                };
                match answer {
                    Ok(reply) => return Ok(reply.into()),
                    Err(RpcError::Endpoint(text)) => {
                        error = RpcError::Endpoint(format!("rpc error making call: {text}"));
                        if !error.is_no_leader() {
                            return Err(error.into());
                        }
                    }
                    // Nothing was sent. The leader may be gone, and the next one may be known soon.
                    Err(connect @ RpcError::Connect(_)) => error = connect,
                    // The leader died during the call. A read starts again in this case too.
                    Err(broken @ RpcError::Broken(_)) if RpcMethod::of(method).is_read => {
                        deadline += asked.elapsed();
                        error = broken;
                    }
                    Err(other) => return Err(other.into()),
                }
            }
            if Instant::now() >= deadline {
                return Err(error.into());
            }
            Box::pin(self.pause(&view)).await;
        }
    }

    /// Returns when `leader` has lost leadership since `view` and does not answer a ping either. Such a server hangs,
    /// and its callers would hang too until their connection times out. A server that answers the ping will also answer
    /// its calls, so this function never returns then.
    pub async fn lost(&self, leader: SocketAddr, view: &ConsensusView) {
        self.config.consensus.leadership_change(view).await;
        let ping = Box::pin(self.config.pool.call(leader, "Status.Ping", &msgpack::EMPTY_MAP));
        if matches!(timeout(PING_TIMEOUT, ping).await, Ok(Ok(_))) {
            std::future::pending().await
        }
    }

    /// Waits until the leadership differs from `view`, but no longer than [`MAX_RETRY_PAUSE`]. A known leader that
    /// cannot be reached or has not taken over yet may answer soon.
    pub async fn pause(&self, view: &ConsensusView) {
        let most = rand::random_range(Duration::from_millis(5)..MAX_RETRY_PAUSE);
        // It is time to try again, whether the leadership changed or the time ran out.
        let _ = timeout(most, self.config.consensus.leadership_change(view)).await;
    }

    /// Forwards a call to a server of another datacenter. If no connection can be made, the next server is tried. A
    /// write is never sent twice.
    pub async fn forward(&self, datacenter: &str, method: &str, args: &[u8]) -> Result<Vec<u8>, RpcError> {
        let router = &self.config.router;
        let mut failure = RpcError::NoServers;
        for address in router.route(datacenter)? {
            let mut reply = self.config.pool.call_in(Some(datacenter), address, method, args).await;
            if matches!(reply, Err(RpcError::Broken(_))) && RpcMethod::of(method).is_read {
                // Perhaps the connection was only broken because the other server has restarted.
                reply = self.config.pool.call_in(Some(datacenter), address, method, args).await;
            }
            failure = match reply {
                Ok(reply) => return Ok(reply),
                Err(RpcError::Endpoint(text)) => {
                    return Err(RpcError::Endpoint(format!("rpc error making call: {text}")));
                }
                Err(error) => error,
            };
            log_seldom!(
                warn,
                "RPC failed to server in DC: server={address} datacenter={datacenter} error=\"{failure}\""
            );
            router.failed(datacenter, address);
            if !matches!(failure, RpcError::Connect(_)) {
                break;
            }
        }
        Err(failure)
    }

    /// Returns how up to date the answer to a read of the store must be. A new server that has not received any state
    /// yet does not answer stale reads, but asks the leader. Otherwise clients would see registered services disappear
    /// while a new server loads its first snapshot.
    pub fn freshness(&self, options: &QueryOptions) -> Freshness {
        match Freshness::of(options) {
            Freshness::Stale if self.config.store.state().is_new() => Freshness::Default,
            wanted => wanted,
        }
    }

    /// Makes sure that this server may answer a read.
    pub async fn may_read(&self, freshness: Freshness) -> Result<(), Unanswered> {
        match freshness {
            Freshness::Stale => Ok(()),
            Freshness::Default => Ok(self.config.consensus.lease_read().await?),
            Freshness::Consistent => {
                let _measured = Time::ConsistentRead.start();
                Ok(self.config.consensus.read_barrier().await?)
            }
        }
    }

    /// Returns whether `session` can lock a key. The answer takes into account every session that ended before the
    /// call, if the end was acknowledged.
    pub async fn lock(&self, key: &str, session: &str) -> Result<Lock, Unanswered> {
        self.may_read(Freshness::Default).await?;
        // Read the table first and the delays afterwards. A delay begins before the table shows that the key is free,
        // so this misses no delay.
        let state = self.config.store.state();
        let holder = state.kv(key).1.map_or("", |entry| &entry.session);
        Ok(match holder {
            // If the session is unknown, the store returns the right error.
            _ if holder == session || state.session(session).is_none() => Lock::Free,
            "" if self.config.store.is_delayed(key) => Lock::Delayed,
            "" => Lock::Free,
            _ => Lock::Taken,
        })
    }

    /// Proposes a command and waits for the outcome. If the store refuses the command, that is an error.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Unanswered> {
        let command = command.encode().map_err(RpcError::from).map_err(CallError::from)?;
        self.propose_bytes(command).await
    }

    /// Like [`Shared::propose`], for a command that is already encoded.
    pub async fn propose_bytes(&self, command: Vec<u8>) -> Result<Outcome, Unanswered> {
        outcome(&self.config.consensus.propose(command).await?)
    }
}
