//! The functions of `lictor.h` for the device's readings about itself. `board_check` reports them.

use core::ffi::c_int;

use agent_embedded::vitals;

use crate::error::Error;

#[unsafe(no_mangle)]
extern "C" fn lictor_set_signal(dbm: c_int) {
    vitals::set_signal(dbm);
}

/// The error is not logged, because an interrupt handler may call this.
#[unsafe(no_mangle)]
extern "C" fn lictor_set_battery(percent: c_int) -> c_int {
    if percent < 0 {
        return Error::Invalid as c_int;
    }
    vitals::set_battery(percent.try_into().unwrap_or(u8::MAX));
    0
}

#[unsafe(no_mangle)]
extern "C" fn lictor_note_free_heap(bytes: usize) {
    vitals::note_free_heap(bytes);
}

#[unsafe(no_mangle)]
extern "C" fn lictor_note_used_stack(bytes: usize) {
    vitals::note_used_stack(bytes);
}
