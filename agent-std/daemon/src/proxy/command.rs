//! A proxy in a process of its own: `connect proxy`.

use std::{net::IpAddr, sync::Arc, time::Duration};

use agent_base::{
    os::{command_signals::Signals, raise_descriptor_limit},
    url::{escape_path, escape_query},
};
use hyper::Method;
use serde_json::{Map, Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Address, LOG, RemoteAgent, Route,
    api::{Api, ApiError, Request, WAIT, decode},
    callers::is_lictor,
    config::{Config, LOOPBACK},
    retry::Retry,
};

/// Maximum number of threads. Each can encrypt more than a gigabit per second.
const MAX_THREADS: usize = 4;
/// The TTL of the check of a proxy that registers itself, as in Consul.
const TTL: &str = "30s";
/// It reports three times within that.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two reads of a registration that has not changed, for agents that do not block.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Where the settings of a proxy come from.
#[derive(Debug, PartialEq, Eq)]
pub enum Source {
    /// The registration with this ID.
    ProxyId(String),
    /// The registration of the only proxy for the service with this ID.
    SidecarFor(String),
    /// The command line.
    Flags {
        /// The name of the service for which the proxy speaks.
        service: String,
        /// A public listener with an empty host listens on the agent's address.
        listeners: Vec<(Address, Route)>,
        /// The ID under which the proxy registers its public listener for as long as it runs.
        register: Option<String>,
    },
}

/// Runs a proxy until SIGINT or SIGTERM.
///
/// # Errors
/// Why it cannot start, or cannot remove its registration. All other failures are logged and tried again.
pub fn run(agent: RemoteAgent, source: Source) -> Result<(), String> {
    if let Err(error) = raise_descriptor_limit(crate::DESCRIPTORS) {
        log::debug!(target: LOG, "the limit of open files could not be raised: {error}");
    }
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(MAX_THREADS));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
    let api = Api(Arc::new(agent));
    let result = runtime.block_on(async {
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        let (config, configs) = watch::channel(None);
        tokio::select! {
            () = signals.stop() => {}
            () = super::run(api.clone(), configs) => {}
            result = configure(&api, &source, &config) => result?,
        }
        log::info!(target: LOG, "stopped");
        let Source::Flags { register: Some(id), .. } = &source else { return Ok(()) };
        let target = format!("/v1/agent/service/deregister/{}", escape_path(id));
        let request = Request { method: Method::PUT, ..Request::get(target) };
        tokio::select! {
            answer = api.ask(&request) => answer.map(drop).map_err(|why| format!("{id} is not deregistered: {why}")),
            () = signals.ctrl_c() => Err(format!("{id} may still be registered")),
        }
    });
    // Look-ups of host names cannot be cancelled.
    runtime.shutdown_background();
    result
}

/// Keeps `config` up to date. Returns only with an error.
async fn configure(api: &Api, source: &Source, config: &watch::Sender<Option<Config>>) -> Result<(), String> {
    match source {
        Source::ProxyId(id) => follow_registration(api, id, config).await,
        Source::SidecarFor(service) => follow_registration(api, &sidecar_of(api, service).await?, config).await,
        Source::Flags { service, listeners, register } => {
            let mut given = Config::new(service, listeners.clone())?;
            if given.needs_host() {
                let host = agent_host(api).await.map_err(|why| format!("-listen needs an address, because {why}"))?;
                given = given.bound_to(&[host])?;
            }
            config.send_replace(Some(given));
            let public = listeners.iter().find(|(_, route)| matches!(route, Route::Public { .. }));
            match register.as_ref().zip(public) {
                Some((id, (address, _))) => stay_registered(api, id, service, address).await,
                None => std::future::pending().await,
            }
        }
    }
    Ok(())
}

/// Returns the ID of the only proxy for the instance `service`. The errors are Consul's.
async fn sidecar_of(api: &Api, service: &str) -> Result<String, String> {
    let all: Map<String, Value> = api
        .json(&Request::get("/v1/agent/services"))
        .await
        .map_err(|why| format!("Failed looking up sidecar proxy info for {service}: {why}"))?;
    let is_wanted = |proxy: &Value| {
        let destination = proxy["Proxy"]["DestinationServiceID"].as_str().unwrap_or_default();
        proxy["Kind"] == "connect-proxy" && destination.to_lowercase() == service.to_lowercase()
    };
    let ids: Vec<String> = all.into_iter().filter(|(_, proxy)| is_wanted(proxy)).map(|(id, _)| id).collect();
    match &ids[..] {
        [] => Err(format!(
            "No sidecar proxy registered for {service}\n    Give the ID of the service, and a token that may read its \
             sidecar."
        )),
        [id] => Ok(id.clone()),
        _ => Err(format!(
            "More than one sidecar proxy registered for {service}.\n    Start proxy with -proxy-id and one of the \
             following IDs: {}",
            ids.join(", ")
        )),
    }
}

/// Never returns. While the agent is away, the proxy stays as it is. While it is not registered, or its
/// registration cannot be used, it is closed.
async fn follow_registration(api: &Api, id: &str, config: &watch::Sender<Option<Config>>) {
    let path = format!("/v1/agent/service/{}", escape_path(id));
    let mut retry = Retry::new(format!("the registration {id} cannot be used"));
    let (mut hash, mut hosts) = (String::new(), Vec::new());
    loop {
        let (before, began) = (std::mem::take(&mut hash), Instant::now());
        let request = match before.as_str() {
            "" => Request::get(&path),
            hash => Request { blocks: true, ..Request::get(format!("{path}?hash={}&{WAIT}", escape_query(hash))) },
        };
        let read = async {
            let registration: Value = api.json(&request).await.inspect_err(|error| {
                if matches!(error, ApiError::Status(404, _)) {
                    config.send_replace(None);
                }
            })?;
            let close = |_: &String| drop(config.send_replace(None));
            let given = Config::of(&registration).inspect_err(close)?;
            if given.needs_host() && hosts.is_empty() {
                hosts = default_hosts(api, id, &given.service).await?;
            }
            config.send_replace(Some(given.bound_to(&hosts).inspect_err(close)?));
            Ok(registration["ContentHash"].as_str().unwrap_or_default().to_owned())
        };
        match read.await {
            Ok(new) => {
                retry.succeeded();
                hash = new;
                if hash == before {
                    sleep_until(began + IDLE_INTERVAL).await;
                }
            }
            Err(why) => retry.failed(why).await,
        }
    }
}

/// Returns where a sidecar without an address listens. Consul's agents check such a sidecar at 127.0.0.1, so it would
/// never be healthy on the agent's address alone.
async fn default_hosts(api: &Api, id: &str, service: &str) -> Result<Vec<String>, String> {
    let host = match agent_host(api).await {
        Ok(host) => host,
        Err(why) => node_address(api, id).await.ok_or_else(|| format!("it needs an address, because {why}"))?,
    };
    let needs_loopback = host != LOOPBACK && !is_lictor(api, service).await;
    Ok([host].into_iter().chain(needs_loopback.then(|| LOOPBACK.to_owned())).collect())
}

/// Returns the agent's `bind_addr`, or its advertised address if that stands for all. The token needs `agent:read`.
async fn agent_host(api: &Api) -> Result<String, String> {
    let itself = api.json::<Value>(&Request::get("/v1/agent/self")).await;
    let itself = itself.map_err(|why| format!("that of the agent cannot be read: {why}"))?;
    let found = [&itself["DebugConfig"]["BindAddr"], &itself["Member"]["Addr"]].into_iter().find_map(|address| {
        address.as_str()?.trim_matches(['[', ']']).parse::<IpAddr>().ok().filter(|address| !address.is_unspecified())
    });
    found.map(|address| address.to_string()).ok_or_else(|| "the agent does not show its own".to_owned())
}

/// Returns the agent's advertised address with the rights that a sidecar's token has anyway. The checks of the sidecar
/// `id` name its node.
async fn node_address(api: &Api, id: &str) -> Option<String> {
    let checks: Map<String, Value> = api.json(&Request::get("/v1/agent/checks")).await.ok()?;
    let node = checks.values().find(|check| check["ServiceID"] == id)?["Node"].as_str()?;
    let answer = api.ask(&Request::get(format!("/v1/catalog/node/{}?stale", escape_path(node)))).await.ok()?;
    let address: IpAddr = decode::<Value>(&answer).ok()?["Node"]["Address"].as_str()?.parse().ok()?;
    (!address.is_unspecified()).then(|| address.to_string())
}

/// Registers the proxy with Consul's names, and again whenever the agent has forgotten it. Never returns.
async fn stay_registered(api: &Api, id: &str, service: &str, address: &Address) {
    let check = format!("{id}-ttl");
    // Nobody can call "all addresses". Without one, the node's address counts.
    let is_all = address.host.parse::<IpAddr>().is_ok_and(|host| host.is_unspecified());
    let registration = json!({
        "Kind": "connect-proxy", "ID": id, "Name": format!("{service}-proxy"),
        "Address": if is_all { "" } else { &address.host }, "Port": address.port,
        "Proxy": {"DestinationServiceName": service},
        "Check": {"CheckID": check, "Name": "proxy heartbeat", "TTL": TTL, "Status": "passing"},
    });
    let register = Request::with_body(Method::PUT, "/v1/agent/service/register", &registration);
    let pass = Request { method: Method::PUT, ..Request::get(format!("/v1/agent/check/pass/{}", escape_path(&check))) };
    let mut retry = Retry::new(format!("{id} cannot be registered"));
    loop {
        if let Err(why) = api.ask(&register).await {
            retry.failed(why.into()).await;
            continue;
        }
        retry.succeeded();
        log::info!(target: LOG, "registered: service={id}");
        sleep(HEARTBEAT_INTERVAL).await;
        while api.ask(&pass).await.is_ok() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }
}
