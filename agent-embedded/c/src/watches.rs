//! The watched keys, and the functions of `lictor.h` for them.

use core::ffi::{c_char, c_int, c_void};

use agent_core::agent::Command;

use crate::{
    arguments, call,
    error::{Error, Result},
    shared::{Callback, Shared},
};

/// `lictor_value_fn`.
pub type ValueFn = unsafe extern "C" fn(*const c_char, usize, *mut c_void);

/// `LICTOR_WATCHES`: the agent reads so many keys in turn.
const WATCHES: usize = 3;
/// Bytes of the longest key.
const KEY: usize = 128;
/// Bytes of the longest value.
pub const VALUE: usize = 512;

/// The texts of the keys, one of which the agent borrows. They are not in the lent memory, because `LICTOR_MEMORY` of
/// released headers has no room for them. The port's lock guards them.
static mut KEYS: [[u8; KEY]; WATCHES] = [[0; KEY]; WATCHES];

#[derive(Clone, Copy)]
struct Watch {
    callback: Callback<ValueFn>,
    /// Bytes of its key in [`KEYS`].
    len: u8,
    /// It is that of `lictor_watch`, whose next call ends it.
    is_replaceable: bool,
    has_value: bool,
}

/// The watches, each at the index of its key.
#[derive(Default)]
pub struct Watches([Option<Watch>; WATCHES]);

impl Watches {
    /// Notes that a value of `key` has arrived, and returns the function that gets it.
    pub fn on_value(&mut self, key: &str) -> Option<Callback<ValueFn>> {
        let watch = self.0[self.find(key)?].as_mut()?;
        watch.has_value = true;
        Some(watch.callback)
    }

    fn find(&self, key: &str) -> Option<usize> {
        (0..WATCHES).find(|&index| self.0[index].is_some_and(|watch| stored(index, watch.len) == key))
    }

    fn replaceable(&self) -> Option<usize> {
        self.0.iter().position(|watch| watch.is_some_and(|watch| watch.is_replaceable))
    }
}

/// The key at `index`. It is valid until that watch has [ended](end).
fn stored(index: usize, len: u8) -> &'static str {
    // SAFETY: the lock is held, and `begin` only writes a key that is not watched.
    let bytes = unsafe { &*(&raw const KEYS).cast::<[u8; KEY]>().add(index) };
    bytes.get(..len.into()).and_then(|key| str::from_utf8(key).ok()).unwrap_or_default()
}

/// Lets the agent read `key` in its place `index`. An empty `key` ends that.
fn tell_agent(shared: &mut Shared, index: usize, key: &'static str) -> Result<()> {
    let now = shared.clock.now();
    let done = match index {
        0 => shared.agent.command(now, Command::Watch { key }).map(drop),
        // Without OTA updates, their place is free. A heartbeat asks about it, and about the first key.
        #[cfg(not(feature = "ota"))]
        1 => shared.agent.watch_for_updates(now, key),
        #[cfg(feature = "ota")]
        2 => shared.agent.watch_third(now, key),
        _ => shared.agent.watch_second(now, key),
    };
    done.map_err(|why| Error::of_command(key, why))
}

fn end(shared: &mut Shared, index: usize) -> Result<()> {
    tell_agent(shared, index, "")?;
    shared.watches.0[index] = None;
    Ok(())
}

/// # Safety
/// `key` is as `lictor.h` says.
unsafe fn begin(
    shared: &mut Shared,
    key: *const c_char,
    changed: Option<ValueFn>,
    arg: *mut c_void,
    is_replaceable: bool,
) -> Result<()> {
    shared.refuse_if_leaving()?;
    // SAFETY: the caller's promise.
    let key = unsafe { arguments::name(key, "the key to watch") }?;
    let function = changed.ok_or_else(|| Error::Invalid.log(&[key, ": the function of the watch is NULL"]))?;
    if key.len() > KEY {
        return Err(Error::Invalid.log(&[key, ": a watched key has at most 128 bytes"]));
    }
    let known = shared.watches.find(key);
    if let Some(old) = shared.watches.replaceable().filter(|old| is_replaceable && Some(*old) != known) {
        end(shared, old)?;
    }
    let index = known.or_else(|| shared.watches.0.iter().position(Option::is_none));
    let index = index.ok_or_else(|| Error::Full.log(&[key, ": a board watches at most 3 keys"]))?;
    if known.is_none() {
        // SAFETY: the lock is held, the key fits, and the agent does not refer to a place that is free.
        unsafe { (&raw mut KEYS).cast::<u8>().add(index * KEY).copy_from_nonoverlapping(key.as_ptr(), key.len()) };
    }
    let len = key.len() as u8;
    // Firmware that repeats the call before each poll would otherwise never get a value.
    if shared.watches.0[index].is_none_or(|watch| watch.has_value) {
        tell_agent(shared, index, stored(index, len))?;
    }
    shared.watches.0[index] =
        Some(Watch { callback: Callback { function, arg }, len, is_replaceable, has_value: false });
    Ok(())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_watch(key: *const c_char, changed: Option<ValueFn>, arg: *mut c_void) -> c_int {
    call(|shared| {
        if key.is_null() {
            return shared.watches.replaceable().map_or(Ok(()), |index| end(shared, index));
        }
        // SAFETY: the header's contract.
        unsafe { begin(shared, key, changed, arg, true) }
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_add_watch(key: *const c_char, changed: Option<ValueFn>, arg: *mut c_void) -> c_int {
    // SAFETY: the header's contract.
    call(|shared| unsafe { begin(shared, key, changed, arg, false) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_remove_watch(key: *const c_char) -> c_int {
    call(|shared| {
        // SAFETY: the header's contract.
        let key = unsafe { arguments::name(key, "the watched key") }?;
        let index = shared.watches.find(key).ok_or_else(|| Error::Unknown.log(&[key, ": this key is not watched"]))?;
        end(shared, index)
    })
}
