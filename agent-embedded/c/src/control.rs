//! The functions of `lictor.h` for `lictor device restart`, `identify` and `logs`.

use core::{
    ffi::{c_char, c_int, c_uint, c_void},
    ptr,
    sync::atomic::{AtomicBool, AtomicPtr, AtomicU8, AtomicUsize, Ordering},
};

use agent_core::log_ring::{Code, Kind, LogRing, MIN_BYTES};
use agent_embedded::report::StartReason;

use crate::{
    arguments, call,
    error::Error,
    port,
    shared::{Callback, with},
};

/// `lictor_restart_fn`.
pub type RestartFn = unsafe extern "C" fn(*mut c_void);
/// `lictor_identify_fn`.
pub type IdentifyFn = unsafe extern "C" fn(c_uint, *mut c_void);

/// Bytes of a ring before its records.
const HEAD: usize = size_of::<LogRing<[AtomicU8; 0]>>();
/// The sizes that `lictor_log_ring` accepts. Servers read at most 64 KiB at once.
const SIZES: core::ops::RangeInclusive<usize> = 512..=64 << 10;
const _: () = assert!(*SIZES.start() >= HEAD + MIN_BYTES + 2 * align_of::<u32>());

/// The memory of `lictor_log_ring`, and the bytes for its records.
static RING: AtomicPtr<u8> = AtomicPtr::new(ptr::null_mut());
static BYTES: AtomicUsize = AtomicUsize::new(0);
/// A task writes to the ring. The port's lock cannot guard it, because lines are logged both with and without that lock.
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// The ring, if the firmware has lent one.
pub fn ring() -> Option<&'static LogRing> {
    let memory = RING.load(Ordering::Acquire);
    // SAFETY: `lictor_log_ring` has stored it.
    (!memory.is_null()).then(|| unsafe { as_ring(memory, BYTES.load(Ordering::Relaxed)) })
}

/// Adds a line to the ring, if there is one. The line is dropped if another task writes one at this moment.
pub fn keep(level: c_int, line: &[u8]) {
    let Some(ring) = ring() else { return };
    let millis = port::lictor_port_millis();
    #[cfg(target_has_atomic = "8")]
    let was_busy = IS_BUSY.swap(true, Ordering::Acquire);
    // Two tasks may both pass this if one is preempted here. That garbles lines, but no memory outside of the ring.
    #[cfg(not(target_has_atomic = "8"))]
    let was_busy = (IS_BUSY.load(Ordering::Acquire), IS_BUSY.store(true, Ordering::Relaxed)).0;
    if was_busy {
        return;
    }
    ring.begin(match level {
        ..=1 => Kind::Error,
        2 => Kind::Warning,
        _ => Kind::Info,
    });
    ring.push(&millis.to_le_bytes());
    ring.push(line);
    ring.finish();
    IS_BUSY.store(false, Ordering::Release);
}

/// # Safety
/// `memory` is aligned for words, is lent for ever, and has [`HEAD`] and `bytes` bytes, which is a multiple of four.
unsafe fn as_ring(memory: *mut u8, bytes: usize) -> &'static LogRing {
    // SAFETY: the caller's promise. A ring consists of atomic numbers, for which any content is valid.
    unsafe { &*(ptr::slice_from_raw_parts(memory, bytes) as *const LogRing) }
}

#[unsafe(no_mangle)]
extern "C" fn lictor_on_restart(restart: Option<RestartFn>, arg: *mut c_void) -> c_int {
    call(|shared| {
        shared.restart = restart.map(|function| Callback { function, arg });
        shared.agent.allow_restart(restart.is_some());
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn lictor_on_identify(identify: Option<IdentifyFn>, arg: *mut c_void) -> c_int {
    call(|shared| {
        shared.identify = identify.map(|function| Callback { function, arg });
        shared.agent.allow_identify(identify.is_some());
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_panicked(place: *const c_char) -> c_int {
    call(|shared| {
        // SAFETY: the header's contract.
        StartReason::Panic(unsafe { arguments::name(place, "the place of a panic") }?).report(shared.agent);
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_log_ring(memory: *mut c_void, size: usize) -> c_int {
    if memory.is_null() || !SIZES.contains(&size) || ring().is_some() {
        return Error::Invalid.log(&["lictor_log_ring: call it once, with 512 to 65536 bytes"]) as c_int;
    }
    let skip = memory.addr().wrapping_neg() % align_of::<u32>();
    let (memory, bytes) = (memory.cast::<u8>().wrapping_add(skip), (size - skip - HEAD) & !3);
    // SAFETY: the header's contract.
    let ring = unsafe { as_ring(memory, bytes) };
    ring.resume(Code::NONE);
    BYTES.store(bytes, Ordering::Relaxed);
    RING.store(memory, Ordering::Release);
    with(|shared| shared.agent.use_log_ring(ring));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_log(level: c_int, line: *const c_char) {
    // SAFETY: the header's contract.
    keep(level, unsafe { arguments::bytes(line) });
}
