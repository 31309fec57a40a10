//! What is wrong with a bad release. Tests of updates change one byte of the firmware to choose a fault.

use agent_embedded::provision::Settings;

/// The tests replace the last byte.
#[used]
static FAULT: [u8; 16] = *b"lictor's fault:0";
/// A check that nobody reports on, as `agent_embedded::registration` encodes it.
const CRITICAL: &[u8] = b"\x01\x06spoilt\x06spoilt\x00\x0a";

/// Does what the fault does at the start. Returns the settings that the board uses.
pub fn spoil(settings: Settings<'static>, is_on_trial: bool) -> Settings<'static> {
    // SAFETY: it is a valid reference. Without this read, the compiler would decide on the byte.
    match unsafe { (&raw const FAULT[15]).read_volatile() } {
        b'h' => loop {
            core::hint::spin_loop();
        },
        b'p' => panic!("a fault of this release"),
        b'l' if !is_on_trial => panic!("a fault that only shows after the trial"),
        b'd' => Settings { datacenter: "elsewhere", ..settings },
        b'c' => Settings { registrations: CRITICAL, ..settings },
        _ => settings,
    }
}
