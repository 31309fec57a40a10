//! Writes the audit log. It contains refused requests and privileged ones, but no secrets: tokens appear as their
//! accessor ids, and paths without their query.

use std::net::IpAddr;

use bytes::Bytes;
use hyper::{Method, Response, StatusCode};

use super::{
    Api,
    options::Options,
    router::{Endpoint, Route, route},
    server::ApiRequest,
    v1,
};

/// Maximum length of a path, in bytes. Longer ones are cut.
const LONGEST: usize = 1024;

/// Writes a request to the audit log if it was refused or privileged.
pub(super) async fn record(api: &Api, endpoint: Endpoint, ask: &ApiRequest, response: &Response<Bytes>) {
    let is_refused = response.status() == StatusCode::FORBIDDEN;
    let Some(audit) = api.options.audit().filter(|_| is_refused || v1::is_privileged(endpoint, &ask.method)) else {
        return;
    };
    let what = if is_refused { "Request refused" } else { "Privileged request" };
    let accessor = api.accessor(ask).await;
    let from = shown_peer(api.peer);
    let path = shown_path(endpoint, &ask.rest);
    let mut entry = format!(
        "{what}: accessor={accessor:?} method={} path={path:?} from={from} status={}",
        ask.method,
        response.status().as_u16()
    );
    if is_refused {
        // If the answer itself says which right is missing, use its text.
        let said = std::str::from_utf8(response.body()).unwrap_or_default();
        let said = agent_base::error_kind::missing_right(said).map(str::to_owned);
        let missing = said.or_else(|| v1::missing(endpoint, ask, &api.settings.node_name)).unwrap_or_default();
        entry += &format!(" missing={missing:?}");
    }
    audit.write(entry);
}

/// Writes a request that the agent's settings refuse, whatever the rights of its token are. `raw` is its path as it was
/// received.
pub(super) fn record_blocked(options: &Options, peer: Option<IpAddr>, method: &Method, raw: &str, why: &str) {
    if let Some(audit) = options.audit() {
        let (path, from) = (shown_raw_path(raw), shown_peer(peer));
        audit.write(format!("Request refused: method={method} path={path:?} from={from} status=403 reason={why:?}"));
    }
}

pub(super) fn shown_peer(peer: Option<IpAddr>) -> String {
    peer.map_or("unix".to_owned(), |peer| peer.to_string())
}

/// Returns the path of a request without the IDs that are secrets of tokens.
pub(super) fn shown_path(endpoint: Endpoint, rest: &str) -> String {
    let is_secret = matches!(endpoint, Endpoint::AclClone | Endpoint::AclDestroy | Endpoint::AclInfo);
    let mut path = format!("{}{}", endpoint.path(), if is_secret { "" } else { rest });
    path.truncate(path.floor_char_boundary(LONGEST));
    path
}

/// Does the same for a path as it was received. If it has no endpoint, we do not know which of its parts are secrets.
/// Then only the first two are shown.
fn shown_raw_path(raw: &str) -> String {
    if let Route::Found { endpoint, rest, .. } = route(raw, true) {
        return shown_path(endpoint, &rest);
    }
    let mut path =
        raw.split('/').filter(|part| !part.is_empty()).take(2).fold(String::new(), |path, part| path + "/" + part);
    path.truncate(path.floor_char_boundary(LONGEST));
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_are_secrets_are_left_out() {
        for endpoint in [Endpoint::AclClone, Endpoint::AclDestroy, Endpoint::AclInfo] {
            assert!(!shown_path(endpoint, "SECRET").contains("SECRET"), "{}", endpoint.path());
        }
        assert!(shown_path(Endpoint::AclToken, "accessor").ends_with("accessor"));
        for raw in ["/v1/acl/info/SECRET", "/v1/acl//info/SECRET", "//v1/acl/%69nfo/SECRET", "/v1/acl/nothing/SECRET"] {
            assert!(!shown_raw_path(raw).contains("SECRET"), "{raw}");
        }
        assert_eq!(shown_raw_path("/v1/kv/a%20b"), "/v1/kv/a b");
    }
}
