//! The server's side of the encrypted channel of boards: it admits a connection, as a client certificate does, and
//! grants no permissions (channel.md §4).

mod calls;
mod forwarding;
mod heartbeat;
mod keys;
pub mod port;
mod records;
mod slots;

use std::{io, net::SocketAddr, time::Duration};

use agent_base::log_seldom;
use agent_core::wire::channel::{self, ACCEPTED, FIRST_BYTE, HELLO, Keys, Opener, Refusal, Sealer, VERSION};
use agent_rpc::{connections::CountedConnection, tls};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

pub(crate) use self::keys::{BoardKeys, is_key};
use self::{calls::Connection, records::Records};
use crate::{listener::RemoteCaller, server::Server};

/// Consul's name for this component in the log.
const LOG: &str = "agent.server.rpc";
/// How long a failed handshake still counts as a connection of its address. This limits the failures per second.
const PENALTY: Duration = Duration::from_secs(1);
/// The first bytes of both versions of HAProxy's PROXY protocol.
const PROXY_HEADERS: [u8; 2] = *b"P\r";
/// No board has this version. A load balancer sends it to see that the process answers, and not only its kernel.
const CHECK_VERSION: u8 = 0;

/// Why a handshake has not led to a channel.
enum Failed {
    Refused(Refusal),
    /// The peer is the check of a load balancer: it has sent nothing, or [`CHECK_VERSION`].
    Probe,
    /// The peer has sent no valid first record in time: it may have replayed a board's hello.
    Unfinished(io::Error),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Failed::Unfinished(error)
    }
}

/// The limits of one connection to the RPC port.
pub(crate) struct Limits {
    /// Its place among the connections of its address. A board gives it back, because boards behind NAT share an address.
    pub counted: CountedConnection,
    /// Maximum number of channels with one token from one address.
    pub connections: usize,
    /// Maximum time for the hello, and again for the first record.
    pub handshake: Duration,
}

/// A peer that has proved to have a token.
struct Admitted<'s> {
    keys: &'s BoardKeys,
    secret: String,
    records: Box<Records>,
}

/// Serves a connection to the RPC port that begins with [`FIRST_BYTE`].
pub(crate) async fn serve(
    server: &Server,
    stream: TcpStream,
    peer: SocketAddr,
    limits: Limits,
    caller: &RemoteCaller,
) -> io::Result<()> {
    let Some(admitted) = Box::pin(admit(server, stream, peer, limits.handshake)).await else {
        sleep(PENALTY).await;
        return Ok(());
    };
    let Some(_counted) = admitted.keys.admit(&admitted.secret, peer.ip(), limits.connections) else {
        log_seldom!(warn, "board channel closed: too many connections with one token: conn=from={peer}");
        return Ok(());
    };
    drop(limits.counted);
    Connection::new(server, admitted, peer, Some(caller)).serve().await
}

/// Answers the hello and verifies the first record, each within `limit`. `None`: the peer was turned away.
async fn admit(server: &Server, mut stream: TcpStream, peer: SocketAddr, limit: Duration) -> Option<Admitted<'_>> {
    let (stream, failed) = match answer_hello(server, &mut stream, limit).await {
        Ok((keys, secret, sealer, opener)) => {
            let mut records = Box::new(Records::new(stream, sealer, opener));
            match timeout(limit, records.verify_first()).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(()) => return Some(Admitted { keys, secret, records }),
                Err(error) => (records.socket, error.into()),
            }
        }
        Err(failed) => (stream, failed),
    };
    Box::pin(turn_away(stream, peer, failed)).await;
    None
}

async fn answer_hello<'s>(
    server: &'s Server,
    stream: &mut TcpStream,
    limit: Duration,
) -> Result<(&'s BoardKeys, String, Sealer, Opener), Failed> {
    let hello = timeout(limit, read_hello(stream)).await.map_err(io::Error::from)??;
    let tokens = server.acls().filter(|tokens| tokens.has_channel).ok_or(Failed::Refused(Refusal::NotEnabled))?;
    let keys = &tokens.board_keys;
    let secret = keys.find(server, Keys::id_in(&hello)).await.map_err(Failed::Refused)?;
    let response = {
        let _turn = keys.curve.lock().await;
        tokio::task::yield_now().await;
        channel::respond(&Keys::of(&secret), server.datacenter(), &hello, rand::random())
    };
    let (answer, sealer, opener) = response.ok_or(Failed::Refused(Refusal::UnknownToken))?;
    // These few bytes always fit into the socket.
    stream.write_all(&[&[ACCEPTED], &answer[..]].concat()).await?;
    Ok((keys, secret, sealer, opener))
}

async fn read_hello(stream: &mut TcpStream) -> Result<[u8; HELLO], Failed> {
    let mut hello = [0; HELLO];
    hello[0] = stream.read_u8().await.map_err(|_| Failed::Probe)?;
    if PROXY_HEADERS.contains(&hello[0]) {
        return Err(io::Error::other("the peer is not a board, or a load balancer sends the PROXY protocol").into());
    }
    if hello[0] != FIRST_BYTE {
        return Err(io::Error::other("the peer is not a board").into());
    }
    // Another version may have a hello of another length.
    hello[1] = stream.read_u8().await?;
    if hello[1] == CHECK_VERSION {
        stream.write_u8(Refusal::UnknownVersion as u8).await?;
        return Err(Failed::Probe);
    }
    if hello[1] != VERSION {
        return Err(Failed::Refused(Refusal::UnknownVersion));
    }
    stream.read_exact(&mut hello[2..]).await?;
    Ok(hello)
}

async fn turn_away(mut stream: TcpStream, peer: SocketAddr, failed: Failed) {
    let refusal = match failed {
        Failed::Refused(refusal) => refusal,
        Failed::Probe => return,
        Failed::Unfinished(error) => {
            return log_seldom!(warn, "board channel: handshake not finished: conn=from={peer} error=\"{error}\"");
        }
    };
    match refusal {
        Refusal::UnknownToken => log_seldom!(
            warn,
            "board channel refused: the board's token is unknown, has expired or lacks the role {}: conn=from={peer}",
            channel::ROLE
        ),
        Refusal::NotEnabled => {
            log_seldom!(warn, "board channel refused: it needs lictor.board_channel and ACLs: conn=from={peer}");
        }
        Refusal::UnknownVersion => {
            log_seldom!(warn, "board channel refused: unknown version, upgrade this server: conn=from={peer}");
        }
        _ => log_seldom!(warn, "board channel refused: this server's tokens may be out of date: conn=from={peer}"),
    }
    // One byte always fits into the socket. If the peer is gone, nobody needs it.
    if stream.write_u8(refusal as u8).await.is_ok() {
        tls::part(&mut stream).await;
    }
}
