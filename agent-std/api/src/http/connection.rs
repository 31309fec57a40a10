//! Serves connections. Blocking reads wait without hyper, which saves memory.
//!
//! While a request waits for its answer, hyper holds two buffers of 8 KiB and more. Blocking reads wait for minutes,
//! and there may be thousands of them. So the connection of such a request is *parked*: the handler's future is taken
//! out of hyper, and hyper is dropped. Only the socket, the future and the framing of the answer are left.
//!
//! ```text
//! bytes ───> hyper ──> handler ──ready──> hyper ──> bytes
//!   │           │          │ pending, and a blocking read
//!   │           ×          v
//!   │       (dropped)   Parked { socket, handler, framing, bytes that came meanwhile }
//!   │                      │ ready                       │ the client is gone
//!   │                      v                             v
//!   └─ next request ─── bytes                         dropped
//! ```
//!
//! A single write to the store may wake up all parked connections at once. So this module writes the answer itself, and
//! hyper is only created again for the client's next request. Handlers do not notice any of this.
//!
//! hyper does not tell when a client has gone. So reads that may be expensive are parked, too.

use std::{
    convert::Infallible,
    io::{self, Write as _},
    pin::Pin,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::{Duration, SystemTime},
};

use agent_base::{long_work, sync::lock};
use agent_rpc::{
    connections::CountedConnection,
    read_hook::{Hooked, ReadHook},
};
use bytes::{Buf, Bytes};
use http_body_util::{Either, Full};
use httpdate::HttpDate;
use hyper::{
    Method, Request, Response, StatusCode, Version,
    body::{Body as _, Incoming},
    header,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    time::Sleep,
};

use super::{
    Api,
    log_stream::{Lines, Wanted},
    server::answer,
};

/// How long a client may take to send all headers of a request that it has begun. Between requests it may be silent
/// forever, as in Consul: if we closed an idle connection, the next request might already be on its way.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of headers in a request. Together with the path, they may have some 400 kB. Behind several proxies,
/// requests have some fifty.
const MAX_HEADERS: usize = 1000;

/// Number of bytes that are read at a time without hyper.
const SIP: usize = 256;

/// Most answers to a blocking read are not longer than this, in bytes.
const ANSWER: usize = 1024;

/// A body up to this length is copied behind its headers, so that both are sent at once.
const SHORT: usize = 16 << 10;

type HttpResponse = Response<Bytes>;
/// The body of an answer. Only the log has no end.
type Sent = Either<Full<Bytes>, Lines>;
type Handler = Pin<Box<dyn Future<Output = HttpResponse> + Send>>;

/// Serves a connection until it ends. All but the usual ones, plain TCP, are a `Box<dyn Stream>` and share their code.
pub(super) fn serve<S: AsyncRead + AsyncWrite + Send + Unpin>(stream: S, api: Api) -> impl Future<Output = ()> {
    serve_counted(stream, api, None)
}

/// Like [`serve`], and counts the connection for as long as it is open.
pub(super) fn serve_counted<S: AsyncRead + AsyncWrite + Send + Unpin>(
    stream: S,
    api: Api,
    counted: Option<CountedConnection>,
) -> impl Future<Output = ()> {
    // Box them here, because the future of an `async fn` would contain them twice.
    let held = Box::new((api, counted));
    async move {
        let api = &held.0;
        let mut stream = stream;
        // hyper takes memory, so it is only created when the client has sent something.
        let mut ahead = rest(&mut stream).await;
        while !ahead.is_empty() {
            let Some(mut parked) = talk(stream, ahead, api).await else { return };
            let Some(answer) = parked.wait().await else {
                log::debug!("http: the client of a waiting read is gone");
                return;
            };
            // Box this future, so that a connection only needs the memory for it after the wait.
            ahead = Box::pin(parked.go_on(answer)).await;
            stream = parked.stream;
        }
    }
}

/// Returns the first bytes of the next request, or none if the client is gone.
async fn rest<S: AsyncRead + Unpin>(stream: &mut S) -> Bytes {
    std::future::poll_fn(|cx| sip(stream, cx)).await.unwrap_or_default()
}

/// Lets hyper serve the connection until it ends or until a blocking read has to wait. The bytes in `ahead` come before
/// those of the stream.
async fn talk<S>(stream: S, ahead: Bytes, api: &Api) -> Option<Parked<S>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin,
{
    let desk = ConnectionState::default();
    let service = service_fn(|request| {
        desk.answering.store(true, Relaxed);
        respond(&desk, api, request)
    });
    // Box hyper's state, so that its memory is free while the connection is parked.
    let mut connection = Box::new(
        hyper::server::conn::http1::Builder::new()
            // hyper's own timeout would include the time between requests.
            .header_read_timeout(None::<Duration>)
            // A client may close its sending side, or disconnect, as soon as it has sent its request. As in Consul, the
            // request is carried out all the same.
            .half_close(true)
            .max_headers(MAX_HEADERS)
            // Consul writes them like this, and scripts search for `X-Consul-Index`.
            .title_case_headers(true)
            .serve_connection(TokioIo::new(Hooked { stream, hook: Ahead { ahead, desk: &desk } }), service),
    );
    let mut patience: Option<Pin<Box<Sleep>>> = None;
    let ended = std::future::poll_fn(|cx| match Pin::new(&mut *connection).poll(cx) {
        Poll::Ready(ended) => Poll::Ready(Some(ended)),
        // All earlier answers are sent, because hyper does not begin a request before that.
        Poll::Pending if desk.waiting().is_some() => Poll::Ready(None),
        Poll::Pending if desk.hears_headers() => {
            let patience = patience.get_or_insert_with(|| Box::pin(tokio::time::sleep(HEADER_TIMEOUT)));
            ready!(patience.as_mut().poll(cx));
            log::debug!("http: a client did not send all headers of its request");
            Poll::Ready(Some(Ok(())))
        }
        Poll::Pending => {
            patience = None;
            Poll::Pending
        }
    });
    if let Some(ended) = ended.await {
        if let Err(error) = ended {
            log::debug!("http: connection ended: {error}");
        }
        return None;
    }
    let Waiting { handler, framing, grace } = desk.waiting().take()?;
    let parts = connection.into_parts();
    let Hooked { stream, hook: Ahead { ahead, .. } } = parts.io.into_inner();
    // First come the bytes that hyper has read, and then those that it has not read yet. They are copied, because the
    // original would keep hyper's whole buffer in memory.
    let unread = [parts.read_buf, ahead].concat().into();
    Some(Parked { stream, handler, framing, grace, unread })
}

/// Answers a request. The handler of a blocking read is stored in `desk`, from which [`talk`] takes it to park the
/// connection.
async fn respond(desk: &ConnectionState, api: &Api, request: Request<Incoming>) -> Result<Response<Sent>, Infallible> {
    let mut answer = if let Some(grace) = time_without_client(&request) {
        let framing = Framing::of(&request);
        let handler = Box::pin(answer(api.clone(), request));
        *desk.waiting() = Some(Waiting { handler, framing, grace });
        std::future::poll_fn(|cx| desk.poll(cx)).await
    } else if request.method() != Method::GET && request.uri().path().starts_with("/v1/agent/") {
        // This must finish even if the client disconnects. Otherwise the agent and its files could contradict each
        // other.
        tokio::spawn(answer(api.clone(), request)).await.unwrap_or_else(|_| {
            let mut failed = HttpResponse::default();
            *failed.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            failed
        })
    } else {
        answer(api, request).await
    };
    desk.heard.store(false, Relaxed);
    desk.answering.store(false, Relaxed);
    Ok(match answer.extensions_mut().remove::<Wanted>() {
        Some(wanted) => {
            desk.streams.store(true, Relaxed);
            answer.map(|_| Either::Right(wanted.into()))
        }
        None => answer.map(|body| Either::Left(Full::new(body))),
    })
}

/// Returns how long a read goes on after its client has closed its sending side, if it is a blocking read, or may have a filter
/// or a template. `None` for other requests, and for those with a body, of which something may be left to be read.
fn time_without_client(request: &Request<Incoming>) -> Option<Duration> {
    if request.method() != Method::GET || !request.body().is_end_stream() {
        return None;
    }
    let query = request.uri().query().unwrap_or_default();
    if query.contains("index=") || query.contains("hash=") {
        return Some(Duration::ZERO);
    }
    let is_filter = |pair: &str| {
        agent_base::url::unescape(pair.split('=').next().unwrap_or_default(), true).is_ok_and(|name| name == "filter")
    };
    let may_be_expensive = query.split(['&', ';']).any(is_filter) || request.uri().path().starts_with("/v1/query/");
    may_be_expensive.then_some(long_work::WITHOUT_CALLER)
}

/// State that [`talk`] shares with hyper's service and stream. All of them run in one task, so the lock is always free.
#[derive(Default)]
struct ConnectionState {
    /// The blocking read that hyper is waiting for. [`talk`] takes it to park the connection.
    waiting: Mutex<Option<Waiting>>,
    /// Whether data has arrived since the last answer.
    heard: AtomicBool,
    /// Whether all headers of a request have arrived, but its answer is not ready yet.
    answering: AtomicBool,
    /// Whether the log is being sent, which has no end.
    streams: AtomicBool,
}

struct Waiting {
    handler: Handler,
    framing: Framing,
    grace: Duration,
}

impl ConnectionState {
    fn waiting(&self) -> MutexGuard<'_, Option<Waiting>> {
        lock(&self.waiting)
    }

    /// Whether a request has begun and its headers are not complete yet.
    fn hears_headers(&self) -> bool {
        self.heard.load(Relaxed) && !self.answering.load(Relaxed)
    }

    /// Continues the blocking read.
    fn poll(&self, cx: &mut Context<'_>) -> Poll<HttpResponse> {
        let mut waiting = self.waiting();
        // If `talk` has taken the read, hyper is dropped and does not call this again.
        let Some(read) = &mut *waiting else { return Poll::Pending };
        let answer = ready!(read.handler.as_mut().poll(cx));
        *waiting = None;
        Poll::Ready(answer)
    }
}

/// What determines how an answer is framed, and whether the connection stays open after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Framing {
    http_1_0: bool,
    keep_alive: bool,
}

impl Framing {
    fn of<B>(request: &Request<B>) -> Self {
        let http_1_0 = request.version() == Version::HTTP_10;
        let has = |wanted: &str| {
            let values = request.headers().get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split(',')).any(|option| option.trim().eq_ignore_ascii_case(wanted))
        };
        Framing { http_1_0, keep_alive: if http_1_0 { has("keep-alive") } else { !has("close") } }
    }

    /// Returns the head of an answer as hyper would write it.
    fn head(self, answer: &HttpResponse) -> Vec<u8> {
        let version = if self.http_1_0 { "HTTP/1.0" } else { "HTTP/1.1" };
        let (status, length) = (answer.status(), answer.body().len());
        let connection = match (self.http_1_0, self.keep_alive) {
            (false, false) => "Connection: close\r\n",
            (true, true) => "Connection: keep-alive\r\n",
            _ => "",
        };
        let date = HttpDate::from(SystemTime::now());
        let mut head = Vec::with_capacity(ANSWER);
        // Writing to memory does not fail.
        let _ = write!(head, "{version} {status}\r\n{connection}Content-Length: {length}\r\nDate: {date}\r\n");
        for (name, value) in answer.headers() {
            let mut before = b'-';
            head.extend(name.as_str().bytes().map(|byte| {
                let starts = std::mem::replace(&mut before, byte) == b'-';
                if starts { byte.to_ascii_uppercase() } else { byte }
            }));
            for part in [b": ", value.as_bytes(), b"\r\n"] {
                head.extend_from_slice(part);
            }
        }
        head.extend_from_slice(b"\r\n");
        head
    }
}

/// A connection whose client waits for a blocking read.
struct Parked<S> {
    stream: S,
    handler: Handler,
    framing: Framing,
    /// See [`time_without_client`].
    grace: Duration,
    /// Data that the client has sent after its request. As long as there is any, no more is read.
    unread: Bytes,
}

impl<S: AsyncRead + Unpin> Parked<S> {
    /// Waits for the answer. Returns `None` if the client disconnects first.
    async fn wait(&mut self) -> Option<HttpResponse> {
        let mut answer = self.wait_with_client().await;
        if answer.is_none() && !self.grace.is_zero() {
            answer = Box::pin(tokio::time::timeout(self.grace, &mut self.handler)).await.ok();
        }
        // Free what the handler holds.
        self.handler = Box::pin(std::future::pending());
        answer
    }

    async fn wait_with_client(&mut self) -> Option<HttpResponse> {
        std::future::poll_fn(|cx| {
            if let Poll::Ready(answer) = self.handler.as_mut().poll(cx) {
                return Poll::Ready(Some(answer));
            }
            if !self.unread.is_empty() {
                return Poll::Pending;
            }
            match ready!(sip(&mut self.stream, cx)) {
                Ok(bytes) if !bytes.is_empty() => {
                    self.unread = bytes;
                    Poll::Pending
                }
                // A client that has closed its sending side counts as disconnected. Otherwise the reads of clients that
                // are gone would wait for minutes.
                Ok(_) | Err(_) => Poll::Ready(None),
            }
        })
        .await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Parked<S> {
    /// Sends the answer and waits for the next request. Returns its first bytes, or none if the connection ends.
    async fn go_on(&mut self, answer: HttpResponse) -> Bytes {
        if let Err(error) = self.send(answer).await {
            log::debug!("http: the answer to a waiting read could not be sent: {error}");
            return Bytes::new();
        }
        if !self.framing.keep_alive {
            return Bytes::new();
        }
        if self.unread.is_empty() { rest(&mut self.stream).await } else { std::mem::take(&mut self.unread) }
    }

    /// Sends the answer, and closes the connection if this is the last one.
    async fn send(&mut self, answer: HttpResponse) -> io::Result<()> {
        let mut bytes = self.framing.head(&answer);
        match answer.into_body() {
            short if short.len() <= SHORT => {
                bytes.extend_from_slice(&short);
                self.stream.write_all(&bytes).await?;
            }
            long => self.stream.write_all_buf(&mut Bytes::from(bytes).chain(long)).await?,
        }
        // TLS keeps data in its buffer until it is flushed.
        self.stream.flush().await?;
        if !self.framing.keep_alive {
            self.stream.shutdown().await?;
        }
        Ok(())
    }
}

/// Reads some bytes from a client that should not send any. Returns none if the client has closed its sending side.
fn sip<S: AsyncRead + Unpin>(stream: &mut S, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
    let mut room = [0; SIP];
    let mut sip = ReadBuf::new(&mut room);
    ready!(Pin::new(stream).poll_read(cx, &mut sip))?;
    Poll::Ready(Ok(Bytes::copy_from_slice(sip.filled())))
}

/// Delivers the bytes in `ahead` before those of the stream, and notes in `desk` that data has arrived.
struct Ahead<'a> {
    ahead: Bytes,
    desk: &'a ConnectionState,
}

impl<S: AsyncRead + Unpin> ReadHook<S> for Ahead<'_> {
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.ahead.is_empty() {
            ready!(stream.poll_read(cx, buf))?;
        } else {
            let count = self.ahead.len().min(buf.remaining());
            buf.put_slice(&self.ahead[..count]);
            self.ahead.advance(count);
        }
        if buf.filled().len() > before {
            self.desk.heard.store(true, Relaxed);
        }
        Poll::Ready(Ok(()))
    }

    /// hyper does not read while it sends an answer. The log has no end, so while it is sent, only this function
    /// notices that the client has disconnected.
    fn flushed(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>) -> io::Result<()> {
        let stream = stream.get_mut();
        while self.desk.streams.load(Relaxed)
            && let Poll::Ready(bytes) = sip(stream, cx)
        {
            if bytes?.is_empty() {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        }
        Ok(())
    }
}
