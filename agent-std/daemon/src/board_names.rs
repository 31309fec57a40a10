//! Answers multicast DNS for boards and their services (`lictor.announce_boards`), so that `oven.local` works on every laptop.
//!
//! ```text
//! catalog ─> boards ─> directory ─┐
//!                                 ├─> responder <─ wire <─> port 5353
//! other hosts' names ─> claims ───┘
//! ```
//!
//! A responder of RFC 6762, such as `mdns-sd`, probes for its names and defends them, so a host that starts later must rename
//! itself. This one only speaks for others, and gives way instead. Every server answers, so that any one may fail.

mod boards;
mod claims;
mod directory;
mod responder;
#[cfg(test)]
mod tests;
mod wire;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use agent_base::{
    log_seldom,
    os::{self, InterfaceAddress, MULTICAST, NO_CARRIER, UP},
    site,
};
use agent_config::Settings;
use agent_health::Announced;
use agent_rpc::{acl::own_tokens::OwnTokens, authorizer::Resolver};
use agent_store::{raft::Raft, state::Store};
use ipnet::Ipv4Net;
use tokio::{
    net::UdpSocket,
    sync::watch,
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};

use self::{
    boards::{Boards, Scope},
    responder::Responder,
    wire::{GROUP, MAX_MESSAGE},
};
use crate::announcer::Announcer;

/// Time between two reads of the catalog and of the network interface.
const INTERVAL: Duration = Duration::from_millis(500);
/// An election takes less time. After that, the health in the catalog may be out of date.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for sending the datagrams that are due, and for looking up the token.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of datagrams that are read at once. The default buffer of a socket holds fewer.
const MAX_QUEUED: usize = 512;
/// A problem has at most so many names, because all gossip tags of a server share 512 bytes.
const MAX_LISTED: usize = 3;

/// What the task needs of its server.
pub(crate) struct Parts {
    /// The server's address in the network.
    pub address: Ipv4Addr,
    pub settings: watch::Receiver<Arc<Settings>>,
    pub store: Arc<Store>,
    pub raft: Raft,
    pub resolver: Arc<dyn Resolver>,
    pub tokens: Arc<OwnTokens>,
    pub announcer: Announcer,
}

struct Task {
    parts: Parts,
    boards: Boards,
    responder: Responder,
    /// When this server last knew a leader.
    had_leader: Option<Instant>,
}

/// Answers until the future is dropped.
pub(crate) async fn run(parts: Parts) {
    let responder = Responder::new(parts.address, rand::random());
    let mut task = Task { parts, boards: Boards::default(), responder, had_leader: None };
    loop {
        let problem = match task.serve_interface().await {
            Ok(()) => None,
            Err(error) => {
                log_seldom!(warn, "boards are not announced by multicast DNS: {error}");
                Some(Announced::NoMulticast)
            }
        };
        task.parts.announcer.set(problem).await;
        sleep(INTERVAL).await;
    }
}

impl Task {
    /// Answers on the interface with the server's address, until that changes or loses its link.
    async fn serve_interface(&mut self) -> io::Result<()> {
        let address = self.parts.address;
        let Some(interface) = interface_of(address)? else {
            // The loss of `bind_addr` is a problem of its own.
            if self.parts.settings.borrow().bind_addr == address {
                return Ok(());
            }
            return Err(io::Error::other(format!("no network interface has the address {address}")));
        };
        if interface.flags & (UP | NO_CARRIER) != UP {
            return Ok(());
        }
        if interface.flags & MULTICAST == 0 {
            return Err(io::Error::other(format!("the network interface {} has no multicast", interface.name)));
        }
        let network = Ipv4Net::new(address, interface.prefix).map_err(io::Error::other)?;
        let reader = open(address).map_err(|error| io::Error::other(format!("opening port 5353: {error}")))?;
        let socket = UdpSocket::from_std(reader.try_clone()?)?;
        log::info!("announcing boards by multicast DNS: interface={} network={}", interface.name, network.trunc());
        self.responder.connect(Instant::now(), network);

        let mut buffer = vec![0; MAX_MESSAGE];
        let mut next_read = Instant::now();
        loop {
            if next_read <= Instant::now() {
                if interface_of(address)?.as_ref() != Some(&interface) {
                    return Ok(());
                }
                self.follow_cluster(network).await;
                next_read = Instant::now() + INTERVAL;
            }
            let deadline = self.responder.deadline().map_or(next_read, |due| due.min(next_read));
            if let Ok(received) = timeout_at(deadline, socket.recv_from(&mut buffer)).await {
                self.handle(received, &buffer);
            }
            // Another host's probe must be read before an answer is sent. tokio may not know yet that it has arrived.
            for _ in 0..MAX_QUEUED {
                match reader.recv_from(&mut buffer) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    received => self.handle(received, &buffer),
                }
            }
            self.send(&socket).await;
            yield_now().await;
        }
    }

    fn handle(&mut self, received: io::Result<(usize, SocketAddr)>, buffer: &[u8]) {
        match received {
            Ok((len, SocketAddr::V4(from))) => self.responder.handle(Instant::now(), from, &buffer[..len]),
            Ok(_) => {}
            // Some systems report here that a client has closed its port.
            Err(error) => log::debug!("multicast DNS: receiving failed: {error}"),
        }
    }

    async fn send(&mut self, socket: &UdpSocket) {
        let datagrams = self.responder.poll(Instant::now());
        let sent = timeout(TIMEOUT, async {
            for (to, bytes) in &datagrams {
                if let Err(error) = socket.send_to(bytes, to).await {
                    log_seldom!(warn, "multicast DNS: sending to {to} failed: {error}");
                }
            }
        });
        if sent.await.is_err() {
            log_seldom!(warn, "multicast DNS: the network is too slow for the answers");
        }
    }

    /// Passes changes of the catalog to the responder, and announces its problems.
    async fn follow_cluster(&mut self, network: Ipv4Net) {
        let Parts { settings, store, raft, resolver, tokens, announcer, .. } = &self.parts;
        let (settings, state, token) = (settings.borrow().clone(), store.state(), tokens.dns());
        let rights = timeout(TIMEOUT, resolver.resolve(&token)).await.ok().and_then(Result::ok);
        let scope = Scope {
            network,
            site: site::of(Some(&settings.node_meta)).to_owned(),
            only_passing: settings.dns_config.only_passing,
            rights: rights.is_some().then(|| (token, state.rights_index())),
        };
        let now = Instant::now();
        if self.boards.advance(&state, scope, rights.as_deref()) {
            self.responder.set_directory(now, self.boards.directory());
        }
        if raft.status().leader.is_some() {
            self.had_leader = Some(now);
        }
        let is_current = self.had_leader.is_some_and(|time| now < time + LEADER_TIMEOUT);
        let servers = raft.servers().iter().map(|server| server.address.ip()).collect();
        self.responder.set_cluster(servers, is_current);
        self.responder.reserve_host_name(now, &os::host_name());
        self.responder.publish(now);

        let taken = self.responder.conflicts().map(|(name, host)| format!("{name} ({host})"));
        let problems = [
            listed(taken).map(|names| Announced::NamesTaken(Some(names))),
            listed(self.responder.left_out().cloned()).map(|names| Announced::NamesLeftOut(Some(names))),
            // Without a leader, a token may only be unknown so far.
            (is_current && self.boards.are_all_hidden()).then_some(Announced::NamesHidden),
        ];
        announcer.set(problems.into_iter().flatten()).await;
    }
}

fn interface_of(address: Ipv4Addr) -> io::Result<Option<InterfaceAddress>> {
    Ok(os::interface_addresses()?.into_iter().find(|interface| interface.ip == IpAddr::V4(address)))
}

/// Opens port 5353 beside Avahi or systemd-resolved, which get our datagrams too.
fn open(address: Ipv4Addr) -> io::Result<std::net::UdpSocket> {
    let socket = os::shared_group_socket(GROUP)?;
    socket.join_multicast_v4(GROUP.ip(), &address)?;
    socket.set_multicast_if_v4(&address)?;
    // Some hosts ignore any other hop limit (RFC 6762 §11).
    socket.set_multicast_ttl_v4(255)?;
    socket.set_ttl_v4(255)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Returns the first names, and the number of the others. `None`: there are none.
fn listed(mut names: impl ExactSizeIterator<Item = String>) -> Option<String> {
    let first: Vec<String> = names.by_ref().take(MAX_LISTED).collect();
    match names.len() {
        _ if first.is_empty() => None,
        0 => Some(first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}
