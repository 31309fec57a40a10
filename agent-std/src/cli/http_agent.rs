//! An agent that is reached over HTTP. This module adds the common parts of all requests, and makes a new connection
//! for each request.
//!
//! [`Client`](super::client::Client) waits for one answer at a time. Commands that wait for longer use this module
//! directly.

use std::ops::ControlFlow;

use agent_base::url;
use agent_daemon::http_client::{Endpoint, MAX_ANSWER, basic, begin};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Method, Request, Response, StatusCode, body::Body as _, header};
use indicatif::ProgressBar;

use super::client::ClientError;

/// How commands present themselves, for example in the list of programs that ACLs would refuse.
const NAME: &str = concat!("lictor-command/", env!("CARGO_PKG_VERSION"));

/// An agent, and the common parts of all requests to it.
#[derive(Clone)]
pub(crate) struct HttpAgent {
    pub endpoint: Endpoint,
    pub token: Option<String>,
    /// `user:password`.
    pub basic_auth: Option<String>,
    /// Parameters of every request: `dc`, `ns` and `stale`.
    pub common: Vec<(&'static str, String)>,
}

impl HttpAgent {
    /// Sends a request. The answer may have any status.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
        progress: &ProgressBar,
    ) -> Result<Response<Bytes>, ClientError> {
        let target = self.target(path, query);
        let answer = match self.request(&method, &target, body) {
            Ok(request) => exchange(&self.endpoint, request, progress).await,
            Err(why) => Err(why),
        };
        answer.map_err(|why| self.failed(&method, &target, why))
    }

    /// Sends a GET request whose answer has no end. Calls `each` with every piece of the answer, until `each` returns
    /// `Break` or the agent ends the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub async fn follow(
        &self,
        path: &str,
        query: &[(&str, &str)],
        mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, ClientError> {
        let target = self.target(path, query);
        let failed = |why| self.failed(&Method::GET, &target, why);
        let request = self.request(&Method::GET, &target, Bytes::new()).map_err(failed)?;
        let mut response = begin(&self.endpoint, request).await.map_err(failed)?;
        if response.status() != StatusCode::OK {
            let (head, body) = response.into_parts();
            let body = Limited::new(body, MAX_ANSWER).collect().await.map_err(|error| failed(error.to_string()))?;
            return succeeded(Response::from_parts(head, body.to_bytes())).map(|_| ControlFlow::Continue(()));
        }
        // A broken connection counts as the end of the answer.
        while let Some(Ok(frame)) = response.body_mut().frame().await {
            if frame.data_ref().is_some_and(|data| each(data).is_break()) {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the path with its parameters.
    fn target(&self, path: &str, query: &[(&str, &str)]) -> String {
        let mut pairs: Vec<(&str, &str)> = query.to_vec();
        pairs.extend(self.common.iter().map(|(name, value)| (*name, value.as_str())));
        // Go's client sorts the parameters by name, and errors show the URL.
        pairs.sort_by_key(|&(name, _)| name);
        let mut target = path.to_owned();
        for (index, (name, value)) in pairs.iter().enumerate() {
            target.push(if index == 0 { '?' } else { '&' });
            target.push_str(&format!("{}={}", url::escape_query(name), url::escape_query(value)));
        }
        target
    }

    fn request(&self, method: &Method, target: &str, body: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let mut request = Request::builder().method(method).uri(target).header(header::USER_AGENT, NAME);
        if let Some(token) = &self.token {
            request = request.header("X-Consul-Token", token);
        }
        if let Some(auth) = &self.basic_auth {
            request = request.header(header::AUTHORIZATION, basic(auth));
        }
        request.body(Full::new(body)).map_err(|error| error.to_string())
    }

    fn failed(&self, method: &Method, target: &str, why: String) -> ClientError {
        let verb = match method.as_str() {
            "GET" => "Get",
            "PUT" => "Put",
            "POST" => "Post",
            _ => "Delete",
        };
        let host = match &self.endpoint {
            Endpoint::Tcp(address) => format!("http://{address}"),
            Endpoint::Tls(address, _) => format!("https://{address}"),
            Endpoint::Unix(path) => format!("http://{}", path.display()),
        };
        ClientError::Transport { verb: verb.to_owned(), url: format!("{host}{target}"), why }
    }

    /// Sends a GET request without a progress bar.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Response<Bytes>, ClientError> {
        self.send(Method::GET, path, query, Bytes::new(), &ProgressBar::hidden()).await
    }

    /// Sends a PUT request and returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub async fn put(&self, path: &str, query: &[(&str, &str)], body: impl Into<Bytes>) -> Result<Bytes, ClientError> {
        succeeded(self.send(Method::PUT, path, query, body.into(), &ProgressBar::hidden()).await?)
    }

    /// Sends a DELETE request and returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub async fn delete(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        succeeded(self.send(Method::DELETE, path, query, Bytes::new(), &ProgressBar::hidden()).await?)
    }
}

/// Returns the body of an answer if its status is 200.
///
/// # Errors
/// The status is not 200.
pub(crate) fn succeeded(answer: Response<Bytes>) -> Result<Bytes, ClientError> {
    match answer.status().as_u16() {
        200 => Ok(answer.into_body()),
        status => Err(ClientError::Status { status, body: String::from_utf8_lossy(answer.body()).into_owned() }),
    }
}

/// Returns the index in the answer to a read, or 0 if there is none.
pub(crate) fn index_of(answer: &Response<Bytes>) -> u64 {
    let index = answer.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
    index.unwrap_or(0)
}

/// Sends a request, and waits for the complete answer. `progress` shows how much of it is there.
///
/// # Errors
/// Says why there is no complete answer. Common errors have the same text as in Go.
async fn exchange(
    endpoint: &Endpoint,
    request: Request<Full<Bytes>>,
    progress: &ProgressBar,
) -> Result<Response<Bytes>, String> {
    let response = begin(endpoint, request).await?;
    if let Some(bytes) = response.body().size_hint().exact() {
        progress.set_length(bytes);
    }
    let (head, body) = response.into_parts();
    let body = body.map_frame(|frame| {
        progress.inc(frame.data_ref().map_or(0, |data| data.len() as u64));
        frame
    });
    let body = Limited::new(body, MAX_ANSWER)
        .collect()
        .await
        .map_err(|error| format!("reading the answer: {error}"))?
        .to_bytes();
    Ok(Response::from_parts(head, body))
}
