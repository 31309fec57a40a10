//! `/v1/operator/board`: restarts a board, makes it blink, or reads its log. Only Lictor has these routes.

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    go_duration::parse_duration,
    model::{BoardFailure, BoardReply, BoardRequest, MAX_IDENTIFY_SECS},
};
use agent_core::wire::rpc::control::{IDENTIFY, LOGS, RESTART};
use agent_rpc::RpcError;
use serde_json::json;
use tokio::time::Instant;

use super::{Api, ApiRequest, HttpError, Reply, Result, named, rights::name_on_call};

/// How long a board blinks if the request does not say, in seconds.
const IDENTIFY_SECS: u32 = 30;

pub(super) async fn restart(api: &Api, ask: &ApiRequest) -> Result {
    request(api, ask, RESTART, 0).await
}

pub(super) async fn identify(api: &Api, ask: &ApiRequest) -> Result {
    let seconds = match ask.params.first("duration") {
        "" => Some(IDENTIFY_SECS),
        text => parse_duration(text).ok().and_then(|span| span.duration().as_secs().try_into().ok()),
    };
    let seconds = seconds.filter(|seconds| (1..=MAX_IDENTIFY_SECS).contains(seconds));
    request(api, ask, IDENTIFY, seconds.ok_or_else(|| HttpError::bad("duration must be from 1s to 1h"))?).await
}

pub(super) async fn logs(api: &Api, ask: &ApiRequest) -> Result {
    let from = match ask.params.first("from") {
        "" => 0,
        text => text.parse().map_err(|_| HttpError::bad("from must be a position in the log"))?,
    };
    request(api, ask, LOGS, from).await
}

async fn request(api: &Api, ask: &ApiRequest, action: u8, argument: u32) -> Result {
    let node = named(ask, "Missing node name")?.to_owned();
    // A client that can repeat the request says for how many seconds it has tried. Only it gets the statuses 202 and 502.
    let waited: Option<u64> = match ask.params.first("waited") {
        "" => None,
        text => Some(text.parse().map_err(|_| HttpError::bad("waited must be a number of seconds"))?),
    };
    let began = Instant::now();
    api.require_feature(ask, Feature::BOARD_REQUESTS).await?;
    let request = BoardRequest { datacenter: api.datacenter(ask), node, action, argument, token: ask.token.clone() };
    let reply: BoardReply = match api.rpc.call("Board.Request", &request).await {
        Err(error) if action != LOGS && may_have_arrived(&error) => {
            let text = format!("it is unknown whether {:?} gets the request: {error}", request.node);
            return Err(HttpError::new(if waited.is_some() { 502 } else { 500 }, text));
        }
        Err(error) if action != LOGS => return Err(name_on_call(api, ask, error.into()).await),
        reply => reply?,
    };
    let Some((failure, text)) = reply.failure else { return Ok(Reply::json(&reply)) };
    if let Some((waited, limit)) = waited.zip(reply.repeat_for) {
        let waited = waited.saturating_add(began.elapsed().as_secs());
        if waited < limit {
            return Ok(Reply::json(&json!({"Dropped": true})).with_status(202));
        }
        return Err(HttpError::new(504, format!("{text}. It was repeated for {waited} s")));
    }
    // Not 404, which is what an agent without these routes answers.
    let status = match failure {
        BoardFailure::NoBoard => 400,
        BoardFailure::Unsupported => 409,
        BoardFailure::Busy => 429,
        BoardFailure::NoAnswer if reply.is_unconfirmed && waited.is_some() => 502,
        BoardFailure::NoAnswer => 504,
    };
    Err(HttpError::new(status, text))
}

/// Whether the leader may have the request despite this error. A server that forwards a call reports a broken connection
/// only as text.
fn may_have_arrived(error: &RpcError) -> bool {
    error.kind() == ErrorKind::Other && !matches!(error, RpcError::Connect(_))
}
