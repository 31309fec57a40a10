//! Sits between a network driver and the stack. Hands over frames one at a time, so that the agent can read each datagram
//! before the next one comes, and lets [`Neighbours`] and [`Lease`] see and replace frames.

use core::task::Context;

use embassy_net::driver::{Capabilities, Driver, HardwareAddress, LinkState, RxToken, TxToken};

use crate::{
    lease::{Lease, OWN_MESSAGE},
    neighbours::{ARP_LEN, Neighbours, OWN_LEN, Tenths, ask_instead},
    network,
};

/// How often the stack's task must run before it gets the next frame. An executor may run this task twice before the
/// agent's, but not three times.
const TURNS: u8 = 2;
/// Bytes of the longest usual Ethernet frame, without its checksum.
const FRAME: usize = 1514;

/// A network driver that hands over one frame at a time, and keeps dead neighbours from blocking the stack.
///
/// The agent's socket has room for a few short datagrams, or for a single long one. Most drivers hand over everything
/// that has arrived at once, and the stack silently drops what does not fit. With this type around the driver, the rest
/// waits there instead.
///
/// The stack sends one ARP request a second, and a host that is switched off would take them all. This type drops the
/// packets for a host that does not answer, and asks for it less and less often, down to twice in 30 s. After 3 s without an
/// answer, connecting to it fails with `ConnectionReset`. That also holds for the firmware's own sockets. The network's
/// task needs 1.5 KB of stack for it.
///
/// It also completes the stack's DHCP client: with a list of routers, with search domains, and with a request for a new lease
/// while the board reaches no server.
///
/// [`Tap::wrap`](crate::Tap::wrap) does the same.
///
/// ```no_run
/// # use embassy_net::{Config, StackResources, driver::Driver};
/// # fn network(ethernet: impl Driver, config: Config, resources: &mut StackResources<8>, seed: u64) {
/// let (stack, runner) = embassy_net::new(agent_embedded::Paced::new(ethernet), config, resources, seed);
/// # }
/// ```
pub struct Paced<D> {
    driver: D,
    /// Turns to wait until the next frame.
    wait: u8,
    /// Whether there was a link and an address, as last noted in [`network`].
    noted: Option<[bool; 2]>,
    filters: Filters,
}

/// What sees the frames.
struct Filters {
    neighbours: Neighbours,
    lease: Lease,
}

impl<D> Paced<D> {
    /// Wraps `driver`.
    pub const fn new(driver: D) -> Self {
        Paced { driver, wait: 0, noted: None, filters: Filters { neighbours: Neighbours::new(), lease: Lease::new() } }
    }
}

impl<D: Driver> Paced<D> {
    /// [`Driver::receive`] at the time `now`. The stack calls it each time before it sends.
    pub(crate) fn receive_at(
        &mut self,
        now: Tenths,
        cx: &mut Context<'_>,
    ) -> Option<(<Self as Driver>::RxToken<'_>, <Self as Driver>::TxToken<'_>)> {
        let Paced { driver, wait, filters, .. } = self;
        let neighbours = &mut filters.neighbours;
        neighbours.now = now;
        if neighbours.take_refresh()
            && let Some(token) = driver.transmit(cx)
        {
            let mut request = [0; ARP_LEN];
            neighbours.write_refresh(&mut request);
            send(token, ARP_LEN, Content::Written(&request));
        }
        let tokens = if *wait > 0 {
            *wait -= 1;
            cx.waker().wake_by_ref();
            None
        } else {
            driver.receive(cx)
        };
        if tokens.is_some() {
            *wait = TURNS;
        } else if !neighbours.has_frame() {
            return None;
        }
        let (token, answer) = tokens.unzip();
        Some((PacedRx { token, filters }, PacedTx { token: answer, filters: None }))
    }

    /// Asks the DHCP server whether the lease still holds.
    #[inline(never)] // keeps the frame off the caller's stack
    fn renew_lease(&mut self, cx: &mut Context<'_>) {
        if let Some(token) = self.driver.transmit(cx) {
            let mut frame = [0; OWN_MESSAGE];
            let len = self.filters.lease.write_request(&mut frame);
            send(token, len, Content::Written(&frame[..len]));
        }
    }
}

impl<D: Driver> Driver for Paced<D> {
    type RxToken<'a>
        = PacedRx<'a, D::RxToken<'a>>
    where
        Self: 'a;
    type TxToken<'a>
        = PacedTx<'a, D::TxToken<'a>>
    where
        Self: 'a;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(Self::RxToken<'_>, Self::TxToken<'_>)> {
        self.receive_at((embassy_time::Instant::now().as_micros() / 100_000) as Tenths, cx)
    }

    fn transmit(&mut self, cx: &mut Context<'_>) -> Option<Self::TxToken<'_>> {
        let has_arp = matches!(self.driver.hardware_address(), HardwareAddress::Ethernet(_));
        Some(PacedTx { token: Some(self.driver.transmit(cx)?), filters: has_arp.then_some(&mut self.filters) })
    }

    fn link_state(&mut self, cx: &mut Context<'_>) -> LinkState {
        // The stack calls this after it has sent its frames.
        if self.filters.neighbours.is_urgent() {
            cx.waker().wake_by_ref();
        }
        let state = self.driver.link_state(cx);
        if state == LinkState::Down {
            self.filters.neighbours.on_link_down();
        }
        let current @ [has_link, has_address] = [state == LinkState::Up, !self.filters.lease.is_missing()];
        if self.noted.replace(current) != Some(current) {
            network::with(|network| network.note(has_link, has_address));
        }
        // The agent tries to reach a server at least twice a minute, which makes the stack run.
        let lease = &self.filters.lease;
        if lease.has_offer() || (lease.exists() && network::with(|network| core::mem::take(&mut network.wants_lease))) {
            self.renew_lease(cx);
        }
        state
    }

    fn capabilities(&self) -> Capabilities {
        self.driver.capabilities()
    }

    fn hardware_address(&self) -> HardwareAddress {
        self.driver.hardware_address()
    }
}

/// A frame that a [`Paced`] driver hands over.
pub struct PacedRx<'a, T> {
    /// `None`: the frame comes from [`Neighbours`].
    token: Option<T>,
    filters: &'a mut Filters,
}

impl<T: RxToken> RxToken for PacedRx<'_, T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, f: F) -> R {
        let Some(token) = self.token else {
            let mut frame = [0; OWN_LEN];
            self.filters.neighbours.take_frame(&mut frame);
            return call(f, &mut frame);
        };
        token.consume(|frame| {
            self.filters.on_received(frame);
            call(f, frame)
        })
    }
}

impl Filters {
    #[inline(never)] // keeps this frame off the stack while the stack's code runs
    fn on_received(&mut self, frame: &mut [u8]) {
        self.neighbours.on_received(frame);
        if let Some(search) = self.lease.on_received(frame, &self.neighbours) {
            network::with(|network| network.search = search);
        }
    }
}

#[inline(never)] // one copy of the stack's code
fn call<R>(f: impl FnOnce(&mut [u8]) -> R, frame: &mut [u8]) -> R {
    f(frame)
}

/// Permission to send a frame through a [`Paced`] driver.
pub struct PacedTx<'a, T> {
    /// `None` after a frame from [`Neighbours`], none of which has an answer.
    token: Option<T>,
    /// `None` for the stack's own answer to a frame, which it does not repeat, and on a link without ARP.
    filters: Option<&'a mut Filters>,
}

impl<T: TxToken> TxToken for PacedTx<'_, T> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        let mut f = Some(f);
        let mut result = None;
        self.send(len, &mut |frame| result = f.take().map(|f| f(frame)));
        result.expect("every frame is written once")
    }
}

impl<T: TxToken> PacedTx<'_, T> {
    #[inline(never)] // one copy for all of the stack's callers
    fn send(self, len: usize, write: Write<'_>) {
        match self.token {
            Some(token) if self.filters.is_none() || len > FRAME => send(token, len, Content::Unwritten(write)),
            _ => self.send_or_drop(len, write),
        }
    }

    /// A driver sends whatever is written to its buffer, so a frame that may be dropped needs another one.
    #[inline(never)] // keeps the frame off the stack while a received one is there
    fn send_or_drop(self, len: usize, write: Write<'_>) {
        let mut frame = [0; FRAME];
        write(&mut frame[..len]);
        let (Some(token), Some(filters)) = (self.token, self.filters) else { return };
        let len = filters.lease.on_send(&mut frame, len);
        let len = filters.neighbours.on_send(&mut frame[..len]);
        if len > 0 {
            send(token, len, Content::Written(&frame[..len]));
        }
    }
}

/// Lets the stack write a frame.
type Write<'a> = &'a mut dyn FnMut(&mut [u8]);

/// What is to be sent.
enum Content<'a> {
    Written(&'a [u8]),
    Unwritten(Write<'a>),
}

#[inline(never)] // one copy of the driver's code
fn send(token: impl TxToken, len: usize, content: Content<'_>) {
    token.consume(len, |buffer| match content {
        Content::Written(frame) => buffer.copy_from_slice(frame),
        Content::Unwritten(write) => {
            write(buffer);
            ask_instead(buffer);
        }
    });
}
