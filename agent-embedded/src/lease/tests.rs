//! The real DHCP client of the stack behind a [`Lease`], with a scripted server and a simulated clock.

use std::collections::VecDeque;

use proptest::prelude::*;
use smoltcp::{
    iface::{Config, Interface, SocketHandle, SocketSet, SocketStorage},
    phy::{self, DeviceCapabilities},
    socket::dhcpv4::{Event, Socket},
    time::{Duration, Instant},
    wire::{DhcpOption, DhcpPacket, EthernetAddress, Ipv4Packet, UdpPacket},
};

use super::*;

const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
const FIRST: [u8; 4] = [192, 168, 1, 50];
const OTHER: [u8; 4] = [10, 7, 0, 50];
const ROUTER: &[u8] = &[ROUTERS, 4, 192, 168, 1, 1];
const TWO_ROUTERS: &[u8] = &[ROUTERS, 8, 192, 168, 1, 1, 192, 168, 1, 2];
/// The longest host name that embassy-net sends.
const HOST_NAME: &[DhcpOption<'_>] = &[DhcpOption { kind: 12, data: &[b'x'; 32] }];

#[derive(Default)]
struct Cable {
    received: VecDeque<Vec<u8>>,
    sent: Vec<Vec<u8>>,
}

struct Rx(Vec<u8>);
struct Tx<'a>(&'a mut Vec<Vec<u8>>);

impl phy::Device for Cable {
    type RxToken<'a> = Rx;
    type TxToken<'a> = Tx<'a>;

    fn receive(&mut self, _now: Instant) -> Option<(Rx, Tx<'_>)> {
        Some((Rx(self.received.pop_front()?), Tx(&mut self.sent)))
    }

    fn transmit(&mut self, _now: Instant) -> Option<Tx<'_>> {
        Some(Tx(&mut self.sent))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.max_transmission_unit = 1514;
        capabilities
    }
}

impl phy::RxToken for Rx {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, f: F) -> R {
        f(&self.0)
    }
}

impl phy::TxToken for Tx<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        self.0.push(vec![0; len]);
        f(self.0.last_mut().unwrap())
    }
}

struct Board {
    interface: Interface,
    sockets: SocketSet<'static>,
    client: SocketHandle,
    cable: Cable,
    now: Instant,
    lease: Lease,
    neighbours: Neighbours,
    /// The stack's address and router.
    config: Option<([u8; 4], Option<[u8; 4]>)>,
    /// How often it has lost them.
    losses: usize,
    search: Option<SearchDomains>,
}

impl Board {
    fn new() -> Self {
        let mut cable = Cable::default();
        let interface = Interface::new(Config::new(EthernetAddress(MAC).into()), &mut cable, Instant::ZERO);
        let mut sockets = SocketSet::new(&mut Box::leak(Box::new([SocketStorage::EMPTY]))[..]);
        let mut client = Socket::new();
        client.set_outgoing_options(HOST_NAME);
        let client = sockets.add(client);
        let (lease, neighbours) = (Lease::new(), Neighbours::new());
        Board {
            interface,
            sockets,
            client,
            cable,
            now: Instant::ZERO,
            lease,
            neighbours,
            config: None,
            losses: 0,
            search: None,
        }
    }

    /// A board that has leased [`FIRST`] from a server with these options.
    fn bound(options: &[u8]) -> Self {
        let mut board = Board::new();
        let discover = board.poll().unwrap();
        board.lease_from(&discover, FIRST, options);
        board
    }

    fn lease_from(&mut self, discover: &[u8], address: [u8; 4], options: &[u8]) {
        assert_eq!(option(discover, TYPE), Some(vec![DISCOVER]));
        let request = self.answer(discover, OFFER, address, options).unwrap();
        assert_eq!(self.answer(&request, ACK, address, options), None);
    }

    /// Runs the stack, and returns the message that reaches the cable.
    fn poll(&mut self) -> Option<Vec<u8>> {
        self.interface.poll(self.now, &mut self.cable, &mut self.sockets);
        match self.sockets.get_mut::<Socket<'_>>(self.client).poll() {
            Some(Event::Configured(config)) => {
                self.config = Some((config.address.address().octets(), config.router.map(|it| it.octets())));
            }
            Some(Event::Deconfigured) => self.losses += usize::from(self.config.take().is_some()),
            None => {}
        }
        let mut frame = self.cable.sent.pop()?;
        let len = frame.len();
        frame.resize(1514, 0xaa);
        let len = self.lease.on_send(&mut frame, len);
        Some(frame[..len].to_vec())
    }

    fn ask(&mut self) -> Vec<u8> {
        assert!(self.lease.exists());
        let mut frame = [0; _];
        let len = self.lease.write_request(&mut frame);
        frame[..len].to_vec()
    }

    /// Answers `message`, and returns the stack's next one.
    fn answer(&mut self, message: &[u8], kind: u8, address: [u8; 4], options: &[u8]) -> Option<Vec<u8>> {
        let mut frame = reply(message, kind, address, options);
        self.search = self.lease.on_received(&mut frame, &self.neighbours).or(self.search);
        self.cable.received.push_back(frame);
        self.poll()
    }
}

/// A server's reply with all checksums, and a lease of a day.
fn reply(message: &[u8], kind: u8, address: [u8; 4], options: &[u8]) -> Vec<u8> {
    let mut frame = message[..OPTIONS].to_vec();
    frame.copy_within(6..12, 0);
    frame[IP + 12..UDP].copy_from_slice(&[192, 168, 1, 1, 255, 255, 255, 255]);
    frame[UDP..UDP + 4].copy_from_slice(&TO_CLIENT);
    frame[UDP + 8] = 2;
    frame[OFFERED..OFFERED + 4].copy_from_slice(&address);
    frame.extend([TYPE, 1, kind, 54, 4, 192, 168, 1, 1, 51, 4, 0, 1, 0x51, 0x80, 1, 4, 255, 255, 255, 0]);
    frame.extend(options.iter().chain(&[END]));
    let len = frame.len();
    seal(&mut frame, len);
    let ends = [[192, 168, 1, 1], [255; 4]].map(|ip| core::net::Ipv4Addr::from(ip).into());
    UdpPacket::new_unchecked(&mut frame[UDP..]).fill_checksum(&ends[0], &ends[1]);
    frame
}

/// Reads an option with the stack's parsers, which also check the headers.
fn option(frame: &[u8], code: u8) -> Option<Vec<u8>> {
    let ip = Ipv4Packet::new_checked(&frame[IP..]).unwrap();
    assert!(ip.verify_checksum() && usize::from(ip.total_len()) == frame.len() - IP);
    let udp = UdpPacket::new_checked(ip.payload()).unwrap();
    assert_eq!((udp.checksum(), udp.payload().last()), (0, Some(&END)));
    let message = DhcpPacket::new_checked(udp.payload()).unwrap();
    message.options().find(|option| option.kind == code).map(|option| option.data.to_vec())
}

#[test]
fn all_messages_ask_for_search_domains_and_keep_the_host_name() {
    let mut board = Board::new();
    let discover = board.poll().unwrap();
    let request = board.answer(&discover, OFFER, FIRST, ROUTER).unwrap();
    assert!(board.lease.is_missing());
    board.answer(&request, ACK, FIRST, b"\x77\x05\x03lan\x00\x0f\x04home");
    assert_eq!(format!("{:?}", board.search), format!("{:?}", Some(SearchDomains::new(119, b"\x03lan\0"))));
    for message in [discover, request, board.ask(), board.ask()] {
        assert_eq!(option(&message, PARAMETERS), Some(vec![1, 3, 6, 15, 119]));
        assert_eq!(option(&message, 12), Some(vec![b'x'; 32]));
    }
}

#[test]
fn the_first_router_counts_until_it_is_silent() {
    let mut board = Board::bound(TWO_ROUTERS);
    let mut routers = Vec::new();
    for silent in [None, Some(1), None, Some(2)] {
        if let Some(host) = silent {
            let head = [&[0xff; 6][..], &MAC, &[8, 6, 0, 1, 8, 0, 6, 4, 0, 1], &MAC, &FIRST, &[0; 6]].concat();
            board.neighbours.on_send(&mut [&head[..], &[192, 168, 1, host]].concat());
        }
        let request = board.ask();
        board.answer(&request, ACK, FIRST, TWO_ROUTERS);
        routers.push(board.config.unwrap().1.unwrap()[3]);
    }
    assert_eq!((routers, board.losses), (vec![1, 2, 2, 1], 0));
}

#[test]
fn only_a_subnet_without_other_hosts_grows_to_include_the_router() {
    for (given, router, wanted) in [(0, 1, 0), (255, 254, 0), (255, 1, 192), (255, 63, 128), (240, 254, 240)] {
        let mut board = Board::bound(ROUTER);
        let mut frame = reply(&board.ask(), ACK, FIRST, &[ROUTERS, 4, 192, 168, 1, router]);
        find(&mut frame, MASK).unwrap()[5] = given;
        board.lease.on_received(&mut frame, &board.neighbours);
        assert_eq!(option(&frame, MASK), Some(vec![255, 255, 255, wanted]), "{given}, {router}");
    }
}

#[test]
fn a_board_keeps_its_address_if_the_server_confirms_it_or_is_off() {
    let mut board = Board::bound(ROUTER);
    let request = board.ask();
    assert_eq!([TYPE, REQUESTED_ADDRESS].map(|code| option(&request, code)), [Some(vec![REQUEST]), Some(FIRST.into())]);
    assert_eq!((&request[IP + 12..IP + 16], option(&request, 54)), (&[0; 4][..], None), "RFC 2131 §4.3.6");
    board.answer(&request, ACK, FIRST, ROUTER);
    let kinds = [(); 4].map(|()| option(&board.ask(), TYPE).unwrap()[0]);
    assert_eq!(kinds, [REQUEST, DISCOVER, REQUEST, DISCOVER]);
    assert_eq!((board.poll(), board.config.unwrap().0, board.losses), (None, FIRST, 0));
}

#[test]
fn a_new_router_gives_a_new_lease_whether_it_refuses_or_ignores_the_old_one() {
    for is_authoritative in [true, false] {
        let mut board = Board::bound(ROUTER);
        let request = board.ask();
        let (message, kind) = if is_authoritative { (request, NAK) } else { (board.ask(), OFFER) };
        let discover = board.answer(&message, kind, OTHER, &[]).unwrap();
        board.lease_from(&discover, OTHER, &[]);
        assert_eq!((board.config.unwrap().0, board.losses), (OTHER, 1));
    }
}

/// The router has missed the first request while it restarted, or is a new one in the same subnet.
#[test]
fn an_offer_of_the_same_address_is_accepted_without_losing_it() {
    let mut board = Board::bound(ROUTER);
    let [_, discover] = [board.ask(), board.ask()];
    assert_eq!(board.answer(&discover, OFFER, FIRST, ROUTER), None);
    assert!(board.lease.has_offer());

    let request = board.ask();
    let options = [TYPE, REQUESTED_ADDRESS, SERVER_ID].map(|code| option(&request, code).unwrap());
    assert_eq!(options, [vec![REQUEST], FIRST.into(), vec![192, 168, 1, 1]]);
    assert!(!board.lease.has_offer());
    board.answer(&request, ACK, FIRST, &[ROUTERS, 4, 192, 168, 1, 254]);
    assert_eq!((board.config, board.losses), (Some((FIRST, Some([192, 168, 1, 254]))), 0));
}

#[test]
fn a_late_offer_and_replies_to_other_boards_change_nothing() {
    let mut board = Board::new();
    let discover = board.poll().unwrap();
    board.lease_from(&discover, FIRST, ROUTER);
    board.answer(&discover, OFFER, OTHER, &[]);
    let [_, mut others] = [board.ask(), board.ask()];
    others[CLIENT.end - 1] ^= 1;
    board.answer(&others, OFFER, OTHER, &[]);
    board.answer(&others, ACK, OTHER, b"\x0f\x04evil");
    assert_eq!((board.config.unwrap().0, board.losses, board.lease.address), (FIRST, 0, FIRST));
}

#[test]
fn a_server_that_refuses_its_own_offers_is_not_flooded() {
    let (mut board, mut messages) = (Board::new(), 0);
    for _ in 0..60 {
        let mut next = board.poll();
        while let Some(message) = next {
            messages += 1;
            assert!(messages < 60, "it does not pause");
            let kind = if option(&message, TYPE) == Some(vec![DISCOVER]) { OFFER } else { NAK };
            next = board.answer(&message, kind, FIRST, ROUTER);
        }
        board.now += Duration::from_secs(1);
    }
    assert!(messages > 12, "it has given up");
}

proptest! {
    #[test]
    fn any_options_are_survived(options: Vec<u8>, start in prop::sample::select(&[ROUTERS, 15, 119][..]), cut in 0..600usize) {
        let mut board = Board::bound(ROUTER);
        let mut frame = reply(&board.ask(), ACK, FIRST, &[&[start], &options[..]].concat());
        frame.truncate(cut);
        board.lease.on_received(&mut frame, &board.neighbours);
    }
}
