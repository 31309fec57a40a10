//! All that a proxy knows of its agent: requests of Consul's HTTP API.

use std::{sync::Arc, time::Duration};

use agent_base::BoxFuture;
use bytes::Bytes;
use hyper::{Method, Response};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout};

use super::retry::Retry;

/// Time limit of a request that does not block. An agent gives up on its servers after about 10 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The parameter of blocking reads.
pub(super) const WAIT: &str = "wait=5m";
/// Time limit of a blocking read. Agents add up to a sixteenth to its wait.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(6 * 60);
/// Shortest time between two blocking reads that bring nothing new, for agents that do not block.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// An agent. Whoever implements this adds the token.
pub(super) trait Agent: Send + Sync + 'static {
    /// Returns the answer with any status, or why there is none. All requests of a proxy may be repeated.
    fn ask<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Response<Bytes>, String>>;
}

/// A request of the HTTP API.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    pub method: Method,
    /// The path with its parameters.
    pub target: String,
    /// The value of `Cache-Control`.
    pub cache_control: Option<&'static str>,
    pub body: Bytes,
    /// Whether the agent may wait for a change.
    pub blocks: bool,
}

impl Request {
    pub fn get(target: impl Into<String>) -> Self {
        Request { target: target.into(), ..Request::default() }
    }

    pub fn with_body(method: Method, target: impl Into<String>, body: &serde_json::Value) -> Self {
        Request { method, body: body.to_string().into(), ..Request::get(target) }
    }

    /// Returns all but the body.
    pub fn head(&self) -> hyper::http::request::Builder {
        let head = hyper::Request::builder().method(&self.method).uri(&self.target);
        match self.cache_control {
            Some(value) => head.header(hyper::header::CACHE_CONTROL, value),
            None => head,
        }
    }
}

/// Why a request has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ApiError {
    /// The status is not 200.
    #[error("Unexpected response code: {0} ({1})")]
    Status(u16, String),
    /// There is no answer that can be used.
    #[error("{0}")]
    Failed(String),
}

impl From<ApiError> for String {
    fn from(error: ApiError) -> Self {
        error.to_string()
    }
}

/// The HTTP API of an agent. Cheap to clone.
#[derive(Clone)]
pub(super) struct Api(pub Arc<dyn Agent>);

impl Api {
    /// Returns the answer if its status is 200.
    pub async fn ask(&self, request: &Request) -> Result<Response<Bytes>, ApiError> {
        let limit = if request.blocks { BLOCKING_TIMEOUT } else { ANSWER_TIMEOUT };
        let late = |_| ApiError::Failed(format!("the agent has not answered within {} s", limit.as_secs()));
        let answer = timeout(limit, self.0.ask(request)).await.map_err(late)?.map_err(ApiError::Failed)?;
        match answer.status().as_u16() {
            200 => Ok(answer),
            status => Err(ApiError::Status(status, String::from_utf8_lossy(answer.body()).trim_end().to_owned())),
        }
    }

    /// Returns the decoded answer.
    pub async fn json<T: DeserializeOwned>(&self, request: &Request) -> Result<T, ApiError> {
        decode(&self.ask(request).await?)
    }

    /// Reads `target` when its index is higher than `index`, or at once if that is 0. Sets `index` for the next read.
    /// It is 0 after an error, and if the agent sends none.
    pub async fn next(&self, target: &str, index: &mut u64) -> Result<Response<Bytes>, ApiError> {
        let (before, began) = (std::mem::take(index), Instant::now());
        let joint = if target.contains('?') { '&' } else { '?' };
        let request = match before {
            0 => Request::get(target),
            _ => Request { blocks: true, ..Request::get(format!("{target}{joint}index={before}&{WAIT}")) },
        };
        let answer = self.ask(&request).await?;
        let header = answer.headers().get("x-consul-index");
        *index = header.and_then(|index| index.to_str().ok()?.parse().ok()).map_or(0, |index: u64| index.max(1));
        if before > 0 && *index == before {
            sleep_until(began + IDLE_INTERVAL).await;
        }
        Ok(answer)
    }

    /// Gives `target` to `take`, now and after every change. Never returns: what fails is logged and tried again.
    pub async fn follow<T: DeserializeOwned>(
        &self,
        mut retry: Retry,
        target: &str,
        mut take: impl FnMut(Result<T, ApiError>) -> Result<(), String>,
    ) {
        let mut index = 0;
        loop {
            match take(self.next(target, &mut index).await.and_then(|answer| decode(&answer))) {
                Ok(()) if index > 0 => retry.succeeded(),
                Ok(()) => tokio::time::sleep(IDLE_INTERVAL).await,
                Err(why) => {
                    index = 0;
                    retry.failed(why).await;
                }
            }
        }
    }
}

/// Decodes the body. The error says only where it is wrong, because a leaf comes with its private key.
pub(super) fn decode<T: DeserializeOwned>(answer: &Response<Bytes>) -> Result<T, ApiError> {
    serde_json::from_slice(answer.body()).map_err(|error| {
        ApiError::Failed(format!("the agent's answer has an unknown form at {}:{}", error.line(), error.column()))
    })
}
