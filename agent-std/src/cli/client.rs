//! The HTTP client of the command line. It makes one connection for each request, and has the environment variables and
//! error texts of Consul (cli.md §1).

mod management;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{error_kind::ErrorKind, text::io_error_text};
use agent_daemon::{
    http_client::{Endpoint, endpoint},
    proxy::RemoteAgent,
};
use agent_rpc::tls::{WebOptions, WebTls};
use bytes::Bytes;
use clap::ArgMatches;
use hyper::Method;
use indicatif::ProgressBar;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use super::{
    context::Context, flags, hints::FailedRequest, http_agent::HttpAgent, member::Member, own_server::server::Server,
};

/// A configured client.
#[derive(Clone)]
pub struct Client {
    remote: HttpAgent,
    runtime: Arc<tokio::runtime::Runtime>,
    progress: ProgressBar,
    timeout: Timeout,
    /// See [`Terminal::failed`](super::terminal::Terminal::failed).
    failed: Arc<Mutex<Option<FailedRequest>>>,
}

/// The time limit of each request.
#[derive(Clone, Copy)]
enum Timeout {
    None,
    /// The error is [`ClientError::Timeout`].
    After(Duration),
    /// [`management::TIMEOUT`], and the error is [`ClientError::Transport`]. Commands that manage a cluster explain their
    /// failed requests themselves, so no hint follows.
    Management,
}

/// An answer of any status.
pub struct Response {
    /// HTTP status.
    pub status: u16,
    /// The body.
    pub body: Bytes,
    /// Whether the agent says that it has left out what the token may not read.
    pub is_partial: bool,
}

/// Why a request has failed. The texts are Consul's.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// There was no answer.
    #[error("{verb} \"{url}\": {why}")]
    Transport {
        /// `Get`, `Put`, `Post` or `Delete`.
        verb: String,
        /// The full URL.
        url: String,
        /// The system's reason.
        why: String,
    },
    /// The agent has accepted the request, but has not answered in time.
    #[error("timeout: the agent has not answered within {0:?}")]
    Timeout(Duration),
    /// The status of the answer is not 200.
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        /// HTTP status.
        status: u16,
        /// The body as text.
        body: String,
    },
    /// The same as `Status`, for reads of keys, where Consul does not show the body.
    #[error("Unexpected response code: {0}")]
    BareStatus(u16),
    /// The answer lacks items, and the caller needs all.
    #[error("the token may not read all of them")]
    Partial,
    /// The body is not a valid answer to this request.
    #[error("cannot decode the agent's answer: {0}")]
    Body(#[from] serde_json::Error),
}

impl Client {
    /// Creates a client like [`Client::new`], with the error text of most commands.
    ///
    /// # Errors
    /// The same as for [`Client::new`].
    pub fn connect(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, String> {
        let name = context.product.name();
        Client::new(context, matches).map_err(|error| format!("Error connecting to {name} agent: {error}"))
    }

    /// Creates a client. Flags take precedence over environment variables, and these over the server of
    /// `setup`, with its management token.
    ///
    /// # Errors
    /// A token file cannot be read, or a setting is not supported.
    pub fn new(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, String> {
        let setting = |flag: &str, variable: &str| {
            let given = flags::value(matches, flag).filter(|value| !value.is_empty()).map(str::to_owned);
            given.or_else(|| context.env(variable))
        };
        let own = Server::in_use(context, matches)?;
        let address = setting("http-addr", "CONSUL_HTTP_ADDR").or_else(|| own.as_ref().map(Server::http_address));
        let address = address.unwrap_or_else(|| "127.0.0.1:8500".to_owned());
        let says = |variable: &str, word: bool| {
            context.env(variable).is_some_and(|given| agent_base::text::parse_bool(&given) == Some(word))
        };
        // If the user asks for TLS, use it even if the address starts with `http://`.
        let secure = address.starts_with("https://") || says("CONSUL_HTTP_SSL", true);
        let bare = address.strip_prefix("https://").unwrap_or(&address);
        let endpoint = match endpoint(bare, if secure { 443 } else { 80 })? {
            Endpoint::Tcp(address) if secure => {
                Endpoint::Tls(address, tls(&setting, says("CONSUL_HTTP_SSL_VERIFY", false))?)
            }
            Endpoint::Tcp(address) => {
                // The token would travel in plain text although the user expects TLS.
                let tls = ["ca-file", "ca-path", "client-cert", "client-key", "tls-server-name"];
                for flag in tls.into_iter().filter(|flag| flags::is_given(matches, flag)) {
                    eprintln!(
                        "Warning: -{flag} has no effect, because the agent's address does not begin with https://"
                    );
                }
                Endpoint::Tcp(address)
            }
            endpoint => endpoint,
        };
        if let Some(server) = &own {
            // The user changes the management token by editing its file. `setup` reports an error here.
            let _ = super::own_server::secrets::remember(server);
        }
        let token = match (token(context, matches)?, own.map(|server| server.management_token())) {
            // The file is missing until `setup` has finished.
            (None, Some(file)) if file.exists() => Some(read_token(&file.display().to_string())?),
            (given, _) => given,
        };
        let mut common = Vec::new();
        // Some commands do not have these flags.
        if let Ok(Some(dc)) = matches.try_get_one::<String>("datacenter") {
            common.push(("dc", dc.clone()));
        }
        if let Some(partition) = context.env("CONSUL_PARTITION").filter(|partition| partition != "default") {
            return Err(format!(
                "CONSUL_PARTITION is {partition:?}, but there are no admin partitions besides \"default\""
            ));
        }
        // Send the namespace, so that an agent without namespaces refuses the request. Otherwise it would apply the
        // request to everything.
        if let Ok(given) = matches.try_get_one::<String>("namespace")
            && let Some(namespace) = given.cloned().or_else(|| context.env("CONSUL_NAMESPACE"))
            && !namespace.is_empty()
        {
            common.push(("ns", namespace));
        }
        if let Ok(Some(true)) = matches.try_get_one::<bool>("stale") {
            common.push(("stale", String::new()));
        }
        let remote = HttpAgent { endpoint, token, basic_auth: context.env("CONSUL_HTTP_AUTH"), common };
        Ok(Client { failed: context.terminal.failed.clone(), ..Client::of(remote)? })
    }

    fn of(remote: HttpAgent) -> Result<Self, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| format!("cannot start: {error}"))?;
        Ok(Client {
            remote,
            runtime: Arc::new(runtime),
            progress: ProgressBar::hidden(),
            timeout: Timeout::None,
            failed: Arc::default(),
        })
    }

    /// Shows on `progress` how much of an answer has been received.
    #[must_use]
    pub fn with_progress(self, progress: ProgressBar) -> Self {
        Client { progress, ..self }
    }

    /// Limits the time of each request.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Client { timeout: Timeout::After(timeout), ..self }
    }

    /// Returns a client for the same agent and token that has the limit of [`Timeout::Management`], but whose failed
    /// requests get hints.
    #[must_use]
    pub fn with_hints(&self) -> Self {
        self.clone().with_timeout(management::TIMEOUT)
    }

    /// Returns the same agent for a proxy, which keeps its connections open.
    pub(super) fn into_agent(self) -> RemoteAgent {
        let HttpAgent { endpoint, token, basic_auth, .. } = self.remote;
        RemoteAgent::new(endpoint, token, basic_auth)
    }

    /// Sends a GET request and decodes the answer.
    ///
    /// # Errors
    /// There is no answer, its status is not 200, or its body has another structure.
    pub fn get<T: DeserializeOwned>(&self, path: &str, query: &[(&str, &str)]) -> Result<T, ClientError> {
        Ok(serde_json::from_slice(&self.expect_ok(Method::GET, path, query, Bytes::new())?)?)
    }

    /// Sends a GET request, and returns the answer with all its fields.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub fn read(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, ClientError> {
        self.get(path, query)
    }

    /// Sends a GET request for a list. Go encodes an empty one as null.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub fn list<T: DeserializeOwned>(&self, path: &str, query: &[(&str, &str)]) -> Result<Vec<T>, ClientError> {
        self.get(path, query).map(Option::unwrap_or_default)
    }

    /// Like [`Client::list`], for a caller that draws conclusions from what is missing. Status 404 is an empty list.
    ///
    /// # Errors
    /// See [`Client::get`]. It is also an error if ACLs have hidden items.
    pub fn whole_list<T: DeserializeOwned>(&self, path: &str, query: &[(&str, &str)]) -> Result<Vec<T>, ClientError> {
        let answer = self.exchange(Method::GET, path, query, Bytes::new())?;
        match answer.status {
            _ if answer.is_partial => Err(ClientError::Partial),
            200 => Ok(serde_json::from_slice::<Option<_>>(&answer.body)?.unwrap_or_default()),
            404 => Ok(Vec::new()),
            _ => Err(unexpected(&answer)),
        }
    }

    /// Returns the members of the agent's LAN pool.
    ///
    /// # Errors
    /// The agent does not list them.
    pub fn members(&self) -> Result<Vec<Member>, String> {
        self.list("/v1/agent/members", &[]).map_err(|error| format!("Error retrieving members: {error}"))
    }

    /// Sends a GET request for an object that may not exist. Unlike [`Client::find`], an error has the body of the
    /// answer, and no hint follows.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub fn find_object(&self, path: &str) -> Result<Option<Value>, ClientError> {
        let answer = self.exchange(Method::GET, path, &[], Bytes::new())?;
        match answer.status {
            200 => Ok(Some(serde_json::from_slice(&answer.body)?)),
            404 => Ok(None),
            _ => Err(unexpected(&answer)),
        }
    }

    /// Sends a GET request for keys. Returns `None` if the status is 404.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub fn find<T: DeserializeOwned>(&self, path: &str, query: &[(&str, &str)]) -> Result<Option<T>, ClientError> {
        let answer = self.send(Method::GET, path, query, Bytes::new())?;
        match answer.status {
            200 => Ok(Some(serde_json::from_slice(&answer.body)?)),
            404 => Ok(None),
            status => Err(ClientError::BareStatus(status)),
        }
    }

    /// Sends a GET request and returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub fn get_bytes(&self, path: &str) -> Result<Bytes, ClientError> {
        self.expect_ok(Method::GET, path, &[], Bytes::new())
    }

    /// Sends a PUT request and returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub fn put(&self, path: &str, query: &[(&str, &str)], body: impl Into<Bytes>) -> Result<Bytes, ClientError> {
        self.expect_ok(Method::PUT, path, query, body.into())
    }

    /// Writes an object, and returns the decoded answer.
    ///
    /// # Errors
    /// See [`Client::get`]. If there was no answer, the object may have been written.
    pub fn put_object(&self, path: &str, object: &Value) -> Result<Value, ClientError> {
        Ok(serde_json::from_slice(&self.put(path, &[], object.to_string())?)?)
    }

    /// Sends a DELETE request and returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub fn delete(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, ClientError> {
        self.expect_ok(Method::DELETE, path, query, Bytes::new())
    }

    /// Sends a request with a body and any method. Returns the body of the answer.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub fn ask(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Bytes, ClientError> {
        self.expect_ok(method, path, query, body.into())
    }

    /// Sends a request with another token than usual, and returns the body of the answer. No hint follows an error,
    /// because that would be about the usual token.
    ///
    /// # Errors
    /// There is no answer, or its status is not 200.
    pub fn ask_as(&self, secret: &str, method: Method, path: &str) -> Result<Bytes, ClientError> {
        self.with_token(secret).exchange(method, path, &[], Bytes::new()).and_then(body_of)
    }

    /// Returns a client for the same agent with another token.
    pub fn with_token(&self, secret: &str) -> Self {
        let mut other = self.clone();
        other.remote.token = Some(secret.to_owned());
        other
    }

    /// Returns the token with this secret. The request uses that token's own rights.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub fn token_of(&self, secret: &str) -> Result<Value, ClientError> {
        Ok(serde_json::from_slice(&self.ask_as(secret, Method::GET, "/v1/acl/token/self")?)?)
    }

    fn expect_ok(&self, method: Method, path: &str, query: &[(&str, &str)], body: Bytes) -> Result<Bytes, ClientError> {
        self.send(method, path, query, body).and_then(body_of)
    }

    /// Sends a request, and waits for the answer until the time limit.
    fn exchange(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response, ClientError> {
        let sent = self.remote.send(method.clone(), path, query, body, &self.progress);
        let response = self.runtime.block_on(async {
            match self.timeout {
                Timeout::None => sent.await,
                Timeout::After(limit) => timeout(limit, sent).await.map_err(|_| ClientError::Timeout(limit))?,
                Timeout::Management => {
                    timeout(management::TIMEOUT, sent).await.map_err(|_| ClientError::Transport {
                        verb: method.to_string(),
                        url: path.to_owned(),
                        why: format!("no answer within {} s", management::TIMEOUT.as_secs()),
                    })?
                }
            }
        })?;
        let is_partial =
            response.headers().get("X-Consul-Results-Filtered-By-ACLs").is_some_and(|value| value == "true");
        Ok(Response { status: response.status().as_u16(), body: response.into_body(), is_partial })
    }

    /// Like [`Client::exchange`], and keeps a failed request for the hint after the command.
    fn send(&self, method: Method, path: &str, query: &[(&str, &str)], body: Bytes) -> Result<Response, ClientError> {
        let answer = self.exchange(method.clone(), path, query, body);
        if matches!(self.timeout, Timeout::Management) {
            return answer;
        }
        let failed = match &answer {
            Ok(Response { status: status @ (401 | 403 | 500), body, .. }) => {
                Some((*status, String::from_utf8_lossy(body).into_owned()))
            }
            Ok(_) => None,
            Err(error) => Some((0, error.to_string())),
        };
        if let (Some((status, text)), Ok(mut last)) = (failed, self.failed.lock()) {
            let (remote, kind) = (self.remote.clone(), ErrorKind::of(&text));
            *last = Some(FailedRequest { remote, method, path: path.to_owned(), status, text, kind });
        }
        answer
    }

    /// Runs a job that waits for several things at the same time. It runs on this client's thread, and sends its
    /// requests through the [`HttpAgent`].
    pub(super) fn run<T>(&self, job: impl AsyncFnOnce(&HttpAgent) -> T) -> T {
        self.runtime.block_on(job(&self.remote))
    }
}

/// Returns the settings for HTTPS from flags and environment variables.
fn tls(setting: &impl Fn(&str, &str) -> Option<String>, skip_verify: bool) -> Result<WebTls, String> {
    let (ca_file, ca_path) = (setting("ca-file", "CONSUL_CACERT"), setting("ca-path", "CONSUL_CAPATH"));
    let own = (setting("client-cert", "CONSUL_CLIENT_CERT"), setting("client-key", "CONSUL_CLIENT_KEY"));
    let own = match &own {
        (Some(certificate), Some(key)) => Some((certificate.as_ref(), key.as_ref())),
        (None, None) => None,
        _ => return Err("both client cert and client key must be provided".to_owned()),
    };
    let name = setting("tls-server-name", "CONSUL_TLS_SERVER_NAME");
    WebTls::new(&WebOptions {
        ca_file: ca_file.as_deref().map(AsRef::as_ref),
        ca_path: ca_path.as_deref().map(AsRef::as_ref),
        own,
        name: name.as_deref(),
        skip_verify,
    })
    .map(WebTls::for_agent)
}

/// Returns the text of a field in an answer. It is empty if the field is missing.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

fn body_of(answer: Response) -> Result<Bytes, ClientError> {
    if answer.status == 200 { Ok(answer.body) } else { Err(unexpected(&answer)) }
}

fn unexpected(answer: &Response) -> ClientError {
    ClientError::Status { status: answer.status, body: String::from_utf8_lossy(&answer.body).into_owned() }
}

/// Returns the token to send. As in Consul, a token file takes precedence over a token, unless the file is empty. Flags
/// take precedence over the environment.
fn token(context: &Context<'_>, matches: &ArgMatches) -> Result<Option<String>, String> {
    let flag = |name| flags::value(matches, name).filter(|value| !value.is_empty()).map(str::to_owned);
    for (file, token) in
        [(flag("token-file"), flag("token")), (context.env("CONSUL_HTTP_TOKEN_FILE"), context.env("CONSUL_HTTP_TOKEN"))]
    {
        let read = file.map(|file| read_token(&file)).transpose()?;
        if let Some(token) = read.filter(|token| !token.is_empty()).or(token) {
            return Ok(Some(token));
        }
    }
    Ok(None)
}

fn read_token(path: &str) -> Result<String, String> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(format!("Error loading token file: open {path}: {}", io_error_text(&error))),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use super::*;

    #[test]
    fn token_files_come_before_tokens_and_flags_before_the_environment() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        std::fs::write(path("full"), "filed\n").unwrap();
        std::fs::write(path("empty"), "\n").unwrap();
        let sent = |flags: &[String], env: &[(&str, String)]| {
            let line = std::iter::once("t".to_owned()).chain(flags.iter().cloned());
            let matches = flags::http(clap::Command::new("t")).try_get_matches_from(line).unwrap();
            let context = Context {
                product: Product::Consul,
                input: &mut std::io::empty(),
                out: &mut std::io::sink(),
                err: &mut std::io::sink(),
                env: &|name| env.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone()),
                terminal: <_>::default(),
            };
            token(&context, &matches)
        };
        let file = |name: &str| format!("--token-file={}", path(name));
        let plain = || "--token=plain".to_owned();
        let env = |name: &str| {
            [("CONSUL_HTTP_TOKEN_FILE", path(name)), ("CONSUL_HTTP_TOKEN", "of the environment".to_owned())]
        };
        let is = |token: &str| Ok(Some(token.to_owned()));
        assert_eq!(sent(&[plain(), file("full")], &[]), is("filed"));
        assert_eq!(sent(&[plain(), file("empty")], &[]), is("plain"));
        assert_eq!(sent(&[plain()], &env("full")), is("plain"));
        assert_eq!(sent(&[], &env("full")), is("filed"));
        assert_eq!(sent(&[], &env("empty")), is("of the environment"));
        assert_eq!(sent(&[], &[]), Ok(None));
        assert!(sent(&[file("none")], &env("full")).unwrap_err().starts_with("Error loading token file: open "));
    }
}
