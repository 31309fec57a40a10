//! Takes the place of `server` in a program that is only a client.

use std::{collections::BTreeMap, sync::Arc};

use agent_config::{Settings, secret::Secret};
use agent_rpc::{Rpc, acl::own_tokens::OwnTokens, authorizer::Resolver};
use tokio::net::TcpListener;

use super::startup::ServerParts;

/// A running server. There is none.
pub enum Running {}

/// The reason why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// It was left out.
    #[error("server = true: this program is only a client, for small machines. Install the usual one for a server")]
    LeftOut,
}

/// Refuses to start a server.
///
/// # Errors
/// Always.
pub async fn start(_: ServerParts, _: &str, _: u64, _: TcpListener) -> Result<Running, ServerError> {
    Err(ServerError::LeftOut)
}

impl Running {
    pub fn rpc(&self) -> Rpc {
        match *self {}
    }

    pub fn connect_own_agent(&self, _: std::net::SocketAddr) -> Option<tokio::io::DuplexStream> {
        match *self {}
    }

    pub fn resolver(&self) -> Arc<dyn Resolver> {
        match *self {}
    }

    pub fn set_replication_token(&self, _: Secret) {
        match *self {}
    }

    pub fn use_token(&self, _: Secret) {
        match *self {}
    }

    pub fn alerts(&self, _: &Settings) -> agent_api::http::local::Alerts {
        match *self {}
    }

    pub async fn test_alerts(self: Arc<Self>) -> Result<Vec<String>, String> {
        match *self {}
    }

    pub fn has_watched_host(&self, _: &str) -> bool {
        match *self {}
    }

    pub async fn follow_blocked_endpoints(self: Arc<Self>, _: tokio::sync::watch::Receiver<Arc<Settings>>) {
        match *self {}
    }

    pub async fn send_alerts(self: Arc<Self>, _: tokio::sync::watch::Receiver<Arc<Settings>>) {
        match *self {}
    }

    pub async fn announce_boards(self: Arc<Self>, _: tokio::sync::watch::Receiver<Arc<Settings>>, _: Arc<OwnTokens>) {
        match *self {}
    }

    pub fn begin_leave(&self) {
        match *self {}
    }

    pub fn stats(&self, _: &Settings, _: &mut BTreeMap<String, BTreeMap<String, String>>) {
        match *self {}
    }

    pub async fn failed(&self) -> String {
        match *self {}
    }

    pub async fn hand_over(&self) {
        match *self {}
    }

    pub async fn removed(&self, _: tokio::time::Instant) {
        match *self {}
    }

    pub async fn stop(&self) {
        match *self {}
    }
}
