//! The rights that the servers will check for a request.
//!
//! If a request names its object only by an ID, the agent does not know the object's name. Sessions are then taken for
//! those of this node, and other objects need the right for all names.

use agent_rpc::{
    acl::Question,
    authorizer::{
        Access::{Read, Write},
        Resource,
    },
};
use hyper::Method;
use serde_json::Value;

use crate::http::{body, router::Endpoint, server::ApiRequest, v1};

/// Returns the body of a request if it names objects, and otherwise null.
pub(super) fn body(endpoint: Endpoint, ask: &ApiRequest) -> Value {
    use Endpoint::*;
    match endpoint {
        CatalogDeregister | CatalogRegister | ConfigEntry | ConnectIntention | ConnectIntentions | CoordinateUpdate
        | Queries | Query | SessionCreate | Txn => body::first_value(&ask.body).unwrap_or_default(),
        _ => Value::Null,
    }
}

/// Returns what a request needs. `node` is the name of this agent.
pub(super) fn of<'a>(endpoint: Endpoint, ask: &'a ApiRequest, body: &'a Value, node: &'a str) -> Vec<Question<'a>> {
    use Endpoint::*;
    let access = if ask.method == Method::GET { Read } else { Write };
    let one = |resource| vec![Question::Touch(access, resource)];
    let or = |name: &'a str, otherwise| if name.is_empty() { otherwise } else { name };
    match endpoint {
        Txn => body.as_array().into_iter().flatten().filter_map(operation).collect(),
        CatalogRegister => {
            let service = text(field(body, "Service"), "Service");
            let mut needs = Vec::new();
            if service.is_empty() || field(body, "SkipNodeUpdate") != true {
                needs.extend(one(Resource::Node(text(body, "Node"))));
            }
            needs.extend((!service.is_empty()).then_some(Question::Touch(Write, Resource::Service(service))));
            needs
        }
        CatalogDeregister | CoordinateUpdate => one(Resource::Node(text(body, "Node"))),
        ConfigEntries | ConfigEntry if access == Write => {
            match ask.rest.split_once('/').unwrap_or((text(body, "Kind"), text(body, "Name"))) {
                ("proxy-defaults" | "ingress-gateway" | "terminating-gateway", _) => one(Resource::Mesh),
                ("service-intentions", name) => vec![Question::Intention(Write, name)],
                (_, name) => one(Resource::Service(name)),
            }
        }
        ConnectIntention | ConnectIntentionExact | ConnectIntentions if access == Write => {
            vec![Question::Intention(Write, or(text(body, "DestinationName"), ask.params.first("destination")))]
        }
        SessionCreate => one(Resource::Session(or(text(body, "Node"), node))),
        SessionDestroy | SessionRenew | SessionInfo | SessionList => one(Resource::Session(node)),
        SessionNode => one(Resource::Session(&ask.rest)),
        // A query without a name needs no right.
        Queries | Query if !body.is_null() && text(body, "Name").is_empty() && field(body, "Template").is_null() => {
            Vec::new()
        }
        Query if ask.rest.ends_with("/execute") => discovery(ask, node, ""),
        Queries | Query => one(Resource::Query(text(body, "Name"))),
        AgentHealthName | CatalogConnect | CatalogService | DiscoveryChain | HealthChecks | HealthConnect
        | HealthIngress | HealthService => discovery(ask, node, &ask.rest),
        CatalogNode | CatalogNodeServices | HealthNode => discovery(ask, &ask.rest, ""),
        AgentChecks | AgentMembers | AgentServices | CatalogNodes | CatalogServices | HealthState => {
            discovery(ask, node, "")
        }
        _ => v1::needed(endpoint, ask, node).map(|(access, it)| Question::Touch(access, it)).into_iter().collect(),
    }
}

/// Reads of nodes and services are not refused, but their answers get shorter. Requests without a token may go on
/// reading as soon as the agent has its default token.
fn discovery<'a>(ask: &ApiRequest, node: &'a str, service: &'a str) -> Vec<Question<'a>> {
    let needs = [Resource::Node(node), Resource::Service(service)].map(|resource| Question::Touch(Read, resource));
    if ask.token.is_empty() { Vec::new() } else { needs.into() }
}

/// Returns what one operation of a transaction needs.
fn operation(op: &Value) -> Option<Question<'_>> {
    let (kind, op) = ["KV", "Node", "Service", "Check"]
        .into_iter()
        .map(|kind| (kind, field(op, kind)))
        .find(|(_, op)| op.is_object())?;
    let (verb, object) = (text(op, "Verb"), field(op, kind));
    let access = if verb.starts_with("get") || verb.starts_with("check-") { Read } else { Write };
    let resource = match kind {
        "KV" if verb.ends_with("-tree") => Resource::KeyPrefix(text(op, "Key")),
        "KV" => Resource::Key(text(op, "Key")),
        "Service" => Resource::Service(text(object, "Service")),
        "Check" if !text(object, "ServiceName").is_empty() => Resource::Service(text(object, "ServiceName")),
        _ => Resource::Node(text(object, "Node")),
    };
    Some(Question::Touch(access, resource))
}

/// Returns a field of an object, or null. As in Go, its name may have any letter case.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    field(object, name).as_str().unwrap_or_default()
}
