//! `lictor.board_port`: a port with nothing but the channel of remote boards, which may face the internet (channel.md §8).

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use agent_base::{bind, connect::accept_failed, log_seldom, metrics::Count};
use tokio::{net::TcpListener, task::JoinSet, time::sleep};

use super::{Connection, LOG, admit, slots::Slots};
use crate::server::Server;

/// Maximum time for the hello, and again for the first record. Cellular links need several retransmissions.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of unfinished handshakes: the boards of a large site that all reconnect within a few seconds.
const HANDSHAKES: usize = 4096;
/// Maximum number of connections that wait to be accepted, as on the other ports.
const BACKLOG: u32 = 4096;
/// Time without a leader after which the port closes. An election is shorter.
const WITHOUT_LEADER: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Serves remote boards until the future is dropped. Of the process's `descriptors`, unfinished handshakes get at most a
/// quarter, and all connections three quarters.
///
/// A server without a leader closes the port and all its connections. Otherwise it would pass the TCP check of a load
/// balancer, and get the same boards again and again.
pub async fn serve(mut listener: TcpListener, server: Server, descriptors: Option<u64>) {
    let Ok(address) = listener.local_addr() else { return accept(listener, &server, descriptors).await };
    loop {
        tokio::select! {
            () = accept(listener, &server, descriptors) => {}
            () = loses_leader(&server) => {}
        }
        log::warn!(target: LOG, "board port closed until this server has a leader: address={address}");
        listener = open_again(&server, address).await;
        log::info!(target: LOG, "board port opened again: address={address}");
    }
}

/// Returns when this server has had no leader for [`WITHOUT_LEADER`]. It counts looks, because a server that was paused must
/// first get the chance to hear its leader.
async fn loses_leader(server: &Server) {
    let mut missing = Duration::ZERO;
    while missing < WITHOUT_LEADER {
        sleep(LOOK_INTERVAL).await;
        missing = if has_leader(server) { Duration::ZERO } else { missing + LOOK_INTERVAL };
    }
}

async fn open_again(server: &Server, address: SocketAddr) -> TcpListener {
    loop {
        sleep(LOOK_INTERVAL).await;
        if has_leader(server) {
            match bind::tcp(address, BACKLOG) {
                Ok(listener) => return listener,
                Err(error) => {
                    log_seldom!(error, "board port cannot be opened again: address={address} error=\"{error}\"")
                }
            }
        }
    }
}

fn has_leader(server: &Server) -> bool {
    server.consensus().view().leader.is_some()
}

/// Never returns. Dropping the future closes the port, and ends all connections.
async fn accept(listener: TcpListener, server: &Server, descriptors: Option<u64>) {
    let quarter = (descriptors.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX) / 4).max(1);
    let (handshakes, mut connections) = (Slots::new(usize::MAX, HANDSHAKES.min(quarter)), JoinSet::new());
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Err(error) => accept_failed("board port", &error).await,
            Ok(_) if connections.len() >= 3 * quarter => {
                log_seldom!(warn, "board port: too many connections: raise the limit of open files (LimitNOFILE)");
            }
            Ok((socket, peer)) => {
                Count::RpcAcceptConnection.one();
                let (server, evicted) = (server.clone(), Arc::default());
                let slot = handshakes.take(network(peer.ip()), &evicted);
                connections.spawn(async move {
                    socket.set_nodelay(true).ok()?;
                    // The handshake is on the heap, so that an open channel does not keep its memory.
                    let admitted = tokio::select! {
                        admitted = Box::pin(admit(&server, socket, peer, HANDSHAKE_TIMEOUT)) => admitted?,
                        () = evicted.notified() => return None,
                    };
                    drop((slot, evicted));
                    // Errors are caused by the peer. They only end its connection.
                    Connection::new(&server, admitted, peer, None).serve().await.ok()
                });
                // An evicted connection ends before the next one is accepted.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// What one subscriber has: an IPv4 address, or a /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & u128::MAX << 64).into(),
        address => address,
    }
}
