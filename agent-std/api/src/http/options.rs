//! What a reload may change of the API, and what only some agents have.

use std::{fmt, net::IpAddr, ops::Deref, sync::Arc, time::Duration};

use agent_base::{error_kind::ErrorKind, logging::Audit, metrics::Time, url};
use agent_config::{AclDefault, Settings, secret::Secret};
use agent_rpc::{
    RpcError,
    authorizer::{AllowAll, Authorizer, Resolver},
};
use hyper::Method;
use tokio::sync::watch;

use super::{
    Api,
    reply::HttpError,
    server::ApiRequest,
    ui::Pages,
    v1::NodeListCache,
    would_refuse::{self, Noting},
};

/// More information about the agent that the API needs.
#[derive(Clone, Debug)]
pub struct Options {
    /// The agent's settings.
    settings: watch::Receiver<Arc<Settings>>,
    acls: Option<Acls>,
    audit: Option<Arc<Audit>>,
    pub(super) audience: Audience,
    /// Data that several users of the web UI share.
    pub(super) recent: NodeListCache,
    /// Requests that another default policy would refuse.
    pub(super) found: Arc<would_refuse::Found>,
}

/// For whom a port is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The ports of `addresses` and `ports`, which are mostly for programs.
    Programs,
    /// `lictor.lan_ui_port`, which every host in the network reaches. It needs no client certificate, but always a token.
    Lan,
}

/// Looks up what tokens may do with this agent.
#[derive(Clone)]
struct Acls(Arc<dyn Resolver>);

impl fmt::Debug for Acls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Acls")
    }
}

impl Options {
    /// Creates options from the agent's configuration, which a reload may change.
    pub fn new(settings: watch::Receiver<Arc<Settings>>) -> Self {
        Options {
            settings,
            acls: None,
            audit: None,
            audience: Audience::Programs,
            recent: <_>::default(),
            found: <_>::default(),
        }
    }

    /// Turns ACLs on. `resolver` looks up what tokens may do with this agent. For requests to the cluster, the servers
    /// check the rights.
    #[must_use]
    pub fn with_acls(self, resolver: Arc<dyn Resolver>) -> Self {
        Options { acls: Some(Acls(resolver)), ..self }
    }

    /// Writes refused and privileged requests to `audit`.
    #[must_use]
    pub fn with_audit(self, audit: Arc<Audit>) -> Self {
        Options { audit: Some(audit), ..self }
    }

    /// Says for whom the port is.
    #[must_use]
    pub fn for_audience(self, audience: Audience) -> Self {
        Options { audience, ..self }
    }

    /// Whether ACLs are on.
    pub(super) fn has_acls(&self) -> bool {
        self.acls.is_some()
    }

    /// Whether ACLs are on, and allow what no rule is about.
    pub(super) fn allows_by_default(&self) -> bool {
        self.has_acls() && self.current().acl.default_policy == AclDefault::Allow
    }

    /// Returns what the token with this secret may do with this agent, if ACLs are on.
    pub(super) async fn resolve(&self, secret: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        match &self.acls {
            Some(Acls(resolver)) => resolver.resolve(secret).await,
            None => Ok(Arc::new(AllowAll)),
        }
    }

    /// The audit log, if there is one.
    pub(super) fn audit(&self) -> Option<&Arc<Audit>> {
        self.audit.as_ref()
    }

    /// The agent's current settings.
    pub(super) fn current(&self) -> impl Deref<Target = Arc<Settings>> {
        self.settings.borrow()
    }
}

/// What the settings say about requests.
impl Options {
    /// Whether `http_config.block_endpoints` blocks the endpoint of this path. `raw` is the path as it was received.
    pub(super) fn blocks(&self, raw: &str) -> bool {
        let settings = self.current();
        let config = &settings.http_config;
        !config.block_endpoints.is_empty() && url::unescape(raw, false).is_ok_and(|path| config.blocks(&path))
    }

    /// Whether `http_config.allow_write_http_from` lets this client use this method. A client on a Unix socket has no
    /// address, so it is in none of the networks.
    pub(super) fn allows(&self, method: &Method, from: Option<IpAddr>) -> bool {
        if matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) {
            return true;
        }
        let settings = self.current();
        let networks = &settings.web.allow_write_from;
        let is_within = |ip: IpAddr| networks.iter().any(|network| network.contains(&ip.to_canonical()));
        networks.is_empty() || from.is_some_and(is_within)
    }

    /// The web UI, if it is on.
    pub(super) fn pages(&self) -> Option<Pages> {
        let settings = self.current();
        let ui = &settings.web.ui;
        ui.enabled.then(|| Pages::new(&ui.path, ui.folder.clone()))
    }

    /// Whether the web UI is read-only for this client: because the settings say so, or because the client may not
    /// write.
    pub(super) fn read_only(&self, from: Option<IpAddr>) -> bool {
        let says = self.current().lictor.ui_read_only;
        says || !self.allows(&Method::PUT, from)
    }

    /// `discovery_max_stale`: the maximum age of an answer about services if the request does not set one. `None` if
    /// the answer must be as new as possible.
    pub(super) fn discovery_max_stale(&self) -> Option<Duration> {
        Some(self.current().discovery_max_stale).filter(|stale| !stale.is_zero())
    }
}

impl Api {
    /// Returns what the sender of a request may do with this agent.
    pub async fn authorizer(&self, ask: &ApiRequest) -> Result<Arc<dyn Authorizer>, HttpError> {
        Ok(match &self.options.acls {
            Some(Acls(resolver)) => {
                let may = {
                    let _measured = Time::AclResolve.start();
                    resolver.resolve(&ask.token).await?
                };
                match self.options.allows_by_default() {
                    true => Arc::new(Noting::new(self, &ask.program, &ask.token, may)),
                    false => may,
                }
            }
            None => Arc::new(AllowAll),
        })
    }

    /// Gives a registration without a token the token of its request, so that the servers check the rights of its
    /// sender. If the request used the agent's default token, the registration stays without one. Then it always uses
    /// the current default token.
    pub fn lend_token(&self, ask: &ApiRequest, own: &mut Secret) {
        let default = self.local.tokens().map(|own| own.default()).unwrap_or_default();
        if own.is_empty() && ask.token != default {
            *own = Secret::new(ask.token.as_str());
        }
    }

    /// Returns the accessor id of the sender's token, which identifies the token without revealing it. It is empty if
    /// the request has no token. If the token is unknown, or if no server says which one it is, the text says so.
    pub async fn accessor(&self, ask: &ApiRequest) -> String {
        let Some(Acls(resolver)) = self.options.acls.as_ref().filter(|_| !ask.token.is_empty()) else {
            return String::new();
        };
        if let Some(accessor) = resolver.accessor(&ask.token).await {
            return accessor;
        }
        match resolver.resolve(&ask.token).await {
            Err(error) if error.kind() == ErrorKind::UnknownToken => "unknown token".to_owned(),
            _ => "unidentified token".to_owned(),
        }
    }
}
