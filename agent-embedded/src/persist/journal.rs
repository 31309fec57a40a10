//! Appends records to flash, of which only the newest counts. After a power cut, the newest record is either the old or
//! the new one.
//!
//! The crate `sequential-storage` organizes the records within a page: each page is one of its queues. This module
//! chooses the page. Records are numbered, and the newest has the highest number. When its page has no room for another
//! record, the next page is erased; after the last page comes the first one. The page is erased whatever it contains,
//! so it does not matter what a power cut has left there. A single queue over all pages would take a half-erased page
//! for a complete one.

use core::{future::ready, ops::Range};

use embassy_futures::block_on;
use embedded_storage::nor_flash::{ErrorType, NorFlash, ReadNorFlash};
use embedded_storage_async::nor_flash as asynchronous;
use sequential_storage::{
    cache::{Cache, CacheImpl},
    queue::{QueueConfig, QueueStorage},
};

use super::Error;
use crate::saving::{BODY, Body};

/// Bytes of the longest record: a multiple of the word size of every flash that we know of.
const RECORD: usize = NUMBER + BODY;
/// Bytes of a record's number, which comes before the body and is little endian.
const NUMBER: usize = 4;

const _: () = assert!(RECORD == 224);

/// Some flash controllers need word-aligned buffers.
#[repr(align(4))]
struct Aligned([u8; RECORD]);

pub struct Journal<F> {
    flash: Blocking<F>,
    range: Range<u32>,
    /// Number of the newest record; 0: there is none.
    pub number: u32,
    /// Address of the newest record's page.
    page: u32,
}

impl<F: NorFlash> Journal<F> {
    const PAGE: u32 = F::ERASE_SIZE as u32;

    /// Looks for the newest record in `range`, which must consist of whole pages.
    pub fn open(flash: F, range: Range<u32>) -> Result<Self, Error> {
        let mut journal = Journal { flash: Blocking(flash), number: 0, page: range.start, range };
        let (mut newest, mut in_page) = (0, journal.page);
        for page in (journal.range.start..journal.range.end).step_by(F::ERASE_SIZE) {
            journal.read(page, &mut |number, _| {
                if number > newest {
                    (newest, in_page) = (number, page);
                }
            })?;
        }
        (journal.number, journal.page) = (newest, in_page);
        Ok(journal)
    }

    /// Passes the newest record to `look`, if there is one.
    pub fn newest(&mut self, mut look: impl FnMut(&[u8])) -> Result<(), Error> {
        let newest = self.number;
        self.read(self.page, &mut |number, body| {
            if number == newest {
                look(body);
            }
        })
    }

    /// Writes a record, which is then the newest.
    pub fn append(&mut self, body: &Body) -> Result<(), Error> {
        let mut record = Aligned([0; RECORD]);
        let (number, len) = (self.number + 1, NUMBER + body.len());
        record.0[..NUMBER].copy_from_slice(&number.to_le_bytes());
        record.0[NUMBER..len].copy_from_slice(body);
        let record = &record.0[..len];

        let mut page = self.page;
        // Before the first record, the flash may have any content, so a page must be erased first.
        if self.number == 0 || self.push(page, record).is_err() {
            page += Self::PAGE;
            if page == self.range.end {
                page = self.range.start;
            }
            self.flash.0.erase(page, page + Self::PAGE).map_err(|_| Error::Flash)?;
            self.push(page, record)?;
        }
        (self.number, self.page) = (number, page);
        Ok(())
    }

    fn queue(&mut self, page: u32) -> QueueStorage<&mut Blocking<F>, impl CacheImpl<()>> {
        QueueStorage::new(&mut self.flash, QueueConfig::new(page..page + Self::PAGE), Cache::new_uncached())
    }

    /// Appends a record to a page. Fails also if the page has no room.
    fn push(&mut self, page: u32, record: &[u8]) -> Result<(), Error> {
        block_on(self.queue(page).push(record, false)).map_err(|_| Error::Flash)
    }

    /// Passes the number and the body of each record in a page to `look`.
    fn read(&mut self, page: u32, look: &mut dyn FnMut(u32, &[u8])) -> Result<(), Error> {
        let mut buffer = Aligned([0; RECORD]);
        let mut queue = self.queue(page);
        let ended = block_on(async {
            let mut records = queue.iter().await?;
            while let Some(record) = records.next(&mut buffer.0).await? {
                if let Some((number, body)) = record.split_first_chunk() {
                    look(u32::from_le_bytes(*number), body);
                }
            }
            Ok(())
        });
        match ended {
            Err(sequential_storage::Error::Storage { .. }) => Err(Error::Flash),
            // Any other error means that the page never had records, or that its erasure was interrupted.
            _ => Ok(()),
        }
    }
}

/// Adapts a blocking flash to the asynchronous traits that the crate needs.
struct Blocking<F>(F);

impl<F: ErrorType> ErrorType for Blocking<F> {
    type Error = F::Error;
}

impl<F: ReadNorFlash> asynchronous::ReadNorFlash for Blocking<F> {
    const READ_SIZE: usize = F::READ_SIZE;

    fn read(&mut self, offset: u32, bytes: &mut [u8]) -> impl Future<Output = Result<(), F::Error>> {
        ready(self.0.read(offset, bytes))
    }

    fn capacity(&self) -> usize {
        self.0.capacity()
    }
}

impl<F: NorFlash> asynchronous::NorFlash for Blocking<F> {
    const WRITE_SIZE: usize = F::WRITE_SIZE;
    const ERASE_SIZE: usize = F::ERASE_SIZE;

    fn erase(&mut self, from: u32, to: u32) -> impl Future<Output = Result<(), F::Error>> {
        ready(self.0.erase(from, to))
    }

    fn write(&mut self, offset: u32, bytes: &[u8]) -> impl Future<Output = Result<(), F::Error>> {
        ready(self.0.write(offset, bytes))
    }
}
