//! What a board may call through its encrypted channel (channel.md §4).
//!
//! The boards of a fleet share a service, and `service:write` holds on all nodes. So the token of a call is not enough:
//! the channel's own token must be allowed to write the node.

use agent_core::wire::rpc::{
    Method,
    fields::{self, MAX_INSTANCES, Unexpected},
};
use serde::Deserialize;

use super::{permissions::Change, *};
use crate::{
    board_writes,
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

/// The arguments that say for whom and where a call acts.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Scope {
    datacenter: String,
    token: String,
    node: String,
}

/// Calls a method for a board.
pub(crate) async fn dispatch(shared: &Arc<Shared>, caller: Caller<'_>, method: &str, args: &[u8]) -> CallResult {
    let call = Call { shared, method, args: Args::Msgpack(args) };
    match fields::check(method, args) {
        Err(Unexpected::Method) => return Err(CallError::Fatal(format!("rpc: can't find method {method}"))),
        _ if caller.is_public && caller.heartbeat.is_none() => {
            return Err(CallError::Fatal("this port is for remote boards: send a heartbeat first".into()));
        }
        checked => checked.map_err(|unexpected| CallError::refused(unexpected.to_string()))?,
    }
    let scope: Scope = call.decode()?;
    // From the internet, a board must not be a way to use other tokens, or to guess them.
    require(!caller.is_public || scope.is_own(caller.secret, &shared.config.datacenter))?;
    // A board with a site uses the catalog with its own token. Any other one, even the anonymous token, may see other sites.
    let has_site = shared.config.tokens.authorizer(caller.secret)?.site().is_some();
    require(!has_site || scope.has_no_other_token(caller.secret))?;
    let token = if has_site { caller.secret } else { &scope.token }.to_owned();
    match Method::ALL.into_iter().find(|known| known.name() == method) {
        Some(Method::Register) => {
            let request = RegisterRequest { from_board: true, token, ..call.decode()? };
            caller.admit_registration(shared, &scope, &request)?;
            return super::dispatch(shared, method, Args::UnencodedArgs(&request)).await;
        }
        Some(Method::Deregister) => {
            board_writes::check_removal(&call.decode()?)?;
            caller.admit_write(shared, &scope, "")?;
        }
        Some(Method::ExecuteRemote) => {
            let mut request: QueryExecuteRemoteRequest = call.decode()?;
            if !(1..=MAX_INSTANCES.into()).contains(&request.limit) {
                return Err(CallError::refused(format!("a board looks up 1 to {MAX_INSTANCES} instances")));
            }
            request.options.token = token;
            return super::dispatch(shared, method, Args::UnencodedArgs(&request)).await;
        }
        // The other one is `Board.Poll`.
        Some(Method::CoordinateUpdate) | None => caller.admit_write(shared, &scope, "")?,
        Some(Method::NodeServiceList | Method::NodeServices | Method::NodeChecks) => {
            let mut request: NodeRequest = call.decode()?;
            request.options.token = token;
            return super::dispatch(shared, method, Args::UnencodedArgs(&request)).await;
        }
        // Its fields were refused above.
        Some(Method::ServiceNodes) => require(false)?,
        Some(Method::KeyValue | Method::Ping) => {}
    }
    super::dispatch(shared, method, call.args).await
}

impl Caller<'_> {
    fn admit_registration(self, shared: &Shared, scope: &Scope, request: &RegisterRequest) -> Result<(), CallError> {
        // The leader checks this too, unless it is an older one.
        board_writes::check_registration(request)?;
        self.admit_write(shared, scope, &request.id)?;
        let Some(heartbeat) = self.heartbeat else { return Ok(()) };
        require(heartbeat.id.eq_ignore_ascii_case(&request.id))?;
        // The registration would create a node that nobody monitors.
        let is_monitored = is_remote(&shared.config.store.state(), &request.node);
        if is_monitored {
            return Ok(());
        }
        // With these first words, boards do not report a rejection.
        Err(CallError::Fatal(format!("{} monitors this node: send a heartbeat", RpcError::NoLeader)))
    }

    fn admit_write(self, shared: &Shared, scope: &Scope, id: &str) -> Result<(), CallError> {
        let config = &shared.config;
        // In another datacenter, the same name is another node.
        require(scope.is_in(&config.datacenter))?;
        require(self.heartbeat.is_none_or(|heartbeat| heartbeat.node == scope.node))?;
        let may = config.tokens.authorizer(self.secret)?;
        require(permissions::allows(&*may, &config.store.state(), &scope.node, Change::SetNode { id }))
    }
}

impl Scope {
    /// Whether the call names no other token and no other datacenter than these.
    pub fn is_own(&self, secret: &str, datacenter: &str) -> bool {
        self.is_in(datacenter) && self.has_no_other_token(secret)
    }

    fn has_no_other_token(&self, secret: &str) -> bool {
        self.token.is_empty() || self.token.eq_ignore_ascii_case(secret)
    }

    fn is_in(&self, datacenter: &str) -> bool {
        self.datacenter.is_empty() || self.datacenter.eq_ignore_ascii_case(datacenter)
    }
}

fn require(is_allowed: bool) -> Result<(), CallError> {
    if is_allowed { Ok(()) } else { Err(CallError::refused("Permission denied")) }
}
