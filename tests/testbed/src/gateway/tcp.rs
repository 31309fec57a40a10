//! The gateway's TCP. Every connection of a board ends here and continues as one of this machine, in both directions.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Read, Write},
    net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    os::fd::AsFd,
    time::Duration,
};

use rustix::event::{PollFd, PollFlags};
use smoltcp::{
    iface::{Config, Interface, SocketHandle, SocketSet},
    phy::{Device, DeviceCapabilities, Medium, RxToken, TxToken},
    socket::tcp::{Socket, SocketBuffer, State},
    time::Instant,
    wire::{HardwareAddress, IpAddress, IpCidr, IpEndpoint, Ipv4Packet, TcpPacket},
};

/// The interface's own address, which nobody uses.
const OWN: Ipv4Addr = Ipv4Addr::new(10, 255, 255, 1);
/// Buffer for each direction of a connection, in bytes.
const BUFFER: usize = 16_384;
/// A board counts as gone if it is silent for this long while data is on its way.
const SILENCE: smoltcp::time::Duration = smoltcp::time::Duration::from_secs(60);
/// Timeout for connecting. Loopback accepts or refuses at once, unless the queue of a stopped agent is full.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The gateway's connections.
pub(super) struct Relay {
    interface: Interface,
    wire: Wire,
    sockets: SocketSet<'static>,
    pipes: Vec<Pipe>,
    listeners: Vec<(Ipv4Addr, TcpListener)>,
}

/// A connection of a board, and the connection of this machine that continues it.
struct Pipe {
    board: SocketHandle,
    /// The board's end and the other end.
    ends: (IpEndpoint, IpEndpoint),
    host: TcpStream,
    /// The other end has sent everything.
    host_ended: bool,
    /// The board has sent everything, and the other end knows that.
    board_ended: bool,
}

impl Relay {
    pub(super) fn new(mtu: usize) -> Self {
        let mut wire = Wire { mtu, ..Wire::default() };
        let interface = interface(&mut wire);
        Relay { interface, wire, sockets: SocketSet::new(Vec::new()), pipes: Vec::new(), listeners: Vec::new() }
    }

    /// Sets the MTU. New connections keep their segments below it.
    pub(super) fn set_mtu(&mut self, mtu: usize) {
        self.wire.mtu = mtu;
        self.interface = interface(&mut self.wire);
    }

    /// Listens on `port` of the boards at `addresses`, and no longer on other addresses.
    pub(super) fn listen(&mut self, addresses: &[Ipv4Addr], port: u16) {
        self.listeners.retain(|(address, _)| addresses.contains(address));
        for &address in addresses {
            if self.listeners.iter().all(|(known, _)| *known != address) {
                let listener = TcpListener::bind((address, port));
                match listener.and_then(|listener| listener.set_nonblocking(true).map(|()| listener)) {
                    Ok(listener) => self.listeners.push((address, listener)),
                    Err(error) => eprintln!("gateway: no listener on {address}:{port} for a board: {error}"),
                }
            }
        }
    }

    /// Handles a packet from a board.
    pub(super) fn take_from_board(&mut self, packet: &[u8]) {
        let Ok(ip) = Ipv4Packet::new_checked(packet) else { return };
        let Ok(tcp) = TcpPacket::new_checked(ip.payload()) else { return };
        let from = IpEndpoint::new(ip.src_addr().into(), tcp.src_port());
        let to = IpEndpoint::new(ip.dst_addr().into(), tcp.dst_port());
        let known = self.pipes.iter().any(|pipe| pipe.ends == (from, to));
        if tcp.syn() && !tcp.ack() && !known {
            // If nobody accepts the connection, there is no socket for it here, and the interface refuses it.
            let host = SocketAddr::from((ip.dst_addr(), to.port));
            if let Ok(host) = TcpStream::connect_timeout(&host, CONNECT_TIMEOUT) {
                let mut board = socket();
                if board.listen((to.addr, to.port)).is_ok() {
                    self.add(board, (from, to), host);
                }
            }
        }
        self.wire.arrived.push_back(packet.to_vec());
        self.poll();
    }

    /// Copies bytes between the two connections of each pipe, and accepts connections to boards.
    pub(super) fn pump(&mut self) {
        self.accept();
        self.poll();
        let mut at = 0;
        while let Some(pipe) = self.pipes.get_mut(at) {
            let board = self.sockets.get_mut::<Socket<'_>>(pipe.board);
            if pipe.pump(board).is_err() {
                board.abort();
            }
            if matches!(board.state(), State::Closed | State::TimeWait) {
                let pipe = self.pipes.swap_remove(at);
                // Let the last packet of an aborted connection leave before the socket is removed.
                self.poll();
                self.sockets.remove(pipe.board);
            } else {
                at += 1;
            }
        }
        self.poll();
    }

    /// The next packet for a board.
    pub(super) fn next_for_board(&mut self) -> Option<Vec<u8>> {
        self.wire.leaving.pop_front()
    }

    /// Time until TCP has something to do by itself. `None`: it has nothing to do.
    pub(super) fn delay(&mut self) -> Option<Duration> {
        self.interface.poll_delay(Instant::now(), &self.sockets).map(Into::into)
    }

    /// Adds the descriptors to wait for.
    pub(super) fn poll_fds<'a>(&'a self, fds: &mut Vec<PollFd<'a>>) {
        fds.extend(
            self.listeners.iter().map(|(_, listener)| PollFd::from_borrowed_fd(listener.as_fd(), PollFlags::IN)),
        );
        for pipe in &self.pipes {
            let board = self.sockets.get::<Socket<'_>>(pipe.board);
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, board.can_send() && !pipe.host_ended);
            flags.set(PollFlags::OUT, board.can_recv());
            // `poll` reports a closed connection even without flags, and would then return at once every time. So leave
            // out connections without flags.
            if !flags.is_empty() {
                fds.push(PollFd::from_borrowed_fd(pipe.host.as_fd(), flags));
            }
        }
    }

    fn accept(&mut self) {
        let mut accepted = Vec::new();
        for (address, listener) in &self.listeners {
            while let Ok((host, from)) = listener.accept() {
                accepted.push((*address, listener.local_addr(), host, from));
            }
        }
        for (address, local, host, from) in accepted {
            let (Ok(local), IpAddr::V4(ip)) = (local, from.ip()) else { continue };
            let ends = (IpEndpoint::new(address.into(), local.port()), IpEndpoint::new(ip.into(), from.port()));
            let mut board = socket();
            if board.connect(self.interface.context(), ends.0, ends.1).is_ok() {
                self.add(board, ends, host);
            }
        }
    }

    fn add(&mut self, board: Socket<'static>, ends: (IpEndpoint, IpEndpoint), host: TcpStream) {
        if host.set_nonblocking(true).is_ok() && host.set_nodelay(true).is_ok() {
            let board = self.sockets.add(board);
            self.pipes.push(Pipe { board, ends, host, host_ended: false, board_ended: false });
        }
    }

    fn poll(&mut self) {
        self.interface.poll(Instant::now(), &mut self.wire, &mut self.sockets);
    }
}

impl Pipe {
    fn pump(&mut self, board: &mut Socket<'_>) -> io::Result<()> {
        while board.can_recv() {
            let written = board.recv(|bytes| match self.host.write(bytes) {
                Ok(len) => (len, Ok(len)),
                Err(error) => (0, Err(error)),
            });
            match written {
                Ok(Ok(1..)) => {}
                Ok(Err(error)) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(Err(error)) => return Err(error),
                Ok(Ok(0)) | Err(_) => break,
            }
        }
        let over = matches!(board.state(), State::CloseWait | State::LastAck | State::Closing | State::TimeWait);
        if over && !board.can_recv() && !self.board_ended {
            self.board_ended = true;
            self.host.shutdown(Shutdown::Write)?;
        }
        while board.can_send() && !self.host_ended {
            let read = board.send(|place| match self.host.read(place) {
                Ok(len) => (len, Ok(len)),
                Err(error) => (0, Err(error)),
            });
            match read {
                Ok(Ok(0)) => {
                    self.host_ended = true;
                    board.close();
                }
                Ok(Ok(_)) => {}
                Ok(Err(error)) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(Err(error)) => return Err(error),
                Err(_) => break,
            }
        }
        Ok(())
    }
}

fn socket() -> Socket<'static> {
    let buffer = || SocketBuffer::new(vec![0; BUFFER]);
    let mut socket = Socket::new(buffer(), buffer());
    socket.set_timeout(Some(SILENCE));
    socket
}

/// An interface that accepts packets for every address.
fn interface(wire: &mut Wire) -> Interface {
    let mut interface = Interface::new(Config::new(HardwareAddress::Ip), wire, Instant::now());
    interface.update_ip_addrs(|addresses| {
        addresses.push(IpCidr::new(IpAddress::Ipv4(OWN), 32)).expect("a fresh interface has room for one");
    });
    interface.routes_mut().add_default_ipv4_route(OWN).expect("a fresh table has room for one");
    interface.set_any_ip(true);
    interface
}

/// IP packets from and to boards.
#[derive(Default)]
struct Wire {
    mtu: usize,
    arrived: VecDeque<Vec<u8>>,
    leaving: VecDeque<Vec<u8>>,
}

impl Device for Wire {
    type RxToken<'a> = Arrived;
    type TxToken<'a> = Leaving<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Arrived, Leaving<'_>)> {
        let packet = self.arrived.pop_front()?;
        Some((Arrived(packet), Leaving(&mut self.leaving)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Leaving<'_>> {
        Some(Leaving(&mut self.leaving))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = self.mtu;
        capabilities
    }
}

struct Arrived(Vec<u8>);

impl RxToken for Arrived {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, f: F) -> R {
        f(&self.0)
    }
}

struct Leaving<'a>(&'a mut VecDeque<Vec<u8>>);

impl TxToken for Leaving<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        let mut packet = vec![0; len];
        let result = f(&mut packet);
        self.0.push_back(packet);
        result
    }
}
