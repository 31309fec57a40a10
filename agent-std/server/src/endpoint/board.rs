//! What a board may call through its encrypted channel (channel.md §4).
//!
//! The boards of a fleet share a service, and `service:write` holds on all nodes. So the token of a call is not enough:
//! the channel's own token must be allowed to write the node.

use agent_core::wire::rpc::Method;
use agent_health::device::{DEVICE, IDENTIFIER, MQTT};

use super::{permissions::Change, *};

/// Calls a method for the board whose channel has the token `secret`.
pub(crate) fn dispatch<'a>(
    shared: &'a Arc<Shared>,
    secret: &str,
    method: &'a str,
    args: Args<'a>,
) -> BoxFuture<'a, CallResult> {
    let admitted = match Method::ALL.iter().find(|known| known.name() == method) {
        Some(known) => require_own_node(Call { shared, method, args }, *known, secret),
        None => Err(CallError::Fatal(format!("rpc: can't find method {method}"))),
    };
    match admitted {
        Ok(()) => super::dispatch(shared, method, args),
        Err(error) => Box::pin(ready(Err(error))),
    }
}

fn require_own_node(call: Call<'_>, method: Method, secret: &str) -> Result<(), CallError> {
    let (datacenter, node, id) = match method {
        Method::Register => {
            let RegisterRequest { datacenter, node, id, node_meta, .. } = call.decode()?;
            // A gateway would move the device with this identifier here, and delete its real node.
            let meta = node_meta.unwrap_or_default();
            if meta.get(DEVICE).is_some_and(|kind| kind == MQTT) && meta.contains_key(IDENTIFIER) {
                return Err(CallError::refused("a board cannot have the node metadata of an MQTT device"));
            }
            (datacenter, node, id)
        }
        Method::Deregister => call.decode().map(|it: DeregisterRequest| (it.datacenter, it.node, String::new()))?,
        Method::CoordinateUpdate => {
            call.decode().map(|it: CoordinateRequest| (it.datacenter, it.node, String::new()))?
        }
        Method::NodeServiceList
        | Method::NodeServices
        | Method::NodeChecks
        | Method::ServiceNodes
        | Method::ExecuteRemote
        | Method::Ping
        | Method::KeyValue => return Ok(()),
    };
    let config = &call.shared.config;
    // In another datacenter, the same name is another node.
    let is_here = datacenter.is_empty() || datacenter.eq_ignore_ascii_case(&config.datacenter);
    let may = config.tokens.authorizer(secret)?;
    if is_here && permissions::allows(&*may, &config.store.state(), &node, Change::SetNode { id: &id }) {
        return Ok(());
    }
    Err(CallError::refused("Permission denied"))
}
