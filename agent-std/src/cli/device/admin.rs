//! Requests of the commands that manage the tokens of boards. They may use the management token of a cluster folder.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use clap::ArgMatches;
use hyper::Method;
use indicatif::ProgressBar;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::files::Files;
use crate::cli::{member::Member, 
    client::{Client, ClientError},
    cluster::{folder::MANAGEMENT, silently},
    context::Context,
    flags,
    http_agent::succeeded,
    setup::server::Server,
};

/// Timeout of a request. The slowest one lists the gossip keys: in a pool of 10,000 members, it waits 16 s for answers.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An agent of the cluster.
pub struct Admin {
    pub client: Client,
}

impl Admin {
    /// Creates the client. As in `acl enable`, a token from the flags comes first, then the management token in `folder`,
    /// and then the environment.
    ///
    /// # Errors
    /// `folder` is missing, a token file cannot be read, or a flag is invalid.
    pub fn connect(context: &Context<'_>, matches: &ArgMatches, folder: Option<&Path>) -> Result<Self, String> {
        if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
            return Err(format!(
                "-cluster={}: there is no such directory. `cluster create` writes it",
                folder.display()
            ));
        }
        let file = folder.map(|folder| folder.join(MANAGEMENT)).filter(|file| file.exists());
        let own = Files::new(&mut std::io::empty()).text(file.map(|file| file.display().to_string()).as_deref())?;
        let env = |name: &str| match name {
            "CONSUL_HTTP_TOKEN" if !own.is_empty() => Some(own.clone()),
            "CONSUL_HTTP_TOKEN_FILE" if !own.is_empty() => None,
            "CONSUL_HTTP_ADDR" => context.env(name).or_else(|| Server::address_for(context, folder?)),
            _ => (context.env)(name),
        };
        silently(context, &env, |with_token| Client::connect(with_token, matches)).map(|client| Admin { client })
    }

    /// Creates the client of a command with the flag `-cluster`.
    ///
    /// # Errors
    /// See [`Admin::connect`].
    pub fn of_flags(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, String> {
        Admin::connect(context, matches, flags::cluster(context, matches)?.as_deref())
    }

    /// Reads a list. Go encodes an empty one as null.
    ///
    /// # Errors
    /// There is no answer in time, its status is not 200, or it has another structure.
    pub fn list<T: DeserializeOwned>(&self, path: &str, query: &[(&str, &str)]) -> Result<Vec<T>, ClientError> {
        let all: Option<Vec<T>> = serde_json::from_slice(&self.send(Method::GET, path, query, Bytes::new())?)?;
        Ok(all.unwrap_or_default())
    }

    /// Reads an object.
    ///
    /// # Errors
    /// See [`Admin::list`].
    pub fn get(&self, path: &str) -> Result<Value, ClientError> {
        Ok(serde_json::from_slice(&self.send(Method::GET, path, &[], Bytes::new())?)?)
    }

    /// Writes an object, and returns the answer.
    ///
    /// # Errors
    /// See [`Admin::list`]. If there was no answer, the object may have been written.
    pub fn put(&self, path: &str, body: &Value) -> Result<Value, ClientError> {
        Ok(serde_json::from_slice(&self.send(Method::PUT, path, &[], body.to_string().into())?)?)
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// See [`Admin::put`].
    pub fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.send(Method::DELETE, path, &[], Bytes::new()).map(drop)
    }

    /// Sends a request, and returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer in time, or its status is not 200.
    pub fn send(&self, method: Method, path: &str, query: &[(&str, &str)], body: Bytes) -> Result<Bytes, ClientError> {
        let (verb, progress) = (method.to_string(), ProgressBar::hidden());
        let answer = self
            .client
            .run(async |remote| tokio::time::timeout(TIMEOUT, remote.send(method, path, query, body, &progress)).await);
        let why = format!("no answer within {} s", TIMEOUT.as_secs());
        succeeded(answer.map_err(|_| ClientError::Transport { verb, url: path.to_owned(), why })??)
    }

    /// Returns the members of the agent's LAN pool.
    ///
    /// # Errors
    /// The agent does not list them.
    pub fn members(&self) -> Result<Vec<Member>, String> {
        self.list("/v1/agent/members", &[]).map_err(|error| format!("Error retrieving members: {error}"))
    }
}

/// Returns the text of a JSON field. It is empty if the field is missing.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}
