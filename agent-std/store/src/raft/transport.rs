//! Sends raft messages between servers, over TCP connections to the server port. The first byte is 1. Then there are
//! frames, each of which has a length and a [`Wire`] value.
//!
//! Each server opens one connection to every other server, and only writes to it. It reads from the connections that
//! the others have opened, see `receive`. A snapshot has a connection of its own. It is sent in pieces, and confirmed
//! at the end. Messages can be lost if a queue is full or a connection breaks, but raft repeats them.
//!
//! A connection is closed if neither the configuration nor the LAN pool (`is_allowed`) has a server at its address. On
//! all other connections, the first frame must say which server it is. We accept a server if the configuration has it
//! with this IP address, or if the LAN pool knows the address.
//!
//! To connect to a server, we prefer the address at which it has proved itself ([`Transport::locate`]) to the one in the
//! configuration. If a majority has restarted with new addresses, the configuration is out of date, and no leader can
//! be elected to change it.

mod receive;

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, mpsc as std_mpsc},
    time::Duration,
};

use agent_base::{
    connect::{Connector, Stream},
    log_seldom,
    sync::lock,
};
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    runtime::Handle,
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    codec::{CodecError, Hello, MessageRecord, Wire},
    driver::Request,
    servers::{Server, Servers},
    snapshot::Snapshots,
};

/// Maximum size of a frame in bytes. An append message has 1 MiB of entries, or a single entry with the largest
/// command, and some numbers.
const MAX_FRAME: usize = 8 << 20;
/// Size of the pieces in which a snapshot is sent, in bytes.
const PIECE: usize = 256 << 10;
/// Maximum number of messages that wait for a connection. Further messages are dropped.
const QUEUE: usize = 512;
/// Timeout for connecting, for a single write, for a single read within a snapshot, and for the acknowledgement of sent
/// data by the peer's kernel.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the next attempt after a connection has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two looks whether the port of a server refuses connections, after it has closed one.
const END_INTERVAL: Duration = Duration::from_millis(50);
/// Number of looks. Together they take longer than a lease and the elections of all servers.
const END_LOOKS: u32 = 40;
/// Number of looks at a port that does not refuse connections. When a process is killed, its connections can close a
/// moment before its port does.
const OPEN_LOOKS: u32 = 4;
/// How long a port may take to refuse a connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stop waits until all connections have ended. They end as soon as the runtime runs their tasks.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Time until the next attempt after a snapshot did not arrive. It doubles from the first value to the second.
const SNAPSHOT_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// All connections of this server.
#[derive(Clone)]
pub(super) struct Transport {
    inner: Arc<Inner>,
}

struct Inner {
    own: Server,
    snapshots: Snapshots,
    connector: Connector,
    is_allowed: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
    requests: std_mpsc::Sender<Request>,
    runtime: Handle,
    stopped: watch::Sender<bool>,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    /// The addresses at which gossip sees the servers.
    seen: BTreeMap<u64, SocketAddr>,
    servers: Servers,
    /// Servers that have connected to us but are not in our configuration. An example is the leader that connects to an
    /// empty server.
    strangers: BTreeMap<u64, SocketAddr>,
    queues: BTreeMap<u64, (SocketAddr, mpsc::Sender<MessageRecord>)>,
    /// Servers that did not take a snapshot, and the time until the next attempt.
    pauses: BTreeMap<u64, Duration>,
}

impl Peers {
    fn address(&self, id: u64) -> Option<SocketAddr> {
        let known = || self.servers.by_raft_id(id).map(|server| server.address);
        self.seen.get(&id).copied().or_else(known).or_else(|| self.strangers.get(&id).copied())
    }

    /// See [`Hello::recovery`].
    fn recovery(&self) -> Option<u64> {
        (!self.servers.is_empty()).then(|| self.servers.recovery().id)
    }

    /// Closes the connections to servers whose address has changed.
    fn forget_moved(&mut self) {
        let mut queues = std::mem::take(&mut self.queues);
        queues.retain(|id, (address, _)| self.address(*id) == Some(*address));
        self.queues = queues;
    }
}

impl Transport {
    pub(super) fn new(
        own: Server,
        snapshots: Snapshots,
        connector: Connector,
        is_allowed: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
        requests: std_mpsc::Sender<Request>,
    ) -> Self {
        let inner = Inner {
            own,
            snapshots,
            connector,
            is_allowed,
            requests,
            runtime: Handle::current(),
            stopped: watch::Sender::new(false),
            peers: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets the addresses at which gossip sees the servers, by raft ID.
    pub(super) fn locate(&self, seen: BTreeMap<u64, SocketAddr>) {
        let mut peers = lock(&self.inner.peers);
        peers.seen = seen;
        peers.forget_moved();
    }

    /// Queues messages. This never blocks.
    pub(super) fn send(&self, messages: impl Iterator<Item = Message>, servers: &Servers) {
        let mut peers = lock(&self.inner.peers);
        if peers.servers != *servers {
            peers.servers = servers.clone();
            peers.strangers.retain(|id, _| servers.by_raft_id(*id).is_none());
            peers.forget_moved();
        }
        for message in messages {
            let Some(record) = MessageRecord::from_library(&message) else { continue };
            let Some(address) = peers.address(message.to) else {
                // The library waits for the result of a snapshot. Without this message, it would wait for ever.
                if record.is_snapshot() {
                    let _ = self.inner.requests.send(Request::SnapshotSent(message.to, false));
                }
                continue;
            };
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.send_snapshot(message, record, address);
            } else {
                self.queue(&mut peers, message.to, address, record);
            }
        }
    }

    fn queue(&self, peers: &mut Peers, to: u64, address: SocketAddr, record: MessageRecord) {
        let fresh = peers.queues.get(&to).is_none_or(|(old, queue)| *old != address || queue.is_closed());
        if fresh {
            let (queue, messages) = mpsc::channel(QUEUE);
            peers.queues.insert(to, (address, queue));
            self.spawn(write_messages(self.inner.clone(), to, address, messages));
        }
        if let Some((_, queue)) = peers.queues.get(&to) {
            // If the queue is full, the server cannot keep up. Raft repeats the messages that it misses.
            let _ = queue.try_send(record);
        }
    }

    fn send_snapshot(&self, message: Message, record: MessageRecord, address: SocketAddr) {
        let inner = self.inner.clone();
        let (to, index) = (message.to, message.get_snapshot().get_metadata().index);
        let done = self.inner.requests.clone();
        self.spawn(async move {
            let result = send_snapshot(&inner, to, index, record, address).await;
            let pause = {
                let mut peers = lock(&inner.peers);
                let last = peers.pauses.remove(&to);
                // If a server has no space for the snapshot, we must not send it again and again.
                let next = last.map_or(SNAPSHOT_PAUSE.0, |last| (2 * last).min(SNAPSHOT_PAUSE.1));
                result.is_err().then(|| *peers.pauses.entry(to).or_insert(next))
            };
            if let (Err(error), Some(pause)) = (&result, pause) {
                log::warn!("sending snapshot {index} to {address} failed: {error}; it is tried again in {pause:?}");
                sleep(pause).await;
            }
            let _ = done.send(Request::SnapshotSent(to, result.is_ok()));
        });
    }

    /// Reads from a connection that another server has opened.
    pub(super) fn accept<T>(&self, stream: T, peer: SocketAddr)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let inner = self.inner.clone();
        // A socket that is bound to `[::]` reports the IPv4 addresses of its peers in the form `::ffff:10.0.0.1`.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        self.spawn(async move {
            if let Err(error) = receive::read_connection(inner, stream, peer).await
                && error.kind() != io::ErrorKind::UnexpectedEof
            {
                // Anybody can open such a connection, and send anything.
                log_seldom!(warn, "connection of {peer} closed: {error}");
            }
        });
    }

    /// Closes all connections.
    pub(super) fn stop(&self) {
        self.inner.stopped.send_replace(true);
    }

    /// Waits until all connections have ended after a stop. They may use the files of snapshots.
    pub(super) async fn ended(&self) {
        // Each connection has a receiver until it ends. One that is stuck must not keep the server from stopping.
        let _ = timeout(END_TIMEOUT, self.inner.stopped.closed()).await;
    }

    /// Runs `work` until it ends or the transport is stopped.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut stopped = self.inner.stopped.subscribe();
        self.inner.runtime.spawn(async move {
            tokio::select! {
                () = work => {}
                _ = stopped.wait_for(|stopped| *stopped) => {}
            }
        });
    }
}

async fn connect(inner: &Inner, to: u64, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
    let mut stream = timeout(STEP_TIMEOUT, (inner.connector)(address)).await??;
    let recovery = lock(&inner.peers).recovery();
    let hello = Wire::Hello(Hello { from: inner.own.clone(), to, recovery }).emit();
    write_frame(&mut stream, &hello).await?;
    Ok(stream)
}

async fn write_messages(inner: Arc<Inner>, to: u64, address: SocketAddr, mut messages: mpsc::Receiver<MessageRecord>) {
    while let Some(first) = messages.recv().await {
        let began = Instant::now();
        let mut was_open = false;
        let result = async {
            let mut stream = connect(&inner, to, address).await?;
            was_open = true;
            let mut next = Some(first);
            while let Some(message) = next {
                let mut bytes = frame(&Wire::Message(message).emit());
                // Send waiting messages together in one write.
                while bytes.len() < PIECE
                    && let Ok(message) = messages.try_recv()
                {
                    bytes.extend_from_slice(&frame(&Wire::Message(message).emit()));
                }
                timeout(STEP_TIMEOUT, write_out(&mut stream, &bytes)).await??;
                next = tokio::select! {
                    biased;
                    // The peer never writes to this connection, so the read ends only when the connection does. Then
                    // the next message needs a new connection. We must notice that early, because followers send each
                    // other nothing until an election, in which every message counts.
                    _ = stream.read_u8() => {
                        let _ = inner.requests.send(Request::Unreachable(to));
                        report_end(&inner, to, address).await;
                        // If the peer closes every connection at once, connect no more often than to a server that is
                        // unreachable.
                        sleep_until(began + RETRY_INTERVAL).await;
                        None
                    }
                    message = messages.recv() => message,
                };
            }
            io::Result::Ok(())
        };
        if let Err(error) = result.await {
            log::debug!("connection to {address} failed: {error}");
            let _ = inner.requests.send(Request::Unreachable(to));
            if was_open && report_end(&inner, to, address).await {
                continue;
            }
            sleep(RETRY_INTERVAL).await;
            // The older messages are out of date by now.
            while messages.try_recv().is_ok() {}
        }
    }
}

/// Tells the node that a server's process has ended, as long as its port refuses connections. Returns whether the port
/// has opened again after that. The restarted server should then get its messages at once, to learn who leads.
async fn report_end(inner: &Inner, to: u64, address: SocketAddr) -> bool {
    let (mut open_looks, mut has_ended) = (0, false);
    for _ in 0..END_LOOKS {
        match timeout(REFUSAL_TIMEOUT, (inner.connector)(address)).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                has_ended = true;
                let _ = inner.requests.send(Request::Ended(to));
            }
            Ok(Ok(_)) if has_ended => return true,
            // It runs, or the network is cut, which proves nothing.
            _ => open_looks += 1,
        }
        if open_looks == OPEN_LOOKS {
            break;
        }
        sleep(END_INTERVAL).await;
    }
    false
}

async fn send_snapshot(
    inner: &Inner,
    to: u64,
    index: u64,
    record: MessageRecord,
    address: SocketAddr,
) -> io::Result<()> {
    let file = inner.snapshots.file(index)?;
    let bytes = file.len()?;
    let mut stream = connect(inner, to, address).await?;
    write_frame(&mut stream, &Wire::Snapshot(record, bytes).emit()).await?;
    let mut at = 0;
    while at < bytes {
        let mut piece = vec![0; PIECE];
        let read = file.read_at(&mut piece, at)?;
        if read == 0 {
            return Err(io::Error::other("the snapshot's file ends early"));
        }
        piece.truncate(read);
        at += read as u64;
        write_frame(&mut stream, &Wire::Piece(piece.into()).emit()).await?;
    }
    match timeout(STEP_TIMEOUT * 6, read_wire(&mut stream)).await?? {
        Wire::Stored => Ok(()),
        _ => Err(io::Error::other("the receiver did not confirm")),
    }
}

fn frame(payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(4 + payload.len());
    bytes.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

async fn write_frame<T: AsyncWrite + Unpin>(stream: &mut T, payload: &[u8]) -> io::Result<()> {
    timeout(STEP_TIMEOUT, write_out(stream, &frame(payload))).await?
}

/// Writes the bytes and flushes the stream, because TLS can keep data in its buffer until then.
async fn write_out<T: AsyncWrite + Unpin>(stream: &mut T, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn read_wire<T: AsyncRead + Unpin>(stream: &mut T) -> io::Result<Wire> {
    read_wire_within(stream, MAX_FRAME).await
}

async fn read_wire_within<T: AsyncRead + Unpin>(stream: &mut T, most: usize) -> io::Result<Wire> {
    let length = stream.read_u32_le().await? as usize;
    if length > most {
        return Err(io::Error::other(CodecError("frame is too long")));
    }
    // Memory grows with the bytes that arrive, not with the length that the peer claims.
    let mut payload = Vec::with_capacity(length.min(64 << 10));
    let read = stream.take(length as u64).read_to_end(&mut payload).await?;
    if read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Wire::parse(&Bytes::from(payload)).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use agent_base::connect::tcp_connector;
    use tokio::net::TcpListener;

    use super::*;
    use crate::raft::{Suffrage, faulty_disk::MemoryDisk};

    /// This is long enough on a busy machine.
    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test(flavor = "multi_thread")]
    async fn a_message_after_a_closed_connection_arrives() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = |id: &str| Server { id: id.into(), name: id.into(), address, suffrage: Suffrage::Voter };
        let (own, other) = (server("a"), server("b"));
        let servers = Servers::new([own.clone(), other.clone()]);
        let (requests, queue) = std_mpsc::channel();
        let snapshots = Snapshots::new(Arc::new(MemoryDisk::new(1)), own.raft_id());
        let transport = Transport::new(own, snapshots, tcp_connector(address.ip()), Arc::new(|_| false), requests);
        for term in 1..=3 {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgRequestPreVote);
            (message.to, message.term) = (other.raft_id(), term);
            transport.send([message].into_iter(), &servers);
            // Some connections only ask whether this server still runs.
            let mut stream = loop {
                let accepted = timeout(TEST_TIMEOUT, listener.accept()).await.expect("a fresh connection");
                let (mut stream, _) = accepted.unwrap();
                assert_eq!(stream.read_u8().await.unwrap(), 1);
                if matches!(read_wire(&mut stream).await, Ok(Wire::Hello(_))) {
                    break stream;
                }
            };
            let Ok(Wire::Message(record)) = read_wire(&mut stream).await else { panic!("no message") };
            assert_eq!(record.into_library().unwrap().term, term);
            drop(stream);
            assert!(matches!(queue.recv_timeout(TEST_TIMEOUT), Ok(Request::Unreachable(_))), "the end was not noticed");
        }
        transport.stop();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_end_of_a_process_is_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = |id: &str| Server { id: id.into(), name: id.into(), address, suffrage: Suffrage::Voter };
        let (own, other) = (server("a"), server("b"));
        let (requests, queue) = std_mpsc::channel();
        let snapshots = Snapshots::new(Arc::new(MemoryDisk::new(1)), own.raft_id());
        let servers = Servers::new([own.clone(), other.clone()]);
        let transport = Transport::new(own, snapshots, tcp_connector(address.ip()), Arc::new(|_| false), requests);
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgRequestPreVote);
        (message.to, message.term) = (other.raft_id(), 1);
        transport.send([message].into_iter(), &servers);
        let (mut stream, _) = timeout(TEST_TIMEOUT, listener.accept()).await.expect("a connection").unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 1);
        assert!(matches!(read_wire(&mut stream).await, Ok(Wire::Hello(_))));
        assert!(matches!(read_wire(&mut stream).await, Ok(Wire::Message(_))));
        // The port closes a moment after the connection.
        drop(stream);
        timeout(TEST_TIMEOUT, listener.accept()).await.expect("a look at the port").unwrap();
        drop(listener);
        let ended = |request: &Request| matches!(request, Request::Ended(id) if *id == other.raft_id());
        let mut reports = std::iter::from_fn(|| queue.recv_timeout(TEST_TIMEOUT).ok());
        assert!(reports.by_ref().any(|request| ended(&request)) && reports.any(|request| ended(&request)), "twice");
        transport.stop();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_is_known_if_its_ipv4_address_comes_in_ipv6_form() {
        let server = |id: &str, host: u8| {
            let address = ([10, 0, 0, host], 8300).into();
            Server { id: id.into(), name: id.into(), address, suffrage: Suffrage::Voter }
        };
        let (own, other) = (server("a", 1), server("b", 2));
        let servers = Servers::new([own.clone(), other.clone()]);
        let (requests, queue) = std_mpsc::channel();
        let snapshots = Snapshots::new(Arc::new(MemoryDisk::new(1)), own.raft_id());
        let unused = tcp_connector(own.address.ip());
        let transport = Transport::new(own.clone(), snapshots, unused, Arc::new(|_| false), requests);
        transport.send(std::iter::empty(), &servers);
        let (mut stream, accepted) = tokio::io::duplex(PIECE);
        transport.accept(accepted, "[::ffff:10.0.0.2]:40000".parse().unwrap());
        let hello = Hello { from: other.clone(), to: own.raft_id(), recovery: None };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgHeartbeat);
        (message.to, message.from) = (own.raft_id(), other.raft_id());
        let message = MessageRecord::from_library(&message).unwrap();
        for wire in [Wire::Hello(hello), Wire::Message(message)] {
            write_frame(&mut stream, &wire.emit()).await.unwrap();
        }
        assert!(matches!(queue.recv_timeout(TEST_TIMEOUT), Ok(Request::Message(..))), "the connection was closed");
        transport.stop();
    }
}
