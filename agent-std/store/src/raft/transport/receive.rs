//! Reads the messages and snapshots that other servers send. Refuses connections of machines that cannot be servers.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use agent_base::sync::lock;
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader},
    sync::Semaphore,
    time::timeout,
};

use super::{Inner, STEP_TIMEOUT, read_wire, read_wire_within, write_frame};
use crate::raft::{
    codec::{Hello, Wire},
    driver::Request,
    snapshot::Incoming,
};

/// Maximum size of the first frame in bytes. It has IDs, a name and addresses.
const MAX_HELLO: usize = 4 << 10;
/// Size of the read buffer of a connection, in bytes.
const AHEAD: usize = 4 << 10;
/// Maximum number of messages from one connection that the raft thread has not handled yet. Until it has, we do not
/// read more from the connection.
const ROOM: usize = 128;
/// Time after which a connection without any frame is closed. The heartbeats of a leader are at most two seconds apart,
/// and every server answers them. Only connections between followers are silent for longer, because followers send each
/// other nothing between elections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the first frame of a connection.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads from a connection that another server has opened, until it ends or an error occurs.
pub(super) async fn read_connection<T>(inner: Arc<Inner>, stream: T, peer: SocketAddr) -> io::Result<()>
where
    T: AsyncRead + AsyncWrite + Send + Unpin,
{
    // With this buffer, a heartbeat takes only a single read.
    let mut stream = BufReader::with_capacity(AHEAD, stream);
    if !is_servers(&inner, peer.ip()) {
        return Err(io::Error::other("neither the raft configuration nor the LAN pool has a server there"));
    }
    let Wire::Hello(hello) = timeout(HELLO_TIMEOUT, read_wire_within(&mut stream, MAX_HELLO)).await?? else {
        return Err(io::Error::other("did not begin with a hello"));
    };
    admit(&inner, &hello, peer).map_err(io::Error::other)?;
    let from = hello.from.raft_id();
    let room = Arc::new(Semaphore::new(ROOM));
    loop {
        // The other server connects again when it has something to send.
        let Ok(frame) = timeout(IDLE_TIMEOUT, read_wire(&mut stream)).await else { return Ok(()) };
        match frame? {
            Wire::Message(record) if !record.is_snapshot() => {
                let message = record.into_library().map_err(io::Error::other)?;
                if message.from != from {
                    return Err(io::Error::other("speaks for another server"));
                }
                let permit = room.clone().acquire_owned().await.map_err(io::Error::other)?;
                if inner.requests.send(Request::Message(message, permit)).is_err() {
                    return Ok(());
                }
            }
            Wire::Snapshot(record, bytes) if record.is_snapshot() => {
                let message = record.into_library().map_err(io::Error::other)?;
                if message.from != from {
                    return Err(io::Error::other("speaks for another server"));
                }
                let mut incoming = inner.snapshots.receive(from, bytes)?;
                read_snapshot(&mut stream, &mut incoming, bytes).await?;
                let snapshots = inner.snapshots.clone();
                let checked =
                    tokio::task::spawn_blocking(move || snapshots.check(incoming)).await.map_err(io::Error::other)?;
                let received = checked.map_err(io::Error::other)?;
                if inner.requests.send(Request::Snapshot(message, received)).is_err() {
                    return Ok(());
                }
                write_frame(&mut stream, &Wire::Stored.emit()).await?;
            }
            _ => return Err(io::Error::other("sent a frame out of turn")),
        }
    }
}

async fn read_snapshot<T: AsyncRead + Unpin>(stream: &mut T, incoming: &mut Incoming, bytes: u64) -> io::Result<()> {
    while incoming.received() < bytes {
        let Wire::Piece(piece) = timeout(STEP_TIMEOUT, read_wire(stream)).await?? else {
            return Err(io::Error::other("sent a frame out of turn"));
        };
        if piece.is_empty() || incoming.received() + piece.len() as u64 > bytes {
            return Err(io::Error::other("sent a snapshot of another length than announced"));
        }
        incoming.write(&piece)?;
    }
    Ok(())
}

/// Whether a server can have this address. If not, the connection is closed at once, because [`admit`] would refuse it
/// anyway.
fn is_servers(inner: &Inner, ip: IpAddr) -> bool {
    let peers = lock(&inner.peers);
    peers.servers.iter().any(|server| server.address.ip() == ip) || (inner.is_allowed)(ip)
}

/// Checks whether the server that has sent this hello may talk to us.
fn admit(inner: &Inner, hello: &Hello, peer: SocketAddr) -> Result<(), String> {
    let id = hello.from.raft_id();
    if hello.to != inner.own.raft_id() {
        return Err("it means another server; the address of one of the two has changed hands".into());
    }
    if id == hello.to {
        return Err("it has the same node id as this server; give one of them another".into());
    }
    let mut peers = lock(&inner.peers);
    if let (Some(own), Some(theirs)) = (peers.recovery(), hello.recovery)
        && own != theirs
    {
        return Err(format!(
            "server {} and this one belong to different clusters: one of them was not in the recovery, or has begun its own. \
             Stop that one, and start it without `bootstrap` and without `raft` in its data_dir",
            hello.from.id
        ));
    }
    let known = peers.servers.by_raft_id(id).cloned();
    let allowed = |ip| (inner.is_allowed)(ip);
    match known {
        Some(server) if server.address.ip() == peer.ip() || allowed(peer.ip()) => Ok(()),
        None if allowed(peer.ip()) && (hello.from.address.ip() == peer.ip() || allowed(hello.from.address.ip())) => {
            // Limit the number of entries. Only addresses of servers in the LAN pool get here, and few of these servers
            // stay unknown for long.
            if peers.strangers.len() >= 64 {
                peers.strangers.clear();
            }
            peers.strangers.insert(id, hello.from.address);
            Ok(())
        }
        _ => Err(format!(
            "server {} is not in the raft configuration and its address is not in the LAN pool",
            hello.from.id
        )),
    }
}
