//! Says in words what has caused a crash.

use agent_base::model::BoardCrash;
use agent_core::crash::Cause;

use super::{Reason, report_of};

/// The bits of a Cortex-M's register CFSR that name a cause (Armv7-M Architecture Reference Manual B3.2.15).
const CORTEX_M: [(u32, &str); 17] = [
    (0, "jump to protected memory"),
    (1, "access to protected memory"),
    (3, "protected stack at the end of an exception"),
    (4, "protected stack at the start of an exception"),
    (5, "protected stack for floating-point registers"),
    (8, "bus error at an instruction"),
    (9, "bus error"),
    (10, "bus error of an earlier write"),
    (11, "bus error at the end of an exception"),
    (12, "bus error at the start of an exception"),
    (13, "bus error for floating-point registers"),
    (16, "undefined instruction"),
    (17, "jump to an address without the Thumb bit"),
    (18, "invalid return from an exception"),
    (19, "no coprocessor"),
    (24, "unaligned access"),
    (25, "division by zero"),
];
/// The bits which say that MMFAR or BFAR has the address.
const HAS_ADDRESS: u32 = 1 << 7 | 1 << 15;

/// Returns a few words, such as `panic` or `bus error at 0x00000004`.
pub fn cause_of(crash: &BoardCrash) -> String {
    let Some(report) = report_of(crash) else {
        let cause = match Reason::parse(&crash.reason) {
            Some(Reason::Watchdog) => "watchdog",
            Some(Reason::Panic(_)) => "panic or fault",
            None => "possible crash",
        };
        return format!("{cause}, no backtrace");
    };
    match report.cause() {
        Cause::Panic(_) => "panic".to_owned(),
        Cause::Hang => "hang".to_owned(),
        Cause::CortexM { status, address } => cortex_m(status, address),
        Cause::RiscV { cause, value } => risc_v(cause, value),
        _ => "unknown".to_owned(),
    }
}

fn cortex_m(status: u32, address: u32) -> String {
    let cause = CORTEX_M.iter().find(|(bit, _)| status >> bit & 1 != 0).map_or("hard fault", |(_, text)| text);
    if status & HAS_ADDRESS == 0 { cause.to_owned() } else { format!("{cause} at {address:#010x}") }
}

/// The numbers are those of RISC-V's privileged specification, except for 14, which esp-hal uses, and the interrupts of ESP-IDF.
fn risc_v(cause: u32, value: u32) -> String {
    let at = |text: &str| format!("{text} at {value:#010x}");
    match cause {
        0 => at("misaligned instruction"),
        1 => at("instruction access fault"),
        2 => "illegal instruction".to_owned(),
        3 => "breakpoint or stack guard".to_owned(),
        4 => at("misaligned load"),
        5 => at("load access fault"),
        6 => at("misaligned store"),
        7 => at("store access fault"),
        8 | 9 | 11 => "environment call".to_owned(),
        14 | 0x8000_001b => "stack overflow".to_owned(),
        0x8000_0019 => "cache error".to_owned(),
        0x8000_001a => "access to protected memory".to_owned(),
        other => format!("exception {other}"),
    }
}
