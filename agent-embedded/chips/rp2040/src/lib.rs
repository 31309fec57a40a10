//! Lictor on an RP2040 with at least 2 MB of flash: what [`Ota`](agent_embedded::update::Ota) needs from the chip.
//!
//! ```ignore
//! let chip = embassy_rp::init(Default::default());
//! let mut ota = Ota::start(Rp2040::new(chip.FLASH), &PRODUCT, OTA.take());
//! ```
//!
//! It uses the watchdog's scratch registers 0 to 2, and after a panic all others. The flash must only be used by the first core.
#![no_std]

mod polled_pin;
#[cfg(feature = "w5500")]
pub mod w5500;

use core::ops::Range;

use agent_embedded::{
    backtrace::{CrashMemory, Recorder},
    core::wire::crc,
    report::Reset,
    update::{Chip, Layout, Register, SettingsArea, SettingsPages},
};
use embassy_rp::{
    Peri,
    clocks::RoscRng,
    flash::Blocking,
    peripherals::{FLASH, WATCHDOG},
    watchdog::{ResetReason, Watchdog},
};
use embassy_time::Duration;

pub use polled_pin::PolledPin;

/// The driver of the flash.
pub type Flash = embassy_rp::flash::Flash<'static, FLASH, Blocking, { 2 << 20 }>;

/// Where the agent saves its state, in bytes from the start of the flash.
pub const STATE: Range<u32> = 0x1F_B000..0x1F_F000;
/// Where the settings are.
pub const SETTINGS: Range<u32> = SettingsPages::RP2040.usual..0x20_0000;

/// Where the processor sees the start of the flash.
const XIP: u32 = 0x1000_0000;
const RAM: Range<u32> = 0x2000_0000..0x2004_2000;
/// Why the whole chip was last reset (RP2040 data sheet 2.8.6), and its bits for the power and for the pin RUN.
const CHIP_RESET: *const u32 = 0x4006_4008 as _;
const HAD_POR: u32 = 1 << 8;
const HAD_RUN: u32 = 1 << 16;
/// Writing to the word for a pin sets bits of its pad (RP2040 data sheet 2.1.2 and 2.19.6.3), such as these.
const SET_PAD: *mut u32 = 0x4001_e004 as _;
const PULL_UP: u32 = 1 << 3;
const SCHMITT_TRIGGER: u32 = 1 << 1;
/// The scratch register that shows whether firmware has run since then, and its value.
const STARTED: (usize, u32) = (2, u32::from_le_bytes(*b"lict"));
/// The first of the five scratch registers with the place of a panic. The boot ROM only uses them if register 4 has a magic
/// number, which is not ASCII.
const PANIC: usize = 3;
/// The timer's microseconds, its last alarm, and the register that enables the interrupts of alarms bit by bit (RP2040 data
/// sheet 2.1.2 and 4.6.5).
const TIMER_NOW: *const u32 = 0x4005_4028 as _;
const TIMER_ALARM_3: *mut u32 = 0x4005_401c as _;
const TIMER_ENABLE_INTERRUPTS: *mut u32 = 0x4005_6038 as _;
/// The interrupts that reach the first core as its non-maskable interrupt (RP2040 data sheet 2.21.2).
const NMI_MASK: *mut u32 = 0x4000_4000 as _;
/// That alarm in both registers.
const ALARM_3: u32 = 1 << 3;

/// The linker script of `agent-rp2040-build` puts this section at the start of the RAM, so that a report survives a rollback.
#[used]
#[unsafe(link_section = ".uninit.crash")]
static CRASH: CrashMemory = CrashMemory::new();

/// The chip.
pub struct Rp2040(());

impl Rp2040 {
    /// Takes over the flash.
    pub fn new(_flash: Peri<'static, FLASH>) -> Self {
        Rp2040(())
    }

    /// Makes a MAC address from the unique ID of the flash, for network chips that have none.
    ///
    /// # Errors
    /// The flash does not tell its ID.
    pub fn mac(&mut self) -> Result<[u8; 6], embassy_rp::flash::Error> {
        let mut id = [0; 8];
        self.flash().blocking_unique_id(&mut id)?;
        let [a, b, c, d] = crc::checksum(&id).to_le_bytes();
        // The second bit marks an address that no manufacturer has assigned.
        Ok([0x02, id[7], a, b, c, d])
    }
}

/// Pulls up the input pin of a serial port, so that it picks up no noise while nothing is connected. Call it after creating the
/// port: embassy-rp 0.10 clears the pin's resistors and its Schmitt trigger, and has no setting for them.
///
/// # Panics
/// When the chip has no pin with this number.
pub fn pull_up_serial_input(pin: u8) {
    assert!(pin < 30);
    // SAFETY: the register exists, and the write changes no other bits.
    unsafe { SET_PAD.add(pin.into()).write_volatile(PULL_UP | SCHMITT_TRIGGER) }
}

/// Returns random bytes from the ring oscillator. Each byte combines sixteen readings, because one reading is too similar to
/// the one before. The chip has no generator that is specified as secure: test this source before a product relies on it.
pub fn random<const N: usize>() -> [u8; N] {
    core::array::from_fn(|_| (0..16).fold(0, |byte, _| byte ^ RoscRng::next_u8()))
}

/// The chip's watchdog for a [`Guard`](agent_embedded::Guard). It runs, with its longest timeout of 8 s.
pub struct RunningWatchdog {
    watchdog: Watchdog,
    has_alarm: bool,
}

impl RunningWatchdog {
    const TIMEOUT: Duration = Duration::from_secs(8);
    /// The time from a feeding to the alarm.
    const ALARM_MICROS: u32 = 7_500_000;

    /// Starts it.
    pub fn start(watchdog: Peri<'static, WATCHDOG>) -> Self {
        let mut watchdog = Watchdog::new(watchdog);
        watchdog.start(Self::TIMEOUT);
        RunningWatchdog { watchdog, has_alarm: false }
    }

    /// Starts it, with an alarm half a second before its reset. That takes alarm 3 of the timer, and raises the non-maskable
    /// interrupt, which also reaches code that hangs in a critical section. Its handler gives the hang a backtrace:
    ///
    /// ```ignore
    /// #[cortex_m_rt::exception]
    /// unsafe fn NonMaskableInt() -> ! {
    ///     agent_embedded::crash::hung::<Rp2040>()
    /// }
    /// ```
    pub fn start_with_alarm(watchdog: Peri<'static, WATCHDOG>) -> Self {
        let mut watchdog = RunningWatchdog { has_alarm: true, ..RunningWatchdog::start(watchdog) };
        agent_embedded::Watchdog::feed(&mut watchdog);
        // SAFETY: the registers exist, and embassy uses neither this alarm nor the mask.
        unsafe {
            TIMER_ENABLE_INTERRUPTS.write_volatile(ALARM_3);
            NMI_MASK.write_volatile(ALARM_3);
        }
        watchdog
    }
}

impl agent_embedded::Watchdog for RunningWatchdog {
    fn feed(&mut self) {
        self.watchdog.feed(Self::TIMEOUT);
        if self.has_alarm {
            // SAFETY: the registers exist, and the alarm is ours.
            unsafe { TIMER_ALARM_3.write_volatile(TIMER_NOW.read_volatile().wrapping_add(Self::ALARM_MICROS)) }
        }
    }
}

fn watchdog() -> Watchdog {
    // SAFETY: this driver only uses the scratch registers and the trigger. The firmware's own driver keeps the timer.
    Watchdog::new(unsafe { WATCHDOG::steal() })
}

impl Chip for Rp2040 {
    type Flash = Flash;
    const LAYOUT: Layout = Layout::RP2040;
    const SETTINGS: SettingsArea = SettingsArea::TwoPages(SettingsPages::RP2040);

    fn flash(&mut self) -> Flash {
        // SAFETY: `new` has taken the peripheral. Each operation of a blocking driver is complete when it returns.
        Flash::new_blocking(unsafe { FLASH::steal() })
    }

    fn running_slot(&mut self) -> Option<usize> {
        // SAFETY: only reads the address of the vector table.
        let vectors = unsafe { (*cortex_m::peripheral::SCB::PTR).vtor.read() };
        Self::LAYOUT.slots.iter().position(|slot| XIP + slot == vectors)
    }

    fn reset_cause(&mut self) -> Reset {
        let mut watchdog = watchdog();
        let has_run = watchdog.get_scratch(STARTED.0) == STARTED.1;
        watchdog.set_scratch(STARTED.0, STARTED.1);
        // SAFETY: reading this register has no effect.
        let causes = unsafe { CHIP_RESET.read_volatile() };
        match watchdog.reset_reason() {
            Some(ResetReason::TimedOut) if has_run => Reset::Watchdog,
            // Also the chip's boot ROM, which uses the watchdog to start new firmware.
            Some(_) => Reset::Software,
            // A reset of the processor alone leaves the causes of the chip as they are.
            None if has_run => Reset::Software,
            None if causes & HAD_POR != 0 => Reset::PowerOn,
            None if causes & HAD_RUN != 0 => Reset::Pin,
            None => Reset::Unknown,
        }
    }

    fn read(register: Register) -> u32 {
        watchdog().get_scratch(register as usize)
    }

    fn write(register: Register, value: u32) {
        watchdog().set_scratch(register as usize, value);
    }

    fn read_panic() -> [u32; 5] {
        core::array::from_fn(|at| watchdog().get_scratch(PANIC + at))
    }

    fn write_panic(words: [u32; 5]) {
        (PANIC..).zip(words).for_each(|(register, word)| watchdog().set_scratch(register, word));
    }

    fn crash_recorder() -> Option<Recorder> {
        unsafe extern "C" {
            // Addresses only, from the linker script of `cortex-m-rt`.
            static __stext: u8;
            static __etext: u8;
        }
        let code = (&raw const __stext).addr() as u32..(&raw const __etext).addr() as u32;
        // SAFETY: the script aligns the code. The chip has this RAM, which also contains the stack of the second core.
        Some(unsafe { Recorder::new(&CRASH, code, RAM) })
    }

    /// Resets the whole chip. A reset of the processor alone would leave the bus to a radio as it is.
    fn reset() -> ! {
        watchdog().trigger_reset();
        loop {
            core::hint::spin_loop();
        }
    }
}
