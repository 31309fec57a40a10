//! Looks up host names with the [`resolver`](crate::resolver): those of the agent's seeds, and those of hosts to which it
//! connects. All look-ups run at the same time, so a name without an answer delays no other.

use core::{
    cell::RefCell,
    future::poll_fn,
    net::{Ipv4Addr, SocketAddrV4},
    pin::pin,
    task::{Context, Poll},
};

use agent_core::{
    agent::{StreamId, StreamInput},
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};
use embassy_net::{
    Stack,
    udp::{PacketMetadata, UdpSocket},
};
use heapless::{String, Vec};

use crate::{
    clock::{now, v4, wake_at},
    fmt::log,
    link::{Job, Link},
    network,
    resolver::{LookUp, NameServers, Need, Query, REPLY, Step},
    tcp::DIALERS,
};

/// A query that is unsent for this long waits for a neighbour that does not answer ARP, and is dropped.
const STUCK: Duration = Duration::from_millis(1250);

/// The queues of the socket.
pub(crate) struct NameBuffers {
    rx: [u8; REPLY],
    tx: [u8; Query::MAX],
}

impl NameBuffers {
    pub(crate) const EMPTY: Self = NameBuffers { rx: [0; _], tx: [0; _] };
}

struct Wanted {
    need: Need,
    look_up: LookUp,
    name: String<64>,
}

/// Names whose addresses the agent needs: that of a seed, and one for each socket that makes connections.
pub(crate) struct Names(RefCell<Vec<Wanted, { 1 + DIALERS }>>);

impl Names {
    pub(crate) const fn new() -> Self {
        Names(RefCell::new(Vec::new()))
    }

    /// Begins a look-up; `false` if the name is too long or too many wait.
    pub(crate) fn ask(&self, link: &Link<'_>, name: &str, need: Need) -> bool {
        let Ok(name) = String::try_from(name) else { return false };
        let look_up = link.recovery.borrow_mut().begin_look_up(now(), &name, need);
        self.0.borrow_mut().push(Wanted { need, look_up, name }).is_ok()
    }

    /// The number of look-ups after which a connection will need a socket.
    pub(crate) fn connections(&self) -> usize {
        self.0.borrow().iter().filter(|wanted| wanted.need.stream().is_some()).count()
    }

    /// The agent has closed the stream `id`.
    pub(crate) fn forget(&self, id: StreamId) {
        let mut all = self.0.borrow_mut();
        if let Some(at) = all.iter().position(|wanted| wanted.need.stream() == Some(id)) {
            all.swap_remove(at);
        }
    }
}

/// Looks up names, forever.
pub(crate) async fn resolve(stack: Stack<'_>, link: &Link<'_>, buffers: &mut NameBuffers) -> ! {
    let (mut rx_meta, mut tx_meta) = ([PacketMetadata::EMPTY; 1], [PacketMetadata::EMPTY; 1]);
    let socket = UdpSocket::new(stack, &mut rx_meta, &mut buffers.rx, &mut tx_meta, &mut buffers.tx);
    let mut client = Client { stack, link, socket, port: 0, sent: Instant::ZERO };
    // This is polled whenever the agent has run.
    poll_fn(|cx| {
        while client.step(cx) {}
        Poll::Pending
    })
    .await
}

struct Client<'a, 'm> {
    stack: Stack<'a>,
    link: &'a Link<'m>,
    socket: UdpSocket<'a>,
    /// 0 while there is no look-up. The next one then gets a new port.
    port: u16,
    /// When the last query was queued.
    sent: Instant,
}

impl Client<'_, '_> {
    /// Does one piece of work, and returns whether there may be more.
    #[inline(never)] // keeps this frame off the caller's stack
    fn step(&mut self, cx: &mut Context<'_>) -> bool {
        let mut all = self.link.names.0.borrow_mut();
        if all.is_empty() {
            if core::mem::take(&mut self.port) != 0 {
                self.socket.close();
            }
            return false;
        }
        if self.port == 0 {
            self.bind();
        }
        let servers = self.servers();
        let received = self.socket.recv_from_with(|reply, from| {
            let from = v4(from.endpoint)?;
            let mut all = all.iter_mut().enumerate();
            all.find_map(|(at, it)| Some((at, it.look_up.on_reply(&it.name, &servers, from, reply)?)))
        });
        let received = pin!(received).poll(cx);
        let (at, found) = match received {
            Poll::Ready(Some((at, found))) => (at, Some(found)),
            Poll::Ready(None) => return true,
            Poll::Pending => {
                let Some(at) = self.next_due(&all, cx) else { return false };
                let Wanted { look_up, name, .. } = &mut all[at];
                let mut query = Query::EMPTY;
                match look_up.poll(now(), name, &servers, &mut query) {
                    Step::Fail => (at, None),
                    Step::Wait => return true,
                    Step::Send(server) => {
                        self.send(&query, server, cx);
                        return true;
                    }
                }
            }
        };
        let wanted = all.swap_remove(at);
        drop(all);
        finish(self.link, &wanted, found);
        true
    }

    /// The place of the look-up that has been due for longest, if the socket can take its query.
    fn next_due(&mut self, all: &[Wanted], cx: &mut Context<'_>) -> Option<usize> {
        let mut at = 0;
        for (other, wanted) in all.iter().enumerate() {
            if wanted.look_up.due() < all[at].look_up.due() {
                at = other;
            }
        }
        let is_busy = pin!(self.socket.flush()).poll(cx).is_pending();
        let due = all[at].look_up.due().max(if is_busy { self.sent + STUCK } else { Instant::ZERO });
        if now() < due {
            wake_at(due, cx);
            return None;
        }
        if is_busy {
            self.socket.close();
            self.bind();
        }
        Some(at)
    }

    fn send(&mut self, query: &Query, server: SocketAddrV4, cx: &mut Context<'_>) {
        // A query that cannot be sent counts as lost.
        let _ = self.socket.poll_send_to(query.as_bytes(), (*server.ip(), server.port()), cx);
        self.sent = now();
    }

    fn bind(&mut self) {
        // A socket that is not open binds to any port.
        let _ = self.socket.bind(self.port);
        self.port = self.socket.endpoint().port;
    }

    fn servers(&self) -> NameServers {
        let mut servers = NameServers { search: network::with(|network| network.search), ..NameServers::NONE };
        if let Some(config) = self.stack.config_v4() {
            for (place, server) in servers.addresses.iter_mut().zip(&config.dns_servers) {
                *place = server.octets();
            }
        }
        servers
    }
}

/// Passes on the result of a look-up.
fn finish(link: &Link<'_>, wanted: &Wanted, found: Option<Ipv4Addr>) {
    if found.is_none() {
        log!(warn, "DNS has no address for {}", wanted.name.as_str());
    }
    let address = link.recovery.borrow_mut().end_look_up(&wanted.name, wanted.need, found);
    match wanted.need {
        Need::Seed(ticket) => {
            let address = found.map(IpAddr::V4);
            link.input(|agent, now| agent.handle_resolved(now, ticket, address.as_slice()));
        }
        Need::Server { id, .. } | Need::Check { id, .. } => {
            let job = |to: SocketAddrV4| Job {
                id,
                to: SocketAddr::new(IpAddr::V4(*to.ip()), to.port()),
                is_rpc: false,
                deadline: wanted.need.deadline(now()),
            };
            if address.is_some_and(|to| link.queue(job(to))) {
                link.kick.signal(());
            } else {
                link.stream(id, StreamInput::Failed);
            }
        }
    }
}
