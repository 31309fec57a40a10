//! The agent as the proxy of all its services of the kind `connect-proxy` (`lictor.proxies`).
//!
//! Each proxy has only the rights of its registration's token, as it would have in a process of its own.

use std::{collections::BTreeMap, sync::Arc};

use agent_api::http;
use agent_base::{BoxFuture, model::NodeService};
use bytes::Bytes;
use hyper::Response;
use tokio::{
    sync::{broadcast::error::RecvError, watch},
    task::{AbortHandle, JoinSet},
};

use super::{
    LOG,
    api::{Agent, Api, Request},
    config::Config,
};
use crate::{
    core_types,
    local::{Local, ServiceChange},
};

/// The proxy of one registration.
struct Sidecar {
    registration: NodeService,
    config: watch::Sender<Option<Config>>,
    token: watch::Sender<String>,
    task: AbortHandle,
}

/// Starts, changes and stops proxies as the agent's registrations change. `api` must enforce ACLs.
pub(crate) async fn run(api: http::Api, local: Arc<Local>) {
    let settings = &api.settings;
    let host = if settings.bind_addr.is_unspecified() { settings.advertise_addr } else { settings.bind_addr };
    let (mut changes, mut tasks) = (local.shared.services.subscribe(), JoinSet::new());
    let mut sidecars: BTreeMap<String, Sidecar> = BTreeMap::new();
    let mut change = ServiceChange::Any;
    loop {
        let Some(proxies) = proxies(&local, change.clone()).await else { return };
        let ended: Vec<_> = match change {
            ServiceChange::One(id) => {
                proxies.is_empty().then(|| sidecars.remove_entry(&id)).flatten().into_iter().collect()
            }
            ServiceChange::Any => sidecars.extract_if(.., |id, _| !proxies.contains_key(id)).collect(),
        };
        for (id, sidecar) in ended {
            log::info!(target: LOG, "stopped: proxy={id:?}");
            sidecar.task.abort();
        }
        while tasks.try_join_next().is_some() {}
        for (id, (registration, token)) in proxies {
            let sidecar = sidecars.entry(id).or_insert_with(|| {
                let (config, token) = (watch::Sender::new(None), watch::Sender::new(String::new()));
                let agent = OwnAgent { api: api.clone(), token: token.subscribe() };
                let task = tasks.spawn(super::run(Api(Arc::new(agent)), config.subscribe()));
                Sidecar { registration: NodeService::default(), config, token, task }
            });
            sidecar.token.send_if_modified(|before| std::mem::replace(before, token) != *before);
            if sidecar.registration != registration {
                let config = read(&registration).and_then(|config| config.bound_to(&[host.to_string()]));
                if let Err(why) = &config {
                    log::error!(target: LOG, "the registration {} cannot be used: {why}", registration.id);
                }
                // If the former settings went on, so would upstreams that have been removed, and no check would fail.
                sidecar.config.send_replace(config.ok());
                sidecar.registration = registration;
            }
        }
        change = match changes.recv().await {
            Ok(change) => change,
            Err(RecvError::Lagged(_)) => {
                changes = changes.resubscribe();
                ServiceChange::Any
            }
            Err(RecvError::Closed) => return,
        };
    }
}

/// `connect proxy -register` registers only where it listens. There is nothing to run for that, and its port is taken.
fn is_wanted(service: &NodeService) -> bool {
    let proxy = &service.proxy;
    let has_upstreams = proxy.upstreams.as_ref().is_some_and(|upstreams| !upstreams.is_empty());
    service.kind == "connect-proxy"
        && (proxy.local_service_port != 0 || has_upstreams || !proxy.destination_service_id.is_empty())
}

fn read(registration: &NodeService) -> Result<Config, String> {
    Config::of(&serde_json::to_value(registration).map_err(|error| error.to_string())?)
}

/// Returns the proxies among the changed services by their IDs, each with its token. That is empty if the service has
/// none. `None`: the agent stops.
async fn proxies(local: &Local, change: ServiceChange) -> Option<BTreeMap<String, (NodeService, String)>> {
    // A registration that is under way may still be taken back.
    let _unchanged = local.shared.persisted.lock().await;
    let found = local.handle.with(move |agent, _| {
        let changed: Vec<_> = match &change {
            ServiceChange::One(id) => agent.local().service(id).into_iter().collect(),
            ServiceChange::Any => agent.local().services().collect(),
        };
        let changed = changed.iter().map(|it| (core_types::service(it), it.token().to_owned()));
        changed.filter(|(service, _)| is_wanted(service)).map(|proxy| (proxy.0.id.clone(), proxy)).collect()
    });
    found.await.ok()
}

/// This agent, with the token of one registration. If that is empty, the default token counts.
struct OwnAgent {
    api: http::Api,
    token: watch::Receiver<String>,
}

impl Agent for OwnAgent {
    /// `Cache-Control` is not needed: this agent runs a cached query again when its answer is five seconds old.
    fn ask<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Response<Bytes>, String>> {
        Box::pin(async move {
            let mut tokens = self.token.clone();
            let token = tokens.borrow_and_update().clone();
            let asked = self.api.ask_own(request.method.clone(), &request.target, &token, request.body.clone());
            let answer = tokio::select! {
                answer = asked => answer,
                // The read begins again with the new token, for which the agent has other answers and indexes.
                Ok(()) = tokens.changed(), if request.blocks => return Err("its token has changed".to_owned()),
            };
            let head = Response::builder().status(answer.status);
            let head = if answer.index > 0 { head.header("x-consul-index", answer.index) } else { head };
            head.body(answer.body).map_err(|error| error.to_string())
        })
    }
}
