//! Once `lictor.ui_url` is set, requests from other machines need a token of their own. So do all at `lictor.lan_ui_port`.
//!
//! Programs on this machine may have none, and get the agent's `default` token. A reverse proxy is such a program, so without
//! this rule it would hand that token to everybody who reaches it.

use std::net::IpAddr;

use agent_base::error_kind::ErrorKind;
use hyper::http::request::Parts;

use super::{Audience, Options, cross_site::host_of};

/// Headers with which a reverse proxy names its client.
const FORWARDED: [&str; 3] = ["x-forwarded-for", "forwarded", "x-real-ip"];
/// The secret of the anonymous token.
const ANONYMOUS: &str = "anonymous";

impl Options {
    /// Whether a request needs a token of its own. `from` is `None` for a Unix socket.
    pub(super) fn is_visitor(&self, parts: &Parts, from: Option<IpAddr>) -> bool {
        if self.audience == Audience::Lan {
            return true;
        }
        let settings = self.current();
        let Some(url) = settings.web.ui.url.as_ref().filter(|_| self.has_acls()) else { return false };
        let is_local = |address: IpAddr| address.to_canonical().is_loopback();
        // Such an address is that of a tunnel, and this machine's programs use it too.
        let is_shared = url.host == "localhost" || url.host.trim_matches(['[', ']']).parse().is_ok_and(is_local);
        // A program on this machine that names another address than loopback also connects from there.
        let is_outer_address = |host: &str| {
            host.trim_matches(['[', ']'])
                .parse()
                .is_ok_and(|address: IpAddr| !is_local(address) && !address.is_unspecified())
        };
        from.is_some_and(|from| !is_local(from))
            || host_of(parts).is_some_and(|host| is_outer_address(&host))
            || FORWARDED.iter().any(|name| parts.headers.contains_key(*name))
            || !is_shared && host_of(parts).is_some_and(|host| host == url.host)
    }

    /// Returns why a visitor with this token is refused. Some endpoints never look at the token, so it is looked up here.
    pub(super) async fn refuses_visitor(&self, token: &str) -> Option<String> {
        if token.is_empty() || token.eq_ignore_ascii_case(ANONYMOUS) {
            let cause = if self.audience == Audience::Lan { "" } else { ", because lictor.ui_url is set" };
            return Some(format!("Permission denied: requests from other machines need a token{cause}"));
        }
        match self.resolve(token).await {
            // Boards are in that network too, and only their channel limits what their tokens can do.
            Ok(rights) if self.audience == Audience::Lan && rights.is_of_board() => {
                Some("Permission denied: this port does not accept the token of a board".into())
            }
            Ok(_) => None,
            Err(error) if error.kind() == ErrorKind::UnknownToken => Some(agent_rpc::acl::NOT_FOUND.to_owned()),
            Err(error) => Some(format!("Permission denied: the token cannot be looked up: {error}")),
        }
    }
}
