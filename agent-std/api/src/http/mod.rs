//! The HTTP API, Consul's port 8500 (http.md).
//!
//! ```text
//! connection ──> server ──> router ──> v1/<family> ──┬─> Rpc         (catalog, health, kv, session, …)
//!                 limits     405, 301                └─> LocalAgent  (agent, events)
//! ```
//!
//! The router and the replies are our own implementation, because clients rely on Go's rules for paths, methods and
//! headers. Requests for missing features are refused with an error that names the feature.

pub mod local;

mod assets;
mod audit;
mod body;
mod body_limits;
mod cache;
mod compression;
mod connection;
mod cross_site;
mod fast_json;
mod leaves;
mod listener;
mod log_stream;
pub mod metrics;
mod options;
mod own_request;
mod params;
mod read;
mod reply;
mod router;
mod secure;
mod server;
mod ui;
mod unsupported_params;
mod v1;
mod visitors;
mod would_refuse;

#[cfg(test)]
mod tests;

use std::{net::IpAddr, sync::Arc};

use agent_config::Settings;
use agent_rpc::Rpc;

pub use cache::Cache;
pub use listener::{Listener, serve};
pub use options::{Audience, Options};
pub use own_request::OwnAnswer;
pub use secure::serve_secured;

/// The API: everything a handler may use. Cheap to clone.
#[derive(Clone)]
pub struct Api {
    /// The cluster.
    pub rpc: Rpc,
    /// This agent.
    pub local: Arc<dyn local::LocalAgent>,
    /// The settings of the agent's start.
    pub settings: Arc<Settings>,
    /// The UUID of the agent's node.
    pub node_id: Arc<str>,
    /// The cache for requests with `?cached`.
    pub cache: Cache,
    /// Address of the client. `None` for a Unix socket.
    pub peer: Option<IpAddr>,
    /// What a reload may change, and what only some agents have.
    pub options: Arc<Options>,
}
