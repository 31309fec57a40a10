//! The server's side of the encrypted channel of boards: it admits a connection, as a client certificate does, and
//! grants no permissions (channel.md §4).

mod keys;
mod records;

use std::{io, net::SocketAddr, time::Duration};

use agent_base::log_seldom;
use agent_core::wire::channel::{self, ACCEPTED, HELLO, Keys, Refusal, VERSION};
use agent_rpc::{connections::CountedConnection, tls};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    net::TcpStream,
    time::{sleep, timeout},
};

pub(crate) use self::keys::BoardKeys;
use self::records::Records;
use crate::{acl::tokens::ServerTokens, server::Server};

/// Consul's name for this component in the log.
const LOG: &str = "agent.server.rpc";
/// How long a failed handshake still counts as a connection of its address. This limits the failures per second.
const PENALTY: Duration = Duration::from_secs(1);

/// Why a handshake has not led to a channel.
enum Failed {
    Refused(Refusal),
    /// The peer has sent no valid first record in time: it may have replayed a board's hello.
    Unfinished(io::Error),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Failed::Unfinished(error)
    }
}

/// The limits of one connection.
pub(crate) struct Limits {
    /// Its place among the connections of its address. A board gives it back, because boards behind NAT share an address.
    pub counted: CountedConnection,
    /// Maximum number of channels with one token from one address.
    pub connections: usize,
    /// Maximum time for the hello, and again for the first record.
    pub handshake: Duration,
}

/// Serves a connection that begins with [`channel::FIRST_BYTE`], until it ends or its token is no longer a key. `calls`
/// serves the plaintext, and gets the secret of that token.
pub(crate) async fn serve<F: Future<Output = io::Result<()>>>(
    server: &Server,
    mut stream: TcpStream,
    peer: SocketAddr,
    limits: Limits,
    calls: impl FnOnce(DuplexStream, String) -> F,
) -> io::Result<()> {
    let (tokens, secret, records) = match handshake(server, &mut stream, limits.handshake).await {
        Ok(admitted) => admitted,
        Err(failed) => {
            turn_away(stream, peer, failed).await;
            sleep(PENALTY).await;
            return Ok(());
        }
    };
    let Some(_counted) = tokens.board_keys.admit(&secret, peer.ip(), limits.connections) else {
        log_seldom!(warn, "board channel closed: too many connections with one token: conn=from={peer}");
        return Ok(());
    };
    drop(limits.counted);
    tokio::select! {
        ended = records.relay(stream, |plaintext| calls(plaintext, secret.clone())) => ended,
        () = keys::revoked(server.store(), &secret) => {
            log::info!(target: LOG, "board channel closed: its token is no longer valid for it: conn=from={peer}");
            Ok(())
        }
    }
}

/// Answers the hello and reads the first record. Returns the secret of the token that the peer has proved to have.
async fn handshake<'s>(
    server: &'s Server,
    stream: &mut TcpStream,
    limit: Duration,
) -> Result<(&'s ServerTokens, String, Records), Failed> {
    let hello = timeout(limit, read_hello(stream)).await.map_err(io::Error::from)??;
    let tokens = server.acls().filter(|tokens| tokens.has_channel).ok_or(Failed::Refused(Refusal::NotEnabled))?;
    let secret = keys::find(server, tokens, Keys::id_in(&hello)).await.map_err(Failed::Refused)?;
    let (answer, sealer, opener) = channel::respond(&Keys::of(&secret), server.datacenter(), &hello, rand::random())
        .ok_or(Failed::Refused(Refusal::UnknownToken))?;
    let mut records = Records::new(sealer, opener);
    let proof = async {
        stream.write_all(&[&[ACCEPTED], &answer[..]].concat()).await?;
        records.read_first(stream).await
    };
    timeout(limit, proof).await.map_err(io::Error::from)??;
    Ok((tokens, secret, records))
}

async fn read_hello(stream: &mut TcpStream) -> Result<[u8; HELLO], Failed> {
    let mut hello = [0; HELLO];
    // Another version may have a hello of another length.
    stream.read_exact(&mut hello[..2]).await?;
    if hello[1] != VERSION {
        return Err(Failed::Refused(Refusal::UnknownVersion));
    }
    stream.read_exact(&mut hello[2..]).await?;
    Ok(hello)
}

async fn turn_away(mut stream: TcpStream, peer: SocketAddr, failed: Failed) {
    let refusal = match failed {
        Failed::Refused(refusal) => refusal,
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
