//! A router for boards on a [`Switch`]. It has DHCP, DNS with one name, and a way to the agents on this machine's
//! loopback.
//!
//! No root is needed, because the boards' network is a part of 127.0.0.0/8. A board leases a loopback address, where
//! the gateway represents it. A datagram from the board leaves a socket that is bound to the board's own address and
//! port. Whatever is sent to that address reaches the board, and so do connections. Real agents see a member like any
//! other.
//!
//! ```text
//!   board ── switch ── gateway ── UDP sockets and listeners on the board's address ── agents
//!                         └─ TCP ends here in smoltcp and goes on as a connection of the host (tcp.rs)
//! ```
//!
//! Boards have the host numbers 65 to 126 in their network's /24, and agents have lower ones, so all traffic to
//! agents goes through the router.

mod dns;
mod frame;
mod tcp;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket},
    os::fd::AsFd,
    sync::{Arc, Mutex, MutexGuard},
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec};
use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, DhcpMessageType, DhcpPacket, DhcpRepr, EthernetAddress, EthernetFrame,
    EthernetProtocol, IpProtocol, Ipv4Packet, UdpPacket,
};

use crate::{
    Result,
    ether::{Port, Switch},
    ports,
};

/// Host part of the network that boards are in.
const SUBNET: u8 = 64;
const MASK: Ipv4Addr = Ipv4Addr::new(255, 255, 255, 192);
/// The host that answers DHCP and DNS.
const DHCP_HOST: u8 = 124;
/// The router at the start.
const ROUTER_HOST: u8 = 126;
/// Ports that boards listen at for datagrams: gossip and DNS.
const LISTENED: [u16; 2] = [8301, 8600];
/// Limit of sockets for datagrams from other ports of a board. The oldest is closed first.
const PASSING: usize = 8;
/// Longest time until a change of the plan is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A gateway. It stops when it is dropped.
pub struct Gateway {
    plan: Arc<Mutex<Plan>>,
    prefix: [u8; 3],
    port: Port,
    worker: Option<JoinHandle<()>>,
}

/// The settings that a test can change.
#[derive(Clone)]
struct Plan {
    /// Hosts of boards that do not get their usual address, by the last byte of their MAC address.
    moved: BTreeMap<u8, u8>,
    router: u8,
    lease: Duration,
    mtu: usize,
    /// Traffic for boards goes to another machine, which has taken their addresses.
    stolen: bool,
    /// The name that DNS knows.
    name: Option<(&'static str, Ipv4Addr)>,
    /// The agent that multicast DNS knows.
    announced: Option<SocketAddrV4>,
    stop: bool,
}

impl Gateway {
    /// Plugs a gateway for the boards of `network` into `switch`.
    ///
    /// # Errors
    /// When no socket can be opened.
    pub fn new(switch: &Switch, network: &ports::Network) -> Result<Self> {
        let (port, cable) = switch.plug()?;
        cable.set_nonblocking(true)?;
        let [a, b, c, _] = network.ipv4(0).octets();
        let plan = Plan {
            moved: BTreeMap::new(),
            router: ROUTER_HOST,
            lease: Duration::from_secs(20),
            mtu: 1500,
            stolen: false,
            name: None,
            announced: None,
            stop: false,
        };
        let plan = Arc::new(Mutex::new(plan));
        let shared = plan.clone();
        let worker = thread::spawn(move || Worker::new(cable, [a, b, c], shared).run());
        Ok(Gateway { plan, prefix: [a, b, c], port, worker: Some(worker) })
    }

    /// The address that DHCP gives to board `number`.
    pub fn address_of(&self, number: u8) -> Ipv4Addr {
        let [a, b, c] = self.prefix;
        Ipv4Addr::new(a, b, c, lease_host(&self.lock(), number))
    }

    /// Returns the port of the switch to which the gateway is connected.
    pub fn port(&self) -> Port {
        self.port
    }

    /// Gives board `number` the address of host `host` (66 to 123) when it asks next. Its old lease is not renewed.
    pub fn renumber(&self, number: u8, host: u8) {
        self.lock().moved.insert(number, host);
    }

    /// Sets how long the leases of DHCP last from now on.
    pub fn set_lease(&self, lease: Duration) {
        self.lock().lease = lease;
    }

    /// Makes host `host` the router. The previous one stops working. Boards learn the new address when they renew their
    /// leases.
    pub fn set_router(&self, host: u8) {
        self.lock().router = host;
    }

    /// Lets `name` resolve to `address` for boards.
    pub fn set_name(&self, name: &'static str, address: IpAddr) {
        let IpAddr::V4(address) = address else { unreachable!("loopback networks are 127.0.0.0/8") };
        self.lock().name = Some((name, address));
    }

    /// Makes DNS stop answering. Boards keep its address until they renew their leases.
    pub fn silence_dns(&self) {
        self.lock().name = None;
    }

    /// Lets an agent with this gossip address announce itself in the boards' network.
    pub fn announce(&self, agent: SocketAddr) {
        let SocketAddr::V4(agent) = agent else { unreachable!("loopback networks are 127.0.0.0/8") };
        self.lock().announced = Some(agent);
    }

    /// Sets whether another machine has the boards' addresses in the router's view. If so, their traffic goes there.
    pub fn steal(&self, stolen: bool) {
        self.lock().stolen = stolen;
    }

    /// Sets the longest IP packet that passes. Longer ones are dropped silently. New connections keep their segments
    /// below it.
    pub fn set_mtu(&self, mtu: usize) {
        self.lock().mtu = mtu;
    }

    fn lock(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().expect("no thread panics while holding it")
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.lock().stop = true;
        if let Some(worker) = self.worker.take() {
            let _ = worker.join();
        }
    }
}

fn lease_host(plan: &Plan, number: u8) -> u8 {
    plan.moved.get(&number).copied().unwrap_or(SUBNET + number)
}

/// A board as this machine sees it: its MAC address, and the sockets that represent it.
struct StandIn {
    mac: EthernetAddress,
    /// The sockets by the board's port. The first ones are for [`LISTENED`].
    sockets: Vec<(u16, UdpSocket)>,
}

struct Worker {
    cable: UdpSocket,
    prefix: [u8; 3],
    shared: Arc<Mutex<Plan>>,
    plan: Plan,
    stand_ins: BTreeMap<Ipv4Addr, StandIn>,
    tcp: tcp::Relay,
}

impl Worker {
    fn new(cable: UdpSocket, prefix: [u8; 3], shared: Arc<Mutex<Plan>>) -> Self {
        let plan = shared.lock().expect("no thread panics while holding it").clone();
        Worker { cable, prefix, shared, tcp: tcp::Relay::new(plan.mtu), plan, stand_ins: BTreeMap::new() }
    }

    fn run(mut self) {
        let mut buf = [0; 2048];
        loop {
            let plan = self.shared.lock().expect("no thread panics while holding it").clone();
            if plan.stop {
                return;
            }
            if plan.mtu != self.plan.mtu {
                self.tcp.set_mtu(plan.mtu);
            }
            self.plan = plan;
            while let Ok(len) = self.cable.recv(&mut buf) {
                self.on_frame(&buf[..len]);
            }
            self.take_from_host(&mut buf);
            self.tcp.pump();
            self.flush();
            self.sleep();
        }
    }

    fn host(&self, host: u8) -> Ipv4Addr {
        let [a, b, c] = self.prefix;
        Ipv4Addr::new(a, b, c, host)
    }

    fn on_frame(&mut self, bytes: &[u8]) {
        let Ok(ether) = EthernetFrame::new_checked(bytes) else { return };
        match ether.ethertype() {
            EthernetProtocol::Arp => self.on_arp(&ether),
            EthernetProtocol::Ipv4 => self.on_ip(&ether),
            _ => {}
        }
    }

    /// Answers ARP requests for the router and for the DHCP server.
    fn on_arp(&self, ether: &EthernetFrame<&[u8]>) {
        let request = ArpPacket::new_checked(ether.payload()).and_then(|packet| ArpRepr::parse(&packet));
        let Ok(ArpRepr::EthernetIpv4 {
            operation: ArpOperation::Request,
            source_hardware_addr,
            source_protocol_addr,
            target_protocol_addr: wanted,
            ..
        }) = request
        else {
            return;
        };
        if wanted != self.host(self.plan.router) && wanted != self.host(DHCP_HOST) {
            return;
        }
        let answer = ArpRepr::EthernetIpv4 {
            operation: ArpOperation::Reply,
            source_hardware_addr: own_mac(wanted.octets()[3]),
            source_protocol_addr: wanted,
            target_hardware_addr: source_hardware_addr,
            target_protocol_addr: source_protocol_addr,
        };
        self.send(&frame::arp(own_mac(wanted.octets()[3]), source_hardware_addr, &answer));
    }

    fn on_ip(&mut self, ether: &EthernetFrame<&[u8]>) {
        let Ok(ip) = Ipv4Packet::new_checked(ether.payload()) else { return };
        let (from, to) = (ip.src_addr(), ip.dst_addr());
        if ip.next_header() == IpProtocol::Udp
            && let Ok(udp) = UdpPacket::new_checked(ip.payload())
            && udp.dst_port() == 67
        {
            return self.on_dhcp(ether.src_addr(), udp.payload());
        }
        if to == self.host(DHCP_HOST) {
            return self.on_question(ether.src_addr(), &ip);
        }
        if to.is_multicast() {
            return self.on_search(ether.src_addr(), &ip);
        }
        // Drop the packet if the board uses a router that is gone, or an address that is not its own any more.
        let is_ours = ether.dst_addr() == own_mac(self.plan.router);
        let Some(stand) = self.stand_ins.get_mut(&from).filter(|stand| stand.mac == ether.src_addr() && is_ours) else {
            return;
        };
        if usize::from(ip.total_len()) > self.plan.mtu {
            return;
        }
        match ip.next_header() {
            IpProtocol::Tcp => self.tcp.take_from_board(&ether.payload()[..usize::from(ip.total_len())]),
            IpProtocol::Udp => {
                let Ok(udp) = UdpPacket::new_checked(ip.payload()) else { return };
                if let Some(socket) = stand.socket(from, udp.src_port()) {
                    // The datagram is lost if there is no receiver or no room.
                    let _ = socket.send_to(udp.payload(), SocketAddrV4::new(to, udp.dst_port()));
                }
            }
            _ => {}
        }
    }

    fn on_question(&self, mac: EthernetAddress, ip: &Ipv4Packet<&[u8]>) {
        let Ok(udp) = UdpPacket::new_checked(ip.payload()) else { return };
        let Some((name, address)) = self.plan.name.filter(|_| udp.dst_port() == 53) else { return };
        if let Some(answer) = dns::answer(udp.payload(), name, address) {
            let (from, to) = (SocketAddrV4::new(ip.dst_addr(), 53), SocketAddrV4::new(ip.src_addr(), udp.src_port()));
            self.send(&frame::udp(own_mac(DHCP_HOST), mac, from, to, &answer));
        }
    }

    /// Answers a board that looks for agents. Nothing that is for a group leaves the boards' network.
    fn on_search(&self, mac: EthernetAddress, ip: &Ipv4Packet<&[u8]>) {
        let Ok(udp) = UdpPacket::new_checked(ip.payload()) else { return };
        let Some(agent) = self.plan.announced.filter(|_| udp.dst_port() == 5353) else { return };
        if let Some(answer) = dns::announcement(udp.payload(), agent) {
            let from = SocketAddrV4::new(self.host(DHCP_HOST), 5353);
            let to = SocketAddrV4::new(ip.src_addr(), udp.src_port());
            self.send(&frame::udp(own_mac(DHCP_HOST), mac, from, to, &answer));
        }
    }

    fn on_dhcp(&mut self, mac: EthernetAddress, bytes: &[u8]) {
        let Ok(packet) = DhcpPacket::new_checked(bytes) else { return };
        let Ok(request) = DhcpRepr::parse(&packet) else { return };
        let own = self.host(lease_host(&self.plan, mac.0[5]));
        let wanted = request.requested_ip.unwrap_or(request.client_ip);
        let message_type = match request.message_type {
            DhcpMessageType::Discover => DhcpMessageType::Offer,
            DhcpMessageType::Request if wanted == own => DhcpMessageType::Ack,
            DhcpMessageType::Request => DhcpMessageType::Nak,
            _ => return,
        };
        if message_type == DhcpMessageType::Ack {
            self.stand_in(own, mac);
        }
        let server = self.host(DHCP_HOST);
        let lease = Some(self.plan.lease.as_secs() as u32);
        let reply = DhcpRepr {
            message_type,
            client_ip: Ipv4Addr::UNSPECIFIED,
            your_ip: own,
            server_ip: server,
            router: Some(self.host(self.plan.router)),
            subnet_mask: Some(MASK),
            requested_ip: None,
            client_identifier: None,
            server_identifier: Some(server),
            parameter_request_list: None,
            max_size: None,
            dns_servers: self.plan.name.map(|_| [server].into_iter().collect()),
            lease_duration: lease,
            renew_duration: lease.map(|seconds| seconds / 2),
            rebind_duration: lease.map(|seconds| seconds * 7 / 8),
            ..request
        };
        let mut bytes = vec![0; reply.buffer_len()];
        if reply.emit(&mut DhcpPacket::new_unchecked(&mut bytes)).is_ok() {
            let to = SocketAddrV4::new(Ipv4Addr::BROADCAST, 68);
            self.send(&frame::udp(own_mac(DHCP_HOST), mac, SocketAddrV4::new(server, 67), to, &bytes));
        }
    }

    /// Represents the board with `mac` at `address`, and nowhere else.
    fn stand_in(&mut self, address: Ipv4Addr, mac: EthernetAddress) {
        if self.stand_ins.get(&address).is_some_and(|stand| stand.mac == mac) {
            return;
        }
        self.stand_ins.retain(|_, stand| stand.mac != mac);
        let bind = |port| Ok((port, bound(address, port)?));
        match LISTENED.into_iter().map(bind).collect::<io::Result<Vec<_>>>() {
            Ok(sockets) => drop(self.stand_ins.insert(address, StandIn { mac, sockets })),
            // The test fails, because nothing reaches the board. This line says why.
            Err(error) => eprintln!("gateway: no socket on {address} for a board: {error}"),
        }
        let stand_ins = self.stand_ins.keys().copied().collect::<Vec<_>>();
        self.tcp.listen(&stand_ins, LISTENED[0]);
    }

    /// Passes on the datagrams that have arrived for boards.
    fn take_from_host(&self, buf: &mut [u8]) {
        for (&address, stand) in &self.stand_ins {
            for (port, socket) in &stand.sockets {
                while let Ok((len, from)) = socket.recv_from(buf) {
                    let SocketAddr::V4(from) = from else { continue };
                    let to = SocketAddrV4::new(address, *port);
                    let bytes = frame::udp(own_mac(self.plan.router), stand.mac, from, to, &buf[..len]);
                    if bytes.len() <= self.plan.mtu + 14 {
                        self.send(&bytes);
                    }
                }
            }
        }
    }

    /// Sends the waiting TCP packets to the boards.
    fn flush(&mut self) {
        while let Some(packet) = self.tcp.next_for_board() {
            let Ok(ip) = Ipv4Packet::new_checked(&packet[..]) else { continue };
            if let Some(stand) = self.stand_ins.get(&ip.dst_addr()) {
                self.send(&frame::ethernet(own_mac(self.plan.router), stand.mac, EthernetProtocol::Ipv4, &packet));
            }
        }
    }

    fn send(&self, frame: &[u8]) {
        if self.plan.stolen {
            return;
        }
        // If the socket's buffer is full, the frame is lost, as in a real network.
        let _ = self.cable.send(frame);
    }

    /// Waits until something can be read or written, or until TCP has something to do.
    fn sleep(&mut self) {
        let wait = self.tcp.delay().map_or(POLL_INTERVAL, |delay| delay.min(POLL_INTERVAL));
        let sockets = self.stand_ins.values().flat_map(|stand| &stand.sockets).map(|(_, socket)| socket.as_fd());
        let mut fds: Vec<PollFd<'_>> =
            sockets.chain([self.cable.as_fd()]).map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        self.tcp.poll_fds(&mut fds);
        let wait = Timespec { tv_sec: 0, tv_nsec: wait.as_nanos() as i64 };
        // An interrupted wait ends early, which does no harm.
        let _ = rustix::event::poll(&mut fds, Some(&wait));
    }
}

impl StandIn {
    /// The socket that sends from the board's `port`.
    fn socket(&mut self, address: Ipv4Addr, port: u16) -> Option<&UdpSocket> {
        if let Some(at) = self.sockets.iter().position(|(own, _)| *own == port) {
            return self.sockets.get(at).map(|(_, socket)| socket);
        }
        let socket = bound(address, port).ok()?;
        if self.sockets.len() == LISTENED.len() + PASSING {
            self.sockets.remove(LISTENED.len());
        }
        self.sockets.push((port, socket));
        self.sockets.last().map(|(_, socket)| socket)
    }
}

fn bound(address: Ipv4Addr, port: u16) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((address, port))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// The gateway's MAC address as host `host`.
fn own_mac(host: u8) -> EthernetAddress {
    EthernetAddress([2, 0xff, 0, 0, 0, host])
}
