//! A model of NOR flash for tests, in which the power fails.

use agent_core::rand::Rng;
use embedded_storage::nor_flash::{ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};

/// `LEN` bytes of flash, written in words of `WORD` bytes and erased in pages of `PAGE` bytes. Only an erasure sets bits
/// to one, and a word may be written once between two erasures. The power fails when `until_cut` is used up. The current
/// word is then written in part, or the current page erased in part, and nothing works until the model is switched on again.
///
/// Words of 4 bytes are those of the LM3S6965: after a power cut they can be read, and zeros may be written over them.
/// Words of 32 bytes are those of an STM32H7, which have a checksum. After a power cut they cannot be read, so the
/// board's driver returns zeros instead, and they cannot be written before the next erasure.
#[derive(Clone)]
pub struct Model<const WORD: usize, const PAGE: usize, const LEN: usize> {
    pub bytes: Vec<u8>,
    pub until_cut: u32,
    pub is_off: bool,
    /// Words written and pages erased.
    pub work: u32,
    pub erased: u32,
    pub rng: Rng,
}

impl<const WORD: usize, const PAGE: usize, const LEN: usize> Model<WORD, PAGE, LEN> {
    pub fn new() -> Self {
        let bytes = vec![0xff; LEN];
        Model { bytes, until_cut: u32::MAX, is_off: false, work: 0, erased: 0, rng: Rng::from_seed(&[3; 32]) }
    }

    /// Counts one more word or page, and says whether there is power for it.
    fn spend(&mut self) -> Power {
        self.work += 1;
        if self.is_off {
            return Power::Off;
        }
        match self.until_cut.checked_sub(1) {
            Some(left) => {
                self.until_cut = left;
                Power::On
            }
            None => {
                self.is_off = true;
                Power::Fails
            }
        }
    }

    pub fn cut_after(mut self, work: u32) -> Self {
        self.until_cut = work;
        self
    }

    pub fn power_on(&mut self) {
        (self.is_off, self.until_cut) = (false, u32::MAX);
    }
}

/// Whether a flash with words of `word` bytes has a checksum for each word.
fn has_sums(word: usize) -> bool {
    word == 32
}

enum Power {
    On,
    /// The power fails during this operation.
    Fails,
    Off,
}

impl Power {
    fn ok(&self) -> Result<(), NorFlashErrorKind> {
        if matches!(self, Power::On) { Ok(()) } else { Err(NorFlashErrorKind::Other) }
    }
}

impl<const WORD: usize, const PAGE: usize, const LEN: usize> ErrorType for &mut Model<WORD, PAGE, LEN> {
    type Error = NorFlashErrorKind;
}

impl<const WORD: usize, const PAGE: usize, const LEN: usize> ReadNorFlash for &mut Model<WORD, PAGE, LEN> {
    const READ_SIZE: usize = 1;

    fn read(&mut self, offset: u32, bytes: &mut [u8]) -> Result<(), NorFlashErrorKind> {
        let from = offset as usize;
        bytes.copy_from_slice(self.bytes.get(from..from + bytes.len()).ok_or(NorFlashErrorKind::OutOfBounds)?);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.bytes.len()
    }
}

impl<const WORD: usize, const PAGE: usize, const LEN: usize> NorFlash for &mut Model<WORD, PAGE, LEN> {
    const WRITE_SIZE: usize = WORD;
    const ERASE_SIZE: usize = PAGE;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), NorFlashErrorKind> {
        let is_whole = |at: u32| (at as usize).is_multiple_of(PAGE);
        assert!(is_whole(from) && is_whole(to), "whole pages");
        for page in (from as usize..to as usize).step_by(PAGE) {
            let power = self.spend();
            let Model { bytes, rng, .. } = &mut **self;
            for word in bytes[page..page + PAGE].chunks_exact_mut(WORD) {
                match power {
                    Power::On => word.fill(0xff),
                    Power::Fails if has_sums(WORD) => match rng.below(3) {
                        0 => {}
                        1 => word.fill(0),
                        _ => word.fill(0xff),
                    },
                    // Any of the zero bits may already be ones.
                    Power::Fails => word.iter_mut().for_each(|byte| *byte |= rng.next_u32() as u8),
                    Power::Off => {}
                }
            }
            self.erased += 1;
            power.ok()?;
        }
        Ok(())
    }

    fn write(&mut self, offset: u32, bytes: &[u8]) -> Result<(), NorFlashErrorKind> {
        let is_whole = |len: usize| len.is_multiple_of(WORD);
        assert!(is_whole(offset as usize) && is_whole(bytes.len()), "whole words");
        for (place, wanted) in (offset as usize..).step_by(WORD).zip(bytes.chunks_exact(WORD)) {
            let power = self.spend();
            let Model { bytes, rng, .. } = &mut **self;
            let word = &mut bytes[place..place + WORD];
            // Without a checksum, zeros may always be written, even over a word that a power cut has left half written.
            let is_allowed = *word == [0xff; WORD] || !has_sums(WORD) && wanted == [0; WORD];
            assert!(!matches!(power, Power::On) || is_allowed, "a word is written once");
            match power {
                Power::On => word.copy_from_slice(wanted),
                Power::Fails if has_sums(WORD) => word.fill(0),
                // Any of the ones that are to become zeros may still be ones.
                Power::Fails => {
                    word.iter_mut().zip(wanted).for_each(|(byte, wanted)| *byte &= wanted | rng.next_u32() as u8);
                }
                Power::Off => {}
            }
            power.ok()?;
        }
        Ok(())
    }
}
