//! Passes bytes on between two connections.
//!
//! tokio's `copy_bidirectional` keeps two buffers for as long as a connection is open. Here bytes pass through the
//! stack, and only those that the receiver does not take at once are kept.

use std::{
    future::poll_fn,
    io,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use agent_base::connect::Stream;
use bytes::{Buf as _, Bytes};
use tokio::io::ReadBuf;

/// Number of bytes that are passed on at a time. rustls takes 64 KB at most, with the headers of its records.
pub(super) const CHUNK: usize = 48 * 1024;

/// Returns when both directions have ended, or when one side is broken and the other has all that it had sent. The end
/// of one direction is passed on, and the other one stays open.
pub(super) async fn relay(one: &mut dyn Stream, other: &mut dyn Stream) {
    let (mut forth, mut back, mut is_turn_of_back) = (Direction::default(), Direction::default(), false);
    poll_fn(|cx| {
        // A busy direction uses up the task's budget, so they take turns in being the first.
        is_turn_of_back = !is_turn_of_back;
        for is_back in [is_turn_of_back, !is_turn_of_back] {
            if is_back { back.poll(cx, other, one) } else { forth.poll(cx, one, other) }
        }
        match (forth.end(), back.end()) {
            (Some(_), Some(_)) | (Some(End::Broken), _) | (_, Some(End::Broken)) => Poll::Ready(()),
            _ => Poll::Pending,
        }
    })
    .await;
}

#[derive(Default)]
struct Direction {
    /// What was read, but is not written yet.
    unsent: Bytes,
    /// How the sender has ended.
    read_end: Option<End>,
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Closed,
    Broken,
}

impl Direction {
    fn poll(&mut self, cx: &mut Context<'_>, from: &mut dyn Stream, to: &mut dyn Stream) {
        // After a failed write, the other direction still delivers what the receiver has said before it went away.
        self.is_done = self.is_done || self.poll_copy(cx, from, to).is_ready();
    }

    fn end(&self) -> Option<End> {
        self.is_done.then(|| self.read_end.unwrap_or(End::Closed))
    }

    fn poll_copy(&mut self, cx: &mut Context<'_>, from: &mut dyn Stream, to: &mut dyn Stream) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); CHUNK];
        loop {
            while !self.unsent.is_empty() {
                let count = ready!(write(cx, to, &self.unsent))?;
                self.unsent.advance(count);
            }
            self.unsent = Bytes::new();
            ready!(Pin::new(&mut *to).poll_flush(cx))?;
            match self.read_end {
                Some(End::Closed) => return Pin::new(to).poll_shutdown(cx),
                Some(End::Broken) => return Poll::Ready(Ok(())),
                None => {}
            }
            let mut read = ReadBuf::uninit(&mut space);
            self.fill(cx, from, &mut read);
            match read.filled() {
                [] if self.read_end.is_none() => return Poll::Pending,
                [] => {}
                bytes => {
                    let count = if let Poll::Ready(count) = write(cx, to, bytes) { count? } else { 0 };
                    self.unsent = Bytes::copy_from_slice(&bytes[count..]);
                }
            }
        }
    }

    /// Reads all that is there and fits. TLS returns one record at a time.
    fn fill(&mut self, cx: &mut Context<'_>, from: &mut dyn Stream, read: &mut ReadBuf<'_>) {
        while read.remaining() > 0 && self.read_end.is_none() {
            let before = read.remaining();
            self.read_end = match Pin::new(&mut *from).poll_read(cx, read) {
                Poll::Pending => return,
                Poll::Ready(Ok(())) => (read.remaining() == before).then_some(End::Closed),
                // Many programs end TLS without saying so. Go takes that for an ordinary end, too.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Some(End::Closed),
                Poll::Ready(Err(_)) => Some(End::Broken),
            };
        }
    }
}

/// Writes at least one of `bytes`.
fn write(cx: &mut Context<'_>, to: &mut dyn Stream, bytes: &[u8]) -> Poll<io::Result<usize>> {
    let count = ready!(Pin::new(to).poll_write(cx, bytes))?;
    Poll::Ready(if count == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(count) })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split};

    use super::*;

    #[tokio::test]
    async fn both_directions_pass_narrow_pipes_at_once_and_end_by_themselves() {
        let ((left, mut one), (mut other, right)) = (duplex(100_000), duplex(700));
        let bytes: Vec<u8> = (0..500_000_u32).map(|n| (n % 251) as u8).collect();
        let talk = async |end, count: usize| {
            let ((mut from, mut to), mut heard) = (split(end), Vec::new());
            let say = async {
                to.write_all(&bytes[..count]).await.unwrap();
                to.shutdown().await.unwrap();
            };
            tokio::join!(say, from.read_to_end(&mut heard)).1.unwrap();
            heard
        };
        let (left, right, ()) = tokio::join!(talk(left, 500_000), talk(right, 9000), relay(&mut one, &mut other));
        assert!(left == bytes[..9000] && right == bytes);
    }
}
