//! Updates over the network: what is particular to this chip.
//!
//! The flash has no free sector for new settings, so the board refuses them.

use agent_embedded::update::{Firmware, Layout, Updates};
use cortex_m::peripheral::SCB;
use embassy_stm32::peripherals::FLASH;
use shared::updates;

use crate::{META, flash::Careful, token::token, word::BASE};

/// Prepares updates with the keys in `page`, if this firmware was built with the boot loader and so runs from a slot. Call it once.
pub fn prepare(page: &[u8]) -> Option<Updates<Careful>> {
    let layout = Layout::STM32H743;
    // SAFETY: only reads the address of the vector table.
    let vectors = unsafe { (*SCB::PTR).vtor.read() };
    let slot = layout.slots.iter().position(|slot| BASE + slot == vectors)?;
    // SAFETY: all users of the flash's driver are tasks of one executor, and none waits while it uses the flash.
    let flash = Careful::new(unsafe { FLASH::steal() });
    let keys = updates::keys(page);
    let firmware = Firmware { board: env!("CARGO_PKG_NAME"), meta: META, layout, slot, keys, restart };
    Some(updates::prepare(firmware, flash).with_current_settings(page))
}

/// Restarts the chip. The boot loader reads `trial`.
fn restart(trial: Option<u32>) -> ! {
    if let Some(trial) = trial {
        let token = token();
        token.write(trial);
        // The write has reached the register when a read of it returns.
        token.read();
    }
    SCB::sys_reset()
}
