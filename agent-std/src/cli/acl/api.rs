//! Requests to `/v1/acl`.

use agent_base::url;
use bytes::Bytes;
use clap::ArgMatches;
use hyper::Method;
use indicatif::ProgressBar;
use serde_json::Value;

use crate::cli::{
    client::{Client, ClientError},
    context::Context,
    http_agent::{HttpAgent, succeeded},
};

/// The ACL endpoints of an agent.
pub(super) struct Api(Client);

impl Api {
    pub(super) fn connect(context: &Context<'_>, matches: &ArgMatches) -> Result<Api, String> {
        Client::connect(context, matches).map(Api)
    }

    /// Sends a GET request.
    pub(super) fn read(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, ClientError> {
        self.0.get(path, query)
    }

    /// Sends a GET request for a list. Go encodes an empty list as null.
    pub(super) fn list(&self, path: &str, query: &[(&str, &str)]) -> Result<Vec<Value>, ClientError> {
        let all: Option<Vec<Value>> = self.0.get(path, query)?;
        Ok(all.unwrap_or_default())
    }

    /// Sends a GET request for an object that may not exist.
    pub(super) fn find(&self, path: &str) -> Result<Option<Value>, ClientError> {
        let answer = self.0.run(async |remote| remote.get(path, &[]).await)?;
        match answer.status().as_u16() {
            404 => Ok(None),
            _ => Ok(Some(serde_json::from_slice(&succeeded(answer)?)?)),
        }
    }

    /// Returns the token with this secret. The request uses that token's own rights.
    pub(super) fn token_of(&self, secret: &str) -> Result<Value, ClientError> {
        Ok(serde_json::from_slice(&self.with(secret, Method::GET, "/v1/acl/token/self")?)?)
    }

    /// Deletes the token with this secret.
    pub(super) fn logout_of(&self, secret: &str) -> Result<(), ClientError> {
        self.with(secret, Method::POST, "/v1/acl/logout").map(drop)
    }

    /// Sends a request with another token than usual.
    pub(super) fn with(&self, secret: &str, method: Method, path: &str) -> Result<Bytes, ClientError> {
        succeeded(self.0.run(async |remote| {
            let remote = HttpAgent { token: Some(secret.to_owned()), ..remote.clone() };
            remote.send(method, path, &[], Bytes::new(), &ProgressBar::hidden()).await
        })?)
    }

    pub(super) fn put(&self, path: &str, body: &Value) -> Result<Value, ClientError> {
        Ok(serde_json::from_slice(&self.0.put(path, &[], body.to_string())?)?)
    }

    /// Sends a PUT request whose answer has no body.
    pub(super) fn set(&self, path: &str, body: &Value) -> Result<(), ClientError> {
        self.0.put(path, &[], body.to_string()).map(drop)
    }

    /// Sends a POST request and returns the body of the answer.
    pub(super) fn post(&self, path: &str, body: &Value) -> Result<Bytes, ClientError> {
        self.0.ask(Method::POST, path, &[], body.to_string())
    }

    pub(super) fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.0.delete(path, &[]).map(drop)
    }
}

/// Returns `base/name`. The name may contain any characters.
pub(super) fn path(base: &str, name: &str) -> String {
    format!("{base}/{}", url::escape_path(name).replace('/', "%2F"))
}
