//! yamux as Consul's peers speak it (rpc.md §2): many streams over one connection.
//!
//! We have our own implementation because the `yamux` crate acknowledges a stream only with its first answer. A
//! blocking query answers after minutes, but newer Go peers end a session if a stream is not acknowledged within 75 s.
//! The crate also does not notice a silent peer, and it cannot close a stream without a data frame.
//!
//! One task per session reads, writes and sends pings. It shares the state of the [`Stream`]s with their owners, under
//! locks that are only held for a short time. Memory is bounded by the windows, which allow 256 KiB of unread data per
//! stream, and by [`Unread`] for all streams together.

mod frame;
mod stream;

use std::{
    collections::HashMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
    time::Duration,
};

use agent_base::{log_seldom, sync::lock};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    sync::{mpsc, watch},
    task::AbortHandle,
    time::timeout,
};

use frame::{ACK, FIN, FrameKind, Header, RST, SYN};
use stream::Slot;
pub use stream::Stream;

/// How many bytes a peer may send before we read them. The protocol fixes this number.
const WINDOW: u32 = 256 * 1024;
/// Time between two pings. Both sides send them. This is the default of Consul's implementation.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time for the answer to a ping, and for a write to the connection. This is the default of Consul's
/// implementation.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of streams in a session, including those whose end the peer has not confirmed.
const MAX_STREAMS: usize = 4096;
/// Maximum size of the control frames that wait to be sent, in bytes. This is enough for the answers to 87,000 pings.
const MAX_CONTROL_BYTES: usize = 1 << 20;
/// An empty frame, which marks the end of what a session sends.
const LAST: [u8; 0] = [];
/// How long a session that has ended may take to send its last bytes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of bytes that are collected for one write to the connection.
const WRITE_BYTES: usize = 64 * 1024;

/// 256 MiB: the limit for unread data in all sessions that share an [`Unread`]. Above it, a session that has more than
/// [`SHARE`] of unread data ends when it receives more.
const MAX_UNREAD: usize = 256 << 20;
/// 4 MiB: the amount of unread data that every session may have.
const SHARE: usize = 4 << 20;

/// Counts the unread bytes of one session, or of several sessions together.
#[derive(Clone, Debug, Default)]
pub struct Unread(Arc<AtomicUsize>);

/// Which end of the connection we are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// We opened the connection. Our streams have odd numbers.
    Client,
    /// We accepted the connection. Our streams have even numbers.
    Server,
}

/// A session. Dropping the last clone ends it and all its streams.
#[derive(Clone)]
pub struct Session {
    shared: Arc<Shared>,
    task: Arc<Task>,
}

struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Shared {
    slots: Mutex<Slots>,
    out: mpsc::UnboundedSender<Vec<u8>>,
    /// Pings and their answers. They are sent before the frames in `out`: the data that waits there can take longer
    /// than [`STALL_TIMEOUT`] over a slow connection.
    pings: mpsc::UnboundedSender<Vec<u8>>,
    /// Size of the control frames that wait to be sent, in bytes.
    control: AtomicUsize,
    /// Number of unread bytes in this session, and in all sessions that share the counter.
    unread: (AtomicUsize, Unread),
    next_id: AtomicU32,
}

#[derive(Default)]
struct Slots {
    by_id: HashMap<u32, Arc<Slot>>,
    ended: bool,
}

impl Shared {
    fn slots(&self) -> MutexGuard<'_, Slots> {
        lock(&self.slots)
    }

    fn send(&self, header: Header) {
        self.control.fetch_add(Header::LEN, Ordering::Relaxed);
        let queue = if header.kind == FrameKind::Ping { &self.pings } else { &self.out };
        // Without a receiver the session has ended, and the frame is not needed.
        let _ = queue.send(header.emit().to_vec());
    }

    /// Counts bytes that were received but not read yet.
    fn receive(&self, bytes: usize) {
        self.unread.0.fetch_add(bytes, Ordering::Relaxed);
        self.unread.1.0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts bytes that were read or dropped.
    fn take(&self, bytes: usize) {
        self.unread.0.fetch_sub(bytes, Ordering::Relaxed);
        self.unread.1.0.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn has_too_much(&self) -> bool {
        self.unread.1.0.load(Ordering::Relaxed) > MAX_UNREAD && self.unread.0.load(Ordering::Relaxed) > SHARE
    }

    /// Resets a stream that nobody reads any more, but whose peer has used up its window and may have more to send.
    /// Otherwise the peer would wait forever, and both sides would keep the stream in memory.
    fn abandon(&self, stream: u32) {
        self.slots().by_id.remove(&stream);
        self.send(Header { kind: FrameKind::Window, flags: RST, stream, length: 0 });
    }
}

/// Marks every stream as dead when the session's task ends, however it ends.
struct Ending(Arc<Shared>);

impl Drop for Ending {
    fn drop(&mut self) {
        let mut slots = self.0.slots();
        slots.ended = true;
        slots.by_id.drain().for_each(|(_, slot)| slot.reset());
    }
}

impl Session {
    /// Starts a session over `connection`. Streams that the peer opens arrive at the receiver. Unread bytes are counted
    /// in `unread`.
    pub fn start<C>(connection: C, side: Side, unread: Unread) -> (Self, mpsc::UnboundedReceiver<Stream>)
    where
        C: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (out, outbox) = mpsc::unbounded_channel();
        let (pings, first) = mpsc::unbounded_channel();
        let (opened, accept) = mpsc::unbounded_channel();
        let next_id = AtomicU32::new(if side == Side::Client { 1 } else { 2 });
        let shared = Arc::new(Shared {
            slots: Mutex::default(),
            out,
            pings,
            control: AtomicUsize::new(0),
            unread: (AtomicUsize::new(0), unread),
            next_id,
        });
        let ending = Ending(Arc::clone(&shared));
        let task = tokio::spawn(async move {
            let (read, write) = tokio::io::split(connection);
            // Keep only the newest answer to a ping, because a peer may send any number of them without a ping.
            let (pong, pongs) = watch::channel(None);
            let mut writer = std::pin::pin!(write_frames(&ending.0, write, first, outbox));
            let written = tokio::select! {
                _ = read_frames(&ending.0, BufReader::new(read), opened, pong) => false,
                _ = &mut writer => true,
                () = keep_alive(&ending.0, pongs) => false,
            };
            if !written && ending.0.out.send(LAST.into()).is_ok() {
                // Still send the waiting frames, because they may tell the peer why the session ends.
                let _ = timeout(FLUSH_TIMEOUT, writer).await;
            }
        });
        (Session { shared, task: Arc::new(Task(task.abort_handle())) }, accept)
    }

    /// Opens a stream without waiting for the peer.
    ///
    /// # Errors
    /// The session has ended, has used all numbers of streams, or has too many streams.
    pub fn open(&self) -> io::Result<Stream> {
        let id = self.shared.next_id.fetch_add(2, Ordering::Relaxed);
        let mut slots = self.shared.slots();
        if slots.ended || id > u32::MAX - 4 || slots.by_id.len() >= MAX_STREAMS {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "yamux session is over or full"));
        }
        let slot = Arc::new(Slot::new(id));
        slots.by_id.insert(id, Arc::clone(&slot));
        self.shared.send(Header { kind: FrameKind::Window, flags: SYN, stream: id, length: 0 });
        Ok(Stream::new(slot, Arc::clone(&self.shared)))
    }

    /// Whether there are other clones of this session.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.task) > 1
    }

    /// Whether the session has ended. Then no stream can be opened any more.
    pub fn is_ended(&self) -> bool {
        self.shared.slots().ended
    }
}

fn protocol_error(shared: &Shared, what: &'static str) -> io::Error {
    shared.send(Header { kind: FrameKind::GoAway, flags: 0, stream: 0, length: 1 });
    io::Error::new(io::ErrorKind::InvalidData, what)
}

async fn read_frames(
    shared: &Arc<Shared>,
    mut from: impl AsyncRead + Unpin,
    opened: mpsc::UnboundedSender<Stream>,
    pong: watch::Sender<Option<u32>>,
) -> io::Result<()> {
    let mut head = [0; Header::LEN];
    let mut chunk = vec![0; 16 * 1024];
    loop {
        from.read_exact(&mut head).await?;
        let Some(header) = Header::parse(&head) else { return Err(protocol_error(shared, "unknown yamux frame")) };
        if shared.control.load(Ordering::Relaxed) > MAX_CONTROL_BYTES {
            return Err(io::Error::other("the peer does not read our answers"));
        }
        match header.kind {
            FrameKind::Data | FrameKind::Window => {
                let slot = find(shared, &header, &opened);
                if header.kind == FrameKind::Window {
                    if slot.as_ref().is_some_and(|slot| !slot.grant(header.length)) {
                        return Err(protocol_error(shared, "a window that is too large"));
                    }
                } else {
                    if slot.as_ref().is_some_and(|slot| !slot.admits(header.length)) {
                        return Err(protocol_error(shared, "more bytes than the window allows"));
                    }
                    let mut left = header.length as usize;
                    while left > 0 {
                        let part = left.min(chunk.len());
                        let part = &mut chunk[..part];
                        from.read_exact(part).await?;
                        left -= part.len();
                        slot.iter().for_each(|slot| slot.receive(part, shared));
                    }
                    if shared.has_too_much() {
                        log_seldom!(
                            warn,
                            "rpc: a connection is closed: callers have sent {MAX_UNREAD} bytes that wait to be read"
                        );
                        return Err(io::Error::other("too many bytes wait to be read"));
                    }
                    if slot.as_ref().is_some_and(|slot| slot.is_stuck()) {
                        shared.abandon(header.stream);
                    }
                }
                if header.flags & (FIN | RST) != 0 {
                    end(shared, &header, slot);
                }
            }
            FrameKind::Ping if header.flags & SYN != 0 => shared.send(Header { flags: ACK, ..header }),
            FrameKind::Ping => drop(pong.send_replace(Some(header.length))),
            FrameKind::GoAway => return Ok(()),
        }
    }
}

/// Returns the stream of a frame. If the frame opens a stream, it is created. Frames of streams that no longer exist
/// are ignored.
fn find(shared: &Arc<Shared>, header: &Header, opened: &mpsc::UnboundedSender<Stream>) -> Option<Arc<Slot>> {
    let mut slots = shared.slots();
    if header.flags & SYN == 0 || slots.by_id.contains_key(&header.stream) {
        return slots.by_id.get(&header.stream).cloned();
    }
    let answer = Header { kind: FrameKind::Window, flags: ACK, stream: header.stream, length: 0 };
    let slot = Arc::new(Slot::new(header.stream));
    let stream = Stream::new(Arc::clone(&slot), Arc::clone(shared));
    if slots.by_id.len() >= MAX_STREAMS || opened.is_closed() {
        stream.forget();
        shared.send(Header { flags: RST, ..answer });
        return None;
    }
    slots.by_id.insert(header.stream, Arc::clone(&slot));
    shared.send(answer);
    drop(slots);
    let _ = opened.send(stream);
    Some(slot)
}

fn end(shared: &Shared, header: &Header, slot: Option<Arc<Slot>>) {
    let Some(slot) = slot else { return };
    if header.flags & RST != 0 {
        shared.slots().by_id.remove(&header.stream);
        slot.reset();
    } else if slot.peer_finished() {
        shared.slots().by_id.remove(&header.stream);
    }
}

/// Sends the frames in `outbox`, and those in `first` before them.
async fn write_frames(
    shared: &Shared,
    mut to: impl AsyncWrite + Unpin,
    mut first: mpsc::UnboundedReceiver<Vec<u8>>,
    mut outbox: mpsc::UnboundedReceiver<Vec<u8>>,
) -> io::Result<()> {
    let mut batch = Vec::new();
    loop {
        let frame = tokio::select! {
            biased;
            Some(frame) = first.recv() => frame,
            Some(frame) = outbox.recv() => frame,
            else => break,
        };
        batch.clear();
        let (mut control, mut last) = (0, false);
        let mut next = Some(frame);
        while let Some(frame) = next {
            last |= frame.is_empty();
            control += if frame.len() == Header::LEN { Header::LEN } else { 0 };
            batch.extend_from_slice(&frame);
            next = if batch.len() < WRITE_BYTES { first.try_recv().or_else(|_| outbox.try_recv()).ok() } else { None };
        }
        timeout(STALL_TIMEOUT, async {
            to.write_all(&batch).await?;
            to.flush().await
        })
        .await
        .map_err(io::Error::from)??;
        shared.control.fetch_sub(control, Ordering::Relaxed);
        if last {
            break;
        }
    }
    Ok(())
}

/// Sends pings until the peer fails to answer one of them in time.
async fn keep_alive(shared: &Shared, mut pongs: watch::Receiver<Option<u32>>) {
    for value in 0.. {
        tokio::time::sleep(PING_INTERVAL).await;
        shared.send(Header { kind: FrameKind::Ping, flags: SYN, stream: 0, length: value });
        if !matches!(timeout(STALL_TIMEOUT, pongs.wait_for(|seen| *seen == Some(value))).await, Ok(Ok(_))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
