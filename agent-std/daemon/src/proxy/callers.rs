//! Judges callers by the intentions: when they connect, whenever intentions change, and at an interval.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use agent_base::{error_kind::ErrorKind, sync::lock, url::escape_query};
use agent_rpc::tls::mesh::ServiceId;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    LOG, Proxy,
    api::{Api, ApiError, Request},
    retry::Retry,
};

/// Maximum number of questions to the agent at a time. It allows 200 connections from one address by default.
const MAX_QUESTIONS: usize = 16;
/// Open callers are judged at once after a change, and again after each of these pauses. An agent of Consul may tell of
/// a change before its `authorize` knows it.
const PAUSES: [Duration; 3] = [Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(4)];
/// Interval at which open callers are judged without a sign of a change. The read that waits for changes may hang on a
/// server that is cut off, whereas the agent has the leader confirm each judgement.
const INTERVAL: Duration = Duration::from_millis(500);
/// All intentions. Only this read blocks in an agent of Consul.
const LIST: &str = "/v1/connect/intentions?stale";

/// The callers of one service.
pub(super) struct Callers {
    /// The callers by their URI, so that all instances of a service are judged at once.
    open: Mutex<HashMap<String, Caller>>,
    /// Notified of each new connection.
    admitted: Notify,
    questions: Semaphore,
}

struct Caller {
    id: ServiceId,
    /// Each connection has a receiver, and ends when this is dropped.
    connections: watch::Sender<()>,
    /// When the agent was asked for its last judgement.
    judged: Option<Instant>,
}

/// The permission of a connection.
pub(super) struct Admission(watch::Receiver<()>);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Judgement {
    authorized: bool,
    reason: String,
}

impl Default for Callers {
    fn default() -> Self {
        Callers { open: Mutex::default(), admitted: Notify::new(), questions: Semaphore::new(MAX_QUESTIONS) }
    }
}

impl Admission {
    /// Waits until the caller is no longer allowed.
    pub async fn revoked(&mut self) {
        while self.0.changed().await.is_ok() {}
    }
}

impl Callers {
    /// Judges a new connection.
    ///
    /// # Errors
    /// The intention that denies it, or why the agent cannot say.
    pub async fn admit(&self, proxy: &Proxy, caller: &ServiceId) -> Result<Admission, String> {
        // The entry comes first. Otherwise, a change right after the judgement would miss this connection.
        let admission = {
            let mut open = self.open();
            if !open.contains_key(&caller.uri) {
                open.retain(|_, caller| !caller.connections.is_closed());
            }
            let new = || Caller { id: caller.clone(), connections: watch::Sender::default(), judged: None };
            Admission(open.entry(caller.uri.clone()).or_insert_with(new).connections.subscribe())
        };
        self.admitted.notify_one();
        match self.judge(proxy, caller).await {
            Ok(Judgement { authorized: true, .. }) => Ok(admission),
            Ok(Judgement { reason, .. }) => Err(reason),
            Err(error) => Err(format!("it cannot be authorized: {error}")),
        }
    }

    /// Judges open callers again after each change, and at an interval. Never returns.
    pub async fn follow(&self, proxy: &Proxy) {
        let changed = Notify::new();
        let judge = async {
            changed.notified().await;
            loop {
                let (mut pauses, change) = (PAUSES.iter(), Instant::now());
                loop {
                    let pause = pauses.next();
                    self.judge_again(proxy, change, pause.is_none()).await;
                    let Some(pause) = pause else { break changed.notified().await };
                    if timeout(*pause, changed.notified()).await.is_ok() {
                        break;
                    }
                }
            }
        };
        tokio::join!(self.watch_intentions(proxy, &changed), judge, self.judge_at_intervals(proxy));
    }

    /// A failure closes nothing here, because connections outlive a restart of the agent.
    async fn judge_at_intervals(&self, proxy: &Proxy) {
        loop {
            if self.open().is_empty() {
                self.admitted.notified().await;
            }
            sleep(INTERVAL).await;
            for caller in self.open_callers() {
                match self.judge(proxy, &caller).await {
                    Ok(Judgement { authorized: true, .. }) => {}
                    Ok(Judgement { reason, .. }) => self.close(proxy, &caller, &reason),
                    // The others would fail, too, and the agent logs each failure.
                    Err(_) => {
                        sleep(INTERVAL).await;
                        break;
                    }
                }
            }
        }
    }

    /// Notifies `changed` whenever a judgement may have changed. These reads also fill the agent's cache, so that even
    /// the first caller can be judged while the servers are away.
    async fn watch_intentions(&self, proxy: &Proxy, changed: &Notify) {
        let matching = matching(&proxy.service);
        let mut retry = Retry::new(format!("{}: changes of intentions cannot be followed", proxy.service));
        let (mut target, mut index, mut is_refused) = (matching.as_str(), 0, false);
        loop {
            match proxy.api.next(target, &mut index).await {
                Ok(_) if index > 0 => {
                    is_refused = false;
                    retry.succeeded();
                    changed.notify_one();
                }
                Ok(_) if target == LIST => retry.failed("the agent sends no index".to_owned()).await,
                Ok(_) => {
                    target = LIST;
                    // An agent of Consul fills its cache only for `authorize`. Any caller will do.
                    let _ = self.judge(proxy, &proxy.identity.loaded().await.leaf.id).await;
                }
                Err(error) => {
                    // The token has lost its rights, so that no denial would be seen any more.
                    if matches!(error, ApiError::Status(403, _)) && !std::mem::replace(&mut is_refused, true) {
                        changed.notify_one();
                    }
                    // The agent may come back as another program.
                    target = &matching;
                    retry.failed(error.into()).await;
                }
            }
        }
    }

    /// Closes the connections of denied callers. In the last round, also of those that have not been judged since `change`.
    async fn judge_again(&self, proxy: &Proxy, change: Instant, is_last: bool) {
        for caller in self.open_callers() {
            let is_judged = || self.open().get(&caller.uri).is_some_and(|caller| caller.judged >= Some(change));
            let why = match self.judge(proxy, &caller).await {
                Ok(Judgement { authorized: false, reason }) => reason,
                Err(error) if is_last && !is_judged() => format!("it cannot be authorized: {error}"),
                Ok(_) | Err(_) => continue,
            };
            self.close(proxy, &caller, &why);
        }
    }

    fn open_callers(&self) -> Vec<ServiceId> {
        let mut open = self.open();
        open.retain(|_, caller| !caller.connections.is_closed());
        open.values().map(|caller| caller.id.clone()).collect()
    }

    fn close(&self, proxy: &Proxy, caller: &ServiceId, why: &str) {
        let removed = self.open().remove(&caller.uri);
        let Some(count @ 1..) = removed.as_ref().map(|caller| caller.connections.receiver_count()) else { return };
        let (service, caller) = (&proxy.service, &caller.service);
        log::warn!(
            target: LOG,
            "{service}: closing the connections of a caller that is no longer allowed: \
             caller={caller:?} connections={count} reason={why:?}"
        );
    }

    async fn judge(&self, proxy: &Proxy, caller: &ServiceId) -> Result<Judgement, ApiError> {
        let _turn = self.questions.acquire().await;
        let body = json!({"Target": proxy.service, "ClientCertURI": caller.uri, "ClientCertSerial": caller.serial});
        let asked = Instant::now();
        let judgement =
            match proxy.api.json(&Request::with_body(Method::POST, "/v1/agent/connect/authorize", &body)).await {
                // With a deleted token, the proxy would never see a denial. Other refusals may end when the agent has joined.
                Err(ApiError::Status(403, text)) if ErrorKind::of(&text) == ErrorKind::UnknownToken => {
                    Judgement { authorized: false, reason: "the token of this proxy does not exist".to_owned() }
                }
                answer => answer?,
            };
        if let Some(caller) = self.open().get_mut(&caller.uri) {
            caller.judged = caller.judged.max(Some(asked));
        }
        Ok(judgement)
    }

    fn open(&self) -> MutexGuard<'_, HashMap<String, Caller>> {
        lock(&self.open)
    }
}

/// Whether the agent is one of Lictor. Only these send an index with the intentions of `service`, and no other answer
/// that a sidecar's token may read tells them apart.
pub(super) async fn is_lictor(api: &Api, service: &str) -> bool {
    let mut index = 0;
    api.next(&matching(service), &mut index).await.is_ok() && index > 0
}

/// The intentions for `service`. An agent of Lictor answers from the cache entry that its `authorize` uses.
fn matching(service: &str) -> String {
    format!("/v1/connect/intentions/match?by=destination&name={}&cached", escape_query(service))
}
