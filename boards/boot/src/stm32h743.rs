//! What is particular to the STM32H743. This has run in Renode, but not on hardware.

use agent_embedded::update::{Layout, Record};

use crate::reg;

#[path = "../../nucleo-h743zi/src/startup.rs"]
mod startup;
#[path = "../../nucleo-h743zi/src/token.rs"]
mod token;
#[path = "../../nucleo-h743zi/src/word.rs"]
mod word;

pub use token::token;
pub use word::BASE as FLASH;
use word::{WORD, word};

/// Where the firmware's RAM begins.
pub const RAM: u32 = 0x2400_0000;
pub const LAYOUT: Layout = Layout::STM32H743;

reg! {
    /// Takes the commands for the watchdog.
    IWDG_KR = 0x5800_4800;
    /// The divider of its clock of 32 kHz.
    IWDG_PR = 0x5800_4804;
    /// The number from which it counts down.
    IWDG_RLR = 0x5800_4808;
    /// Which of these two have not taken effect yet.
    IWDG_SR = 0x5800_480C;
}

/// Commands in `IWDG_KR`.
const START: u32 = 0xCCCC;
const UNLOCK: u32 = 0x5555;
const FEED: u32 = 0xAAAA;

/// The bytes at the start of a page or slot of [`LAYOUT`]. A word that a power cut has damaged reads as zeros.
pub fn read(offset: u32) -> [u8; Record::LEN] {
    let mut bytes = [0; Record::LEN];
    for (place, address) in bytes.as_chunks_mut().0.iter_mut().zip((FLASH + offset..).step_by(WORD)) {
        *place = word(address).unwrap_or([0; WORD]);
    }
    bytes
}

/// Starts the watchdog, which resets the chip after 32 s.
pub fn start_watchdog() {
    IWDG_KR.write(START);
    IWDG_KR.write(UNLOCK);
    // 4,096 steps of 256 cycles.
    IWDG_PR.write(6);
    IWDG_RLR.write(0xfff);
    while IWDG_SR.read() != 0 {}
    IWDG_KR.write(FEED);
}
