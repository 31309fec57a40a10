//! Stores user events, which the API shows.

use std::sync::Arc;

use agent_api::http::local::UserEvent;
use agent_base::{long_work, model::ByteString, msgpack, sync::lock};
use agent_config::Settings;
use agent_core::agent::Agent;
use tokio::sync::broadcast::error::RecvError;

use super::{filter_regex, local::Shared};
use crate::driver::{AgentKind, Handle, Notice};

/// Number of events that `/v1/event/list` returns at most, as in Consul.
const EVENTS: usize = 256;
/// Prefix of the names of serf events that `event fire` sends.
const EVENT_PREFIX: &str = "consul:event:";

/// The payload of a serf event that came through `event fire` (rpc.md §6, Internal.EventFire).
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub(super) struct EventMessage {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "n")]
    pub name: String,
    #[serde(rename = "p", skip_serializing_if = "Option::is_none")]
    pub payload: Option<ByteString>,
    #[serde(rename = "nf", skip_serializing_if = "String::is_empty")]
    pub node_filter: String,
    #[serde(rename = "sf", skip_serializing_if = "String::is_empty")]
    pub service_filter: String,
    #[serde(rename = "tf", skip_serializing_if = "String::is_empty")]
    pub tag_filter: String,
    #[serde(rename = "v")]
    pub version: u8,
}

impl EventMessage {
    /// Converts an event of a plain Serf pool. Such an event has no ID, but lists and their index need one, so we
    /// derive it from the Lamport time.
    fn plain(ltime: u64, name: String, payload: Vec<u8>) -> Self {
        log::info!("serf: EventUser: {name}");
        EventMessage {
            id: format!("00000000-0000-0000-{:04x}-{:012x}", ltime >> 48, ltime & 0xffff_ffff_ffff),
            name,
            payload: (!payload.is_empty()).then_some(ByteString(payload)),
            version: 1,
            ..EventMessage::default()
        }
    }
}

/// Stores the latest events. Wakes the requests that wait for a change.
pub(super) async fn listen(handle: Handle<AgentKind>, shared: Arc<Shared>, config: Arc<Settings>) {
    let mut notices = handle.subscribe();
    loop {
        match notices.recv().await {
            Ok(Notice::User { ltime, name, payload }) => {
                agent_base::metrics::Count::SerfEvents.one();
                let message = if config.lictor.serf_only {
                    EventMessage::plain(ltime, name, payload)
                } else {
                    let Some(name) = name.strip_prefix(EVENT_PREFIX) else { continue };
                    let Ok(message) = msgpack::from_slice::<EventMessage>(&payload) else {
                        log::warn!("event {name}: its payload is not one of Consul's; it is not shown");
                        continue;
                    };
                    message
                };
                if !concerns(&message, &config.node_name, &handle).await {
                    continue;
                }
                let mut events = lock(&shared.events);
                if events.len() == EVENTS {
                    events.pop_front();
                }
                events.push_back(UserEvent {
                    id: message.id,
                    name: message.name,
                    payload: message.payload,
                    node_filter: message.node_filter,
                    service_filter: message.service_filter,
                    tag_filter: message.tag_filter,
                    version: message.version,
                    ltime,
                });
            }
            Ok(Notice::Local | Notice::Lagged) | Err(RecvError::Lagged(_)) => {}
            Ok(Notice::Keys | Notice::Trouble { .. } | Notice::Member(..)) => continue,
            Err(RecvError::Closed) => return,
        }
        shared.changes.send_modify(|change| *change += 1);
    }
}

/// Whether the event's filters select this agent. They are regular expressions for the node's name, for the ID of a
/// service, and for a tag of the same service.
async fn concerns(event: &EventMessage, node: &str, handle: &Handle<AgentKind>) -> bool {
    if event.node_filter.is_empty() && event.service_filter.is_empty() && event.tag_filter.is_empty() {
        return true;
    }
    long_work::apart(async {
        // A missing filter matches everything, and so does an empty expression.
        let filters =
            [&event.node_filter, &event.service_filter, &event.tag_filter].map(|filter| filter_regex::compile(filter));
        let [Some(node_filter), Some(service_filter), Some(tag_filter)] = filters else { return false };
        if !node_filter.is_match(node.as_bytes()) {
            return false;
        }
        let offers = |(id, tags): &(String, Vec<String>)| {
            service_filter.is_match(id.as_bytes())
                && (event.tag_filter.is_empty() || tags.iter().any(|tag| tag_filter.is_match(tag.as_bytes())))
        };
        event.service_filter.is_empty() || services(handle).await.iter().any(offers)
    })
    .await
}

/// Copies the ID and the tags of each service, so that gossip does not wait while they are searched.
async fn services(handle: &Handle<AgentKind>) -> Vec<(String, Vec<String>)> {
    let copy = |agent: &mut Agent<'_>, _| {
        let services = agent.local().services();
        services.map(|service| (service.id().to_owned(), service.tags().map(str::to_owned).collect())).collect()
    };
    handle.with(copy).await.unwrap_or_default()
}
