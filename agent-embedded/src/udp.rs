//! Sends and receives datagrams. A datagram never waits long for its destination: if it cannot be sent, it is dropped
//! and counted.
//!
//! A smoltcp UDP socket stops at a datagram whose next hop does not answer ARP, and all later datagrams wait forever.
//! [`Paced`](crate::Paced) ends that wait after a second. For firmware without it, a socket is closed and bound again as
//! soon as a datagram is stuck in it.
//!
//! The gossip socket must not stop even for that short time. It therefore sends only to next hops that are in the
//! neighbour cache. These are the ones to which we have sent something before, and from which we have heard lately. All
//! other gossip leaves through a spare socket. The spare socket has the same port, because members answer a ping to the
//! port that it came from. smoltcp gives arriving datagrams to the first of the two sockets, so the spare one receives
//! nothing.

use core::{
    pin::pin,
    task::{Context, Poll, Waker},
};

use agent_core::{
    agent::Port,
    net::{self, Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};
use embassy_net::{
    Stack,
    udp::{PacketMetadata, SendError, UdpSocket},
};

use crate::{
    clock::{endpoint, now, socket_addr},
    provision::Ports,
    sizes::NEIGHBOURS,
};

/// A next hop that we have heard from within this time is still in the neighbour cache, if it ever was. smoltcp forgets
/// it after 60 s.
const HEARD: Duration = Duration::from_secs(30);
/// How many next hops are remembered: as many as the neighbour cache has room for. In both, a new one replaces the one
/// that was heard from longest ago.
const HOPS: usize = NEIGHBOURS;
const NOBODY: Hop = Hop { address: Ipv4Addr::UNSPECIFIED, cached_until: Instant::ZERO };
/// A datagram that is unsent for this long is stuck. ARP takes a few milliseconds on a LAN, but smoltcp sends only one
/// request a second, whatever the address.
const STUCK: Duration = Duration::from_millis(1250);

/// Bytes for one datagram. Gossip has at most 1,407, and 29 more if its sender has not counted the encryption.
pub(crate) const DATAGRAM: usize = 1440;
/// Sizes of the queues in bytes. A DNS query that the agent accepts has at most 320.
const GOSSIP_RX: usize = if cfg!(feature = "bursts") { 4096 } else { DATAGRAM };
pub(crate) const GOSSIP_TX: usize = if cfg!(feature = "short-datagrams") { 768 } else { DATAGRAM };
const SPARE_TX: usize = GOSSIP_TX;
const DNS_RX: usize = 320;
const DNS_TX: usize = 768;

/// A next hop to which we have sent something.
#[derive(Clone, Copy)]
struct Hop {
    address: Ipv4Addr,
    /// Until when it is surely in the neighbour cache. Zero if we have not heard from it since we last used the spare socket
    /// for it, or since a datagram was stuck in another socket.
    cached_until: Instant,
}

/// Bytes lent to the datagram sockets.
pub(crate) struct UdpBuffers {
    gossip_rx: [u8; GOSSIP_RX],
    gossip_tx: [u8; GOSSIP_TX],
    spare_tx: [u8; SPARE_TX],
    dns_rx: [u8; DNS_RX],
    dns_tx: [u8; DNS_TX],
}

impl UdpBuffers {
    pub(crate) const EMPTY: UdpBuffers = UdpBuffers {
        gossip_rx: [0; GOSSIP_RX],
        gossip_tx: [0; GOSSIP_TX],
        spare_tx: [0; SPARE_TX],
        dns_rx: [0; DNS_RX],
        dns_tx: [0; DNS_TX],
    };
}

/// How many gossip datagrams fit into their queue, if they are short.
const GOSSIP_RX_COUNT: usize = if cfg!(feature = "bursts") { 16 } else { 6 };

/// Datagrams that may queue in each direction of a socket.
#[derive(Clone, Copy)]
pub(crate) struct Metadata {
    gossip_rx: [PacketMetadata; GOSSIP_RX_COUNT],
    gossip_tx: [PacketMetadata; 6],
    spare_tx: [PacketMetadata; 4],
    dns_rx: [PacketMetadata; 4],
    dns_tx: [PacketMetadata; 4],
}

impl Metadata {
    pub(crate) const EMPTY: Metadata = Metadata {
        gossip_rx: [PacketMetadata::EMPTY; GOSSIP_RX_COUNT],
        gossip_tx: [PacketMetadata::EMPTY; 6],
        spare_tx: [PacketMetadata::EMPTY; 4],
        dns_rx: [PacketMetadata::EMPTY; 4],
        dns_tx: [PacketMetadata::EMPTY; 4],
    };
}

/// The board's UDP sockets.
pub(crate) struct Udp<'a> {
    stack: Stack<'a>,
    pub(crate) gossip: Socket<'a>,
    pub(crate) dns: Socket<'a>,
    spare: Socket<'a>,
    /// The one that was heard from, or sent to through the spare socket, most recently comes first.
    hops: [Hop; HOPS],
}

/// A bound socket.
pub(crate) struct Socket<'a> {
    udp: UdpSocket<'a>,
    /// Its port; 0: any.
    port: u16,
    /// When the first datagram was queued after the queue was last seen empty.
    busy: Option<Instant>,
}

/// The result of sending a datagram.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    Yes,
    /// The queue is full; it drains as soon as the network runs.
    Full,
    /// It can never be sent.
    Never,
}

impl<'a> Udp<'a> {
    #[inline(never)] // keeps this frame off the caller's stack
    pub(crate) fn new(stack: Stack<'a>, ports: Ports, buffers: &'a mut UdpBuffers, meta: &'a mut Metadata) -> Self {
        let UdpBuffers { gossip_rx, gossip_tx, spare_tx, dns_rx, dns_tx } = buffers;
        // smoltcp offers a datagram first to the socket that was created first.
        let gossip = UdpSocket::new(stack, &mut meta.gossip_rx, gossip_rx, &mut meta.gossip_tx, gossip_tx);
        let spare = UdpSocket::new(stack, &mut [], &mut [], &mut meta.spare_tx, spare_tx);
        let dns = UdpSocket::new(stack, &mut meta.dns_rx, dns_rx, &mut meta.dns_tx, dns_tx);
        let bound = |udp, port| {
            let mut socket = Socket { udp, port, busy: None };
            socket.bind();
            socket
        };
        Udp {
            stack,
            gossip: bound(gossip, ports.gossip),
            dns: bound(dns, ports.dns),
            spare: bound(spare, ports.gossip),
            hops: [NOBODY; HOPS],
        }
    }

    /// Copies a waiting datagram to `buf`. Returns its length, the port where it arrived, and the sender.
    pub(crate) fn receive(&mut self, buf: &mut [u8]) -> Option<(usize, Port, SocketAddr)> {
        let (len, port, from) = self.take(buf)?;
        self.hear(from);
        Some((len, port, from))
    }

    fn take(&self, buf: &mut [u8]) -> Option<(usize, Port, SocketAddr)> {
        for (port, socket) in [(Port::Gossip, &self.gossip), (Port::Dns, &self.dns)] {
            // A datagram that is too long for the buffer is dropped. Try the next one.
            while let Poll::Ready(got) = socket.udp.poll_recv_from(buf, &mut Context::from_waker(Waker::noop())) {
                if let Ok((len, meta)) = got
                    && let Some(from) = socket_addr(meta.endpoint)
                {
                    return Some((len, port, from));
                }
            }
        }
        None
    }

    /// Registers to be woken when a datagram arrives. Returns `true` if there is one already.
    pub(crate) fn poll_receive(&self, cx: &mut Context<'_>) -> bool {
        let mut is_ready = false;
        for socket in [&self.gossip, &self.dns] {
            is_ready |= pin!(socket.udp.wait_recv_ready()).poll(cx).is_ready();
        }
        is_ready
    }

    /// Sends `data` from `port`. Gossip leaves through the gossip socket or the spare one, depending on the next hop.
    pub(crate) fn send(&mut self, port: Port, to: SocketAddr, data: &[u8]) -> Sent {
        let socket = match port {
            // The client was heard from a moment ago.
            Port::Dns => &mut self.dns,
            Port::Gossip if self.is_heard(to) => &mut self.gossip,
            Port::Gossip => {
                self.meet(to);
                &mut self.spare
            }
        };
        let Some(to) = endpoint(to) else { return Sent::Never };
        match socket.udp.poll_send_to(data, to, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(())) => {
                socket.busy.get_or_insert_with(now);
                Sent::Yes
            }
            Poll::Pending => Sent::Full,
            Poll::Ready(Err(SendError::NoRoute | SendError::SocketNotBound | SendError::PacketTooLarge)) => Sent::Never,
        }
    }

    /// Empties each socket in which a datagram is stuck, and returns their number. Called whenever the main loop runs,
    /// which is at least at every probe. The network task has run before, so a queue that is not empty waits for a next
    /// hop.
    pub(crate) fn unstick(&mut self) -> u32 {
        let mut stuck = 0;
        // `is_sure`: the socket only sends to next hops that were heard from lately.
        for (socket, is_sure) in [(&mut self.gossip, true), (&mut self.dns, true), (&mut self.spare, false)] {
            let Some(since) = socket.busy else { continue };
            let is_empty = pin!(socket.udp.flush()).poll(&mut Context::from_waker(Waker::noop())).is_ready();
            if !is_empty && now() < since + STUCK {
                continue;
            }
            socket.busy = None;
            if !is_empty {
                socket.udp.close();
                socket.bind();
                if is_sure {
                    // One of these next hops does not answer, and we do not know which. The others will be heard from
                    // again.
                    self.hops.iter_mut().for_each(|hop| hop.cached_until = Instant::ZERO);
                }
                stuck += 1;
            }
        }
        stuck
    }

    /// The neighbour that gets a packet for `to`: `to` itself on our own network, otherwise the router.
    fn next_hop(&self, to: SocketAddr) -> Option<Ipv4Addr> {
        let to = net::v4(to.ip())?;
        let config = self.stack.config_v4()?;
        if config.address.contains_addr(&to) { Some(to) } else { config.gateway }
    }

    /// The place in `hops` of the next hop for `peer`.
    fn find(&self, peer: SocketAddr) -> Option<usize> {
        let address = self.next_hop(peer)?;
        self.hops.iter().position(|known| known.address == address)
    }

    fn hear(&mut self, from: SocketAddr) {
        // An arriving packet renews its sender's entry in the neighbour cache, but does not create one.
        if let Some(at) = self.find(from) {
            self.put_first(at, Hop { cached_until: now() + HEARD, ..self.hops[at] });
        }
    }

    /// Remembers the next hop of a datagram, for which ARP will ask. It may not be there.
    fn meet(&mut self, to: SocketAddr) {
        if let Some(address) = self.next_hop(to) {
            self.put_first(self.find(to).unwrap_or(HOPS - 1), Hop { address, ..NOBODY });
        }
    }

    fn put_first(&mut self, replaced: usize, hop: Hop) {
        self.hops.copy_within(..replaced, 1);
        self.hops[0] = hop;
    }

    fn is_heard(&self, to: SocketAddr) -> bool {
        self.find(to).is_some_and(|at| now() < self.hops[at].cached_until)
    }
}

impl Socket<'_> {
    fn bind(&mut self) {
        self.udp.bind(self.port).expect("a socket that is not open binds to any port");
    }
}

#[cfg(test)]
mod tests {
    use core::{cell::RefCell, pin::Pin};

    use embassy_futures::{block_on, select::select3, yield_now};
    use embassy_net::{Config, Ipv4Cidr, StackResources, StaticConfigV4};
    use embassy_net_driver_channel::{State, driver::HardwareAddress, new};
    use embassy_time::{Duration, Instant};

    use super::*;
    use crate::pace::Paced;

    const ALIVE: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 0, 0, 2), Ipv4Addr::new(10, 0, 0, 3)];
    const DEAD: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);
    /// What a neighbour's answer to ARP begins with: Ethernet, IPv4, lengths, reply.
    const REPLY: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 2];

    /// Frames that arrive at once.
    const BURST: usize = 5;
    /// What the neighbours note when they are asked for their MAC address.
    const ASKED: u8 = 0;

    /// The neighbours' answer to a frame. They note the UDP datagrams that they receive, and send back those that begin
    /// with `e`, or [`BURST`] times with `m`. If one begins with `w`, the neighbour whose number follows asks for our MAC address.
    fn neighbours(frame: &[u8], heard: &RefCell<Vec<(Ipv4Addr, u8)>>) -> Option<Vec<u8>> {
        let ip = |at: usize| Ipv4Addr::new(frame[at], frame[at + 1], frame[at + 2], frame[at + 3]);
        let is_arp = frame[12..14] == [8, 6];
        let to = if is_arp { ip(38) } else { ip(30) };
        let last = to.octets()[3];
        let is_answer = is_arp && frame[21] == 2;
        if to == DEAD || is_answer {
            return None;
        }
        heard.borrow_mut().push((to, if is_arp { ASKED } else { frame[42] }));
        if !is_arp && frame[42] == b'w' {
            let from = [2, 0, 0, 0, 0, frame[43]];
            let question = [&[0, 1, 8, 0, 6, 4, 0, 1], &from[..], &[10, 0, 0, frame[43]], &[0; 6], &frame[26..30]];
            return Some([&frame[6..12], &from, &[8, 6], &question.concat()].concat());
        }
        if !is_arp {
            // Swap MAC addresses, IP addresses and ports, which does not change any checksum.
            let places = [6..12, 0..6, 12..26, 30..34, 26..30, 36..38, 34..36, 38..frame.len()];
            return matches!(frame[42], b'e' | b'm')
                .then(|| places.into_iter().flat_map(|place| &frame[place]).copied().collect());
        }
        let mut reply = [0; 42];
        reply[..6].copy_from_slice(&frame[6..12]);
        reply[6..12].copy_from_slice(&[2, 0, 0, 0, 0, last]);
        reply[12..14].copy_from_slice(&[8, 6]);
        reply[14..22].copy_from_slice(&REPLY);
        reply.copy_within(6..12, 22);
        reply[28..32].copy_from_slice(&to.octets());
        reply[32..42].copy_from_slice(&frame[22..32]);
        Some(reply.to_vec())
    }

    /// Runs `test` on a network with two neighbours that answer and one that does not. `test` also gets what each was
    /// sent.
    fn on_network(test: impl AsyncFnOnce(&mut Udp<'_>, &RefCell<Vec<(Ipv4Addr, u8)>>)) {
        on_network_with(true, test);
    }

    /// The same, with or without [`Paced`].
    fn on_network_with(is_paced: bool, test: impl AsyncFnOnce(&mut Udp<'_>, &RefCell<Vec<(Ipv4Addr, u8)>>)) {
        let mut state = State::<1514, BURST, 4>::new();
        let (mut cable, device) = new(&mut state, HardwareAddress::Ethernet([2, 0, 0, 0, 0, 1]));
        let address = Ipv4Cidr::new(Ipv4Addr::new(10, 0, 0, 1), 24);
        let config = Config::ipv4_static(StaticConfigV4 { address, gateway: None, dns_servers: Default::default() });
        let mut resources = StackResources::<4>::new();
        let (stack, network): (_, Pin<Box<dyn Future<Output = ()>>>) = if is_paced {
            let (stack, mut runner) = embassy_net::new(Paced::new(device), config, &mut resources, 1);
            (stack, Box::pin(async move { runner.run().await }))
        } else {
            let (stack, mut runner) = embassy_net::new(device, config, &mut resources, 1);
            (stack, Box::pin(async move { runner.run().await }))
        };
        cable.set_link_state(embassy_net_driver_channel::driver::LinkState::Up);
        let (mut buffers, mut meta) = (UdpBuffers::EMPTY, Metadata::EMPTY);
        let mut udp = Udp::new(stack, Ports::default(), &mut buffers, &mut meta);
        let heard = RefCell::default();
        let others = async {
            loop {
                let frame = cable.tx_buf().await;
                let count = if frame[42..].first() == Some(&b'm') { BURST } else { 1 };
                let reply = neighbours(frame, &heard);
                cable.tx_done();
                for reply in reply.iter().cycle().take(if reply.is_some() { count } else { 0 }) {
                    cable.rx_buf().await[..reply.len()].copy_from_slice(reply);
                    cable.rx_done(reply.len());
                }
            }
        };
        let test = async {
            stack.wait_config_up().await;
            test(&mut udp, &heard).await;
        };
        block_on(select3(network, others, test));
    }

    /// Waits until all of `who` have heard `byte`. Returns how often a socket was emptied in the meantime.
    async fn hear(who: &[Ipv4Addr], byte: u8, udp: &mut Udp<'_>, heard: &RefCell<Vec<(Ipv4Addr, u8)>>) -> u32 {
        let (start, mut stuck) = (Instant::now(), 0);
        while !who.iter().all(|ip| heard.borrow().contains(&(*ip, byte))) {
            assert!(start.elapsed() < Duration::from_secs(10), "heard: {:?}", heard.borrow());
            stuck += udp.unstick();
            yield_now().await;
        }
        stuck
    }

    fn to(ip: Ipv4Addr) -> SocketAddr {
        (ip, 8301).into()
    }

    /// Treats `ip` as if it had answered ARP and just pinged us.
    fn know(udp: &mut Udp<'_>, ip: Ipv4Addr) {
        udp.meet(to(ip));
        udp.hear(to(ip));
    }

    #[test]
    fn all_members_of_a_full_pool_are_known() {
        on_network(async |udp, _| {
            let members = (10..41).map(|last| Ipv4Addr::new(10, 0, 0, last));
            members.clone().for_each(|ip| know(udp, ip));
            // A neighbour that pings us, but was never sent anything, may have no place in the neighbour cache.
            udp.hear(to(DEAD));
            assert!(!udp.is_heard(to(DEAD)));
            assert!(members.clone().all(|ip| udp.is_heard(to(ip))), "32 members, this one among them");
        });
    }

    /// The size of the real neighbour cache, and not a constant that may belong to another crate.
    #[test]
    fn the_stack_remembers_as_many_neighbours_as_we_assume() {
        const FIRST: u8 = 10;
        on_network(async |udp, heard| {
            let others = (FIRST..).take(HOPS - 1).map(|last| Ipv4Addr::new(10, 0, 0, last));
            let asks = async |udp: &mut Udp<'_>, last: u8| {
                heard.borrow_mut().clear();
                assert!(udp.send(Port::Gossip, to(ALIVE[0]), &[b'w', last]) == Sent::Yes);
                hear(&ALIVE[..1], b'w', udp, heard).await;
            };
            for other in others.clone() {
                asks(udp, other.octets()[3]).await;
            }
            heard.borrow_mut().clear();
            for other in others.clone() {
                assert!(udp.send(Port::Gossip, to(other), b"a") == Sent::Yes);
                hear(&[other], b'a', udp, heard).await;
            }
            assert!(heard.borrow().iter().all(|(_, byte)| *byte != ASKED), "it has forgotten {:?}", heard.borrow());

            // One more takes the place of the first, which was the one that we talk to.
            asks(udp, FIRST + HOPS as u8).await;
            assert!(udp.send(Port::Gossip, to(ALIVE[0]), b"a") == Sent::Yes);
            hear(&ALIVE[..1], b'a', udp, heard).await;
            assert!(heard.borrow().contains(&(ALIVE[0], ASKED)), "there is more room than we use");
        });
    }

    /// Many members answer at once, and a driver hands over all their frames in one turn.
    #[test]
    fn no_datagram_of_a_burst_is_lost() {
        on_network(async |udp, heard| {
            let (mut buf, mut echoes) = ([0; 1500], 0);
            ALIVE.iter().for_each(|ip| assert!(udp.send(Port::Gossip, to(*ip), b"a") == Sent::Yes));
            hear(&ALIVE, b'a', udp, heard).await;
            assert!(udp.send(Port::Gossip, to(ALIVE[0]), &[b'm'; 1400]) == Sent::Yes);
            let start = Instant::now();
            while echoes < BURST {
                assert!(start.elapsed() < Duration::from_secs(10), "{echoes} of {BURST} arrived");
                // The agent's task may run only after the network's has run twice.
                yield_now().await;
                yield_now().await;
                while udp.receive(&mut buf).is_some() {
                    echoes += 1;
                }
            }
        });
    }

    #[test]
    fn a_datagram_waits_for_the_neighbours_arp_reply() {
        on_network(async |udp, heard| {
            ALIVE.iter().for_each(|ip| assert!(udp.send(Port::Gossip, to(*ip), b"a") == Sent::Yes));
            assert_eq!(hear(&ALIVE, b'a', udp, heard).await, 0);
        });
    }

    #[test]
    fn a_new_neighbour_can_answer() {
        on_network(async |udp, heard| {
            assert!(!udp.is_heard(to(ALIVE[0])) && udp.send(Port::Gossip, to(ALIVE[0]), b"e") == Sent::Yes);
            hear(&ALIVE[..1], b'e', udp, heard).await;
            let (start, mut buf) = (Instant::now(), [0; 16]);
            let answer = loop {
                assert!(start.elapsed() < Duration::from_secs(10), "no answer");
                match udp.receive(&mut buf) {
                    Some(answer) => break answer,
                    None => yield_now().await,
                }
            };
            assert_eq!((&buf[..answer.0], answer.2), (&b"e"[..], to(ALIVE[0])));
            assert!(answer.1 == Port::Gossip && udp.is_heard(to(ALIVE[0])));
        });
    }

    #[test]
    fn a_dead_neighbour_blocks_no_socket() {
        on_network_with(false, async |udp, heard| {
            for (port, byte) in [(Port::Dns, b'd'), (Port::Gossip, b'g')] {
                know(udp, DEAD);
                assert!(udp.send(port, to(DEAD), b"x") == Sent::Yes);
                let start = Instant::now();
                while udp.unstick() == 0 {
                    assert!(start.elapsed() < Duration::from_secs(10), "it is still stuck");
                    yield_now().await;
                }
                assert!(!udp.is_heard(to(DEAD)));
                assert!(udp.send(port, to(ALIVE[0]), &[byte]) == Sent::Yes);
                assert_eq!(hear(&ALIVE[..1], byte, udp, heard).await, 0);
            }
        });
    }

    #[test]
    fn known_neighbours_do_not_wait_for_a_dead_one() {
        /// How long a ping waits for its ack on a LAN.
        const PROMPT: Duration = Duration::from_millis(500);
        on_network_with(false, async |udp, heard| {
            // The stack knows the live neighbours, as it does after they have pinged.
            ALIVE.iter().for_each(|ip| assert!(udp.send(Port::Gossip, to(*ip), b"a") == Sent::Yes));
            hear(&ALIVE, b'a', udp, heard).await;
            ALIVE.iter().for_each(|ip| know(udp, *ip));

            assert!(udp.send(Port::Gossip, to(DEAD), b"x") == Sent::Yes);
            let mut stuck = 0;
            while stuck == 0 {
                heard.borrow_mut().clear();
                let start = Instant::now();
                ALIVE.iter().for_each(|ip| assert!(udp.send(Port::Gossip, to(*ip), b"b") == Sent::Yes));
                stuck = hear(&ALIVE, b'b', udp, heard).await;
                assert!(start.elapsed() < PROMPT, "they waited {} ms", start.elapsed().as_millis());
            }
        });
    }
}
