//! gRPC checks. They call the standard health method of gRPC servers (`grpc.health.v1`).

use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use agent_base::dial;
use agent_config::definition::CheckKind;
use agent_core::checks::Health;
use agent_rpc::tls::Security;
use bytes::Bytes;
use h2::client::SendRequest;
use hyper::{HeaderMap, Request, StatusCode, http::uri::Scheme};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf, join, split},
    time::Instant,
};

use crate::driver::HostJob;

const PATH: &str = "/grpc.health.v1.Health/Check";
/// Maximum length of the headers of an answer, in bytes.
const MAX_HEADERS: u32 = 16_384;
/// Maximum length of an answer in bytes. A valid answer has seven.
const MAX_ANSWER: usize = 4096;

/// The names of the errors of gRPC, by their number.
const STATUSES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Consul's text for a server that answers anything other than "serving".
const UNHEALTHY: &str = "gRPC application didn't report service healthy";

/// The server to ask, and how to reach it.
struct Check {
    /// `host:port` or `host:port/service`.
    target: String,
    tls: Option<Tls>,
}

/// How to verify the server.
struct Tls {
    security: Security,
    /// The name that the certificate must have. If it is `None`, the agent's settings decide.
    name: Option<String>,
    skip_verify: bool,
}

/// Returns the job of a gRPC check, or `None` for all other checks.
pub(crate) fn job(kind: &CheckKind, security: &Security) -> Option<HostJob> {
    let CheckKind::Grpc { target, use_tls, tls_skip_verify, tls_server_name, .. } = kind else { return None };
    let tls = use_tls.then(|| Tls {
        security: security.clone(),
        name: Some(tls_server_name.clone()).filter(|name| !name.is_empty()),
        skip_verify: *tls_skip_verify,
    });
    let check = Arc::new(Check { target: target.clone(), tls });
    Some(HostJob::CheckFunction(Arc::new(move |limit| {
        let (check, deadline) = (check.clone(), Instant::now() + limit);
        Box::pin(async move {
            match check.ask(deadline).await {
                Ok(true) => (Health::Passing, format!("gRPC check {}: success", check.target)),
                Ok(false) => (Health::Critical, UNHEALTHY.to_owned()),
                Err(why) => (Health::Critical, format!("gRPC check {}: {why}", check.target)),
            }
        })
    })))
}

impl Check {
    /// Asks the server whether it is healthy.
    async fn ask(&self, deadline: Instant) -> Result<bool, String> {
        let (address, service) = self.target.split_once('/').unwrap_or((&self.target, ""));
        let stream = dial::tcp(address, deadline).await.map_err(|error| error.to_string())?;
        let Some(Tls { security, name, skip_verify }) = &self.tls else {
            return talk(stream, Scheme::HTTP, address, service).await.map_err(|error| match error.kind() {
                io::ErrorKind::ConnectionAborted => format!("{error}. If the server uses TLS, set grpc_use_tls"),
                _ => error.to_string(),
            });
        };
        let tls = security.web(name.as_deref(), *skip_verify)?.speaking(b"h2");
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let stream = tls.connect(host, stream).await?;
        // If the server needs a client certificate, it reports that only after the handshake.
        let ((from, to), mut first) = (split(stream), None);
        let answer = talk(join(KeepsError { from, first: &mut first }, to), Scheme::HTTPS, address, service).await;
        answer
            .map_err(|error| first.unwrap_or(error))
            .map_err(|error| tls.explain(&error).unwrap_or_else(|| error.to_string()))
    }
}

/// Keeps the first error of a read. h2 passes on only its text, and an error of TLS is explained by its type.
struct KeepsError<'a, R> {
    from: R,
    first: &'a mut Option<io::Error>,
}

impl<R: AsyncRead + Unpin> AsyncRead for KeepsError<'_, R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.from).poll_read(cx, buf).map_err(|error| self.first.get_or_insert(error).kind().into())
    }
}

/// Makes the call on a new connection, which ends with it.
async fn talk(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    scheme: Scheme,
    authority: &str,
    service: &str,
) -> io::Result<bool> {
    let request = Request::post(format!("{scheme}://{authority}{PATH}"));
    let request = request.header("content-type", "application/grpc").header("te", "trailers").body(());
    let request = request.map_err(io::Error::other)?;
    let mut settings = h2::client::Builder::new();
    let (sender, connection) = settings.max_header_list_size(MAX_HEADERS).handshake(stream).await.map_err(broken)?;
    let mut answer = pin!(call(sender, request, service));
    tokio::select! {
        biased;
        answer = &mut answer => answer,
        // The call has got all that has arrived, and ends now. The connection knows better why it has failed.
        ended = connection => answer.await.or_else(|error| ended.map_err(broken).and(Err(error))),
    }
}

async fn call(sender: SendRequest<Bytes>, request: Request<()>, service: &str) -> io::Result<bool> {
    let mut sender = sender.ready().await.map_err(broken)?;
    let (response, mut body) = sender.send_request(request, false).map_err(broken)?;
    body.send_data(message(service).into(), true).map_err(broken)?;
    let (head, mut body) = response.await.map_err(broken)?.into_parts();
    if head.status != StatusCode::OK {
        return Err(io::Error::other(format!("the server answers with the HTTP status {}", head.status)));
    }
    let mut answer = Vec::new();
    while let Some(piece) = body.data().await {
        answer.extend_from_slice(&piece.map_err(broken)?);
        if answer.len() > MAX_ANSWER {
            return Err(io::Error::other("the answer is too long for a health check"));
        }
    }
    // An answer without a message has its status in the headers.
    let trailers = body.trailers().await.map_err(broken)?;
    is_serving(&answer, trailers.as_ref().unwrap_or(&head.headers))
}

fn broken(error: h2::Error) -> io::Error {
    match error.is_io() {
        true => io::Error::new(io::ErrorKind::ConnectionAborted, error),
        false if error.is_remote() => io::Error::other(format!("the server refuses the question: {error}")),
        false => io::Error::other(format!("the answer is not HTTP/2: {error}")),
    }
}

fn varint(out: &mut Vec<u8>, mut number: usize) {
    while number > 127 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Encodes `HealthCheckRequest { service }` as a gRPC message: a zero for "not compressed", the length, and the
/// content.
fn message(service: &str) -> Vec<u8> {
    let mut body = Vec::new();
    if !service.is_empty() {
        body.push(0x0a);
        varint(&mut body, service.len());
        body.extend_from_slice(service.as_bytes());
    }
    [&[0], &(body.len() as u32).to_be_bytes()[..], &body].concat()
}

/// Reads `HealthCheckResponse { status }`, unless the `trailers` report an error.
fn is_serving(answer: &[u8], trailers: &HeaderMap) -> io::Result<bool> {
    let status = trailers.get("grpc-status").and_then(|status| status.to_str().ok()?.parse::<usize>().ok());
    match (answer.get(5..), status) {
        (_, Some(code @ 1..)) => {
            let name = STATUSES.get(code).copied().unwrap_or("Unknown");
            Err(io::Error::other(format!("the server answers with the error {name}")))
        }
        (Some(message), _) => Ok(message == [0x08, 1]),
        (None, _) => Err(io::Error::other("the server answers without a message")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use agent_config::definition::RawCheck;
    use agent_rpc::tls::testing::Authority;
    use hyper::Response;
    use serde_json::json;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, duplex},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);
    /// The answer of a healthy server.
    const SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];

    /// Answers one call for the service `web` with `body` and this gRPC status, while the server already shuts down.
    async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, body: Vec<u8>, status: &'static str) {
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (request, mut respond) = connection.accept().await.unwrap().unwrap();
        connection.graceful_shutdown();
        let answer = async {
            assert_eq!(request.uri().path(), PATH);
            assert_eq!(request.into_body().data().await.unwrap().unwrap(), b"\0\0\0\0\x05\x0a\x03web"[..]);
            let mut head = Response::new(());
            let mut trailers = HeaderMap::new();
            let place = if body.is_empty() { head.headers_mut() } else { &mut trailers };
            place.insert("grpc-status", status.parse().unwrap());
            let mut stream = respond.send_response(head, body.is_empty()).unwrap();
            if !body.is_empty() {
                stream.send_data(body.into(), false).unwrap();
                stream.send_trailers(trailers).unwrap();
            }
        };
        tokio::join!(answer, async { while let Some(Ok(_)) = connection.accept().await {} });
    }

    async fn asked(body: &[u8], status: &'static str) -> Result<bool, String> {
        let (ours, theirs) = duplex(1 << 16);
        let (answer, ()) =
            tokio::join!(talk(ours, Scheme::HTTP, "localhost:1", "web"), serve(theirs, body.to_vec(), status));
        answer.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn answers_are_judged() {
        for (body, serving) in [(SERVING, true), (&[0, 0, 0, 0, 2, 8, 2], false), (&[0; 5], false)] {
            assert_eq!(asked(body, "0").await, Ok(serving));
        }
    }

    #[tokio::test]
    async fn errors_of_the_server_are_named() {
        for (body, status, wanted) in [
            (&[][..], "5", "the error NotFound"),
            (&[], "12", "the error Unimplemented"),
            (SERVING, "14", "the error Unavailable"),
            (&[], "0", "without a message"),
            (&[0; MAX_ANSWER + 1], "0", "too long"),
        ] {
            let why = asked(body, status).await.unwrap_err();
            assert!(why.contains(wanted), "{wanted}: {why}");
        }
    }

    #[tokio::test]
    async fn other_protocols_and_silence_are_errors() {
        for (sent, wanted) in [(&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], "not HTTP/2"), (b"", "")] {
            let (ours, mut theirs) = duplex(1 << 16);
            theirs.write_all(sent).await.unwrap();
            theirs.shutdown().await.unwrap();
            let why = talk(ours, Scheme::HTTP, "localhost:1", "").await.unwrap_err().to_string();
            assert!(why.contains(wanted), "{wanted}: {why}");
        }
    }

    #[tokio::test]
    async fn an_unreachable_server_is_critical() {
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let check = Check { target: format!("{free}/web"), tls: None };
        assert_eq!(
            check.ask(Instant::now() + dial::TIMEOUT).await,
            Err(format!("dial tcp {}: connect: connection refused", check.target.trim_end_matches("/web")))
        );
    }

    /// A healthy server that only speaks HTTP/2 over TLS.
    async fn secured(listener: TcpListener, config: Arc<rustls::ServerConfig>) {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // Read to the end, or the client may only see that the connection was reset.
            match TlsAcceptor::from(config.clone()).accept(stream).into_fallible().await {
                Ok(stream) => serve(stream, SERVING.to_vec(), "0").await,
                Err((_, mut stream)) => {
                    let _ = stream.read_to_end(&mut Vec::new()).await;
                }
            }
        }
    }

    #[tokio::test]
    async fn servers_with_tls_are_verified_unless_told_otherwise() {
        let authority = Authority::usual();
        let plain = Security::default();
        let own = |more| authority.security("client", more);
        let (for_checks, localhost) = (
            own(json!({"enable_agent_tls_for_checks": true})),
            own(json!({"enable_agent_tls_for_checks": true, "server_name": "localhost"})),
        );
        for (wants_clients, security, more, wrong) in [
            (false, &plain, json!({"tls_skip_verify": true}), ""),
            (false, &for_checks, json!({"tls_server_name": "localhost"}), ""),
            (false, &for_checks, json!({"tls_server_name": "other"}), "and not for other"),
            (true, &localhost, json!({}), ""),
            (true, &plain, json!({"tls_skip_verify": true}), "it requires a client certificate, and none is set here"),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let target = format!("{}/web", listener.local_addr().unwrap());
            let server = tokio::spawn(secured(listener, authority.server("server", b"h2", wants_clients)));
            let mut written = json!({"name": "a", "interval": "1s", "grpc": target, "grpc_use_tls": true});
            written.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let check = serde_json::from_value::<RawCheck>(written).unwrap().resolve(None, None).unwrap();
            let (health, output) = job(&check.kind, security).unwrap().run(TIMEOUT, ()).await;
            let wanted = if wrong.is_empty() { Health::Passing } else { Health::Critical };
            assert!(health == wanted && output.contains(wrong), "{more}: {output}");
            server.abort();
        }
    }
}
