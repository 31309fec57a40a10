//! A network card with FIFOs as an embassy-net driver.
//!
//! Sending is synchronous: each frame is copied to the card before the next one. Frames are on the stack while they are
//! used, which costs no RAM: even with two of them, the network task needs less stack than the agent.

use core::task::Context;

use embassy_net_driver::{Capabilities, Driver, HardwareAddress, LinkState, RxToken, TxToken};
use embassy_sync::waitqueue::AtomicWaker;

/// Ethernet header and payload, without checksum.
pub const FRAME: usize = 1514;
/// Number of bytes before a frame. Some cards expect or store a length there.
pub const MARGIN: usize = 2;

/// A frame after its margin, with room for whole words that are counted from either of them.
#[repr(align(4))]
pub struct Frame(pub [u8; MARGIN + FRAME.next_multiple_of(4)]);

/// What the driver needs from a network card.
pub trait Card {
    /// Its MAC address.
    fn mac(&self) -> [u8; 6];

    /// Whether a complete frame has arrived. If not, the card must interrupt when one arrives.
    fn has_frame(&self) -> bool;

    /// Takes that frame, and returns its length: at most [`FRAME`], and 0 if it is damaged.
    fn take(&self, frame: &mut Frame) -> usize;

    /// Sends the first `len` bytes after the margin.
    fn send(&self, frame: &mut Frame, len: usize);

    /// Whether there is a link.
    fn has_link(&mut self) -> bool;
}

static ARRIVED: AtomicWaker = AtomicWaker::new();

/// Says that a frame arrived. The card's interrupt handler calls this, after it has masked the interrupt until
/// [`Card::has_frame`] finds none.
pub fn arrived() {
    ARRIVED.wake();
}

/// The started network card of a board. There is one.
pub struct Ethernet<C>(pub C);

impl<C: Card> Ethernet<C> {
    /// The board's MAC address.
    pub fn mac(&self) -> [u8; 6] {
        self.0.mac()
    }
}

impl<C: Card> Driver for Ethernet<C> {
    type RxToken<'a>
        = Token<'a, C>
    where
        C: 'a;
    type TxToken<'a>
        = Token<'a, C>
    where
        C: 'a;

    fn receive(&mut self, cx: &mut Context<'_>) -> Option<(Token<'_, C>, Token<'_, C>)> {
        ARRIVED.register(cx.waker());
        self.0.has_frame().then_some((Token(&self.0), Token(&self.0)))
    }

    fn transmit(&mut self, _cx: &mut Context<'_>) -> Option<Token<'_, C>> {
        Some(Token(&self.0))
    }

    fn link_state(&mut self, _cx: &mut Context<'_>) -> LinkState {
        if self.0.has_link() { LinkState::Up } else { LinkState::Down }
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::default();
        capabilities.max_transmission_unit = FRAME;
        capabilities
    }

    fn hardware_address(&self) -> HardwareAddress {
        HardwareAddress::Ethernet(self.0.mac())
    }
}

/// Permission to take one frame, or to send one.
pub struct Token<'a, C>(&'a C);

impl<C: Card> RxToken for Token<'_, C> {
    #[inline(never)] // keeps the frame off the caller's stack
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, f: F) -> R {
        let mut frame = Frame([0; _]);
        let len = self.0.take(&mut frame);
        call(f, &mut frame.0[MARGIN..MARGIN + len])
    }
}

impl<C: Card> TxToken for Token<'_, C> {
    #[inline(never)] // as above
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, len: usize, f: F) -> R {
        let mut frame = Frame([0; _]);
        let result = f(&mut frame.0[MARGIN..MARGIN + len]);
        self.0.send(&mut frame, len);
        result
    }
}

/// Keeps the variables of `f` apart from the frame. Behind it, they would need longer instructions.
#[inline(never)]
fn call<R>(f: impl FnOnce(&mut [u8]) -> R, frame: &mut [u8]) -> R {
    f(frame)
}
