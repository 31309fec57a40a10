//! `/v1/agent/metrics` (http.md §5).

use bytes::Bytes;
use hyper::{HeaderMap, header};

use super::{Api, ApiRequest, HttpError, Reply, Result};
use crate::{
    http::reply::Body,
    telemetry::{self, Spelling},
};

pub(super) const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Whether `Accept` has a type that only scrapers list. As in Consul, weights do not matter, and `text/plain` alone is
/// not enough, because libraries that expect JSON send it.
pub(in crate::http) fn accepts_prometheus(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|range| {
        let range = range.to_ascii_lowercase();
        let mut parts = range.split(';').map(str::trim);
        match parts.next() {
            Some("application/openmetrics-text") => true,
            // Consul only knows the version 0.4.0, which does not exist.
            Some("text/plain") => parts.any(|part| matches!(part, "version=0.0.4" | "version=1.0.0" | "version=0.4.0")),
            _ => false,
        }
    })
}

pub(super) async fn get(api: &Api, ask: &ApiRequest) -> Result {
    let settings = api.options.current().telemetry.clone();
    if ask.params.first("format") != "prometheus" && !(ask.accepts_prometheus && settings.prometheus) {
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
