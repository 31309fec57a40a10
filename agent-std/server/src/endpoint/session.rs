//! The RPC service `Session`.

use agent_base::{
    go_duration::{format_duration, parse_duration},
    member::MemberInfo,
    text::uuid,
};
use agent_core::pool::MemberStatus;
use tokio::time::timeout;

use super::*;

/// Consul's maximum TTL.
const MAX_TTL: Duration = Duration::from_secs(24 * 3600);
/// How long a new session may wait for the registration of its node. That takes milliseconds, unless the disk is slow.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn apply(call: Call<'_>) -> CallResult {
    let args: &SessionRequest = &call.decode()?;
    let local = || async move {
        let mut request = args.clone();
        match request.op.as_str() {
            "create" => {
                prepare(&call, &mut request)?;
                await_registration(&call, &request.session.node).await;
            }
            "destroy" if request.session.id.is_empty() => return Err(CallError::refused("Must provide ID").into()),
            "destroy" => {
                call.shared.authorizer(&args.token)?;
                if let Some(session) = call.shared.config.store.state().session(&request.session.id) {
                    call.require(&args.token, Access::Write, Resource::Session(&session.node))?;
                }
            }
            op => return Err(CallError::refused(format!("Invalid session operation {op:?}")).into()),
        }
        let Session { id, ttl, .. } = request.session.clone();
        let created = request.op == "create";
        let outcome = call.shared.propose(Command::Session(request)).await?;
        if created {
            call.shared.sessions.renew(&id, &ttl);
        } else {
            call.shared.sessions.forget(&id);
        }
        Ok(Reply::new(outcome.text))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Checks a new session and sets its id. This must happen before the session goes to the log, because all servers must
/// use the same id.
fn prepare(call: &Call<'_>, request: &mut SessionRequest) -> Result<(), CallError> {
    let session = &mut request.session;
    if session.node.is_empty() {
        return Err(CallError::refused("Must provide Node"));
    }
    call.require(&request.token, Access::Write, Resource::Session(&session.node))?;
    if !["", "release", "delete"].contains(&session.behavior.as_str()) {
        return Err(CallError::refused(format!("Invalid Behavior setting '{}'", session.behavior)));
    }
    if !session.ttl.is_empty() {
        let ttl = parse_duration(&session.ttl)
            .map_err(|error| CallError::refused(format!("Session TTL '{}' invalid: {error}", session.ttl)))?;
        let shortest = call.shared.config.session_ttl_min;
        if ttl.0 != 0 && !(shortest..=MAX_TTL).contains(&ttl.duration()) {
            let (min, max) = (format_duration(shortest.into()), format_duration(MAX_TTL.into()));
            let text = format!("Invalid Session TTL '{}', must be between [{min}={max}]", ttl.0);
            return Err(CallError::refused(text));
        }
    }
    session.id = uuid();
    Ok(())
}

/// Waits until a living member is in the catalog, with its check. The leader registers members some milliseconds after
/// an election or a join, and clients may ask for a session before that.
async fn await_registration(call: &Call<'_>, node: &str) {
    let (config, name) = (&call.shared.config, node.to_lowercase());
    let is_registered = || config.store.state().node(node).is_some_and(|entry| entry.checks.contains(SERF_HEALTH));
    let lives = |member: &MemberInfo| member.status == MemberStatus::Alive && member.name.eq_ignore_ascii_case(node);
    if is_registered() || !(config.members)().iter().any(lives) {
        return;
    }
    let registered = async {
        loop {
            let mut watch = config.store.watch(vec![topic(Topic::Node(name.as_str().into()))]);
            if is_registered() {
                return;
            }
            watch.changed().await;
        }
    };
    // If it takes longer, the store refuses the session and says what is missing.
    let _ = timeout(REGISTRATION_TIMEOUT, registered).await;
}

fn replied(index: u64, sessions: Option<Vec<Session>>) -> Result<(u64, SessionsReply), CallError> {
    Ok((index, SessionsReply { sessions, ..<_>::default() }))
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    let interests = |args: &SessionSpecificRequest| vec![topic(Topic::Session(args.id().into()))];
    call.read(interests, |context, args| {
        let found = context.state.session(args.id());
        replied(context.state.sessions_index(), found.map(|session| vec![(**session).clone()]))
    })
    .await
}

pub(super) async fn list(call: Call<'_>) -> CallResult {
    let interests = |_: &DcRequest| vec![topic(Topic::Sessions)];
    call.read(interests, |context, _| {
        let sessions = context.state.sessions().map(|session| (**session).clone()).collect();
        replied(context.state.sessions_index(), Some(sessions))
    })
    .await
}

pub(super) async fn node_sessions(call: Call<'_>) -> CallResult {
    let interests = |args: &NodeRequest| vec![topic(Topic::SessionsOf(args.node.to_lowercase().into()))];
    call.read(interests, |context, args| {
        let of_node = context.state.sessions().filter(|s| s.node.eq_ignore_ascii_case(&args.node));
        replied(context.state.sessions_index(), Some(of_node.map(|session| (**session).clone()).collect()))
    })
    .await
}

/// Renews a session. Only the leader measures the time, so nothing goes to the log.
pub(super) async fn renew(call: Call<'_>) -> CallResult {
    let args: &SessionSpecificRequest = &call.decode()?;
    let local = || async move {
        call.shared.may_read(Freshness::Default).await?;
        // An unknown token is an error even if there is no such session.
        call.shared.authorizer(&args.options.token)?;
        let state = call.shared.config.store.state();
        let session = state.session(args.id());
        if let Some(session) = session {
            call.require(&args.options.token, Access::Write, Resource::Session(&session.node))?;
            call.shared.sessions.renew(&session.id, &session.ttl);
        }
        Ok(Reply::new(SessionsReply {
            sessions: session.map(|session| vec![(**session).clone()]),
            meta: call.meta(state.sessions_index().max(1), &args.options),
        }))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}
