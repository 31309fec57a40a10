//! A stream, and the state that its owner shares with the session's task.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

use agent_base::sync::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    Shared, WINDOW,
    frame::{FIN, FrameKind, Header},
};

/// Maximum size of a data frame, in bytes. Short frames let all streams make progress.
const FRAME_BYTES: usize = 16 * 1024;
/// 16 MiB: the largest window that a peer may grant us. What we send waits in memory until the peer reads it. Peers
/// grant [`WINDOW`] unless they were configured differently.
const MAX_CREDIT: u32 = 16 << 20;

pub(super) struct Slot {
    id: u32,
    inner: Mutex<Inner>,
}

struct Inner {
    received: VecDeque<u8>,
    /// Bytes the peer may still send.
    window: u32,
    /// Bytes that the owner has read, but that have not been returned to the peer's window yet.
    eaten: u32,
    /// Bytes we may still send.
    credit: u32,
    /// Whether the peer has finished sending.
    peer_finished: bool,
    /// Whether we have finished sending.
    finished: bool,
    /// Whether the stream was reset or its session has ended.
    dead: bool,
    /// Whether the owner has dropped the stream. Data that still arrives is discarded.
    orphan: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Inner {
    fn is_stuck(&self) -> bool {
        self.orphan && self.window == 0 && !self.peer_finished && !self.dead
    }
}

impl Slot {
    pub fn new(id: u32) -> Self {
        Slot {
            id,
            inner: Mutex::new(Inner {
                received: VecDeque::new(),
                window: WINDOW,
                eaten: 0,
                credit: WINDOW,
                peer_finished: false,
                finished: false,
                dead: false,
                orphan: false,
                reader: None,
                writer: None,
            }),
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    /// Subtracts `bytes` from the peer's window. Returns `false` if the window is smaller.
    pub fn admits(&self, bytes: u32) -> bool {
        let mut inner = self.inner();
        let left = inner.window.checked_sub(bytes);
        inner.window = left.unwrap_or(0);
        left.is_some()
    }

    pub fn receive(&self, bytes: &[u8], session: &Shared) {
        let mut inner = self.inner();
        if !inner.orphan {
            session.receive(bytes.len());
            inner.received.extend(bytes);
            wake(&mut inner.reader);
        }
    }

    /// Whether the peer cannot send any more: its window is used up, and there is no owner whose reads would open it
    /// again.
    pub fn is_stuck(&self) -> bool {
        self.inner().is_stuck()
    }

    /// Lets us send `bytes` more. Returns `false` if the peer grants more than [`MAX_CREDIT`] in all.
    pub fn grant(&self, bytes: u32) -> bool {
        let mut inner = self.inner();
        inner.credit = inner.credit.saturating_add(bytes);
        wake(&mut inner.writer);
        inner.credit <= MAX_CREDIT
    }

    /// Records that the peer has finished sending. Returns whether both sides have finished.
    pub fn peer_finished(&self) -> bool {
        let mut inner = self.inner();
        inner.peer_finished = true;
        wake(&mut inner.reader);
        inner.finished
    }

    pub fn reset(&self) {
        let mut inner = self.inner();
        inner.dead = true;
        wake(&mut inner.reader);
        wake(&mut inner.writer);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

fn reset() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "yamux stream was reset")
}

/// A stream of a session. It is closed when it is dropped.
pub struct Stream {
    slot: Arc<Slot>,
    shared: Arc<Shared>,
    forgotten: bool,
}

impl Stream {
    pub(super) fn new(slot: Arc<Slot>, shared: Arc<Shared>) -> Self {
        Stream { slot, shared, forgotten: false }
    }

    /// Drops a stream that we refuse, without sending a FIN for it.
    pub(super) fn forget(mut self) {
        self.forgotten = true;
    }

    fn control(&self, flags: u16, length: u32) {
        self.shared.send(Header { kind: FrameKind::Window, flags, stream: self.slot.id, length });
    }

    fn finish(&self) {
        let mut inner = self.slot.inner();
        if inner.finished || inner.dead {
            return;
        }
        inner.finished = true;
        let over = inner.peer_finished;
        drop(inner);
        self.control(FIN, 0);
        if over {
            self.shared.slots().by_id.remove(&self.slot.id);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.forgotten {
            return;
        }
        self.finish();
        let mut inner = self.slot.inner();
        inner.orphan = true;
        let left = std::mem::take(&mut inner.received).len();
        self.shared.take(left);
        let stuck = inner.is_stuck();
        drop(inner);
        if stuck {
            self.shared.abandon(self.slot.id);
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.slot.inner();
        if inner.received.is_empty() {
            if inner.peer_finished {
                return Poll::Ready(Ok(()));
            }
            if inner.dead {
                return Poll::Ready(Err(reset()));
            }
            inner.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let (front, _) = inner.received.as_slices();
        let len = front.len().min(buf.remaining());
        buf.put_slice(&front[..len]);
        inner.received.drain(..len);
        self.shared.take(len);
        inner.eaten += len as u32;
        // Return half a window at a time, as Consul's implementation does. This needs few frames, and the peer can
        // always send.
        if inner.eaten >= WINDOW / 2 && !inner.peer_finished {
            let eaten = std::mem::take(&mut inner.eaten);
            inner.window += eaten;
            drop(inner);
            self.control(0, eaten);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        // A data frame without data would be counted as a control frame.
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let mut inner = self.slot.inner();
        if inner.dead {
            return Poll::Ready(Err(reset()));
        }
        if inner.finished {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if inner.credit == 0 {
            inner.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let len = data.len().min(inner.credit as usize).min(FRAME_BYTES);
        inner.credit -= len as u32;
        drop(inner);
        let header = Header { kind: FrameKind::Data, flags: 0, stream: self.slot.id, length: len as u32 };
        let mut frame = Vec::with_capacity(Header::LEN + len);
        frame.extend_from_slice(&header.emit());
        frame.extend_from_slice(&data[..len]);
        Poll::Ready(self.shared.out.send(frame).map(|()| len).map_err(|_| reset()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}
