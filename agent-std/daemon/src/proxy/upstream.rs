//! Connections from the proxy's own service to another one.
//!
//! Each call looks its instances up in the agent's cache, which keeps its last answer while the servers are away.

use std::{sync::Arc, time::Duration};

use agent_base::{
    logging::Seldom,
    url::{escape_path, escape_query},
};
use agent_rpc::tls::mesh::{OutgoingTls, Peer};
use rand::seq::SliceRandom as _;
use serde::Deserialize;
use tokio::{
    net::TcpStream,
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    Address, Destination, Proxy,
    api::{ApiError, Request},
    relay::relay,
    retry::Retry,
    socket::{self, Socket},
};

/// Maximum number of look-ups of one upstream at a time. An agent allows 200 connections from one address by default.
const MAX_LOOK_UPS: usize = 8;
/// How often an upstream is looked up without a call. An agent forgets unused answers, and all when it restarts.
const CACHING_INTERVAL: Duration = Duration::from_secs(60);
/// Nothing keeps the cached answer of a prepared query up to date, so a call asks for one of the last second.
const FRESH: &str = "max-age=1";
/// How long a call waits for that before it takes an older answer.
const FRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The remaining time of a call is shared among up to this many instances, so that a silent one cannot take it all.
const SHARES: usize = 3;

/// The side of an upstream's listener.
pub(super) struct Upstream {
    proxy: Arc<Proxy>,
    destination: Destination,
    look_up: Request,
    look_ups: Semaphore,
    /// Held while the agent runs a prepared query again.
    refresh: Arc<Mutex<()>>,
    failures: Seldom,
}

/// The parts of an answer of `/v1/query/ID/execute` that are needed here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct QueryAnswer {
    service: String,
    datacenter: String,
    nodes: Option<Vec<Instance>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Node {
    address: String,
    datacenter: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    address: String,
    /// The catalog accepts any number.
    port: i64,
}

impl Upstream {
    pub fn new(proxy: Arc<Proxy>, destination: Destination) -> Self {
        let name = escape_path(&destination.name);
        let mut target = match destination.is_query {
            true => format!("/v1/query/{name}/execute?connect=true&stale&cached"),
            false => format!("/v1/health/connect/{name}?passing=1&stale&cached"),
        };
        if !destination.datacenter.is_empty() {
            target += &format!("&dc={}", escape_query(&destination.datacenter));
        }
        let (look_up, look_ups) = (Request::get(target), Semaphore::new(MAX_LOOK_UPS));
        Upstream { proxy, destination, look_up, look_ups, refresh: Arc::default(), failures: Seldom::new() }
    }

    /// Keeps the instances in the agent's cache, so that even the first call needs no server. Never returns.
    pub async fn keep_cached(self: Arc<Self>) {
        let mut retry = Retry::new(format!("{}: {} cannot be looked up", self.proxy.service, self.destination));
        let request = Request { cache_control: self.destination.is_query.then_some(FRESH), ..self.look_up.clone() };
        loop {
            match self.proxy.api.ask(&request).await {
                Ok(_) => {
                    retry.succeeded();
                    sleep(CACHING_INTERVAL).await;
                }
                Err(error) => retry.failed(error.into()).await,
            }
        }
    }

    /// Serves a connection until it ends.
    pub async fn serve(self: Arc<Self>, mut local: TcpStream, limit: Duration) {
        socket::prepare(&local);
        socket::reset_on_close(&local);
        let Proxy { identity, service, .. } = &*self.proxy;
        // An open connection does not keep the memory that these steps need.
        let (mut instance, peer) = match Box::pin(self.open(Instant::now() + limit)).await {
            Ok(opened) => opened,
            Err(why) => {
                let text = format!("{} cannot be called: error={why:?}", self.destination);
                return super::warn(&self.failures, service, &text);
            }
        };
        socket::reset_on_close(instance.get_ref().0.stream());
        let end = tokio::select! {
            biased;
            () = identity.distrusted(service, &peer) => return,
            end = relay(&mut local, &mut *instance) => end,
        };
        socket::finish([&local, instance.get_ref().0.stream()], end).await;
    }

    /// Tries the instances in random order.
    async fn open(&self, deadline: Instant) -> Result<(Box<OutgoingTls<Socket>>, Peer), String> {
        let late = |what: &str| format!("no {what} within connect_timeout_ms");
        let Proxy { identity, api, service, .. } = &*self.proxy;
        let tls = timeout_at(deadline, identity.current(api, service)).await.map_err(|_| late("own certificate"))??;
        let found = timeout_at(deadline, self.find()).await.map_err(|_| late("answer of the agent"))??;
        let mut instances = found.nodes.unwrap_or_default();
        instances.shuffle(&mut rand::rng());
        let mut why = "it has no healthy instance in the mesh whose sidecar and node the token may read".to_owned();
        while let Some(Instance { node, service }) = instances.pop() {
            let host = if service.address.is_empty() { &node.address } else { &service.address };
            let address = Address::new(host, service.port.try_into().unwrap_or_default());
            let datacenter = [&found.datacenter, &node.datacenter].into_iter().find(|name| !name.is_empty());
            let datacenter = datacenter.unwrap_or(&tls.leaf.id.datacenter);
            let share = deadline.saturating_duration_since(Instant::now()) / SHARES.min(instances.len() + 1) as u32;
            let until = Instant::now() + share;
            let attempt = async {
                let stream = socket::connect(&address, until, "connect_timeout_ms").await?;
                tls.connect(Socket::new(stream), datacenter, &found.service).await
            };
            match timeout_at(until, attempt).await.unwrap_or_else(|_| Err(late("answer"))) {
                Ok((stream, peer)) => return Ok((Box::new(stream), peer)),
                Err(cause) => why = format!("{address}: {cause}"),
            }
        }
        Err(why)
    }

    /// Returns the healthy instances, and the service that they must prove to be.
    async fn find(&self) -> Result<QueryAnswer, ApiError> {
        let api = &self.proxy.api;
        if self.destination.is_query
            && let Ok(refresh) = self.refresh.clone().try_lock_owned()
        {
            let (api, request) = (api.clone(), Request { cache_control: Some(FRESH), ..self.look_up.clone() });
            // A slow answer still reaches the cache, for later calls. Meanwhile, these do not wait.
            let asked = tokio::spawn(async move { (api.json(&request).await, refresh).0 });
            if let Ok(Ok(answer @ (Ok(_) | Err(ApiError::Status(403 | 404, _))))) = timeout(FRESH_TIMEOUT, asked).await
            {
                return answer;
            }
        }
        let _turn = self.look_ups.acquire().await;
        let Destination { name, is_query, datacenter } = &self.destination;
        if *is_query {
            return api.json(&self.look_up).await;
        }
        Ok(QueryAnswer { service: name.clone(), datacenter: datacenter.clone(), nodes: api.json(&self.look_up).await? })
    }
}
