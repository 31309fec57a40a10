//! The LAN9118 Ethernet controller.
//!
//! Frames pass through its FIFOs one word at a time. There is room for about seven frames of the maximum length. The
//! MAC address is read from the controller, where its EEPROM or QEMU's `mac=` has put it.

use shared::{
    eth::{self, Card, Ethernet, FRAME, Frame, MARGIN},
    reg,
};

/// Where the controller is.
const BASE: usize = 0x4020_0000;

reg! {
    /// Received bytes.
    RX_DATA = BASE;
    /// Bytes to send, after two command words.
    TX_DATA = BASE + 0x20;
    /// One status word for each received frame.
    RX_STATUS = BASE + 0x40;
    /// One status word for each sent frame.
    TX_STATUS = BASE + 0x48;
    /// How the interrupt line behaves.
    IRQ_CFG = BASE + 0x54;
    /// Reasons to interrupt; writing ones clears.
    INT_STS = BASE + 0x58;
    /// Reasons that are enabled.
    INT_EN = BASE + 0x5C;
    /// How full a FIFO must be to interrupt.
    FIFO_INT = BASE + 0x68;
    /// How frames are received.
    RX_CFG = BASE + 0x6C;
    /// How frames are sent.
    TX_CFG = BASE + 0x70;
    /// The controller as a whole.
    HW_CFG = BASE + 0x74;
    /// Frames waiting in the receive FIFO.
    RX_FIFO_INF = BASE + 0x7C;
    /// Status words waiting and room in the transmit FIFO.
    TX_FIFO_INF = BASE + 0x80;
    /// Access to the MAC's own registers.
    MAC_CSR_CMD = BASE + 0xA4;
    /// The value of such a register.
    MAC_CSR_DATA = BASE + 0xA8;
}

/// HW_CFG: reset.
const SOFT_RESET: u32 = 1;
/// HW_CFG: the transmit FIFO's size from the data sheet, and a bit that must be set.
const FIFO_SIZES: u32 = 5 << 16 | 1 << 20;
/// IRQ_CFG: on, active high, push-pull.
const IRQ_ON: u32 = 1 << 8 | 1 << 4 | 1;
/// INT_STS, INT_EN: more frames are waiting than FIFO_INT says, which is 0.
const RX_ARRIVED: u32 = 1 << 3;
/// TX_CFG: on.
const TX_ON: u32 = 1 << 1;
/// RX_STATUS: the frame is damaged.
const RX_ERROR: u32 = 1 << 15;
/// A frame in a single piece, which is both the first and the last.
const TX_WHOLE: u32 = 1 << 13 | 1 << 12;

/// The MAC's registers, which are reached through MAC_CSR_CMD.
const MAC_CR: u32 = 1;
const MAC_HIGH: u32 = 2;
const MAC_LOW: u32 = 3;
const MII_ACC: u32 = 6;
const MII_DATA: u32 = 7;
/// MAC_CR: receive, send, full duplex.
const MAC_ON: u32 = 1 << 2 | 1 << 3 | 1 << 20;
/// MAC_CSR_CMD: start, read.
const MAC_BUSY: u32 = 1 << 31;
const MAC_READ: u32 = 1 << 30;
/// MII_ACC: start, register 1 (status) of the transceiver at address 1.
const PHY_STATUS: u32 = 1 << 11 | 1 << 6 | 1;
/// The transceiver's status: a link.
const LINK: u32 = 1 << 2;

/// The controller, with its MAC address.
pub struct Controller([u8; 6]);

/// Reads a register of the MAC.
fn mac_read(register: u32) -> u32 {
    MAC_CSR_CMD.write(MAC_BUSY | MAC_READ | register);
    while MAC_CSR_CMD.read() & MAC_BUSY != 0 {}
    MAC_CSR_DATA.read()
}

fn mac_write(register: u32, value: u32) {
    MAC_CSR_DATA.write(value);
    MAC_CSR_CMD.write(MAC_BUSY | register);
    while MAC_CSR_CMD.read() & MAC_BUSY != 0 {}
}

/// Resets and starts the controller.
pub fn start() -> Ethernet<Controller> {
    HW_CFG.write(SOFT_RESET);
    while HW_CFG.read() & SOFT_RESET != 0 {}
    HW_CFG.write(FIFO_SIZES);
    let [a, b, c, d] = mac_read(MAC_LOW).to_le_bytes();
    let [e, f, ..] = mac_read(MAC_HIGH).to_le_bytes();
    FIFO_INT.write(0);
    RX_CFG.write(0);
    TX_CFG.write(TX_ON);
    mac_write(MAC_CR, MAC_ON);
    INT_STS.write(u32::MAX);
    INT_EN.write(RX_ARRIVED);
    IRQ_CFG.write(IRQ_ON);
    crate::ETHERNET.enable();
    Ethernet(Controller([a, b, c, d, e, f]))
}

/// The controller's interrupt: a frame arrived.
pub fn on_interrupt() {
    INT_EN.write(0);
    INT_STS.write(u32::MAX);
    eth::arrived();
}

impl Card for Controller {
    fn mac(&self) -> [u8; 6] {
        self.0
    }

    fn has_frame(&self) -> bool {
        let has_frame = RX_FIFO_INF.read() >> 16 & 0xff != 0;
        if !has_frame {
            // The interrupt handler has masked the interrupt.
            INT_EN.write(RX_ARRIVED);
        }
        has_frame
    }

    fn take(&self, frame: &mut Frame) -> usize {
        let status = RX_STATUS.read();
        // The length includes the checksum.
        let total = (status >> 16 & 0x3fff) as usize;
        for word in 0..total.div_ceil(4) {
            let bytes = RX_DATA.read().to_le_bytes();
            // If the frame is longer than the MTU that we announce, empty the FIFO and keep what fits.
            if let Some(room) = frame.0.get_mut(MARGIN + word * 4..MARGIN + word * 4 + 4) {
                room.copy_from_slice(&bytes);
            }
        }
        if status & RX_ERROR == 0 && (4..=FRAME + 4).contains(&total) { total - 4 } else { 0 }
    }

    fn send(&self, frame: &mut Frame, len: usize) {
        // Wait for room for two command words and the frame. The FIFO is sent within a millisecond.
        while (TX_FIFO_INF.read() & 0xffff) < (8 + (MARGIN + len).next_multiple_of(4)) as u32 {}
        let len_field = len as u32 & 0x7ff;
        // The controller skips the margin.
        TX_DATA.write(TX_WHOLE | (MARGIN as u32) << 16 | len_field);
        TX_DATA.write(len_field << 16 | len_field);
        for word in frame.0[..(MARGIN + len).next_multiple_of(4)].chunks_exact(4) {
            TX_DATA.write(u32::from_le_bytes([word[0], word[1], word[2], word[3]]));
        }
        // Nothing uses the status of earlier frames, but a full status FIFO would stop the controller.
        for _ in 0..TX_FIFO_INF.read() >> 16 & 0xff {
            TX_STATUS.read();
        }
    }

    fn has_link(&mut self) -> bool {
        mac_write(MII_ACC, PHY_STATUS);
        mac_read(MII_DATA) & LINK != 0
    }
}
