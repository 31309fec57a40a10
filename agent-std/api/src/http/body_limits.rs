//! Reads the bodies of requests, and refuses those that are too large.

use std::{io::Write as _, time::Duration};

use agent_base::{archive_limits::MAX_ARCHIVE, spool::Spool};
use agent_config::Settings;
use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::{
    body::{Body as _, Incoming},
    header::{self, HeaderMap},
};

use super::{Options, reply::HttpError, router::Endpoint};

/// The largest body of a request, in bytes. No registration is larger. KV writes, transactions and archives have their
/// own limits.
const MAX_BODY: usize = 4 << 20;

/// How long we go on reading a body that is too large. Its data is discarded.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a client may pause while it sends an archive.
const ARCHIVE_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads the body of a request.
///
/// # Errors
/// 413 if it is larger than this endpoint takes.
pub(super) async fn read(
    endpoint: Endpoint,
    headers: &HeaderMap,
    body: Incoming,
    settings: &Settings,
    options: &Options,
) -> Result<Bytes, HttpError> {
    let (limit, option) = match endpoint {
        Endpoint::Snapshot => return spooled(body, MAX_ARCHIVE).await,
        Endpoint::Txn => (options.current().web.txn_max_size, "txn_max_req_len"),
        Endpoint::Kv => (settings.limits.kv_max_value_size, "kv_max_value_size"),
        _ => (MAX_BODY, "kv_max_value_size"),
    };
    limited(headers, body, limit, option).await
}

/// Reads the whole body, if it has at most `limit` bytes. `option` is the setting with this limit. If a larger body is
/// announced, its data is read and discarded for a while, because a client that is still sending would not see the
/// answer.
async fn limited(headers: &HeaderMap, mut body: Incoming, limit: usize, option: &str) -> Result<Bytes, HttpError> {
    // Most requests have none.
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let too_large = |bytes: &str| {
        HttpError::new(
            413,
            format!(
                "Request body({bytes} bytes) too large, max size: {limit} bytes. \
                 See https://www.consul.io/docs/agent/options.html#{option}."
            ),
        )
    };
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if let Some(bytes) = announced.filter(|&bytes| bytes > limit as u64) {
        let drain = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drain).await;
        return Err(too_large(&bytes.to_string()));
    }
    match Limited::new(body, limit).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large("more")),
        Err(error) => Err(HttpError::bad(format!("Failed to read the body: {error}"))),
    }
}

/// Reads the body into a temporary file, because archives may be large.
async fn spooled(mut body: Incoming, limit: usize) -> Result<Bytes, HttpError> {
    let failed = |error: String| HttpError::new(500, format!("failed to read snapshot: {error}"));
    let silent = || HttpError::new(408, format!("Failed to read the body: nothing came for {ARCHIVE_IDLE_TIMEOUT:?}"));
    let mut bytes = Spool::new().map_err(|error| failed(error.to_string()))?;
    while let Some(frame) = tokio::time::timeout(ARCHIVE_IDLE_TIMEOUT, body.frame()).await.map_err(|_| silent())? {
        let frame = frame.map_err(|error| HttpError::bad(format!("Failed to read the body: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.written() + data.len() as u64 > limit as u64 {
            return Err(HttpError::new(413, format!("the archive is larger than the {limit} bytes that are taken")));
        }
        // This blocks only for some microseconds, because it writes to the system's cache.
        bytes.write_all(&data).map_err(|error| failed(error.to_string()))?;
    }
    bytes.finish().map_err(|error| failed(error.to_string()))
}
