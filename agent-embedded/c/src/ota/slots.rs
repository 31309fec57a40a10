//! Reads and checks `lictor_slots`, and calls its functions.

use core::{
    ffi::{c_int, c_void},
    ptr::NonNull,
};

use agent_embedded::update::{CHUNK, Product, updater::Sdk};

use crate::{
    config::region,
    control::RestartFn,
    error::{Error, Result},
    shared::Callback,
    store::SaveFn,
};

type WriteFn = unsafe extern "C" fn(u32, *const c_void, usize, *mut c_void) -> c_int;
type ReadFn = unsafe extern "C" fn(c_int, u32, *mut c_void, usize, *mut c_void) -> c_int;
type ChangeFn = unsafe extern "C" fn(*mut c_void) -> c_int;

/// `lictor_slots`.
#[repr(C)]
pub struct Slots {
    product: Option<&'static [u8; 37]>,
    pub room: u32,
    pub running: u8,
    pub is_on_trial: u8,
    crashes: Option<NonNull<u32>>,
    write: Option<WriteFn>,
    read: Option<ReadFn>,
    try_idle: Option<ChangeFn>,
    confirm: Option<ChangeFn>,
    restart: Option<RestartFn>,
    save: Option<SaveFn>,
    saved: *const u8,
    saved_size: usize,
    arg: *mut c_void,
}

/// What the library keeps of [`Slots`].
#[derive(Clone, Copy)]
pub struct Functions {
    crashes: NonNull<u32>,
    write: WriteFn,
    read: ReadFn,
    try_idle: ChangeFn,
    confirm: ChangeFn,
    save: SaveFn,
    /// Its argument is that of all others too.
    pub restart: Callback<RestartFn>,
}

impl Slots {
    /// Returns the name of the product, the functions, and the saved bytes.
    ///
    /// # Safety
    /// The pointers are as `lictor_ota.h` says.
    pub unsafe fn read(&self) -> Result<(&'static str, Functions, &[u8])> {
        let invalid = |why| Error::Invalid.log(&["lictor_updates: ", why]);
        // A compiler drops the zero behind a name that is one byte too long.
        let product = self.product.filter(|mark| mark.ends_with(&[0])).and_then(|mark| Product::find(mark));
        let product =
            product.ok_or_else(|| invalid("product needs LICTOR_PRODUCT with 1 to 20 letters, digits, - and _"))?;
        if self.room == 0 || !(self.room as usize).is_multiple_of(CHUNK) || self.running > 1 {
            return Err(invalid("room must be a multiple of 4096, and running 0 or 1"));
        }
        let functions = self.functions().ok_or_else(|| invalid("crashes or one of the functions is NULL"))?;
        // SAFETY: the caller's promise.
        Ok((product, functions, unsafe { region(self.saved, self.saved_size, "saved") }?))
    }

    fn functions(&self) -> Option<Functions> {
        Some(Functions {
            crashes: self.crashes?,
            write: self.write?,
            read: self.read?,
            try_idle: self.try_idle?,
            confirm: self.confirm?,
            save: self.save?,
            restart: Callback { function: self.restart?, arg: self.arg },
        })
    }
}

impl Functions {
    pub fn crashes(&self) -> u32 {
        // SAFETY: the header's contract.
        unsafe { self.crashes.read_volatile() }
    }

    pub fn set_crashes(&self, word: u32) {
        // SAFETY: the header's contract.
        unsafe { self.crashes.write_volatile(word) }
    }
}

impl Sdk for Functions {
    fn write(&mut self, at: u32, chunk: &[u8]) -> bool {
        // SAFETY: the firmware has given this function for this purpose.
        unsafe { (self.write)(at, chunk.as_ptr().cast(), chunk.len(), self.restart.arg) == 0 }
    }

    fn read(&mut self, slot: usize, at: u32, bytes: &mut [u8]) -> bool {
        // SAFETY: as above.
        unsafe { (self.read)(slot as c_int, at, bytes.as_mut_ptr().cast(), bytes.len(), self.restart.arg) == 0 }
    }

    fn try_idle(&mut self) -> bool {
        // SAFETY: as above.
        unsafe { (self.try_idle)(self.restart.arg) == 0 }
    }

    fn confirm(&mut self) -> bool {
        // SAFETY: as above.
        unsafe { (self.confirm)(self.restart.arg) == 0 }
    }

    fn save(&mut self, bytes: &[u8]) -> bool {
        // SAFETY: as above.
        unsafe { (self.save)(bytes.as_ptr().cast(), bytes.len(), self.restart.arg) == 0 }
    }
}
