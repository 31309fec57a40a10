//! `/v1/internal/ui/list/alerts`: where alerts go, whether the servers deliver them, and the open ones.

use std::cmp::Reverse;

use agent_core::pool::MemberStatus;
use agent_health::{Announced, Delivery, DeliveryError};
use agent_rpc::authorizer::Resource;
use serde::Serialize;

use super::{Api, ApiRequest, HttpError, Reply, Result};
use crate::http::local::{Member, OpenAlert};

/// Maximum number of open alerts in an answer.
const MOST: usize = 500;

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    /// The settings of this agent. `None` on a client, or if the token may not read all nodes and services.
    own: Option<Own>,
    is_server: bool,
    servers: Vec<Server>,
    /// The worst and latest first. `None` if they are not known.
    open: Option<Vec<OpenAlert>>,
    open_count: usize,
    /// Whether ACLs may have hidden something.
    hidden: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Own {
    receiver: Option<String>,
    format: &'static str,
    after_millis: u64,
    heartbeat: Option<String>,
    /// The start page to which alerts link.
    link: Option<String>,
}

/// What a server says in gossip.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    name: String,
    alive: bool,
    has_receiver: bool,
    /// Why its alerts do not arrive.
    failure: Option<String>,
    /// Why its heartbeats do not arrive.
    heartbeat_failure: Option<String>,
}

pub(super) async fn page(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    if datacenter != api.settings.datacenter {
        return Err(HttpError::bad(format!("Only the servers of {datacenter} know its alerts: ask one of them")));
    }
    let may = api.authorizer(ask).await?;
    // Only the members include the servers that have failed.
    let mut servers = api.local.members(false).await;
    servers.retain(Member::is_server);
    servers.retain(|server| server.status != MemberStatus::Left as u8 && may.reads(Resource::Node(&server.name)));
    servers.sort_by(|a, b| a.name.cmp(&b.name));
    let mut page =
        Page { servers: servers.iter().map(server).collect(), hidden: !may.reads_catalog(), ..<_>::default() };
    let Some(mut alerts) = api.local.alerts() else { return Ok(Reply::json(&page)) };
    page.is_server = true;
    if let Some(open) = &mut alerts.open {
        // An alert without a node may stand for problems of any.
        let sees_node =
            |node: &str| if node.is_empty() { may.reads_catalog() } else { may.reads(Resource::Node(node)) };
        open.retain(|it| sees_node(&it.node) && (it.service.is_empty() || may.reads(Resource::Service(&it.service))));
        open.sort_by_key(|alert| Reverse((alert.status, alert.since)));
        page.open_count = open.len();
        open.truncate(MOST);
    }
    page.open = alerts.open;
    page.own = may.reads_catalog().then(|| Own {
        receiver: alerts.receiver,
        format: alerts.format,
        after_millis: alerts.after_millis,
        heartbeat: alerts.heartbeat,
        link: api.options.current().web.ui.url.as_ref().map(|url| url.start.clone()),
    });
    Ok(Reply::json(&page))
}

fn server(member: &Member) -> Server {
    let why = |cause: DeliveryError| Some(cause.text().unwrap_or_else(|| "the cause is unknown".to_owned()));
    let mut server =
        Server { name: member.name.clone(), alive: member.status == MemberStatus::Alive as u8, ..<_>::default() };
    for announced in Announced::parse(member.tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str()))) {
        server.has_receiver |= matches!(announced, Announced::Notify(_));
        match announced {
            Announced::Notify(Delivery::Failing(cause)) => server.failure = why(cause),
            Announced::NoHeartbeat(cause) => server.heartbeat_failure = why(cause),
            _ => {}
        }
    }
    server
}
