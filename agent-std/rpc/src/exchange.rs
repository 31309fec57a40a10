//! Calls over any byte stream. Each call consists of two consecutive msgpack values, and so does each reply
//! (rpc.md §3).

use std::{
    io::{self, Write as _},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    log_seldom,
    msgpack::{self, Boundary},
    rpc_header,
    spool::Spool,
};
use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::RpcError;

/// 8 MiB: the largest request that we accept. Consul's servers have no limit, but real requests are far smaller. Even a
/// transaction of 64 operations must fit into one HTTP body, which has at most 512 KiB by default.
pub const MAX_REQUEST: usize = 8 << 20;
/// 256 MiB: the limit for the total size of all requests that are incomplete or not answered yet.
pub const MAX_REQUESTS: usize = 256 << 20;
/// Number of bytes of each request that do not count towards [`MAX_REQUESTS`]. A waiting call needs this much memory
/// anyway, and most requests are smaller.
const UNCOUNTED: usize = 4 << 10;
/// 512 MiB: the largest reply that we accept from a server, e.g. all instances of a service that has 100,000 of them.
pub const MAX_REPLY: usize = 512 << 20;
/// Number of bytes that are read ahead while a call is in progress. Reading ahead is how we notice that the caller has
/// disconnected.
const MAX_AHEAD: usize = 64 << 10;
/// How long the peer may pause in the middle of a message.
pub const MESSAGE_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection or stream that carries calls, one after the other.
pub struct Exchange<S> {
    stream: S,
    /// Bytes that were received but not processed yet.
    buffer: Vec<u8>,
    /// The memory that the caller's requests use. `None` if this side is the caller.
    share: Option<Share>,
}

/// One caller's share of [`MAX_REQUESTS`].
struct Share {
    of: Arc<Semaphore>,
    /// Number of bytes received since the last answer.
    received: usize,
    held: Option<OwnedSemaphorePermit>,
}

impl Share {
    fn add(&mut self, bytes: usize) -> io::Result<()> {
        let before = self.received.max(UNCOUNTED);
        self.received += bytes;
        let counted = self.received.saturating_sub(before);
        if counted == 0 {
            return Ok(());
        }
        let room = Arc::clone(&self.of).try_acquire_many_owned(u32::try_from(counted).unwrap_or(u32::MAX));
        let room = room.map_err(|_| {
            log_seldom!(
                warn,
                "rpc: a large request is dropped: other requests in progress take up all {MAX_REQUESTS} bytes"
            );
            io::Error::other("too many bytes of requests are under way")
        })?;
        match &mut self.held {
            Some(held) => held.merge(room),
            None => self.held = Some(room),
        }
        Ok(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Exchange<S> {
    pub fn new(stream: S) -> Self {
        Exchange { stream, buffer: Vec::new(), share: None }
    }

    /// Creates the server's side of an exchange. The caller's requests count towards `requests`, which has
    /// [`MAX_REQUESTS`] permits.
    pub fn with_caller(stream: S, requests: &Arc<Semaphore>) -> Self {
        let share = Share { of: Arc::clone(requests), received: 0, held: None };
        Exchange { share: Some(share), ..Exchange::new(stream) }
    }

    /// The stream itself.
    pub fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Stops counting the last request. Call this after the request was answered and its memory freed.
    pub fn answered(&mut self) -> io::Result<()> {
        match &mut self.share {
            Some(share) => {
                (share.received, share.held) = (0, None);
                share.add(self.buffer.len())
            }
            None => Ok(()),
        }
    }

    /// Waits until the next value begins. Returns `false` if the stream has ended.
    pub async fn begins(&mut self) -> io::Result<bool> {
        if self.buffer.is_empty() {
            let read = self.stream.read_buf(&mut self.buffer).await?;
            if let Some(share) = &mut self.share {
                share.add(read)?;
            }
        }
        Ok(!self.buffer.is_empty())
    }

    /// Returns the bytes of the next value, or `None` at the end of the stream.
    ///
    /// # Errors
    /// The value is not msgpack, is longer than `limit`, or is incomplete: the stream ended or paused for
    /// [`MESSAGE_IDLE_TIMEOUT`].
    pub async fn value(&mut self, limit: usize) -> io::Result<Option<Vec<u8>>> {
        let mut boundary = Boundary::default();
        loop {
            let found =
                boundary.find(&self.buffer).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            if let Some(len) = found.filter(|len| *len <= limit) {
                let rest = self.buffer.split_off(len);
                return Ok(Some(std::mem::replace(&mut self.buffer, rest)));
            }
            if self.buffer.len() > limit {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("message longer than {limit} bytes")));
            }
            let read = match self.buffer.is_empty() {
                true => self.stream.read_buf(&mut self.buffer).await?,
                false => self.read_on().await?,
            };
            if let Some(share) = &mut self.share {
                share.add(read)?;
            }
            if read == 0 {
                let clean = self.buffer.is_empty();
                return if clean { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
    }

    /// Reads everything up to the end of the stream into a temporary file.
    ///
    /// # Errors
    /// The data is longer than `limit`, nothing arrives for [`MESSAGE_IDLE_TIMEOUT`], or the file cannot be written.
    pub async fn rest(&mut self, limit: usize) -> io::Result<Bytes> {
        let mut bytes = Spool::new()?;
        loop {
            // This blocks only for some microseconds, because it writes to the system's cache.
            bytes.write_all(&self.buffer)?;
            if bytes.written() > limit as u64 {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("longer than {limit} bytes")));
            }
            self.buffer.clear();
            self.buffer.reserve(MAX_AHEAD);
            if self.read_on().await? == 0 {
                return bytes.finish();
            }
        }
    }

    /// Reads more of a message that has begun. Returns 0 at the end of the stream.
    async fn read_on(&mut self) -> io::Result<usize> {
        let silent = |_| io::Error::new(io::ErrorKind::TimedOut, format!("nothing came for {MESSAGE_IDLE_TIMEOUT:?}"));
        timeout(MESSAGE_IDLE_TIMEOUT, self.stream.read_buf(&mut self.buffer)).await.map_err(silent)?
    }

    /// Waits until the peer closes the stream while a call is in progress. Data that arrives meanwhile stays in the
    /// buffer. Also returns if there is no memory left for such data.
    pub async fn closed(&mut self) {
        while self.buffer.len() < MAX_AHEAD {
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(read @ 1..) if self.share.as_mut().is_none_or(|share| share.add(read).is_ok()) => {}
                _ => return,
            }
        }
        std::future::pending().await
    }

    /// Sends a header and its value.
    pub async fn send<H: serde::Serialize>(&mut self, header: &H, value: &[u8]) -> io::Result<()> {
        let mut message = msgpack::to_vec(header).map_err(io::Error::other)?;
        message.extend_from_slice(value);
        self.send_raw(&message).await
    }

    /// Sends bytes as they are.
    pub async fn send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Closes our direction of the stream.
    pub async fn finish(&mut self) {
        // This fails if the peer has already closed the connection, which does no harm.
        let _ = self.stream.shutdown().await;
    }

    /// Discards what the peer sends until it closes its direction, for at most [`MESSAGE_IDLE_TIMEOUT`]. Closing a
    /// socket with unread bytes, such as the last record of TLS, resets the connection and drops what is still unsent.
    pub async fn linger(&mut self) {
        // After an error or a timeout, there is nothing else to do than to close.
        let _ = timeout(MESSAGE_IDLE_TIMEOUT, tokio::io::copy(&mut self.stream, &mut tokio::io::sink())).await;
    }

    /// Makes a call and returns the bytes of the reply.
    ///
    /// # Errors
    /// [`RpcError::Endpoint`] with the server's text if the server refused the call. The exchange can still be used
    /// then, but not after any other error.
    pub async fn call(&mut self, seq: u64, method: &str, args: &[u8]) -> Result<Vec<u8>, RpcError> {
        let broken = |error: io::Error| RpcError::Broken(error.to_string());
        let eof = || RpcError::Broken("EOF".into());
        let request = rpc_header::Request { seq, service_method: method.to_owned() };
        self.send(&request, args).await.map_err(broken)?;
        let head = self.value(MAX_REPLY).await.map_err(broken)?.ok_or_else(eof)?;
        let head: rpc_header::Response = msgpack::from_slice(&head)?;
        let reply = self.value(MAX_REPLY).await.map_err(broken)?.ok_or_else(eof)?;
        if head.seq != seq {
            return Err(RpcError::Broken(format!("reply {} to call {seq}", head.seq)));
        }
        if head.error.is_empty() { Ok(reply) } else { Err(RpcError::Endpoint(head.error)) }
    }
}
