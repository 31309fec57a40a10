//! An agent in another process. A proxy asks it about every connection, so connections to it are used again.

use std::sync::{Mutex, MutexGuard};

use agent_base::{BoxFuture, dial, sync::lock};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Response, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use super::api::{Agent, Request};
use crate::http_client::{Endpoint, MAX_ANSWER, basic};

/// Maximum number of unused connections. An agent allows 200 from one address by default, for all proxies together.
const MAX_IDLE: usize = 8;
/// How a proxy presents itself, for example in the list of programs that ACLs would refuse.
const NAME: &str = concat!("lictor-proxy/", env!("CARGO_PKG_VERSION"));

type Connection = http1::SendRequest<Full<Bytes>>;

/// The HTTP API of an agent of Lictor or of Consul.
pub struct RemoteAgent {
    endpoint: Endpoint,
    token: Option<String>,
    basic_auth: Option<String>,
    idle: Mutex<Vec<Connection>>,
}

impl RemoteAgent {
    /// Does not connect yet. `basic_auth` is `user:password`.
    pub fn new(endpoint: Endpoint, token: Option<String>, basic_auth: Option<String>) -> Self {
        RemoteAgent { endpoint, token, basic_auth, idle: Mutex::default() }
    }

    async fn connect(&self) -> Result<Connection, String> {
        let stream = self.endpoint.connect(Instant::now() + dial::TIMEOUT).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // This task ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn exchange(&self, mut connection: Connection, request: &Request) -> Result<Response<Bytes>, String> {
        let host = match &self.endpoint {
            Endpoint::Tcp(address) | Endpoint::Tls(address, _) => address,
            Endpoint::Unix(_) => "localhost",
        };
        let mut head = request.head().header(header::HOST, host).header(header::USER_AGENT, NAME);
        if let Some(token) = &self.token {
            head = head.header("X-Consul-Token", token);
        }
        if let Some(user) = &self.basic_auth {
            head = head.header(header::AUTHORIZATION, basic(user));
        }
        let request = head.body(Full::new(request.body.clone())).map_err(|error| error.to_string())?;
        connection.ready().await.map_err(|error| self.explain(&error))?;
        let (head, body) = connection.send_request(request).await.map_err(|error| self.explain(&error))?.into_parts();
        let body = Limited::new(body, MAX_ANSWER).collect().await;
        let body = body.map_err(|error| format!("reading the answer: {error}"))?;
        let mut idle = self.idle();
        if idle.len() < MAX_IDLE {
            idle.push(connection);
        }
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    /// If the agent needs a client certificate, it says so only after the handshake.
    fn explain(&self, error: &hyper::Error) -> String {
        let mut causes = std::iter::successors(std::error::Error::source(error), |&cause| cause.source());
        let of_tls = match (&self.endpoint, causes.find_map(|cause| cause.downcast_ref())) {
            (Endpoint::Tls(_, tls), Some(cause)) => tls.explain(cause),
            _ => None,
        };
        of_tls.unwrap_or_else(|| format!("the connection to the agent has failed: {error}"))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        lock(&self.idle)
    }
}

impl Agent for RemoteAgent {
    fn ask<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Response<Bytes>, String>> {
        Box::pin(async move {
            let known = self.idle().pop();
            // The agent may have closed it in the meantime. A blocking read is not repeated here, because its index may
            // mean nothing to an agent that has restarted.
            if let Some(connection) = known.filter(|connection| !connection.is_closed()) {
                let answer = self.exchange(connection, request).await;
                if answer.is_ok() || request.blocks {
                    return answer;
                }
            }
            self.exchange(self.connect().await?, request).await
        })
    }
}
