//! A file on QEMU's host that replaces the flash.
//!
//! QEMU's models of these chips have no writable flash. The firmware's command line names a file (`flash=PATH`), which
//! the firmware reads and writes by semihosting. When QEMU starts, it also loads this file into memory, at the address
//! of the writable part of the flash. Changes to the file appear in memory only after the next start of QEMU. So
//! records are read from the file, and the settings from memory.

use core::ops::Range;

use embedded_storage::nor_flash::{ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};
use semihosting::{
    experimental::env,
    fs::File,
    io::{Read, Seek, SeekFrom, Write},
};

use super::pages;

/// Bytes of a page, as in the flash of the smallest board.
const PAGE: usize = 1024;
/// Longest path of the file, including a final zero byte.
const PATH: usize = 200;

/// The file. Addresses are those that the processor sees.
pub struct HostFile {
    file: File,
    pages: Range<u32>,
}

impl HostFile {
    /// Opens the file that the command line names, if it names one.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn find() -> Option<Self> {
        let args = env::args::<256>().ok()?;
        let path = (&args).find_map(|arg| arg.ok()?.strip_prefix("flash="))?;
        let mut buffer = [0; PATH];
        buffer.get_mut(..path.len())?.copy_from_slice(path.as_bytes());
        let path = core::ffi::CStr::from_bytes_until_nul(&buffer).ok()?;
        let [keep, settings] = pages();
        let file = File::options().read(true).write(true).open(path).ok()?;
        Some(HostFile { file, pages: keep.start..settings.end })
    }

    /// Moves to the place of an address in the file.
    fn seek(&mut self, from: u32, len: usize) -> Result<&mut File, NorFlashErrorKind> {
        let end = from.checked_add(len as u32);
        if from < self.pages.start || end.is_none_or(|end| end > self.pages.end) {
            return Err(NorFlashErrorKind::OutOfBounds);
        }
        self.file.seek(SeekFrom::Start((from - self.pages.start).into())).map_err(|_| NorFlashErrorKind::Other)?;
        Ok(&mut self.file)
    }
}

/// Ends QEMU, which must then be started again. After a mere reset, its memory would still have the old settings.
pub fn restart() -> ! {
    semihosting::process::exit(0)
}

impl ErrorType for HostFile {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for HostFile {
    const READ_SIZE: usize = 1;

    fn read(&mut self, offset: u32, bytes: &mut [u8]) -> Result<(), NorFlashErrorKind> {
        self.seek(offset, bytes.len())?.read_exact(bytes).map_err(|_| NorFlashErrorKind::Other)
    }

    fn capacity(&self) -> usize {
        self.pages.end as usize
    }
}

impl NorFlash for HostFile {
    const WRITE_SIZE: usize = 4;
    const ERASE_SIZE: usize = PAGE;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), NorFlashErrorKind> {
        let len = to.saturating_sub(from) as usize;
        let file = self.seek(from, len)?;
        (0..len / 64).try_for_each(|_| file.write_all(&[0xff; 64])).map_err(|_| NorFlashErrorKind::Other)
    }

    fn write(&mut self, offset: u32, bytes: &[u8]) -> Result<(), NorFlashErrorKind> {
        self.seek(offset, bytes.len())?.write_all(bytes).map_err(|_| NorFlashErrorKind::Other)
    }
}
