//! Sits between a network driver and the stack. Counts the traffic on the link and the datagrams for the agent, and detects
//! another machine that uses our address.
//!
//! The stack answers ARP requests, and does not notice if another machine does too. The two machines are then reachable
//! alternately, which looks like a bad link. Only ARP shows the cause (RFC 5227 §2.4).

use core::{cell::Cell, net::Ipv4Addr, task::Context};

use agent_core::config::Traffic;
use embassy_net::driver::{Capabilities, Driver, HardwareAddress, LinkState, RxToken, TxToken};
use embassy_sync::blocking_mutex::{Mutex, raw::CriticalSectionRawMutex};

use crate::pace::{Paced, PacedRx, PacedTx};

/// Bytes of ARP for IPv4 in an Ethernet frame, up to the target's hardware address.
const ARP: usize = 14 + 18;
/// An ARP frame from its Ethertype on: hardware Ethernet, protocol IPv4, lengths 6 and 4.
const ARP_KIND: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];

#[derive(Clone, Copy)]
struct State {
    mac: [u8; 6],
    address: Ipv4Addr,
    /// The port of gossip.
    port: u16,
    /// Datagrams for this port.
    arrived: u32,
    twin: Option<[u8; 6]>,
    traffic: Traffic,
}

/// Watches what passes between a network driver and the stack. It must be a static, which
/// [`Link::tap`](crate::Link::tap) makes known to the agent.
///
/// ```no_run
/// # use agent_embedded::Tap;
/// # use embassy_net::{Config, StackResources, driver::Driver};
/// # fn network(ethernet: impl Driver, config: Config, resources: &mut StackResources<8>, seed: u64) {
/// static TAP: Tap = Tap::new();
/// let (stack, runner) = embassy_net::new(TAP.wrap(ethernet), config, resources, seed);
/// # }
/// ```
pub struct Tap(Mutex<CriticalSectionRawMutex, Cell<State>>);

impl Tap {
    /// A tap that has not seen any traffic.
    pub const fn new() -> Self {
        let traffic = Traffic { sent: 0, received: 0 };
        let state = State { mac: [0; 6], address: Ipv4Addr::UNSPECIFIED, port: 0, arrived: 0, twin: None, traffic };
        Tap(Mutex::new(Cell::new(state)))
    }

    /// Wraps `driver`, to watch what it sends and receives. It also does all that
    /// [`Paced`](crate::Paced) does.
    pub fn wrap<D: Driver>(&self, driver: D) -> Tapped<'_, D> {
        if let HardwareAddress::Ethernet(mac) = driver.hardware_address() {
            self.change(|state| state.mac = mac);
        }
        Tapped(Paced::new(Watched { driver, tap: self }))
    }

    /// Bytes of all IPv4 packets so far. Wraps around at 2³².
    pub fn traffic(&self) -> Traffic {
        self.change(|state| state.traffic)
    }

    /// Sets our current address, and the port of gossip.
    pub(crate) fn set_address(&self, address: Ipv4Addr, port: u16) {
        self.change(|state| (state.address, state.port) = (address, port));
    }

    /// How many gossip datagrams have arrived since the last call.
    pub(crate) fn take_arrived(&self) -> u32 {
        self.change(|state| core::mem::take(&mut state.arrived))
    }

    /// The MAC address of the machine that was seen with our address since the last call.
    pub(crate) fn take_twin(&self) -> Option<[u8; 6]> {
        self.change(|state| state.twin.take())
    }

    fn on_sent(&self, frame: &[u8]) {
        let bytes = packet(frame);
        self.change(|state| state.traffic.sent = state.traffic.sent.wrapping_add(bytes));
    }

    fn on_received(&self, frame: &[u8]) {
        let bytes = packet(frame);
        self.change(|state| {
            state.traffic.received = state.traffic.received.wrapping_add(bytes);
            state.arrived += u32::from(bytes > 0 && is_for(frame, state.address, state.port));
            let Some(head) = frame.get(..ARP).filter(|head| head[12..20] == ARP_KIND) else { return };
            let (sender, ip) = (&head[22..28], &head[28..32]);
            // A machine that only probes whether the address is free does not count. Its frame has no sender address
            // yet, and our answer tells it that the address is taken.
            if !state.address.is_unspecified() && *ip == state.address.octets() && *sender != state.mac {
                state.twin = sender.try_into().ok();
            }
        });
    }

    fn change<R>(&self, f: impl FnOnce(&mut State) -> R) -> R {
        self.0.lock(|cell| {
            let mut state = cell.get();
            let result = f(&mut state);
            cell.set(state);
            result
        })
    }
}

impl Default for Tap {
    fn default() -> Self {
        Tap::new()
    }
}

/// Bytes of the IPv4 packet in a frame, which may be longer than the packet. 0 if there is none.
fn packet(frame: &[u8]) -> u32 {
    match frame.get(12..18) {
        Some([8, 0, _, _, high, low]) => u16::from_be_bytes([*high, *low]).into(),
        _ => 0,
    }
}

/// Whether the IPv4 packet in a frame is a UDP datagram to this address and port.
fn is_for(frame: &[u8], address: Ipv4Addr, port: u16) -> bool {
    const UDP: u8 = 17;
    let Some(ip) = frame.get(14..34) else { return false };
    let udp = 14 + 4 * usize::from(ip[0] & 15);
    ip[9] == UDP && ip[16..] == address.octets() && frame.get(udp + 2..udp + 4) == Some(&port.to_be_bytes())
}

/// A network driver whose traffic a [`Tap`] watches.
pub struct Tapped<'t, D>(Paced<Watched<'t, D>>);

impl<D: Driver> Driver for Tapped<'_, D> {
    type RxToken<'a>
        = PacedRx<'a, TappedToken<'a, D::RxToken<'a>>>
    where
        Self: 'a;
    type TxToken<'a>
        = PacedTx<'a, TappedToken<'a, D::TxToken<'a>>>
    where
        Self: 'a;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(Self::RxToken<'_>, Self::TxToken<'_>)> {
        self.0.receive(cx)
    }

    fn transmit(&mut self, cx: &mut Context<'_>) -> Option<Self::TxToken<'_>> {
        self.0.transmit(cx)
    }

    fn link_state(&mut self, cx: &mut Context<'_>) -> LinkState {
        self.0.link_state(cx)
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn hardware_address(&self) -> HardwareAddress {
        self.0.hardware_address()
    }
}

/// The tap is next to the driver, so that it counts neither the frames that [`Paced`] drops nor those that it makes.
struct Watched<'t, D> {
    driver: D,
    tap: &'t Tap,
}

impl<D: Driver> Driver for Watched<'_, D> {
    type RxToken<'a>
        = TappedToken<'a, D::RxToken<'a>>
    where
        Self: 'a;
    type TxToken<'a>
        = TappedToken<'a, D::TxToken<'a>>
    where
        Self: 'a;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(Self::RxToken<'_>, Self::TxToken<'_>)> {
        let (token, answer) = self.driver.receive(cx)?;
        Some((TappedToken { token, tap: self.tap }, TappedToken { token: answer, tap: self.tap }))
    }

    fn transmit(&mut self, cx: &mut Context<'_>) -> Option<Self::TxToken<'_>> {
        let token = self.driver.transmit(cx)?;
        Some(TappedToken { token, tap: self.tap })
    }

    fn link_state(&mut self, cx: &mut Context<'_>) -> LinkState {
        self.driver.link_state(cx)
    }

    fn capabilities(&self) -> Capabilities {
        self.driver.capabilities()
    }

    fn hardware_address(&self) -> HardwareAddress {
        self.driver.hardware_address()
    }
}

/// A frame, received or sent, that a [`Tap`] watches.
pub struct TappedToken<'a, T> {
    token: T,
    tap: &'a Tap,
}

impl<T: RxToken> RxToken for TappedToken<'_, T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, f: F) -> R {
        self.token.consume(|frame| {
            self.tap.on_received(frame);
            f(frame)
        })
    }
}

impl<T: TxToken> TxToken for TappedToken<'_, T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        self.token.consume(len, |frame| {
            let result = f(frame);
            self.tap.on_sent(frame);
            result
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_packets_and_not_frames() {
        let tap = Tap::new();
        let mut frame = [0; 60];
        frame[12..18].copy_from_slice(&[8, 0, 0x45, 0, 0, 33]);
        tap.on_sent(&frame);
        tap.on_received(&frame[..17]);
        frame[12..14].copy_from_slice(&[8, 6]);
        tap.on_sent(&frame);
        assert_eq!(tap.traffic(), Traffic { sent: 33, received: 0 });
    }

    #[test]
    fn detects_another_machine_with_our_address() {
        let tap = Tap::new();
        tap.change(|state| state.mac = [2, 0, 0, 0, 0, 1]);
        let arp = |mac: u8, ip: u8| {
            let mut frame = [0; 60];
            frame[12..20].copy_from_slice(&ARP_KIND);
            frame[22..32].copy_from_slice(&[2, 0, 0, 0, 0, mac, 10, 0, 0, ip]);
            frame
        };
        tap.on_received(&arp(9, 7));
        assert_eq!(tap.take_twin(), None, "we have no address yet");
        tap.set_address([10, 0, 0, 7].into(), 8301);
        tap.on_received(&arp(1, 7));
        tap.on_received(&arp(9, 8));
        assert_eq!(tap.take_twin(), None, "our own, and somebody else's");
        tap.on_received(&arp(9, 7));
        assert_eq!((tap.take_twin(), tap.take_twin()), (Some([2, 0, 0, 0, 0, 9]), None));
    }
}
