//! The rights that requests need if ACLs are on.

use agent_base::{error_kind::ErrorKind, feature::Feature, model::DeregisterRequest};
use agent_rpc::authorizer::Authorizer;
use hyper::Method;

use super::{Access, Api, ApiRequest, Endpoint, HttpError, Resource};

/// Returns the right that an endpoint about the whole agent needs. The other endpoints check the rights for the objects
/// that they use.
pub(super) fn command(endpoint: Endpoint, node: &str) -> Option<(Access, Resource<'_>)> {
    Some(match endpoint {
        Endpoint::AgentMetrics | Endpoint::AgentMonitor | Endpoint::AgentSelf => (Access::Read, Resource::Agent(node)),
        Endpoint::AgentJoin
        | Endpoint::AgentLeave
        | Endpoint::AgentNotifyTest
        | Endpoint::AgentQuery
        | Endpoint::AgentReload
        | Endpoint::AgentToken => (Access::Write, Resource::Agent(node)),
        Endpoint::AgentMaintenance => (Access::Write, Resource::Node(node)),
        Endpoint::AgentForceLeave => (Access::Write, Resource::Operator),
        _ => return None,
    })
}

/// Returns the right that a refused request lacks, if the request shows that. The servers only say that some right is
/// missing.
pub(in crate::http) fn missing(endpoint: Endpoint, ask: &ApiRequest, node: &str) -> Option<String> {
    if let Some((access, resource)) = needed(endpoint, ask, node) {
        return Some(spelled(access, resource));
    }
    // These requests name their object in another way, or only by its ID.
    match endpoint {
        Endpoint::CatalogDeregister => {
            let body: DeregisterRequest = serde_json::from_slice(&ask.body).ok()?;
            let is_node = body.service_id.is_empty();
            Some(if is_node { spelled(Access::Write, Resource::Node(&body.node)) } else { "service:write".to_owned() })
        }
        Endpoint::ConnectIntention | Endpoint::ConnectIntentionExact | Endpoint::ConnectIntentions => {
            Some(if ask.method == Method::GET { "intentions:read" } else { "intentions:write" }.to_owned())
        }
        Endpoint::SessionDestroy => Some("session:write".to_owned()),
        Endpoint::Query => Some(if ask.method == Method::GET { "query:read" } else { "query:write" }.to_owned()),
        _ => None,
    }
}

/// Returns the right that a request needs, if its path shows that.
pub(in crate::http) fn needed<'a>(
    endpoint: Endpoint,
    ask: &'a ApiRequest,
    node: &'a str,
) -> Option<(Access, Resource<'a>)> {
    let access = if ask.method == Method::GET { Access::Read } else { Access::Write };
    Some(match endpoint {
        Endpoint::Kv if ask.params.has("recurse") || ask.params.has("keys") => (access, Resource::KeyPrefix(&ask.rest)),
        Endpoint::Kv => (access, Resource::Key(&ask.rest)),
        Endpoint::BoardIdentify | Endpoint::BoardRestart => (access, Resource::OnCall),
        Endpoint::BoardLogs => (access, Resource::Operator),
        Endpoint::Keyring => (access, Resource::Keyring),
        Endpoint::AutopilotConfiguration | Endpoint::AutopilotHealth | Endpoint::RaftConfiguration => {
            (access, Resource::Operator)
        }
        Endpoint::RaftPeer | Endpoint::RaftTransferLeader | Endpoint::ConnectConfiguration => {
            (Access::Write, Resource::Operator)
        }
        Endpoint::Silences if access == Access::Write => (access, Resource::OnCall),
        Endpoint::AgentConnectLeaf => (Access::Write, Resource::Service(&ask.rest)),
        Endpoint::SessionCreate => (Access::Write, Resource::Session(node)),
        Endpoint::EventFire => (Access::Write, Resource::Event(&ask.rest)),
        Endpoint::Snapshot => (access, Resource::Snapshot),
        Endpoint::AclTemplatePreview => (Access::Read, Resource::Everything),
        _ if endpoint.is_acl() => (access, Resource::Everything),
        _ => command(endpoint, node)?,
    })
}

/// Whether a request is privileged, so that the audit log must say who has sent it.
pub(in crate::http) fn is_privileged(endpoint: Endpoint, method: &Method) -> bool {
    match endpoint {
        Endpoint::AgentForceLeave
        | Endpoint::AgentJoin
        | Endpoint::AgentLeave
        | Endpoint::AgentMaintenance
        | Endpoint::AgentReload
        | Endpoint::AgentToken
        | Endpoint::BoardIdentify
        | Endpoint::BoardRemove
        | Endpoint::BoardRestart
        | Endpoint::Keyring
        | Endpoint::RaftPeer
        | Endpoint::RaftTransferLeader
        | Endpoint::Snapshot => true,
        Endpoint::AclAuthorize | Endpoint::AclTemplatePreview | Endpoint::AclTranslate => false,
        // These answers can contain the secrets of tokens.
        Endpoint::AclToken | Endpoint::AclList => true,
        Endpoint::AutopilotConfiguration
        | Endpoint::ConfigEntries
        | Endpoint::ConfigEntry
        | Endpoint::ConnectConfiguration
        | Endpoint::ConnectIntention
        | Endpoint::ConnectIntentionExact
        | Endpoint::ConnectIntentions
        | Endpoint::Silences => method != Method::GET,
        _ => endpoint.is_acl() && method != Method::GET,
    }
}

/// Returns a right as text, e.g. `service:write on web`.
pub(in crate::http) fn spelled(access: Access, resource: Resource<'_>) -> String {
    let (kind, name) = match resource {
        Resource::Key(name) => ("key", name),
        Resource::KeyPrefix(name) => ("key_prefix", name),
        Resource::Node(name) => ("node", name),
        Resource::Service(name) => ("service", name),
        Resource::Session(name) => ("session", name),
        Resource::Event(name) => ("event", name),
        Resource::Query(name) => ("query", name),
        Resource::Agent(name) => ("agent", name),
        Resource::Keyring => ("keyring", ""),
        Resource::Operator => ("operator", ""),
        Resource::OnCall => return "on_call:write or operator:write".to_owned(),
        Resource::Mesh => ("mesh", ""),
        Resource::Peering => ("peering", ""),
        Resource::Snapshot if access == Access::Read => return "acl:write or snapshot:read".to_owned(),
        Resource::Snapshot | Resource::Everything => ("acl", ""),
    };
    let folded = agent_base::name_case::fold(name);
    if access == Access::Write && matches!(resource, Resource::Service(_)) && folded != name {
        return format!("{kind}:write on {name} and on {folded}");
    }
    let access = if access == Access::Read { "read" } else { "write" };
    if name.is_empty() { format!("{kind}:{access}") } else { format!("{kind}:{access} on {name}") }
}

/// Adds the missing right to the servers' refusal of a request that needs [`Resource::OnCall`]. Other errors stay as they are.
pub(super) async fn name_on_call(api: &Api, ask: &ApiRequest, error: HttpError) -> HttpError {
    if error.kind != ErrorKind::Denied {
        return error;
    }
    let right = match api.require_feature(ask, Feature::ON_CALL).await {
        Ok(()) => spelled(Access::Write, Resource::OnCall),
        Err(_) => format!("operator:write, or on_call:write once all servers run Lictor {}", Feature::ON_CALL.since),
    };
    HttpError { text: format!("Permission denied: Missing {right}"), ..error }
}

/// Returns an error if the token may not change a service, or a check of the node. The text is Consul's.
pub(super) fn may_write(may: &dyn Authorizer, resource: Resource<'_>) -> Result<(), HttpError> {
    match may.allows(Access::Write, resource) {
        true => Ok(()),
        false => Err(HttpError::new(403, format!("Permission denied: Missing {}", spelled(Access::Write, resource)))),
    }
}

/// Returns an error if this is a server, and the token is a board's: the check could send requests to any address.
/// A token that writes all nodes passes, because machines may share it.
pub(super) fn may_run_check(api: &Api, may: &dyn Authorizer) -> Result<(), HttpError> {
    if api.settings.server && may.is_of_board() && !may.allows(Access::Write, Resource::Node("")) {
        return Err(HttpError::new(403, "Permission denied: the token of a board cannot make a server run a check"));
    }
    Ok(())
}
