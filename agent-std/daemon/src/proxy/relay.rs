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
    time::Duration,
};

use agent_base::connect::Stream;
use bytes::{Buf as _, Bytes};
use tokio::{
    io::ReadBuf,
    time::{Sleep, sleep},
};

/// Number of bytes that are passed on at a time. rustls takes 64 KB at most, with the headers of its records.
pub(super) const CHUNK: usize = 48 * 1024;
/// How long the other side may take to read what a broken side had sent.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// How a connection or one of its directions has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The sender has said that this was all, and all was passed on.
    Closed,
    /// Bytes may be missing.
    Broken,
}

/// Returns when both directions have ended, or when one side is broken and the other has all that it had sent. The end
/// of one direction is passed on, and the other one stays open. A break is not passed on: the caller resets both sides.
pub(super) async fn relay(one: &mut dyn Stream, other: &mut dyn Stream) -> End {
    let (mut forth, mut back, mut is_turn_of_back) = (Direction::default(), Direction::default(), false);
    let mut delivery: Option<Pin<Box<Sleep>>> = None;
    poll_fn(|cx| {
        // A busy direction uses up the task's budget, so they take turns in being the first.
        is_turn_of_back = !is_turn_of_back;
        for is_back in [is_turn_of_back, !is_turn_of_back] {
            if is_back { back.poll(cx, other, one, &mut forth) } else { forth.poll(cx, one, other, &mut back) }
        }
        match (forth.end, back.end) {
            (Some(End::Closed), Some(End::Closed)) => Poll::Ready(End::Closed),
            (Some(_), Some(_)) => Poll::Ready(End::Broken),
            _ if forth.has_delivered_break() || back.has_delivered_break() => Poll::Ready(End::Broken),
            // A side that waits for its writes to be read may never read.
            _ if forth.is_broken() || back.is_broken() => {
                let delivery = delivery.get_or_insert_with(|| Box::pin(sleep(DELIVERY_TIMEOUT)));
                delivery.as_mut().poll(cx).map(|()| End::Broken)
            }
            _ => Poll::Pending,
        }
    })
    .await
}

#[derive(Default)]
struct Direction {
    /// What was read, but is not written yet.
    unsent: Bytes,
    /// How the sender has ended.
    read_end: Option<End>,
    /// Whether a write to the sender has found it reset. The system reports that once, and then an ordinary end.
    is_sender_reset: bool,
    end: Option<End>,
}

impl Direction {
    /// After a failed write, the `opposite` direction still delivers what the receiver has said before it went away.
    fn poll(&mut self, cx: &mut Context<'_>, from: &mut dyn Stream, to: &mut dyn Stream, opposite: &mut Direction) {
        if self.end.is_some() {
            return;
        }
        match self.poll_copy(cx, from, to) {
            Poll::Pending => {}
            Poll::Ready(Ok(())) => self.end = self.read_end,
            Poll::Ready(Err(error)) => {
                self.end = Some(End::Broken);
                // A broken pipe means that the receiver had closed its direction before it was reset.
                opposite.is_sender_reset = error.kind() != io::ErrorKind::BrokenPipe;
            }
        }
    }

    fn is_broken(&self) -> bool {
        [self.end, self.read_end].contains(&Some(End::Broken))
    }

    fn has_delivered_break(&self) -> bool {
        self.end.is_some() && self.read_end == Some(End::Broken)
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
                Poll::Ready(Ok(())) if read.remaining() < before => None,
                Poll::Ready(Ok(())) if !self.is_sender_reset => Some(End::Closed),
                // This includes TLS without `close_notify`, which is how a proxy ends that was killed.
                Poll::Ready(_) => Some(End::Broken),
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
        let (left, right, end) = tokio::join!(talk(left, 500_000), talk(right, 9000), relay(&mut one, &mut other));
        assert!(left == bytes[..9000] && right == bytes && end == End::Closed);
    }
}
