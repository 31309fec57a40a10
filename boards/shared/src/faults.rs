//! Faults for tests, only in firmware that is built with `--faulty`. Tests of updates change one byte of the firmware to make a bad
//! release, and `cargo xtask hardware-test` fires the user events `test-panic` and `test-hang`.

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

/// For each of the two events: the uptime in seconds at which the board obeys it, or 0.
static DUE: [AtomicU32; 2] = [const { AtomicU32::new(0) }; 2];

/// Notes a user event that asks for a fault.
pub fn hear(event: &Event<'_>) {
    if let Event::User { name, .. } = event
        && let Some(fault) =
            ["consul:event:test-panic", "consul:event:test-hang"].iter().position(|known| known == name)
    {
        // The agent must first save the event's time, or it would get the event again after the restart.
        DUE[fault].store(Instant::now().as_secs() as u32 + 3, Ordering::Relaxed);
    }
}

/// Causes a fault that is due. Call it regularly.
pub fn obey() {
    let [panics, hangs] =
        DUE.each_ref().map(|due| (1..=Instant::now().as_secs()).contains(&u64::from(due.load(Ordering::Relaxed))));
    assert!(!panics, "as a test asked");
    if hangs {
        hang();
    }
}

fn hang() -> ! {
    loop {
        core::hint::spin_loop();
    }
}
