//! OTA updates: what is particular to this chip.
//!
//! The flash has no free sector for new settings, so the board refuses them.

use agent_embedded::{
    backtrace::{CrashMemory, Recorder},
    report::Reset,
    update::{Chip, Layout, Register, SettingsArea},
};
use cortex_m::peripheral::SCB;
use embassy_stm32::{Peri, peripherals::FLASH};
use shared::reg::Reg;

use crate::{
    flash::{Careful, KEY_LOG},
    token::token,
    word::BASE,
};

shared::reg! {
    /// Reset causes, which add up until they are cleared (RM0433 §8.7.39).
    RCC_RSR = 0x5802_44D0;
    /// The second backup register of the real-time clock.
    RTC_BKP1R = 0x5800_4054;
    /// The next five have the place of a panic.
    RTC_BKP2R = 0x5800_4058;
    RTC_BKP3R = 0x5800_405C;
    RTC_BKP4R = 0x5800_4060;
    RTC_BKP5R = 0x5800_4064;
    RTC_BKP6R = 0x5800_4068;
}

/// layout.x puts this section at the start of the RAM.
#[used]
#[unsafe(link_section = ".uninit.crash")]
static CRASH: CrashMemory = CrashMemory::new();

/// The chip. It owns the flash.
pub struct Stm32(pub Peri<'static, FLASH>);

fn backup(register: Register) -> Reg {
    // This also makes the second one writable.
    let first = token();
    if register == Register::Trial { first } else { RTC_BKP1R }
}

fn panic_registers() -> [Reg; 5] {
    // This makes them writable.
    token();
    [RTC_BKP2R, RTC_BKP3R, RTC_BKP4R, RTC_BKP5R, RTC_BKP6R]
}

impl Chip for Stm32 {
    type Flash = Careful;
    const LAYOUT: Layout = Layout::STM32H743;
    /// The last sector: see layout.x.
    const SETTINGS: SettingsArea = SettingsArea::OnePage { settings: 0x1E_0000, key_log: KEY_LOG - BASE };

    fn flash(&mut self) -> Careful {
        // SAFETY: all users of the flash's driver are tasks of one executor, and none waits while it uses the flash.
        Careful::new(unsafe { self.0.clone_unchecked() })
    }

    fn running_slot(&mut self) -> Option<usize> {
        // SAFETY: only reads the address of the vector table.
        let vectors = unsafe { (*SCB::PTR).vtor.read() };
        Self::LAYOUT.slots.iter().position(|slot| BASE + slot == vectors)
    }

    fn reset_cause(&mut self) -> Reset {
        let causes = RCC_RSR.read();
        RCC_RSR.write(1 << 16);
        // Switching the power on sets the bits of other causes too, so it is checked first. Every reset sets the bit of the
        // pin, so that is checked last.
        match causes {
            _ if causes & 1 << 23 != 0 => Reset::PowerOn,
            _ if causes & 1 << 21 != 0 => Reset::BrownOut,
            _ if causes & (1 << 26 | 1 << 28) != 0 => Reset::Watchdog,
            _ if causes & 1 << 24 != 0 => Reset::Software,
            _ if causes & 1 << 22 != 0 => Reset::Pin,
            _ => Reset::Unknown,
        }
    }

    fn read(register: Register) -> u32 {
        backup(register).read()
    }

    fn write(register: Register, value: u32) {
        let register = backup(register);
        register.write(value);
        // The write has reached the register when a read of it returns.
        register.read();
    }

    fn read_panic() -> [u32; 5] {
        panic_registers().map(Reg::read)
    }

    fn write_panic(words: [u32; 5]) {
        for (register, word) in panic_registers().into_iter().zip(words) {
            register.write(word);
            register.read();
        }
    }

    fn crash_recorder() -> Option<Recorder> {
        Some(Recorder::for_cortex_m_rt(&CRASH))
    }

    fn reset() -> ! {
        SCB::sys_reset()
    }
}
