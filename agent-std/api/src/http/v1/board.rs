//! `/v1/operator/board`: restarts a board, makes it blink, or reads its log. Only Lictor has these routes.

use agent_base::{
    feature::Feature,
    go_duration::parse_duration,
    model::{BoardFailure, BoardReply, BoardRequest, MAX_IDENTIFY_SECS},
};
use agent_core::wire::rpc::control::{IDENTIFY, LOGS, RESTART};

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
    api.require_feature(ask, Feature::BOARD_REQUESTS).await?;
    let request = BoardRequest { datacenter: api.datacenter(ask), node, action, argument, token: ask.token.clone() };
    let reply: BoardReply = match api.rpc.call("Board.Request", &request).await {
        Err(error) if action != LOGS => return Err(name_on_call(api, ask, error.into()).await),
        reply => reply?,
    };
    let Some((failure, text)) = reply.failure else { return Ok(Reply::json(&reply)) };
    // Not 404, which is what an agent without these routes answers.
    let status = match failure {
        BoardFailure::NoBoard => 400,
        BoardFailure::Unsupported => 409,
        BoardFailure::Busy => 429,
        BoardFailure::NoAnswer => 504,
    };
    Err(HttpError::new(status, text))
}
