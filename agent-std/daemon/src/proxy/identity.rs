//! Keeps the roots and the service's own certificate up to date.

use std::{sync::Arc, time::Duration};

use agent_base::{log_seldom, url::escape_path};
use agent_rpc::tls::mesh::{Leaf, MeshTls, Peer, Trust};
use serde::Deserialize;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep},
};

use super::{
    LOG,
    api::{Api, ApiError, Request},
    retry::Retry,
};

/// How long open connections go on after the roots have become those of another cluster. New servers have an authority of
/// their own until a snapshot is restored.
const RESTORE_GRACE: Duration = Duration::from_secs(60);

/// The TLS of one service. Open connections go on when it changes, as long as their root is trusted.
#[derive(Default)]
pub(super) struct Identity {
    state: watch::Sender<State>,
    /// The trust domain and the roots in PEM. Each open connection waits for a change of these.
    roots: watch::Sender<(String, String)>,
    /// Held while an invalid leaf is replaced. It has the end of the last attempt that has failed, and its cause.
    renewal: Mutex<Option<(Instant, String)>>,
}

#[derive(Default)]
struct State {
    trust: Option<Trust>,
    leaf: Option<Leaf>,
    /// A newer leaf that was not valid yet when it came, because clocks differ.
    next: Option<Leaf>,
    /// `None` until both are there.
    tls: Option<Arc<MeshTls>>,
    /// Why the agent refuses the leaf, as long as it does.
    refusal: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RootsAnswer {
    trust_domain: String,
    roots: Option<Vec<Root>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Root {
    root_cert: String,
}

#[derive(Deserialize)]
struct LeafAnswer {
    #[serde(rename = "CertPEM")]
    chain: String,
    #[serde(rename = "PrivateKeyPEM")]
    key: String,
}

impl Identity {
    /// Follows the roots and the leaf of `service`. Never returns.
    pub async fn follow(&self, api: &Api, service: &str) {
        let retry = |what| Retry::new(format!("{service}: {what} cannot be read"));
        let leaf = leaf_path(service);
        tokio::join!(
            api.follow(retry("the roots"), "/v1/agent/connect/ca/roots", |answer| self.take_roots(answer)),
            api.follow(retry("the certificate"), &leaf, |answer| self.take_leaf(answer)),
        );
    }

    /// Waits until roots and a leaf have arrived.
    pub async fn loaded(&self) -> Arc<MeshTls> {
        let mut states = self.state.subscribe();
        loop {
            if let Some(tls) = &states.borrow_and_update().tls {
                return tls.clone();
            }
            // The sender is a part of `self`, so this cannot fail.
            let _ = states.changed().await;
        }
    }

    /// Waits until the agent refuses the leaf to this token, or until it no longer does.
    pub async fn until_refused_is(&self, is_refused: bool) {
        // The sender is a part of `self`, so this cannot fail.
        let _ = self.state.subscribe().wait_for(|state| state.refusal.is_some() == is_refused).await;
    }

    /// Returns the TLS for a handshake. Timers stand still while a machine sleeps, and clocks are set. So this looks at
    /// the wall clock, and replaces an invalid leaf first, once for all connections that wait.
    ///
    /// # Errors
    /// The agent has no valid leaf, or the token may no longer speak for the service.
    pub async fn current(&self, api: &Api, service: &str) -> Result<Arc<MeshTls>, String> {
        if let Some(why) = &self.state.borrow().refusal {
            return Err(format!("the token may not have the certificate of this service: {why}"));
        }
        if self.state.borrow().next.as_ref().is_some_and(Leaf::is_valid) {
            self.change(|state| state.leaf = state.next.take().or(state.leaf.take()))?;
        }
        let valid = async || Some(self.loaded().await).filter(|tls| tls.leaf.is_valid());
        if let Some(tls) = valid().await {
            return Ok(tls);
        }
        let since = Instant::now();
        let mut failure = self.renewal.lock().await;
        if let Some(tls) = valid().await {
            return Ok(tls);
        }
        if let Some((_, why)) = failure.as_ref().filter(|(ended, _)| *ended >= since) {
            return Err(why.clone());
        }
        let taken = self.take_leaf(api.json(&Request::get(leaf_path(service))).await);
        if let Some(tls) = valid().await {
            return Ok(tls);
        }
        let cause = taken.err().unwrap_or_else(|| "compare the clocks of this machine and the servers".to_owned());
        let why = format!("our own certificate is not valid at this time, and the agent has no other: {cause}");
        *failure = Some((Instant::now(), why.clone()));
        Err(why)
    }

    /// Waits until the root of an open connection is no longer trusted. Its key may have been stolen.
    pub async fn distrusted(&self, service: &str, peer: &Peer) {
        let mut changes = self.roots.subscribe();
        loop {
            let tls = self.state.borrow().tls.clone().filter(|tls| !tls.trusts(peer));
            let grace = tls.map(|tls| if tls.shares_domain_with(peer) { Duration::ZERO } else { RESTORE_GRACE });
            let expiry = async {
                match grace {
                    Some(grace) => Box::pin(sleep(grace)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = expiry => break,
                _ = changes.changed() => {}
            }
        }
        let peer = &peer.id.service;
        log_seldom!(warn, "{service}: closing connections whose root is no longer trusted: peer={peer:?}");
    }

    fn take_roots(&self, answer: Result<RootsAnswer, ApiError>) -> Result<(), String> {
        let RootsAnswer { trust_domain, roots } = answer?;
        let roots: Vec<String> = roots.into_iter().flatten().map(|root| root.root_cert).collect();
        if roots.is_empty() {
            return Err("the servers have no certificate authority yet".to_owned());
        }
        let roots = (trust_domain, roots.join("\n"));
        if roots != *self.roots.borrow() {
            let trust = Trust::new(&roots.0, &roots.1)?;
            self.change(|state| state.trust = Some(trust))?;
            self.roots.send_replace(roots);
        }
        Ok(())
    }

    fn take_leaf(&self, answer: Result<LeafAnswer, ApiError>) -> Result<(), String> {
        match &answer {
            Ok(_) => self.state.send_modify(|state| state.refusal = None),
            Err(ApiError::Status(403, why)) => self.state.send_modify(|state| state.refusal = Some(why.clone())),
            Err(_) => {}
        }
        let LeafAnswer { chain, key } = answer?;
        let leaf = Leaf::new(&chain, &key)?;
        self.change(|state| {
            state.next = None;
            if !leaf.is_valid() && state.leaf.as_ref().is_some_and(Leaf::is_valid) {
                state.next = Some(leaf);
                return;
            }
            if state.leaf.as_ref().is_none_or(|before| before.id != leaf.id) {
                log::debug!(target: LOG, "{}: new certificate: serial={}", leaf.id.service, leaf.id.serial);
            }
            state.leaf = Some(leaf);
        })
    }

    fn change(&self, change: impl FnOnce(&mut State)) -> Result<(), String> {
        let mut result = Ok(());
        self.state.send_modify(|state| {
            change(state);
            if let (Some(trust), Some(leaf)) = (&state.trust, &state.leaf) {
                result = MeshTls::new(trust, leaf.clone()).map(|tls| state.tls = Some(Arc::new(tls)));
            }
        });
        result
    }
}

fn leaf_path(service: &str) -> String {
    format!("/v1/agent/connect/ca/leaf/{}", escape_path(service))
}
