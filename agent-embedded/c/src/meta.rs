//! `lictor_meta`: node metadata that the firmware sets.

use core::ffi::{c_char, c_int};

use heapless::Vec;

use crate::{
    arguments, call,
    error::{Error, Result},
    shared::Shared,
};

/// The most pairs.
const PAIRS: usize = 8;
/// Bytes of all keys and values, each with a zero behind it. The agent has as many.
const TEXT: usize = 255;
/// Keys that firmware and gateways write, and that servers and commands act on. `device provision` refuses the same ones.
const RESERVED: &str = "attempt board broker crash_loop crashes device firmware gateway identifier image lost_servers \
                        panic reads release reset secured_by seeds settings_attempt settings_format update update_keys \
                        within";

/// The pairs so far, in [`Shared::meta_len`] bytes. The agent only takes all of them at once. They are not in the lent memory,
/// because `LICTOR_MEMORY` of released headers has no room for them. The port's lock guards them.
static mut STORED: [u8; TEXT] = [0; TEXT];

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_meta(key: *const c_char, value: *const c_char) -> c_int {
    call(|shared| {
        shared.refuse_if_leaving()?;
        // SAFETY: the header's contract.
        let key = unsafe { arguments::name(key, "the key of the metadata") }?;
        // SAFETY: the header's contract.
        let text = unsafe { arguments::text(value, "the value of the metadata") }?;
        check_key(key)?;
        set(shared, key, (!value.is_null()).then_some(text))
    })
}

fn check_key(key: &str) -> Result<()> {
    if key.len() > 128 || !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
        return Err(Error::Invalid.log(&[key, ": a key of metadata has up to 128 letters, digits, - and _"]));
    }
    let is_listed = RESERVED.as_bytes().split(|byte| *byte == b' ').any(|reserved| reserved == key.as_bytes());
    if is_listed || key.starts_with("lictor-") || key.starts_with("consul-") {
        return Err(Error::Invalid.log(&[key, ": this key of metadata is reserved"]));
    }
    Ok(())
}

/// Replaces the value of `key`, or removes it. After an error, nothing has changed.
fn set(shared: &mut Shared, key: &str, value: Option<&str>) -> Result<()> {
    let full = || Error::Full.log(&[key, ": no room for more metadata: see lictor_meta in lictor.h"]);
    let stored = &raw mut STORED;
    // SAFETY: the lock is held.
    let stored = unsafe { &mut *stored };
    let mut text = Vec::<u8, TEXT>::new();
    let mut push = |pair: (&str, &str)| {
        [pair.0.as_bytes(), &[0], pair.1.as_bytes(), &[0]].iter().try_for_each(|part| text.extend_from_slice(part))
    };
    let mut new = value.map(|value| (key, value));
    // A key keeps its place, so that the agent sees no change if its value is the same.
    for old in pairs(&stored[..shared.meta_len.into()]) {
        let kept = if old.0 == key { new.take() } else { Some(old) };
        kept.map_or(Ok(()), &mut push).map_err(|_| full())?;
    }
    new.map_or(Ok(()), push).map_err(|_| full())?;

    let mut all = Vec::<_, PAIRS>::new();
    pairs(&text).try_for_each(|pair| all.push(pair)).map_err(|_| full())?;
    let now = shared.clock.now();
    shared.agent.set_extra_meta(now, &all).map_err(|_| full())?;
    stored[..text.len()].copy_from_slice(&text);
    shared.meta_len = text.len() as u8;
    Ok(())
}

fn pairs(text: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = text.split(|byte| *byte == 0).map(|part| str::from_utf8(part).unwrap_or_default());
    core::iter::from_fn(move || parts.next().zip(parts.next()))
}
