//! The real network stack behind [`Paced`], on a simulated link with a simulated clock.

use core::{
    net::Ipv4Addr,
    task::{Context, Waker},
};
use std::collections::{BTreeSet, VecDeque};

use embassy_net::driver::{self, Driver, HardwareAddress, LinkState};
use smoltcp::{
    iface::{Config, Interface, SocketHandle, SocketSet, SocketStorage},
    phy,
    socket::{tcp, udp},
    time::Instant,
    wire::{EthernetAddress, IpCidr},
};

use super::{SILENT, Station, Tenths, frame};
use crate::Paced;

const OWN: u8 = 1;
const PRINTER: u8 = 9;
const HEALTHY: u8 = 100;
/// The machine that takes over the address of another.
const BACKUP: u8 = 253;
const ROUTER: u8 = 254;
/// A host behind the router.
const SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// Times are in milliseconds.
const STEP: u64 = 20;
const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
/// TCP sends its first segment when it has the placeholder, and repeats it after one second and after two more.
const THIRD_SEGMENT: u64 = 900 + 3 * SECOND;
/// The clock of [`Paced`] wraps around during each test.
const START: u64 = (100 << 16) - 2 * SECOND;

fn ip(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, host)
}

fn station(host: u8) -> Station {
    Station { mac: [2, 0, 0, 0, 0, host], ip: ip(host).octets() }
}

fn arp(operation: u8, from: u8, to: Station) -> Vec<u8> {
    let mut bytes = vec![0; 60];
    frame::write_arp(&mut bytes, operation, &station(from), &to);
    bytes
}

/// The link and its hosts. They answer ARP, never ask, and note the packets that they get.
#[derive(Default)]
struct Link {
    now: u64,
    alive: BTreeSet<u8>,
    /// How long an answer takes.
    delay: u64,
    is_down: bool,
    /// Hosts only answer a request that follows another within two seconds.
    is_drowsy: bool,
    last_request: u64,
    /// As with VRRP, the Ethernet header of an answer has another sender than its ARP message.
    has_virtual_addresses: bool,
    /// Frames for the board, each with its time.
    arriving: VecDeque<(u64, Vec<u8>)>,
    /// The hosts for which a broadcast has asked.
    asked: Vec<u8>,
    /// The destinations of the packets that have arrived.
    delivered: Vec<Ipv4Addr>,
}

impl Link {
    fn carry(&mut self, bytes: &[u8]) {
        let is_broadcast = bytes.starts_with(&frame::BROADCAST);
        assert!(is_broadcast || bytes.starts_with(&[2, 0, 0, 0, 0]), "a switch would flood {bytes:x?}");
        if bytes[12..14] == [8, 6] {
            let host = bytes[41];
            self.asked.extend(is_broadcast.then_some(host));
            let pause = self.now - core::mem::replace(&mut self.last_request, self.now);
            if self.alive.contains(&host) && (!self.is_drowsy || pause < 2 * SECOND) {
                let mut reply = arp(frame::REPLY, host, station(OWN));
                if self.has_virtual_addresses {
                    reply[6..12].copy_from_slice(&station(BACKUP).mac);
                }
                self.arriving.push_back((self.now + self.delay, reply));
            }
        } else if self.alive.contains(&bytes[5]) {
            self.delivered.push(Ipv4Addr::new(bytes[30], bytes[31], bytes[32], bytes[33]));
        }
    }

    /// The host starts, and announces its address to everybody.
    fn start(&mut self, host: u8) {
        self.alive.insert(host);
        let everybody = Station { mac: frame::BROADCAST, ..station(host) };
        self.arriving.push_back((self.now, arp(frame::REQUEST, host, everybody)));
    }
}

type Shared = &'static core::cell::RefCell<Link>;

struct Card {
    link: Shared,
    /// `false` makes [`Paced`] leave ARP to the stack.
    is_ethernet: bool,
}

struct Arrived(Vec<u8>);
struct Room(Shared);

impl Driver for Card {
    type RxToken<'a> = Arrived;
    type TxToken<'a> = Room;

    fn receive(&mut self, _: &mut Context<'_>) -> Option<(Arrived, Room)> {
        let mut link = self.link.borrow_mut();
        let now = link.now;
        let (_, bytes) = link.arriving.pop_front_if(|(at, _)| *at <= now)?;
        Some((Arrived(bytes), Room(self.link)))
    }

    fn transmit(&mut self, _: &mut Context<'_>) -> Option<Room> {
        Some(Room(self.link))
    }

    fn link_state(&mut self, _: &mut Context<'_>) -> LinkState {
        if self.link.borrow().is_down { LinkState::Down } else { LinkState::Up }
    }

    fn capabilities(&self) -> driver::Capabilities {
        driver::Capabilities::default()
    }

    fn hardware_address(&self) -> HardwareAddress {
        if self.is_ethernet { HardwareAddress::Ethernet(station(OWN).mac) } else { HardwareAddress::Ip }
    }
}

impl driver::RxToken for Arrived {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(mut self, f: F) -> R {
        f(&mut self.0)
    }
}

impl driver::TxToken for Room {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        let mut bytes = vec![0; len];
        let result = f(&mut bytes);
        self.0.borrow_mut().carry(&bytes);
        result
    }
}

/// What embassy-net puts between a driver and smoltcp, but with the simulated clock.
struct Device(Paced<Card>);
struct Token<T>(T);

impl phy::Device for Device {
    type RxToken<'a> = Token<<Paced<Card> as Driver>::RxToken<'a>>;
    type TxToken<'a> = Token<<Paced<Card> as Driver>::TxToken<'a>>;

    fn receive(&mut self, now: Instant) -> Option<(Self::RxToken<'_>, Self::TxToken<'_>)> {
        let (frame, answer) =
            self.0.receive_at((now.total_millis() / 100) as Tenths, &mut Context::from_waker(Waker::noop()))?;
        Some((Token(frame), Token(answer)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Self::TxToken<'_>> {
        self.0.transmit(&mut Context::from_waker(Waker::noop())).map(Token)
    }

    fn capabilities(&self) -> phy::DeviceCapabilities {
        let mut capabilities = phy::DeviceCapabilities::default();
        capabilities.max_transmission_unit = 1514;
        capabilities
    }
}

impl<T: driver::RxToken> phy::RxToken for Token<T> {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, f: F) -> R {
        self.0.consume(|bytes| f(bytes))
    }
}

impl<T: driver::TxToken> phy::TxToken for Token<T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        self.0.consume(len, f)
    }
}

/// The end of an attempt to connect, and the time until then.
#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    Arrived(u64),
    Reset(u64),
    TimedOut,
}

struct Board {
    link: Shared,
    device: Device,
    interface: Interface,
    sockets: SocketSet<'static>,
    port: u16,
}

impl Board {
    fn new() -> Self {
        Board::with_remedy(true)
    }

    fn with_remedy(is_ethernet: bool) -> Self {
        let link = Link { now: START, alive: [HEALTHY, ROUTER].into(), ..Link::default() };
        let link: Shared = Box::leak(Box::new(link.into()));
        let mut device = Device(Paced::new(Card { link, is_ethernet }));
        let config = Config::new(EthernetAddress(station(OWN).mac).into());
        let mut interface = Interface::new(config, &mut device, Instant::ZERO);
        interface.update_ip_addrs(|all| all.push(IpCidr::new(ip(OWN).into(), 24)).unwrap());
        interface.routes_mut().add_default_ipv4_route(ip(ROUTER)).unwrap();
        let sockets = SocketSet::new(Vec::from([SocketStorage::EMPTY; 8]).leak());
        Board { link, device, interface, sockets, port: 1024 }
    }

    fn link(&self) -> core::cell::RefMut<'static, Link> {
        self.link.borrow_mut()
    }

    fn now(&self) -> u64 {
        self.link().now
    }

    /// Lets the stack run, and [`STEP`] pass.
    fn step(&mut self) {
        let now = Instant::from_millis(self.now() as i64);
        // Enough for a request, its answer, and the turns between two frames.
        for _ in 0..5 {
            self.interface.poll(now, &mut self.device, &mut self.sockets);
            self.device.0.link_state(&mut Context::from_waker(Waker::noop()));
        }
        self.link().now += STEP;
    }

    fn wait(&mut self, span: u64) {
        (0..span / STEP).for_each(|_| self.step());
    }

    /// Sockets get their turn in the order in which they were made.
    fn udp(&mut self) -> SocketHandle {
        let queue = || udp::PacketBuffer::new(vec![udp::PacketMetadata::EMPTY; 32].leak(), vec![0; 512].leak());
        let mut socket = udp::Socket::new(queue(), queue());
        socket.bind(8301).unwrap();
        self.sockets.add(socket)
    }

    /// The datagram is lost if the queue is full.
    fn send(&mut self, socket: SocketHandle, to: Ipv4Addr) {
        let _ = self.sockets.get_mut::<udp::Socket<'_>>(socket).send_slice(b"ping", (to, 8301));
    }

    /// Sends a datagram, and returns whether it has arrived without any delay.
    fn reaches(&mut self, socket: SocketHandle, to: Ipv4Addr) -> bool {
        self.link().delivered.clear();
        self.send(socket, to);
        self.step();
        self.link().delivered.contains(&to)
    }

    fn tcp(&mut self) -> SocketHandle {
        let queue = || tcp::SocketBuffer::new(vec![0; 64].leak());
        self.sockets.add(tcp::Socket::new(queue(), queue()))
    }

    /// Begins to connect, unless the socket still tries.
    fn dial(&mut self, socket: SocketHandle, to: Ipv4Addr) {
        let socket = self.sockets.get_mut::<tcp::Socket<'_>>(socket);
        if !socket.is_open() {
            self.port = self.port % 60_000 + 1;
            socket.connect(self.interface.context(), (to, 9100), self.port).unwrap();
        }
    }

    /// One run of a TCP check, with its default timeout.
    fn check(&mut self, to: Ipv4Addr) -> Attempt {
        let socket = self.tcp();
        self.link().delivered.clear();
        self.dial(socket, to);
        let end = (0..10 * SECOND).step_by(STEP as usize).find_map(|time| {
            self.step();
            if self.link().delivered.contains(&to) {
                return Some(Attempt::Arrived(time));
            }
            (!self.sockets.get::<tcp::Socket<'_>>(socket).is_open()).then_some(Attempt::Reset(time))
        });
        self.sockets.remove(socket);
        end.unwrap_or(Attempt::TimedOut)
    }

    /// Checks the printer, which is off, every second for `span`.
    fn miss_the_printer(&mut self, span: u64) {
        let end = self.now() + span;
        while self.now() < end {
            assert!(matches!(self.check(ip(PRINTER)), Attempt::Reset(_)));
            self.wait(SECOND);
        }
    }
}

/// Three connections and a stream of datagrams go to dead hosts for five minutes. Returns how many datagrams for the server
/// are late or lost meanwhile, and how many checks of a healthy host.
fn harm_of_dead_hosts(mut board: Board) -> (usize, usize) {
    let stubborn = [board.tcp(), board.tcp(), board.tcp()];
    let gossip = board.udp();
    let heartbeats = board.udp();
    assert!(board.reaches(heartbeats, SERVER));
    let mut late = 0;
    let mut failed = 0;
    for second in 1..=300 {
        for (socket, host) in stubborn.into_iter().zip(PRINTER..) {
            board.dial(socket, ip(host));
        }
        board.send(gossip, ip(20 + second as u8 % 3));
        late += usize::from(!board.reaches(heartbeats, SERVER));
        // By then, the stack has forgotten the healthy host.
        if second % 70 == 0 {
            failed += usize::from(board.check(ip(HEALTHY)) != Attempt::Arrived(0));
        }
        board.wait(SECOND);
    }
    (late, failed)
}

#[test]
fn dead_hosts_delay_neither_the_router_nor_a_healthy_host() {
    assert_eq!(harm_of_dead_hosts(Board::new()), (0, 0));
}

/// If this fails after an update of smoltcp, the module may no longer be needed.
#[test]
fn the_stack_alone_loses_its_router_to_a_dead_host() {
    let (late, failed) = harm_of_dead_hosts(Board::with_remedy(false));
    assert!(late > 200, "{late}");
    assert_eq!(failed, 4);
}

#[test]
fn a_connection_to_a_dead_host_is_reset_within_seconds() {
    let mut board = Board::new();
    assert_eq!(board.check(ip(PRINTER)), Attempt::Reset(THIRD_SEGMENT));
    for pause in [SECOND, 10 * SECOND, 10 * SECOND, MINUTE, 5 * MINUTE] {
        board.wait(pause);
        let attempt = board.check(ip(PRINTER));
        assert!(matches!(attempt, Attempt::Reset(0..=THIRD_SEGMENT)), "{attempt:?} after {pause} ms");
    }
}

#[test]
fn a_dead_host_is_asked_for_four_times_a_minute_and_only_while_it_is_needed() {
    let mut board = Board::new();
    board.miss_the_printer(MINUTE);
    assert!(board.link().asked.len() <= 18, "{}", board.link().asked.len());
    board.link().asked.clear();
    board.miss_the_printer(5 * MINUTE);
    assert!((15..=20).contains(&board.link().asked.len()), "{}", board.link().asked.len());
    board.link().asked.clear();
    board.wait(2 * MINUTE);
    assert_eq!(board.link().asked, []);
}

#[test]
fn a_host_that_announces_its_return_passes_its_next_check() {
    let mut board = Board::new();
    board.miss_the_printer(2 * MINUTE);
    board.link().start(PRINTER);
    assert!(matches!(board.check(ip(PRINTER)), Attempt::Arrived(0..=SECOND)));
}

#[test]
fn a_host_that_returns_silently_is_found_within_30_seconds() {
    for outage in (120..150).step_by(3) {
        let mut board = Board::new();
        board.miss_the_printer(outage * SECOND);
        board.link().alive.insert(PRINTER);
        board.wait(30 * SECOND);
        assert!(matches!(board.check(ip(PRINTER)), Attempt::Arrived(0..=SECOND)), "after {outage} s");
    }
}

#[test]
fn a_host_that_misses_each_first_request_is_found_again() {
    for interval in [SECOND, 20 * SECOND, 5 * MINUTE] {
        let mut board = Board::new();
        board.miss_the_printer(2 * MINUTE);
        board.link().alive.insert(PRINTER);
        board.link().is_drowsy = true;
        let since = board.now();
        while !matches!(board.check(ip(PRINTER)), Attempt::Arrived(_)) {
            assert!(board.now() <= since + 31 * SECOND + interval, "with a check every {interval} ms");
            board.wait(interval);
        }
    }
}

#[test]
fn a_host_that_takes_seconds_to_answer_is_not_dead() {
    let mut board = Board::new();
    board.link().delay = 3 * SECOND;
    assert_eq!(board.check(ip(HEALTHY)), Attempt::Arrived(THIRD_SEGMENT));
}

#[test]
fn a_router_is_found_again_after_its_outage_and_at_once_after_that_of_the_link() {
    for (is_down, limit) in [(false, 30 * SECOND), (true, SECOND)] {
        let mut board = Board::new();
        let socket = board.udp();
        assert!(board.reaches(socket, SERVER));
        board.link().alive.clear();
        board.link().is_down = is_down;
        for _ in 0..200 {
            assert!(!board.reaches(socket, SERVER));
            board.wait(SECOND);
        }
        board.link().alive.insert(ROUTER);
        board.link().is_down = false;
        let since = board.now();
        while !board.reaches(socket, SERVER) {
            assert!(board.now() <= since + limit + STEP, "the link was down: {is_down}");
        }
    }
}

#[test]
fn more_dead_hosts_than_places_cause_few_broadcasts_and_all_are_found_again() {
    let mut board = Board::new();
    let socket = board.udp();
    let hosts = (PRINTER..).take(2 * SILENT);
    let mut ping_all = |span: u64| {
        board.link().asked.clear();
        for _ in 0..span / SECOND {
            hosts.clone().for_each(|host| board.send(socket, ip(host)));
            board.wait(SECOND);
        }
        board.link
    };
    ping_all(2 * MINUTE);
    let link = ping_all(2 * MINUTE);
    let asked = link.borrow().asked.len();
    assert!(asked <= 2 * 6 * 2 * SILENT, "{asked} are more than six for each host and minute");
    link.borrow_mut().alive.extend(hosts.clone());
    ping_all(MINUTE + 15 * SECOND);
    assert_eq!(link.borrow().delivered.iter().collect::<BTreeSet<_>>().len(), 2 * SILENT);
}

#[test]
fn a_router_or_host_that_announces_a_new_mac_address_gets_the_next_packet() {
    for operation in [frame::REQUEST, frame::REPLY] {
        for (host, destination) in [(ROUTER, SERVER), (HEALTHY, ip(HEALTHY))] {
            let mut board = Board::new();
            let socket = board.udp();
            assert!(board.reaches(socket, destination));
            board.link().alive = [BACKUP].into();
            assert!(!board.reaches(socket, destination));

            let mut announcement = arp(operation, BACKUP, Station { mac: frame::BROADCAST, ..station(host) });
            announcement[28..32].copy_from_slice(&station(host).ip);
            board.link().arriving.push_back((0, announcement));
            board.step();
            assert!(board.reaches(socket, destination), "host {host}, operation {operation}");
        }
    }
}

#[test]
fn announcements_of_strangers_displace_no_neighbour() {
    let mut board = Board::new();
    let socket = board.udp();
    assert!(board.reaches(socket, SERVER));
    (OWN + 1..ROUTER).for_each(|host| board.link().start(host));
    board.wait(10 * SECOND);
    assert!(board.reaches(socket, SERVER));
    assert_eq!(board.link().asked, [ROUTER]);
}

#[test]
fn a_router_with_a_virtual_mac_address_is_refreshed_without_broadcasts() {
    let mut board = Board::new();
    board.link().has_virtual_addresses = true;
    let socket = board.udp();
    for _ in 0..15 {
        assert!(board.reaches(socket, SERVER));
        board.wait(10 * SECOND);
    }
    assert_eq!(board.link().asked, [ROUTER]);
}

/// Without its refresh, the router would compete with the dead hosts for the stack's requests, and for a place.
#[test]
fn many_dead_hosts_do_not_prolong_a_short_outage_of_the_router() {
    let mut board = Board::new();
    let gossip = board.udp();
    let heartbeats = board.udp();
    assert!(board.reaches(heartbeats, SERVER));
    let mut late = 0;
    for second in 1..=200 {
        // The stack's first entry for the router ends during this outage.
        let is_off = (57..63).contains(&second);
        board.link().alive = if is_off { [].into() } else { [ROUTER].into() };
        (PRINTER..).take(2 * SILENT).for_each(|host| board.send(gossip, ip(host)));
        late += usize::from(!board.reaches(heartbeats, SERVER) && !is_off);
        board.wait(SECOND - STEP);
    }
    assert_eq!(late, 0);
}
