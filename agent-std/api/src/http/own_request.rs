//! Requests of the agent to itself. They need no socket, but the same rights as any other request.

use bytes::Bytes;
use hyper::Method;

use super::{
    Api,
    params::Params,
    reply::{Body, HttpError, Reply},
    router::{Route, route},
    server::ApiRequest,
    v1,
};

/// The answer to [`Api::ask_own`].
#[derive(Clone, Default)]
pub struct OwnAnswer {
    /// HTTP status.
    pub status: u16,
    /// The value of `X-Consul-Index`, or 0 if the answer has none.
    pub index: u64,
    /// The body: JSON, or the text of an error.
    pub body: Bytes,
}

impl Api {
    /// Answers a request as the HTTP port would. `target` is the encoded path with its query string. An empty `token`
    /// stands for the agent's default token.
    pub async fn ask_own(&self, method: Method, target: &str, token: &str, body: Bytes) -> OwnAnswer {
        let reply = self.carry_out(method, target, token, body).await.unwrap_or_else(Reply::from);
        let header = reply.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("X-Consul-Index"));
        let index = reply.meta.map(|meta| meta.index.max(1)).or_else(|| header?.1.parse().ok());
        let body = match reply.body {
            Body::Empty | Body::Log(_) => Bytes::new(),
            Body::Text(text) => text.into(),
            Body::Json(bytes) => bytes.into(),
            Body::Raw(_, bytes) => bytes,
        };
        OwnAnswer { status: if reply.status == 0 { 200 } else { reply.status }, index: index.unwrap_or(0), body }
    }

    async fn carry_out(&self, method: Method, target: &str, token: &str, body: Bytes) -> Result<Reply, HttpError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (endpoint, rest) = match route(path, true) {
            Route::Found { endpoint, methods, rest } if methods.contains(&method.as_str()) => (endpoint, rest),
            _ => return Err(HttpError::new(404, format!("there is no endpoint for {method} {path}"))),
        };
        let params = Params::parse(query).map_err(|error| HttpError::bad(error.to_string()))?;
        let token = match token {
            "" => self.local.tokens().map(|own| own.default()).unwrap_or_default(),
            given => given.to_owned(),
        };
        v1::call(self, endpoint, &ApiRequest { method, rest, params, token, body, ..ApiRequest::default() }).await
    }
}
