//! The chip's flash, in which a power cut may have left words that cannot be read.
//!
//! Reading such a word in place would end every later start with a fault. Here, it reads as zeros.

use core::ops::Range;

use agent_embedded::credentials::Credentials;
use embassy_stm32::{
    Peri,
    flash::{Blocking, Error, Flash},
    peripherals::FLASH,
};
use embedded_storage::nor_flash::{ErrorType, NorFlash, ReadNorFlash};
use shared::{reg, settings};

use crate::word::{BASE, WORD, word};

reg! {
    /// Unlocks `CR1`, if it is given two keys.
    KEYR1 = 0x5200_2004;
    /// Controls the first bank.
    CR1 = 0x5200_200C;
    /// Unlocks `CR2`, if it is given two keys.
    KEYR2 = 0x5200_2104;
    /// Controls the second bank.
    CR2 = 0x5200_210C;
}

/// The two keys for `KEYR1` and `KEYR2`, in this order.
const KEYS: [u32; 2] = [0x4567_0123, 0xCDEF_89AB];
/// In `CR1` and `CR2`: it is locked.
const LOCKED: u32 = 1;
/// In `CR1` and `CR2`: erase 64 bits at once. With 8, as after a reset, it takes longer.
const FAST: u32 = 3 << 4;

/// The flash, for everything that the firmware itself writes.
pub struct Careful(Flash<'static, Blocking>);

impl Careful {
    /// Wraps the chip's flash.
    pub fn new(flash: Peri<'static, FLASH>) -> Self {
        Careful(Flash::new_blocking(flash))
    }
}

impl ErrorType for Careful {
    type Error = Error;
}

impl ReadNorFlash for Careful {
    const READ_SIZE: usize = 1;

    fn read(&mut self, offset: u32, mut bytes: &mut [u8]) -> Result<(), Error> {
        let mut at = offset as usize;
        if at.checked_add(bytes.len()).is_none_or(|end| end > self.capacity()) {
            return Err(Error::Size);
        }
        while !bytes.is_empty() {
            let skipped = at % WORD;
            let (now, later) = bytes.split_at_mut(bytes.len().min(WORD - skipped));
            let word = word(BASE + (at - skipped) as u32).unwrap_or([0; WORD]);
            now.copy_from_slice(&word[skipped..skipped + now.len()]);
            at += now.len();
            bytes = later;
        }
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.capacity()
    }
}

impl NorFlash for Careful {
    const WRITE_SIZE: usize = <Flash<'static, Blocking> as NorFlash>::WRITE_SIZE;
    const ERASE_SIZE: usize = <Flash<'static, Blocking> as NorFlash>::ERASE_SIZE;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), Error> {
        // The driver leaves this setting as it is, and locks both banks again.
        for (keys, control) in [(KEYR1, CR1), (KEYR2, CR2)] {
            if control.read() & LOCKED != 0 {
                KEYS.into_iter().for_each(|key| keys.write(key));
            }
            control.write(control.read() | FAST);
        }
        self.0.erase(from, to)
    }

    fn write(&mut self, offset: u32, bytes: &[u8]) -> Result<(), Error> {
        self.0.write(offset, bytes)
    }
}

/// Where the key of `lictor device sign -next-key` is saved: in the second half of the sector for credentials.
pub const KEY_LOG: u32 = 0x0817_0000;

/// The credentials, read in place; `None` if there are none, or if their page has a damaged word. Such a page is not
/// erased: if it were blank, the log would not say at every start that something is missing.
///
/// # Panics
/// When called twice.
pub fn credentials() -> Option<&'static Credentials<'static>> {
    unsafe extern "C" {
        // An address only, from layout.x.
        static _credentials_start: u8;
    }
    if is_whole(&(&raw const _credentials_start as u32..KEY_LOG)) {
        return settings::credentials();
    }
    defmt::error!("RPC goes without TLS: credentials are damaged: write them again");
    None
}

/// Whether a page has no damaged word. Its addresses are those of the processor.
fn is_whole(page: &Range<u32>) -> bool {
    page.clone().step_by(WORD).all(|at| word(at).is_some())
}
