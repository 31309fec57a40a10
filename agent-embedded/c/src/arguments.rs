//! Checks and converts what the firmware passes.

use core::ffi::{CStr, c_char, c_int, c_uint};

use agent_core::{checks::Health, time::Duration};
use agent_embedded::report;
use heapless::Vec;

use crate::{
    error::{Error, Result},
    logging,
};

/// The error for a result of a check that [`health`] does not know.
pub const NO_HEALTH: &str = "the result is not LICTOR_PASSING, _WARNING or _CRITICAL";
/// The error for a check with the ID of the library's own.
pub const RESERVED: &str = "the check ID board is reserved for the library";

/// The bytes of a string of C. NULL has none.
///
/// # Safety
/// `given` is NULL, or a string that does not change during `'a`.
pub unsafe fn bytes<'a>(given: *const c_char) -> &'a [u8] {
    // SAFETY: the caller's promise.
    if given.is_null() { &[] } else { unsafe { CStr::from_ptr(given) }.to_bytes() }
}

/// A text that may be missing. `what` names it in the log.
///
/// # Safety
/// As for [`bytes`].
pub unsafe fn text<'a>(given: *const c_char, what: &str) -> Result<&'a str> {
    // SAFETY: the caller's promise.
    str::from_utf8(unsafe { bytes(given) }).map_err(|_| Error::Invalid.log(&[what, " is not UTF-8"]))
}

/// A text that must not be missing.
///
/// # Safety
/// As for [`bytes`].
pub unsafe fn name<'a>(given: *const c_char, what: &str) -> Result<&'a str> {
    // SAFETY: the caller's promise.
    match unsafe { text(given, what) }? {
        "" => Err(Error::Invalid.log(&[what, " is NULL or empty"])),
        name => Ok(name),
    }
}

/// The ID of one of the firmware's checks.
///
/// # Safety
/// As for [`bytes`].
pub unsafe fn check_id<'a>(given: *const c_char) -> Result<&'a str> {
    // SAFETY: the caller's promise.
    match unsafe { name(given, "the ID of a check") }? {
        report::CHECK => Err(Error::Invalid.log(&[RESERVED])),
        id => Ok(id),
    }
}

/// The items of a list, without the spaces around them. `None`: there are more than `N`.
pub fn list<'a, const N: usize>(text: &'a str, separators: &[u8]) -> Option<Vec<&'a str, N>> {
    let mut items = Vec::new();
    // `contains` would link Rust's memchr, which takes flash.
    for item in
        text.as_bytes().split(|byte| separators.iter().any(|separator| separator == byte)).map(<[u8]>::trim_ascii)
    {
        if !item.is_empty() {
            items.push(str::from_utf8(item).ok()?).ok()?;
        }
    }
    Some(items)
}

/// The interval or TTL of the check `id`.
pub fn interval(id: &str, seconds: c_uint) -> Result<Duration> {
    match seconds {
        0 => Err(Error::Invalid.log(&[id, ": seconds must be at least 1"])),
        _ => Ok(Duration::from_secs(seconds.into())),
    }
}

/// The result of a check. `None`: see [`NO_HEALTH`].
pub fn health(code: c_int) -> Option<Health> {
    match code {
        0 => Some(Health::Passing),
        1 => Some(Health::Warning),
        2 => Some(Health::Critical),
        _ => None,
    }
}

/// Warns if the name of a node or service is not a DNS label, as `lictor agent` does. It still works in the catalog.
pub fn warn_unless_dns_label(name: &str) {
    if name.len() > 63 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        logging::warn(&[name, ": this name will not be discoverable via DNS: use 1 to 63 letters, digits and dashes"]);
    }
}

/// The text of a check's result: up to 96 bytes as on other boards, and a zero.
pub struct Output(pub [u8; 97]);

impl Output {
    /// As much of `bytes` as fits.
    pub fn of(bytes: &[u8]) -> Self {
        let mut output = Output([0; _]);
        output.0.iter_mut().zip(bytes).for_each(|(place, byte)| *place = *byte);
        output
    }

    /// The text up to the first zero. Bytes that are not UTF-8 become `?`: a result must not be lost because of its text.
    pub fn text(&mut self) -> &str {
        let [bytes @ .., _] = &mut self.0;
        let len = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
        while let Err(error) = str::from_utf8(&bytes[..len]) {
            bytes[error.valid_up_to()] = b'?';
        }
        str::from_utf8(&bytes[..len]).unwrap_or_default()
    }
}
