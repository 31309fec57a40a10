//! The flash of a simulated board, whose power may fail in the middle of a write.

use std::{cell::RefCell, rc::Rc};

use agent_embedded::update::{Layout, SettingsPages};
use embedded_storage::nor_flash::{ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};

pub const LAYOUT: Layout = Layout { slots: [0x2000, 0x4000], slot_len: 0x2000, records: [0, 0x1000] };
pub const PAGES: SettingsPages = SettingsPages { usual: 0x6000, new: 0x7000 };

pub struct Cells {
    pub bytes: Vec<u8>,
    /// The power fails in the erasure or write with this number, counted from now.
    pub until_cut: Option<u32>,
    pub is_cut: bool,
}

#[derive(Clone)]
pub struct Flash(pub Rc<RefCell<Cells>>);

impl Flash {
    pub fn erased() -> Self {
        Flash(Rc::new(RefCell::new(Cells { bytes: vec![0xff; 0x8000], until_cut: None, is_cut: false })))
    }

    /// Writes as a cable does.
    pub fn put(&self, at: u32, bytes: &[u8]) {
        self.0.borrow_mut().bytes[at as usize..][..bytes.len()].copy_from_slice(bytes);
    }

    pub fn get<const N: usize>(&self, at: u32) -> [u8; N] {
        *self.0.borrow().bytes[at as usize..].first_chunk().unwrap()
    }

    /// Changes `len` bytes, or half of them if the power fails.
    fn change(&self, at: u32, len: usize, change: impl Fn(usize, &mut u8)) -> Result<(), NorFlashErrorKind> {
        let cells = &mut *self.0.borrow_mut();
        let done = match cells.until_cut {
            _ if cells.is_cut => 0,
            Some(0) => len / 2,
            _ => len,
        };
        cells.is_cut |= cells.until_cut == Some(0);
        cells.until_cut = cells.until_cut.and_then(|left| left.checked_sub(1));
        cells.bytes[at as usize..][..done].iter_mut().enumerate().for_each(|(index, byte)| change(index, byte));
        if cells.is_cut { Err(NorFlashErrorKind::Other) } else { Ok(()) }
    }
}

impl ErrorType for Flash {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for Flash {
    const READ_SIZE: usize = 1;

    fn read(&mut self, offset: u32, bytes: &mut [u8]) -> Result<(), NorFlashErrorKind> {
        bytes.copy_from_slice(&self.0.borrow().bytes[offset as usize..][..bytes.len()]);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.borrow().bytes.len()
    }
}

impl NorFlash for Flash {
    const WRITE_SIZE: usize = 4;
    const ERASE_SIZE: usize = 4096;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), NorFlashErrorKind> {
        self.change(from, (to - from) as usize, |_, byte| *byte = 0xff)
    }

    fn write(&mut self, offset: u32, bytes: &[u8]) -> Result<(), NorFlashErrorKind> {
        self.change(offset, bytes.len(), |index, byte| *byte &= bytes[index])
    }
}
