//! The functions of `lictor.h` for `lictor device crashes`.

use core::{
    ffi::c_int,
    ptr, slice,
    sync::atomic::{AtomicPtr, Ordering},
};

use agent_core::{agent::Agent, crash::BYTES, log_ring::Code};
use agent_embedded::backtrace::{self, Cause, Crash, CrashMemory};

use crate::{error::Error, shared::with};

/// `lictor_range`.
#[repr(C)]
struct Range {
    start: *const u8,
    end: *const u8,
}

/// `lictor_crash`.
#[repr(C)]
struct Crashed {
    cause: c_int,
    status: u32,
    address: u32,
    pc: u32,
    lr: u32,
    stack: Range,
}

/// What `lictor_report_crashes` has prepared.
struct Recorder {
    memory: &'static CrashMemory,
    ranges: &'static [Range],
    code: Code,
    /// It is a pointer, so that firmware without crash reports does not link this function.
    report: fn(&mut Agent<'static>, &'static CrashMemory),
}

const _: () = assert!(BYTES == 4 * 47, "see lictor_crash_memory");

/// It is null until the recorder is complete, because a handler may run at any time.
static RECORDER: AtomicPtr<Recorder> = AtomicPtr::new(ptr::null_mut());

/// Lets `agent` send the report of a crash, if the firmware has lent memory for it.
pub fn report(agent: &mut Agent<'static>) {
    if let Some(recorder) = recorder() {
        (recorder.report)(agent, recorder.memory);
    }
}

fn recorder() -> Option<&'static Recorder> {
    // SAFETY: `lictor_report_crashes` has stored it, and does not write it again.
    unsafe { RECORDER.load(Ordering::Acquire).as_ref() }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_report_crashes(
    memory: Option<&'static CrashMemory>,
    ranges: *const Range,
    count: usize,
) -> c_int {
    static mut PLACE: Option<Recorder> = None;
    // SAFETY: the header's contract.
    let ranges = if ranges.is_null() { &[] } else { unsafe { slice::from_raw_parts(ranges, count) } };
    let (Some(memory), Some(first), None) = (memory, ranges.first(), recorder()) else {
        return Error::Invalid.log(&["lictor_report_crashes: call it once, with memory and code"]) as c_int;
    };
    if ranges.iter().any(|range| u32::try_from(range.end.addr()).is_err()) {
        return Error::Invalid.log(&["lictor_report_crashes: the code is above 4 GB: link with -no-pie"]) as c_int;
    }
    let (start, words) = first.words();
    // SAFETY: the header's contract. An ESP32 cannot read single bytes of its code.
    let byte = |index: usize| (unsafe { start.add(index / 4).read_volatile() } >> (index % 4 * 8)) as u8;
    let code = Code::of(start.addr() as u32, (0..4 * words).map(byte));
    let place = &raw mut PLACE;
    // SAFETY: nothing refers to it yet.
    let recorder = unsafe { &mut *place }.insert(Recorder { memory, ranges, code, report: Agent::report_crash });
    RECORDER.store(recorder, Ordering::Release);
    with(|shared| report(shared.agent));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_crashed(crashed: Option<&Crashed>) {
    let (Some(recorder), Some(crashed)) = (recorder(), crashed) else { return };
    let &Crashed { status, address, pc, lr, .. } = crashed;
    let cause = match crashed.cause {
        1 => Cause::Panic([0; _]),
        2 => Cause::Hang,
        3 => Cause::CortexM { status, address },
        4 => Cause::RiscV { cause: status, value: address },
        _ => Cause::Unknown,
    };
    let mut crash = Crash::new(cause, recorder.code, backtrace::release(), pc, lr);
    let (sp, words) = crashed.stack.words();
    // SAFETY: the header's contract.
    let stack = (0..words).map(|index| unsafe { sp.wrapping_add(index).read_volatile() });
    backtrace::scan(&mut crash, stack, |word| recorder.ranges.iter().any(|range| range.has_call_before(word)));
    recorder.memory.keep(&crash);
}

impl Range {
    /// Returns its first whole word, and the number of them.
    fn words(&self) -> (*const u32, usize) {
        let first = self.start.map_addr(|address| address.wrapping_add(3) & !3);
        (first.cast(), self.end.addr().saturating_sub(first.addr()) / 4)
    }

    /// Whether `word` may be a return address in this code.
    fn has_call_before(&self, word: u32) -> bool {
        let address = word as usize;
        if !(self.start.addr() + 4..=self.end.addr()).contains(&(address & !1)) {
            return false;
        }
        if !cfg!(all(target_arch = "arm", target_os = "none")) {
            return !cfg!(target_arch = "riscv32") || address.is_multiple_of(2);
        }
        // Thumb code may begin at address 0, or lie among data. So many other words point into it.
        // SAFETY: these bytes are in the range, which is readable by the header's contract.
        let before = unsafe { self.start.with_addr((address & !1) - 4).cast::<[u16; 2]>().read() };
        !address.is_multiple_of(2) && backtrace::ends_with_thumb_call(before)
    }
}
