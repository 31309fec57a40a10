//! Faults for tests, only in firmware that is built with `--faulty`. Tests of updates change one byte of the firmware to make a bad
//! release. Other tests, and `cargo xtask hardware-test`, fire the user events in [`EVENTS`].

use core::sync::atomic::{AtomicU32, Ordering};

use agent_core::agent::Event;
use agent_embedded::provision::Settings;
use embassy_time::Instant;

/// The tests replace the last byte.
#[used]
static FAULT: [u8; 16] = *b"lictor's fault:0";
/// A check that nobody reports on, as `agent_embedded::registration` encodes it.
const CRITICAL: &[u8] = b"\x01\x06spoilt\x06spoilt\x00\x0a";

/// Does what the fault does at the start. Returns the settings that the board uses.
pub fn spoil(settings: Settings<'static>, is_on_trial: bool) -> Settings<'static> {
    // SAFETY: it is a valid reference. Without this read, the compiler would decide on the byte.
    match unsafe { (&raw const FAULT[15]).read_volatile() } {
        b'h' => hang(),
        b'p' => panic!("a fault of this release"),
        b'l' if !is_on_trial => panic!("a fault that only shows after the trial"),
        b'd' => Settings { datacenter: "elsewhere", ..settings },
        b'c' => Settings { registrations: CRITICAL, ..settings },
        _ => settings,
    }
}

/// The user events that ask for a panic, a hang, an undefined instruction, and a load from [`NO_MEMORY`].
const EVENTS: [&str; 4] = ["test-panic", "test-hang", "test-instruction", "test-load"];
/// An address at which none of the chips has memory.
const NO_MEMORY: *const u32 = 0xf000_0000_u32 as _;

/// For each of the events: the uptime in seconds at which the board obeys it, or 0.
static DUE: [AtomicU32; EVENTS.len()] = [const { AtomicU32::new(0) }; EVENTS.len()];

/// Notes a user event that asks for a fault.
pub fn hear(event: &Event<'_>) {
    if let Event::User { name, .. } = event
        && let Some(name) = name.strip_prefix("consul:event:")
        && let Some(fault) = EVENTS.iter().position(|known| *known == name)
    {
        // The agent must first save the event's time, or it would get the event again after the restart.
        DUE[fault].store(Instant::now().as_secs() as u32 + 3, Ordering::Relaxed);
    }
}

/// Causes a fault that is due. Call it regularly.
pub fn obey() {
    let [panics, hangs, runs_undefined, loads] =
        DUE.each_ref().map(|due| (1..=Instant::now().as_secs()).contains(&u64::from(due.load(Ordering::Relaxed))));
    assert!(!panics, "as a test asked");
    if hangs {
        hang();
    }
    if runs_undefined {
        run_undefined_instruction();
    }
    if loads {
        load_from_no_memory();
    }
}

fn hang() -> ! {
    loop {
        core::hint::spin_loop();
    }
}

#[inline(never)]
fn run_undefined_instruction() {
    #[cfg(target_arch = "arm")]
    // SAFETY: the handler of faults does not return.
    unsafe {
        core::arch::asm!("udf #0", options(nomem, nostack));
    }
    #[cfg(target_arch = "riscv32")]
    // SAFETY: the handler of faults does not return.
    unsafe {
        core::arch::asm!("unimp", options(nomem, nostack));
    }
}

#[inline(never)]
fn load_from_no_memory() {
    // SAFETY: a volatile read may be outside of all allocations. The handler of its fault does not return.
    unsafe { NO_MEMORY.read_volatile() };
}
