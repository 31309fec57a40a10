//! What a board may call through its encrypted channel (channel.md §4).
//!
//! The boards of a fleet share a service, and `service:write` holds on all nodes. So the token of a call is not enough:
//! the channel's own token must be allowed to write the node.

use agent_core::wire::rpc::{Method, control::POLL};
use agent_health::device::{DEVICE, IDENTIFIER, MQTT};

use super::{permissions::Change, *};
use crate::{
    board_requests::Poll,
    remote::{is_remote, messages::Heartbeat},
};

/// The board at the other end of a channel.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    /// The secret of the channel's token.
    pub secret: &'a str,
    /// Whether it has connected to the board port.
    pub is_public: bool,
    /// Its last accepted heartbeat, if it is a remote board.
    pub heartbeat: Option<&'a Heartbeat>,
}

/// Calls a method for a board.
pub(crate) fn dispatch<'a>(
    shared: &'a Arc<Shared>,
    caller: Caller<'_>,
    method: &'a str,
    args: Args<'a>,
) -> BoxFuture<'a, CallResult> {
    let call = Call { shared, method, args };
    let admitted = match Method::ALL.iter().find(|known| known.name() == method) {
        None if method != POLL => Err(CallError::Fatal(format!("rpc: can't find method {method}"))),
        _ if caller.is_public && caller.heartbeat.is_none() => {
            Err(CallError::Fatal("this port is for remote boards: send a heartbeat first".into()))
        }
        Some(known) => caller.admit(call, *known),
        None => call.decode().and_then(|poll: Poll| caller.admit_write(call, &poll, &poll.node, "")),
    };
    match admitted {
        Ok(()) => super::dispatch(shared, method, args),
        Err(error) => Box::pin(ready(Err(error))),
    }
}

impl Caller<'_> {
    fn admit(self, call: Call<'_>, method: Method) -> Result<(), CallError> {
        match method {
            Method::Register => {
                let request: RegisterRequest = call.decode()?;
                // A gateway would move the device with this identifier here, and delete its real node.
                let meta = |key| request.node_meta.as_ref()?.get(key);
                if meta(DEVICE).is_some_and(|kind| kind == MQTT) && meta(IDENTIFIER).is_some() {
                    return Err(CallError::refused("a board cannot have the node metadata of an MQTT device"));
                }
                // Only the leader says whether a board is alive.
                let mut checks = request.check.iter().chain(request.checks.iter().flatten());
                require(
                    checks.all(|it| (if it.check_id.is_empty() { &it.name } else { &it.check_id }) != SERF_HEALTH),
                )?;
                self.admit_write(call, &request, &request.node, &request.id)?;
                let Some(heartbeat) = self.heartbeat else { return Ok(()) };
                require(heartbeat.id.eq_ignore_ascii_case(&request.id))?;
                // The registration would create a node that nobody monitors.
                let is_monitored = is_remote(&call.shared.config.store.state(), &request.node);
                if is_monitored { Ok(()) } else { Err(CallError::Fatal("the node is gone: send a heartbeat".into())) }
            }
            Method::Deregister => {
                let request: DeregisterRequest = call.decode()?;
                let is_node = request.service_id.is_empty() && request.check_id.is_empty();
                require(request.check_id != SERF_HEALTH && !(is_node && self.heartbeat.is_some()))?;
                self.admit_write(call, &request, &request.node, "")
            }
            Method::CoordinateUpdate => {
                let request: CoordinateRequest = call.decode()?;
                self.admit_write(call, &request, &request.node, "")
            }
            Method::NodeServiceList | Method::NodeServices | Method::NodeChecks => self.admit_read::<NodeRequest>(call),
            Method::ServiceNodes => self.admit_read::<ServiceRequest>(call),
            Method::ExecuteRemote => self.admit_read::<QueryExecuteRemoteRequest>(call),
            Method::KeyValue => self.admit_read::<KeyRequest>(call),
            Method::Ping => Ok(()),
        }
    }

    fn admit_read<A: ReadArgs>(self, call: Call<'_>) -> Result<(), CallError> {
        if !self.is_public {
            return Ok(());
        }
        let request: A = call.decode()?;
        require(is_here(call, request.datacenter()) && self.may_use(&request.options().token))
    }

    fn admit_write(self, call: Call<'_>, request: &impl WriteArgs, node: &str, id: &str) -> Result<(), CallError> {
        // In another datacenter, the same name is another node.
        require(is_here(call, request.datacenter()) && self.may_use(request.token()))?;
        require(self.heartbeat.is_none_or(|heartbeat| heartbeat.node == node))?;
        let config = &call.shared.config;
        let may = config.tokens.authorizer(self.secret)?;
        require(permissions::allows(&*may, &config.store.state(), node, Change::SetNode { id }))
    }

    /// From the internet, a board must not be a way to use other tokens, or to guess them.
    fn may_use(self, token: &str) -> bool {
        !self.is_public || token.is_empty() || token.eq_ignore_ascii_case(self.secret)
    }
}

fn is_here(call: Call<'_>, datacenter: &str) -> bool {
    datacenter.is_empty() || datacenter.eq_ignore_ascii_case(&call.shared.config.datacenter)
}

fn require(is_allowed: bool) -> Result<(), CallError> {
    if is_allowed { Ok(()) } else { Err(CallError::refused("Permission denied")) }
}
