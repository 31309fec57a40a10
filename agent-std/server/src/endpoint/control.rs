//! The methods behind `lictor device restart`, `identify` and `logs` (channel.md §9). A board's call also carries its crash
//! report (channel.md §12).

use agent_core::{
    agent::START_KEY,
    crash::Crash,
    wire::rpc::control::{CRASH_STORED, DONE, IDENTIFY, LOGS, RESTART, UNAUTHENTICATED},
};
use agent_health::NodeKind;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    board_requests::Poll,
    remote::{deadlines::OVERDUE, is_remote, record},
    server::Unanswered,
};

/// How long a request waits for its board. A slow board needs several seconds for the handshake of a new connection.
/// The leader does not notice that an operator has given up, so a longer wait is left to the operator's client.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two wake-ups, because one may be lost.
const WAKE_INTERVAL: Duration = Duration::from_secs(2);

type Failure = (BoardFailure, String);

/// The reply of `Board.Poll`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PollReply {
    #[serde(skip_serializing_if = "is_zero")]
    request: u64,
}

/// An operator's call. It returns when the board has answered.
pub(super) async fn request(call: Call<'_>) -> CallResult {
    let args: &BoardRequest = &call.decode()?;
    let local = || async move {
        match args.action {
            // A log may contain secrets.
            LOGS => call.require(&args.token, Access::Read, Resource::Operator)?,
            _ => call.require(&args.token, Access::Write, Resource::OnCall)?,
        }
        if ![RESTART, IDENTIFY, LOGS].contains(&args.action) {
            return Err(CallError::refused("the leader does not know this action: upgrade it").into());
        }
        call.shared.may_read(Freshness::Default).await?;
        let reply = match obstacle(&call.shared.config.store.state(), &args.node) {
            None => ask(call.shared, args).await?,
            Some(failure) => failed(failure),
        };
        Ok(Reply::new(reply))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// The leader's call to the other servers, one of which has the connection of a remote board.
pub(super) async fn wake(call: Call<'_>) -> CallResult {
    let args: BoardRequest = call.decode()?;
    call.shared.resolve(&args.token).await?.require(Access::Read, Resource::OnCall)?;
    call.shared.board_requests.wake(&args.node);
    Ok(Reply::new(Empty {}))
}

/// A board's call.
pub(super) async fn poll(call: Call<'_>) -> CallResult {
    let args: &Poll = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::Node(&args.node))?;
        if !args.is_valid() {
            return Err(CallError::refused("the answer is too long").into());
        }
        // A leader that was paused may still have requests that their operators have given up.
        call.shared.may_read(Freshness::Default).await?;
        let request = match &args.crash {
            Some(bytes) => take_crash(call.shared, &args.node, &bytes.0)?,
            None => call.shared.board_requests.poll(args.clone()),
        };
        Ok(Reply::new(PollReply { request }))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Returns the reply to a crash report.
fn take_crash(shared: &Shared, node: &str, bytes: &[u8]) -> Result<u64, CallError> {
    let crash =
        Crash::parse(bytes).ok_or_else(|| CallError::refused("the crash report is damaged, or of a later format"))?;
    let is_stored = shared.crash_reports.submit(&shared.config.store.state(), node, crash);
    Ok(if is_stored { CRASH_STORED } else { 0 })
}

/// Returns why it is no use to wait for this node.
fn obstacle(state: &State, name: &str) -> Option<Failure> {
    let Some(entry) = state.node(name) else {
        return Some((BoardFailure::NoBoard, format!("there is no node {name:?}")));
    };
    let meta = entry.node.meta.as_ref();
    let kind = NodeKind::of(&entry.into());
    if entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() == CRITICAL) {
        Some((BoardFailure::NoAnswer, format!("{name:?} does not answer: check its power and its network")))
    } else if !kind.is_machine() && meta.is_some_and(|meta| meta.contains_key(START_KEY)) {
        None
    } else if kind == NodeKind::Board {
        let Feature { name: feature, since, .. } = Feature::BOARD_REQUESTS;
        let text = format!(
            "the firmware of {name:?} does not support {feature}, or the board has not registered yet: it needs Lictor \
             {since} or later"
        );
        Some((BoardFailure::Unsupported, text))
    } else {
        Some((BoardFailure::NoBoard, format!("{name:?} is not a board, or has not registered yet")))
    }
}

fn failed(failure: Failure) -> BoardReply {
    BoardReply { failure: Some(failure), ..<_>::default() }
}

/// Returns the seconds within which a remote board connects again. If a NAT has forgotten its connection, it only notices
/// that when the reply to its heartbeat is overdue.
fn next_connection(state: &State, name: &str) -> Option<u64> {
    let (_, remote) = state.node(name).and_then(record)?;
    Some((u64::from(remote.interval) + (OVERDUE + TIMEOUT).as_secs()).min(MAX_REQUEST_WAIT_SECS))
}

/// Wakes the board until it has answered.
async fn ask(shared: &Shared, args: &BoardRequest) -> Result<BoardReply, Unanswered> {
    let (name, view) = (&args.node, shared.view());
    let Some((waiting, answer)) = shared.board_requests.add(name, args.action, args.argument) else {
        return Ok(failed((BoardFailure::Busy, format!("too many requests wait for {name:?}: try again later"))));
    };
    let is_leader = tokio::select! {
        biased;
        Ok((status, reply)) = answer => return Ok(if status == DONE { reply } else { failed(refusal(args, status)) }),
        () = shared.config.consensus.leadership_change(&view) => false,
        _ = timeout(TIMEOUT, keep_waking(shared, args)) => true,
    };
    if waiting.withdraw() && args.action == RESTART {
        let text =
            format!("{name:?} has not confirmed the request, but may have restarted. The request is not repeated");
        return Ok(BoardReply { is_unconfirmed: true, ..failed((BoardFailure::NoAnswer, text)) });
    }
    if !is_leader {
        return Err(Unanswered::Moved);
    }
    let text = format!("{name:?} has not answered within {} s, so the request was dropped", TIMEOUT.as_secs());
    let repeat_for = next_connection(&shared.config.store.state(), name);
    Ok(BoardReply { repeat_for, ..failed((BoardFailure::NoAnswer, text)) })
}

async fn keep_waking(shared: &Shared, args: &BoardRequest) {
    let config = &shared.config;
    let (state, bytes) = (config.store.state(), Arc::new(msgpack::to_vec(args).unwrap_or_default()));
    // Gossip compares names with their case.
    let name = state.node(&args.node).map_or(args.node.clone(), |entry| entry.node.node.to_string());
    let is_remote = is_remote(&state, &name);
    drop(state);
    // A server that hangs must not delay the others. The calls end with this future.
    let mut calls = tokio::task::JoinSet::new();
    loop {
        if is_remote {
            shared.board_requests.wake(&name);
            for server in crate::support::others(config) {
                let (pool, bytes) = (config.pool.clone(), Arc::clone(&bytes));
                calls.spawn(async move { pool.call(server.address, "Board.Wake", &bytes).await });
            }
        } else {
            (config.wake_board)(&name).await;
        }
        sleep(WAKE_INTERVAL).await;
        while calls.try_join_next().is_some() {}
    }
}

/// Explains the status with which a board has refused a request.
fn refusal(BoardRequest { node, action, .. }: &BoardRequest, status: u8) -> Failure {
    let lacks = |what: &str, rust: &str, c: &str| {
        format!("the firmware of {node:?} {what}: it does not call {rust} in Rust, or {c} in C")
    };
    let text = match *action {
        _ if status == UNAUTHENTICATED => format!(
            "{node:?} only obeys servers that it can authenticate, and has a plain connection: it needs TLS, or the \
             encrypted channel (lictor.board_channel, and a token from `device provision -cluster`)"
        ),
        RESTART => lacks("cannot restart on request", "Link::restart_requested", "lictor_on_restart"),
        IDENTIFY => lacks("has no LED to blink", "Link::identify_requested", "lictor_on_identify"),
        _ => lacks("keeps no log lines", "Link::use_log_ring", "lictor_log_ring"),
    };
    (BoardFailure::Unsupported, text)
}
