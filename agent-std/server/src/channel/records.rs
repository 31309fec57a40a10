//! Turns the records on a connection into a stream of plaintext, and back. An idle connection has no buffers on the heap.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use agent_core::wire::channel::{MAX_PLAINTEXT, Opener, RecordBuffer, Sealer};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// Bytes of plaintext that are sent with one system call.
pub(super) const CHUNK: usize = 8 * MAX_PLAINTEXT;

/// The plaintext of a channel. After an invalid record, both directions fail.
pub(super) struct Records {
    pub socket: TcpStream,
    sealer: Sealer,
    opener: Opener,
    incoming: RecordBuffer,
    /// Verified plaintext that has not been read yet.
    plaintext: Vec<u8>,
    /// Records that have not been sent yet.
    sealed: Vec<u8>,
    is_broken: bool,
}

impl Records {
    pub fn new(socket: TcpStream, sealer: Sealer, opener: Opener) -> Self {
        let (plaintext, sealed) = (Vec::new(), Vec::new());
        Records { socket, sealer, opener, incoming: RecordBuffer::EMPTY, plaintext, sealed, is_broken: false }
    }

    /// Waits until the first record is verified. Its plaintext can still be read.
    pub async fn verify_first(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_fill(cx)).await?;
        if self.plaintext.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    fn check(&self) -> io::Result<()> {
        if self.is_broken { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
    }

    /// Reads until there is plaintext, or the stream ends between two records.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        while self.plaintext.is_empty() {
            let mut bytes = [0; 1024];
            let mut bytes = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut bytes))?;
            let mut data = bytes.filled();
            if data.is_empty() {
                self.is_broken = !self.incoming.as_bytes().is_empty();
                break;
            }
            while let Some(opened) = self.opener.open(&mut self.incoming, &mut data).transpose() {
                self.is_broken = opened.is_err();
                self.plaintext.extend_from_slice(opened.map_err(io::Error::other)?);
            }
        }
        Poll::Ready(self.check())
    }
}

impl AsyncRead for Records {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_fill(cx))?;
        let (read, rest) = self.plaintext.split_at(self.plaintext.len().min(out.remaining()));
        out.put_slice(read);
        self.plaintext = rest.to_vec();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Records {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, plaintext: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let (taken, mut record) = (&plaintext[..plaintext.len().min(CHUNK)], RecordBuffer::EMPTY);
        for piece in taken.chunks(MAX_PLAINTEXT) {
            self.sealer.seal(piece, &mut record);
            self.sealed.extend_from_slice(record.as_bytes());
        }
        Poll::Ready(Ok(taken.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        let Records { socket, sealed, .. } = self.get_mut();
        while !sealed.is_empty() {
            match ready!(Pin::new(&mut *socket).poll_write(cx, sealed))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => *sealed = sealed[sent..].to_vec(),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
