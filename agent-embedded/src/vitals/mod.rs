//! The readings that every board reports about itself: its signal, its least free heap, its deepest stack and its battery.
//!
//! Firmware sets those that it has, from any task and at any time. They become words of the check [`CHECK`](crate::report::CHECK):
//!
//! ```
//! use agent_embedded::vitals;
//!
//! vitals::set_battery(83);
//! vitals::note_free_heap(41_072);
//! assert_eq!(vitals::words().as_str(), " heap=41000 battery=83");
//! ```
//!
//! Each change of that output is a write to the catalog. So values that always vary a little are rounded.

#[allow(unsafe_code, reason = "it writes and reads the unused part of the stack")]
mod stack;

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use agent_core::wire::rpc::Text;
pub use stack::PaintedStack;

/// Least change of the signal that is reported, in dB.
const SIGNAL_STEP: u32 = 6;
/// The heap and the stack are rounded to so many bytes, each towards the worse value.
const BYTES_STEP: u32 = 100;

/// What comes before each value. A signal is always negative.
const NAMES: [&str; 4] = [" rssi=-", " heap=", " stack=", " battery="];
/// Each value plus 1, or 0 if it is unknown.
static VALUES: [AtomicU32; 4] = [const { AtomicU32::new(0) }; 4];
const SIGNAL: usize = 0;
const HEAP: usize = 1;
const STACK: usize = 2;
const BATTERY: usize = 3;

/// Sets the strength of the radio's signal in dBm. Pass 0 while there is none. A change of less than 6 dB is not reported:
///
/// ```
/// # use agent_embedded::vitals::{set_signal, words};
/// for (dbm, expected) in [(-61, " rssi=-61"), (-66, " rssi=-61"), (-67, " rssi=-67"), (0, "")] {
///     set_signal(dbm);
///     assert_eq!(words().as_str(), expected);
/// }
/// ```
///
/// `wifi::stay_connected` and `wifi::stay_connected_to` call it.
pub fn set_signal(dbm: i32) {
    if !(-255..0).contains(&dbm) {
        VALUES[SIGNAL].store(0, Relaxed);
    } else if get(SIGNAL).is_none_or(|known| known.abs_diff(dbm.unsigned_abs()) >= SIGNAL_STEP) {
        set(SIGNAL, dbm.unsigned_abs());
    }
}

/// Sets the charge of the battery in percent. More than 100 counts as 100.
pub fn set_battery(percent: u8) {
    set(BATTERY, percent.min(100).into());
}

/// Notes how many bytes of the heap are free. The least value since the start is reported.
pub fn note_free_heap(bytes: usize) {
    let bytes = bytes.min(i32::MAX as usize) as u32 / BYTES_STEP * BYTES_STEP;
    set(HEAP, bytes.min(get(HEAP).unwrap_or(u32::MAX)));
}

/// Notes how many bytes of a stack have been used, as [`PaintedStack::deepest`] finds. The highest value since the start is reported.
pub fn note_used_stack(bytes: usize) {
    let bytes = (bytes.min(i32::MAX as usize) as u32).next_multiple_of(BYTES_STEP);
    set(STACK, bytes.max(get(STACK).unwrap_or(0)));
}

/// Returns the known values, each after a space, such as ` rssi=-61 stack=7100`.
pub fn words() -> Text<56> {
    let mut text = Text::EMPTY;
    for (index, name) in NAMES.into_iter().enumerate() {
        if let Some(value) = get(index) {
            text.push(name.as_bytes());
            text.push_number(value.into());
        }
    }
    text
}

fn get(index: usize) -> Option<u32> {
    VALUES[index].load(Relaxed).checked_sub(1)
}

fn set(index: usize, value: u32) {
    VALUES[index].store(value + 1, Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It is one test, because the values are statics. It leaves out the signal, which the tests of `wifi` set.
    #[test]
    fn the_worst_values_are_kept_and_rounded() {
        let words =
            || words().as_str().split(' ').filter(|word| !word.starts_with("rssi")).collect::<Vec<_>>().join(" ");
        assert_eq!(words(), "");
        [usize::MAX, 41_099, 50_000].into_iter().for_each(note_free_heap);
        [0, 7001, 300].into_iter().for_each(note_used_stack);
        set_battery(0);
        assert_eq!(words(), " heap=41000 stack=7100 battery=0");
        note_free_heap(99);
        note_used_stack(usize::MAX);
        set_battery(255);
        assert_eq!(words(), " heap=0 stack=2147483700 battery=100");
    }
}
