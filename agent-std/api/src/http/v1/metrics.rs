//! `/v1/agent/metrics` (http.md §5).

use bytes::Bytes;

use super::{Api, ApiRequest, HttpError, Reply, Result};
use crate::{
    http::reply::Body,
    telemetry::{self, Spelling},
};

pub(super) const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) async fn get(api: &Api, ask: &ApiRequest) -> Result {
    let settings = api.options.current().telemetry.clone();
    if ask.params.first("format") != "prometheus" {
        return Ok(Reply::json(&telemetry::interval(&settings, api).await));
    }
    if !settings.prometheus {
        let text = "Prometheus is not enabled since its retention time is not positive";
        return Err(HttpError::new(415, text));
    }
    let spelling = match ask.params.first("names") {
        "" => Spelling::All,
        "consul" => Spelling::Consul,
        "strict" => Spelling::Strict,
        other => return Err(HttpError::bad(format!("Invalid names {other:?}: use consul or strict"))),
    };
    let text = telemetry::text(&settings, api, spelling).await;
    Ok(Reply { body: Body::Raw(TEXT, Bytes::from(text)), ..Reply::default() })
}
