//! The TCP connections of a proxy.
//!
//! An ordinary close says "this was all". So a connection that carries a call ends with a reset unless both directions
//! were complete. The system does that, also if the task is cancelled or the process is killed.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use agent_base::{connect::keep_alive, dial, os::unacknowledged_bytes};
use bytes::{Buf as _, Bytes};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, sleep},
};

use super::{
    Address,
    relay::{CHUNK, DELIVERY_TIMEOUT, End},
};

/// Interval between checks whether the last bytes before a reset have arrived.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(10);
/// The time that they get on a system that does not say.
const DELIVERY_GUESS: Duration = Duration::from_millis(200);

/// A connection below TLS. rustls reads 4 KB at a time, so this reads more with each system call and keeps the rest.
/// It has no buffer while it is idle.
pub(super) struct Socket {
    stream: TcpStream,
    ahead: Bytes,
}

/// Connects to an address, or to any address of a host name. `setting` is where `deadline` comes from.
pub(super) async fn connect(address: &Address, deadline: Instant, setting: &str) -> Result<TcpStream, String> {
    dial::tcp(&address.to_string(), deadline).await.map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => format!("no answer within {setting}"),
        _ => error.to_string(),
    })
}

/// Sets the options of an accepted connection. It also works without them.
pub(super) fn prepare(stream: &TcpStream) {
    // The programs at both ends have already decided when to send.
    let _ = stream.set_nodelay(true);
    let _ = keep_alive(stream);
}

/// Makes the connection end with a reset, unless [`finish`] finds it complete.
pub(super) fn reset_on_close(stream: &TcpStream) {
    let _ = socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

/// Takes [`reset_on_close`] back.
pub(super) fn close_normally(stream: &TcpStream) {
    let _ = socket2::SockRef::from(stream).set_linger(None);
}

/// Prepares both connections of a relay for being closed. A reset discards what the system has not sent yet, so this
/// waits for that, but no longer than [`DELIVERY_TIMEOUT`].
pub(super) async fn finish(streams: [&TcpStream; 2], end: End) {
    if end == End::Closed {
        return streams.into_iter().for_each(close_normally);
    }
    let began = Instant::now();
    let is_sending = |stream: &TcpStream| {
        // A connection that was reset has no peer.
        let has_bytes = unacknowledged_bytes(stream).map_or(began.elapsed() < DELIVERY_GUESS, |count| count > 0);
        has_bytes && stream.peer_addr().is_ok()
    };
    while streams.into_iter().any(is_sending) && began.elapsed() < DELIVERY_TIMEOUT {
        sleep(DELIVERY_INTERVAL).await;
    }
}

impl Socket {
    pub fn new(stream: TcpStream) -> Self {
        Socket { stream, ahead: Bytes::new() }
    }

    /// Waits for the first byte. Returns false if the connection ends without one.
    pub async fn begins(&self) -> bool {
        matches!(self.stream.peek(&mut [0]).await, Ok(1..))
    }

    /// The address of the other side, for the log.
    pub fn peer(&self) -> String {
        self.stream.peer_addr().map_or_else(|_| "unknown".to_owned(), |address| address.to_string())
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.ahead.is_empty() {
            let mut space = [MaybeUninit::uninit(); CHUNK];
            let mut read = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
            let (now, later) = read.filled().split_at(read.filled().len().min(buf.remaining()));
            buf.put_slice(now);
            self.ahead = Bytes::copy_from_slice(later);
        } else if self.ahead.len() <= buf.remaining() {
            buf.put_slice(&std::mem::take(&mut self.ahead));
        } else {
            let count = buf.remaining();
            buf.put_slice(&self.ahead[..count]);
            self.ahead.advance(count);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
