//! A client for an agent's HTTP API.

use std::{net::SocketAddr, time::Duration};

use serde_json::Value;
use ureq::{Agent, RequestBuilder, http::Response};

use crate::Result;

/// Timeout of a request. Only blocking queries take longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The header with a token.
const TOKEN: &str = "X-Consul-Token";

/// A client of one agent.
#[derive(Clone, Debug)]
pub struct Client {
    agent: Agent,
    base: String,
    address: SocketAddr,
    token: String,
}

/// An answer, whatever its status.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// `X-Consul-Index`, where there is one.
    pub index: Option<u64>,
    /// The body as text.
    pub body: String,
}

impl Client {
    /// A client of the agent whose HTTP port is at `address`.
    pub fn new(address: SocketAddr) -> Self {
        Client::with_limit(address, REQUEST_TIMEOUT)
    }

    /// Works like [`Client::new`], with another timeout.
    pub fn with_limit(address: SocketAddr, limit: Duration) -> Self {
        let config = Agent::config_builder().timeout_global(Some(limit)).http_status_as_error(false).build();
        Client { agent: config.into(), base: format!("http://{address}"), address, token: String::new() }
    }

    /// Returns a client that sends this token with each request, or none if it is empty.
    pub fn with_token(&self, token: &str) -> Self {
        Client { token: token.to_owned(), ..self.clone() }
    }

    /// The agent's HTTP port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// `PUT path` with a body.
    ///
    /// # Errors
    ///
    /// When there is no answer. Every status is accepted.
    pub fn try_put(&self, path: &str, body: &str) -> Result<Answer> {
        answer(path, self.prepare(Agent::put, path).send(body))
    }

    /// `DELETE path`.
    ///
    /// # Errors
    ///
    /// When there is no answer. Every status is accepted.
    pub fn try_delete(&self, path: &str) -> Result<Answer> {
        answer(path, self.prepare(Agent::delete, path).call())
    }

    /// `GET path`.
    ///
    /// # Errors
    ///
    /// When there is no answer. Every status is accepted.
    pub fn ask(&self, path: &str) -> Result<Answer> {
        answer(path, self.prepare(Agent::get, path).call())
    }

    /// `GET path` as JSON.
    ///
    /// # Errors
    ///
    /// When there is no answer, its status is not 200 or it is not JSON.
    pub fn get(&self, path: &str) -> Result<Value> {
        let answer = self.ask(path)?.ok(path)?;
        serde_json::from_str(&answer.body).map_err(|error| format!("{path}: {error}: {}", answer.body).into())
    }

    /// `PUT path` with a body.
    ///
    /// # Errors
    ///
    /// When there is no answer or its status is not 200.
    pub fn put(&self, path: &str, body: &str) -> Result<Answer> {
        answer(path, self.prepare(Agent::put, path).send(body))?.ok(path)
    }

    /// `POST path` with a body.
    ///
    /// # Errors
    ///
    /// When there is no answer or its status is not 200.
    pub fn post(&self, path: &str, body: &str) -> Result<Answer> {
        answer(path, self.prepare(Agent::post, path).send(body))?.ok(path)
    }

    /// Sends a request with any method, token and body. The body of the answer is not read yet, because it may have no
    /// end.
    ///
    /// # Errors
    ///
    /// When there is no answer. Every status is accepted.
    pub fn send(&self, method: &str, path: &str, token: &str, body: &str) -> Result<Response<ureq::Body>> {
        let url = format!("{}{path}", self.base);
        let response = match method {
            "GET" => self.agent.get(url).header(TOKEN, token).call(),
            "DELETE" => self.agent.delete(url).header(TOKEN, token).force_send_body().send(body),
            "POST" => self.agent.post(url).header(TOKEN, token).send(body),
            _ => self.agent.put(url).header(TOKEN, token).send(body),
        };
        response.map_err(|error| format!("{method} {path}: {error}").into())
    }

    /// `DELETE path`.
    ///
    /// # Errors
    ///
    /// When there is no answer or its status is not 200.
    pub fn delete(&self, path: &str) -> Result<Answer> {
        answer(path, self.prepare(Agent::delete, path).call())?.ok(path)
    }

    /// `GET path` as bytes.
    ///
    /// # Errors
    ///
    /// When there is no answer or its status is not 200.
    pub fn get_bytes(&self, path: &str) -> Result<Vec<u8>> {
        let mut response = self.prepare(Agent::get, path).call()?;
        let status = response.status().as_u16();
        let bytes = response.body_mut().with_config().limit(u64::MAX).read_to_vec()?;
        if status == 200 { Ok(bytes) } else { Err(format!("{path}: status {status}").into()) }
    }

    /// `PUT path` with bytes.
    ///
    /// # Errors
    ///
    /// When there is no answer or its status is not 200.
    pub fn put_bytes(&self, path: &str, body: &[u8]) -> Result<Answer> {
        answer(path, self.prepare(Agent::put, path).send(body))?.ok(path)
    }

    /// Sends a request with any method. Returns the JSON of the answer, or null if that is empty.
    ///
    /// # Errors
    ///
    /// When there is no answer, its status is not 200 or it is not JSON.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        let response = self.send(method, path, &self.token, body)?;
        let body = answer(path, Ok(response))?.ok(&format!("{method} {path}"))?.body;
        Ok(if body.is_empty() { Value::Null } else { serde_json::from_str(&body)? })
    }

    fn prepare<B>(&self, method: fn(&Agent, String) -> RequestBuilder<B>, path: &str) -> RequestBuilder<B> {
        let request = method(&self.agent, format!("{}{path}", self.base));
        if self.token.is_empty() { request } else { request.header(TOKEN, &self.token) }
    }
}

impl Answer {
    fn ok(self, path: &str) -> Result<Self> {
        if self.status == 200 { Ok(self) } else { Err(format!("{path}: status {}: {}", self.status, self.body).into()) }
    }
}

fn answer(path: &str, response: std::result::Result<Response<ureq::Body>, ureq::Error>) -> Result<Answer> {
    let mut response = response.map_err(|error| format!("{path}: {error}"))?;
    let index = response.headers().get("X-Consul-Index").and_then(|value| value.to_str().ok()?.parse().ok());
    Ok(Answer { status: response.status().as_u16(), index, body: response.body_mut().read_to_string()? })
}

/// Text of a JSON field. If the field is missing, the text is empty, so it never equals an expected name.
pub fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

/// The elements of a JSON list. Any other value has none.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
