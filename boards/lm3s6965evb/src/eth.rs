//! The chip's Ethernet controller.
//!
//! Its FIFO takes up to 31 frames. The MAC address is read from the controller, where QEMU's `mac=` or the boot loader
//! put it, so that one image serves many boards.

use shared::{
    eth::{self, Card, Ethernet, FRAME, Frame, MARGIN},
    reg,
};

reg! {
    /// Interrupt status; writing ones clears.
    STATUS = 0x4004_8000;
    /// Interrupt mask.
    MASK = 0x4004_8004;
    /// Receive control.
    RCTL = 0x4004_8008;
    /// Transmit control.
    TCTL = 0x4004_800C;
    /// Both FIFOs.
    DATA = 0x4004_8010;
    /// MAC address, bytes 0 to 3.
    MAC_LOW = 0x4004_8014;
    /// MAC address, bytes 4 and 5.
    MAC_HIGH = 0x4004_8018;
    /// Frames waiting.
    WAITING = 0x4004_8034;
    /// Start sending.
    SEND = 0x4004_8038;
}

const RX_ARRIVED: u32 = 1;
/// RX overrun: the FIFO was full and is reset.
const RX_OVERRUN: u32 = 1 << 4;
/// Enable, drop frames with a bad checksum.
const RX_ON: u32 = 1 | 8;
const RX_RESET: u32 = 0x10;
/// Enable, pad to 60 bytes, append the checksum, full duplex.
const TX_ON: u32 = 1 | 2 | 4 | 0x10;

/// The controller. There is one.
pub struct Controller([u8; 6]);

/// The board's MAC address, which is its identity.
pub fn mac() -> [u8; 6] {
    let [a, b, c, d] = MAC_LOW.read().to_le_bytes();
    let [e, f, ..] = MAC_HIGH.read().to_le_bytes();
    [a, b, c, d, e, f]
}

/// Resets and starts the controller.
pub fn start() -> Ethernet<Controller> {
    // QEMU's FIFO outlasts a reset. If it was full, as after a hang, QEMU delivers no more frames until one has been read.
    RCTL.write(0);
    while is_frame_waiting() {
        DATA.read();
    }
    RCTL.write(RX_RESET);
    RCTL.write(RX_ON);
    TCTL.write(TX_ON);
    STATUS.write(u32::MAX);
    MASK.write(RX_ARRIVED | RX_OVERRUN);
    crate::ETHERNET.enable();
    Ethernet(Controller(mac()))
}

fn is_frame_waiting() -> bool {
    WAITING.read() & 0x3f != 0
}

/// The controller's interrupt: a frame arrived.
pub fn on_interrupt() {
    let status = STATUS.read();
    if status & RX_OVERRUN != 0 {
        RCTL.write(RX_RESET);
        RCTL.write(RX_ON);
    }
    STATUS.write(status);
    MASK.write(0);
    eth::arrived();
}

impl Card for Controller {
    fn mac(&self) -> [u8; 6] {
        self.0
    }

    fn has_frame(&self) -> bool {
        let has_frame = is_frame_waiting();
        // The interrupt handler has masked the interrupt. Enable it again now that the driver reads.
        MASK.write(RX_ARRIVED | RX_OVERRUN);
        has_frame
    }

    fn take(&self, frame: &mut Frame) -> usize {
        // The low half of the first word is the length of this length field, the frame and the checksum together. The
        // high half is the first two bytes of the frame.
        let first = DATA.read();
        let total = (first & 0xffff) as usize;
        frame.0[..4].copy_from_slice(&first.to_le_bytes());
        for word in 1..total.div_ceil(4) {
            let bytes = DATA.read().to_le_bytes();
            // If the frame is longer than the MTU that we announce, empty the FIFO and keep what fits.
            if let Some(room) = frame.0.get_mut(word * 4..word * 4 + 4) {
                room.copy_from_slice(&bytes);
            }
        }
        total.saturating_sub(MARGIN + 4).min(FRAME)
    }

    fn send(&self, frame: &mut Frame, len: usize) {
        // The frame is preceded by the length of what follows its 14-byte header.
        let payload = len.saturating_sub(14) as u16;
        frame.0[..MARGIN].copy_from_slice(&payload.to_le_bytes());
        for word in frame.0[..(MARGIN + len).next_multiple_of(4)].chunks_exact(4) {
            DATA.write(u32::from_le_bytes([word[0], word[1], word[2], word[3]]));
        }
        SEND.write(1);
    }

    fn has_link(&mut self) -> bool {
        true // QEMU's model has no transceiver that could report the link.
    }
}
