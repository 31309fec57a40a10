//! `lictor.board_port`: a port with nothing but the channel of remote boards, which may face the internet (channel.md §8).

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use agent_base::{bind, connect::accept_failed, log_seldom, metrics::Count};
use tokio::{net::TcpListener, task::JoinSet, time::sleep};

use super::{Connection, LOG, admit, forwarding::Forwarding, slots::Slots};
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
/// A server that has no leader, or cannot forward heartbeats to it, closes the port and all its connections. Otherwise it
/// would pass the check of a load balancer, and get the same boards again and again.
pub async fn serve(mut listener: TcpListener, server: Server, descriptors: Option<u64>) {
    let Ok(address) = listener.local_addr() else { return accept(listener, &server, descriptors).await };
    let forwarding = Forwarding::default();
    let open_and_close = async {
        loop {
            tokio::select! {
                () = accept(listener, &server, descriptors) => {}
                () = loses_leader(&server, &forwarding) => {}
            }
            log::warn!(target: LOG, "board port closed until this server can forward heartbeats: address={address}");
            listener = open_again(&server, &forwarding, address).await;
            log::info!(target: LOG, "board port opened again: address={address}");
        }
    };
    tokio::join!(open_and_close, forwarding.monitor(&server));
}

/// Whether the port has stayed closed although the server had a leader. A missing leader is a problem of its own.
pub fn has_failed(server: &Server) -> bool {
    server.shared.remote.has_port_failed.load(Ordering::Relaxed)
}

/// Returns when forwarding is broken, or this server has had no leader for [`WITHOUT_LEADER`]. It counts looks, because a
/// server that was paused must first get the chance to hear its leader.
async fn loses_leader(server: &Server, forwarding: &Forwarding) {
    let mut missing = Duration::ZERO;
    while missing < WITHOUT_LEADER && !forwarding.is_broken() {
        sleep(LOOK_INTERVAL).await;
        missing = if has_leader(server) { Duration::ZERO } else { missing + LOOK_INTERVAL };
    }
}

async fn open_again(server: &Server, forwarding: &Forwarding, address: SocketAddr) -> TcpListener {
    let has_failed = &server.shared.remote.has_port_failed;
    loop {
        sleep(LOOK_INTERVAL).await;
        if forwarding.is_broken() {
            has_failed.store(true, Ordering::Relaxed);
        } else if has_leader(server) {
            let bound = bind::tcp(address, BACKLOG);
            has_failed.store(bound.is_err(), Ordering::Relaxed);
            match bound {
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
