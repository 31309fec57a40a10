//! Refuses requests that a browser sends because another website told it to (cross-site request forgery).
//!
//! Any web page can make a browser send simple requests to an agent that the browser can reach. A website can also let
//! its own name resolve to 127.0.0.1 (DNS rebinding). Then the browser treats the agent as a part of that website.
//! Consul refuses neither.

use std::net::IpAddr;

use agent_config::{Listen, Settings};
use hyper::{
    Method,
    header::{self, HeaderMap},
    http::{request::Parts, uri::Authority},
};

use super::{Audience, Options};

impl Options {
    /// Refuses a request that another website may have caused. Returns the reason, or `None` if the request is
    /// accepted. `from` is `None` for a Unix socket, which no browser can reach.
    pub(super) fn refuses(&self, parts: &Parts, from: Option<IpAddr>) -> Option<String> {
        if parts.method == Method::POST && parts.headers.contains_key(header::ORIGIN) && !is_json(&parts.headers) {
            return Some("A POST from a web page needs the header Content-Type: application/json".to_owned());
        }
        let settings = self.current();
        // Another website gains nothing at a port that always needs a token.
        if from.is_none() || self.audience == Audience::Lan || !is_private(&settings) {
            return None;
        }
        let given = authority_of(parts)?;
        (!is_own(&host_of(parts)?, &settings)).then(|| {
            format!(
                "This agent does not know the name {given:?}, which may be that of another site. If it is yours, add it to the \
                 setting lictor {{ http_hosts = [\"NAME\"] }}, or use localhost or an address"
            )
        })
    }
}

/// Returns the host of a request, in lower case and without a final dot. It is empty if it is invalid.
pub(super) fn host_of(parts: &Parts) -> Option<String> {
    Some(authority_of(parts)?.parse::<Authority>().map(|authority| plain(authority.host())).unwrap_or_default())
}

/// Browsers always send the header `Host`, but other programs may leave it out.
fn authority_of(parts: &Parts) -> Option<&str> {
    match parts.uri.authority() {
        Some(authority) => Some(authority.as_str()),
        None => Some(parts.headers.get(header::HOST)?.to_str().unwrap_or_default()),
    }
}

fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether the body is declared as JSON. Browsers only send this for another website after the agent has permitted it.
/// The agent only does so if the operator has configured response headers for it.
fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"))
}

/// Whether a setting enables the web UI, and only this machine can reach the HTTP server. `-dev` alone also enables the
/// web UI, but then all names work.
fn is_private(settings: &Settings) -> bool {
    let is_inner = |listen: &Listen| match listen {
        Listen::Tcp(address) => address.ip().to_canonical().is_loopback(),
        Listen::Unix(_) => true,
    };
    settings.web.ui.is_set && settings.http.iter().chain(&settings.tls.listen).all(is_inner)
}

/// Whether this name cannot belong to another website.
fn is_own(name: &str, settings: &Settings) -> bool {
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_below = |domain: &str| {
        let domain = plain(domain);
        !domain.is_empty() && name.strip_suffix(&domain).is_some_and(|rest| rest.ends_with('.'))
    };
    is_address
        || name == "localhost"
        || name == plain(&settings.node_name)
        || [&settings.domain, &settings.alt_domain].into_iter().any(|domain| is_below(domain))
        || settings.web.ui.url.as_ref().is_some_and(|url| url.host == name)
        || settings.lictor.http_hosts.iter().any(|known| plain(known) == name)
}
