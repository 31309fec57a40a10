//! TLS for RPC: the side of the sockets.
//!
//! A handshake takes a second or more to compute. Gossip must not wait for it, so TLS runs in a task of its own
//! ([`crate::tls`]), on an executor that the sockets' executor can interrupt. embassy-net's sockets cannot leave their
//! executor, so the two sides exchange bytes through four pipes:
//!
//! ```text
//!  agent ── sent ──▶ ┌───────┐ ── cipher_out ──▶ socket
//!                    │  tls  │
//!  agent ◀─ heard ── └───────┘ ◀── cipher_in ── socket
//! ```

use core::sync::atomic::{AtomicBool, Ordering};

use agent_core::{
    agent::{StreamId, StreamInput},
    net::{self, SocketAddr},
};
use embassy_futures::select::{Either, Either3, select, select3};
use embassy_net::tcp::{TcpReader, TcpSocket, TcpWriter};
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, mutex::Mutex, pipe::Pipe, signal::Signal};
use embassy_time::{Duration, Timer};

use crate::{
    fmt::log,
    link::{Link, Slot},
};

/// The first byte of a connection that carries RPC through TLS (rpc.md §1).
pub(crate) const RPC_TLS: u8 = 3;
/// Size of the buffers that copy plaintext and ciphertext, in bytes.
const PIECE: usize = 256;
/// Time to decrypt what the server sent before it closed the connection.
const REST: Duration = Duration::from_secs(2);

type Bytes<const N: usize> = Pipe<CriticalSectionRawMutex, N>;

/// One TLS connection, shared by the sockets' executor and the task that encrypts.
///
/// `static SECURE: Secure = Secure::new();`
pub struct Secure {
    pub(crate) cipher_in: Bytes<1024>,
    pub(crate) cipher_out: Bytes<1024>,
    pub(crate) sent: Bytes<512>,
    pub(crate) heard: Bytes<512>,
    /// Starts a session: a connection is open.
    pub(crate) start: Signal<CriticalSectionRawMutex, ()>,
    /// Ends the session: the task must stop and report [`Phase::Over`].
    pub(crate) stop: Signal<CriticalSectionRawMutex, ()>,
    pub(crate) phase: Signal<CriticalSectionRawMutex, Phase>,
    /// Whether the task has a session. It becomes false just before the task reports [`Phase::Over`].
    pub(crate) is_busy: AtomicBool,
    /// Locked by the socket that uses the connection, because the next connection may open before the last one has
    /// ended.
    turn: Mutex<CriticalSectionRawMutex, ()>,
}

/// The state of a session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The server has been authenticated.
    Open,
    /// The session has ended, and the task does nothing for it any more.
    Over,
}

impl Default for Secure {
    fn default() -> Self {
        Self::new()
    }
}

impl Secure {
    /// No connection yet.
    pub const fn new() -> Self {
        Secure {
            cipher_in: Pipe::new(),
            cipher_out: Pipe::new(),
            sent: Pipe::new(),
            heard: Pipe::new(),
            start: Signal::new(),
            stop: Signal::new(),
            phase: Signal::new(),
            is_busy: AtomicBool::new(false),
            turn: Mutex::new(()),
        }
    }

    fn begin(&self) {
        [&self.cipher_in, &self.cipher_out].iter().for_each(|pipe| pipe.clear());
        [&self.sent, &self.heard].iter().for_each(|pipe| pipe.clear());
        self.stop.reset();
        self.phase.reset();
        self.is_busy.store(true, Ordering::Release);
        self.start.signal(());
    }

    /// Ends the session and waits until the task is free for another.
    async fn end(&self) {
        self.stop.signal(());
        while self.is_busy.load(Ordering::Acquire) {
            self.phase.wait().await;
        }
    }
}

/// Carries RPC through TLS over a socket that has just been connected, from the handshake to the end.
pub(crate) async fn exchange(link: &Link<'_>, slot: &Slot, socket: &mut TcpSocket<'_>, id: StreamId) {
    let Some(secure) = link.secure.get() else { return };
    if socket.write(&[RPC_TLS]).await.is_err() {
        link.stream(id, StreamInput::Failed);
        return;
    }
    let _turn = secure.turn.lock().await;
    let peer = socket.remote_endpoint().and_then(crate::clock::socket_addr);
    secure.begin();
    let (mut reader, mut writer) = socket.split();
    let outcome = {
        let session = async {
            if !opens(slot, secure).await {
                return Outcome::Over;
            }
            link.stream(id, StreamInput::Open);
            select(converse(link, slot, id, secure), over(secure)).await;
            if slot.close.get() { Outcome::Closed } else { Outcome::Over }
        };
        match select3(session, down(&mut reader, secure), up(&mut writer, secure)).await {
            Either3::First(outcome) => outcome,
            Either3::Second(()) | Either3::Third(()) => Outcome::Lost,
        }
    };
    secure.end().await;
    if outcome != Outcome::Closed && !slot.close.get() {
        log_end(peer, outcome);
        link.stream(id, StreamInput::Failed);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The agent has closed the connection.
    Closed,
    /// TLS has ended, or never began.
    Over,
    /// The connection was lost.
    Lost,
}

fn log_end(peer: Option<SocketAddr>, outcome: Outcome) {
    if outcome == Outcome::Lost
        && let Some(ip) = peer.and_then(|peer| net::v4(peer.ip()))
    {
        let [a, b, c, d] = ip.octets();
        log!(info, "the secured connection to {}.{}.{}.{} is lost", a, b, c, d);
    }
}

/// Waits for the handshake; `false` when it fails, or when the agent gives up.
async fn opens(slot: &Slot, secure: &Secure) -> bool {
    let closed = async {
        while !slot.close.get() {
            slot.changed.wait().await;
        }
    };
    match select(secure.phase.wait(), closed).await {
        Either::First(phase) => phase == Phase::Open,
        Either::Second(()) => false,
    }
}

/// Waits for the end of the session.
async fn over(secure: &Secure) {
    while secure.phase.wait().await != Phase::Over {}
}

/// Copies ciphertext from the socket to the TLS task.
async fn down(reader: &mut TcpReader<'_>, secure: &Secure) {
    let mut piece = [0; PIECE];
    while let Ok(len @ 1..) = reader.read(&mut piece).await {
        secure.cipher_in.write_all(&piece[..len]).await;
    }
    Timer::after(REST).await;
}

/// Copies ciphertext from the TLS task to the socket.
async fn up(writer: &mut TcpWriter<'_>, secure: &Secure) {
    let mut piece = [0; PIECE];
    loop {
        let len = secure.cipher_out.read(&mut piece).await;
        let mut rest = &piece[..len];
        while !rest.is_empty() {
            match writer.write(rest).await {
                Ok(taken @ 1..) => rest = &rest[taken..],
                _ => return,
            }
        }
    }
}

/// Copies plaintext between the agent and the TLS task, until the agent closes the stream.
async fn converse(link: &Link<'_>, slot: &Slot, id: StreamId, secure: &Secure) {
    let (mut out, mut piece) = ([0; PIECE], [0; PIECE]);
    let mut held = 0..0;
    loop {
        while slot.writable.get() {
            let len = link.input(|agent, now| agent.fill_stream(now, id, &mut out));
            slot.writable.set(len > 0);
            secure.sent.write_all(&out[..len]).await;
        }
        if slot.close.get() {
            return;
        }
        if !held.is_empty() && !slot.stalled.get() {
            held.start += link.stream(id, StreamInput::Data(&piece[held.clone()]));
            slot.stalled.set(!held.is_empty());
        }
        if held.is_empty() {
            if let Either::Second(len) = select(slot.changed.wait(), secure.heard.read(&mut piece)).await {
                held = 0..len;
            }
        } else {
            slot.changed.wait().await;
        }
    }
}
