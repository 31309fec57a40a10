//! Saves state in flash, so that the board's next start continues where this run ended.
//!
//! | what | written |
//! |---|---|
//! | number of the start, incarnation, Lamport times | at every start, and when they change |
//! | the gossip keys after rotations | at once when they change, before the change is confirmed |
//! | addresses of servers, which are tried before the seeds; on a remote board, the last good one, for when DNS fails | with any other change; alone, at most once an hour |
//!
//! All of it is one [`Record`] in a `journal`, which spreads the wear over the pages and survives power cuts: after one,
//! the flash has either the old or the new state.
//!
//! **Counters are written ahead.** The incarnation in flash is [`AHEAD`] higher than the one in use, so that not every
//! refutation needs a write. A start begins with the one in flash, which is higher than any that other members
//! remember. The Lamport times of user events and queries are exact while the daily budget of writes lasts, so that no
//! event is reported twice and none is missed. If there are more events, their times are written ahead too. After a
//! power cut, the agent may then miss the latest events, but it does not report old ones again.
//!
//! **Writes per day.** There are at most [`BURST`] writes in quick succession and [`PER_DAY`] a day, plus one at each
//! start and one at each change of the keys. With four pages of 1 KB and records of 60 to 90 bytes, each page is erased
//! at most about once a day, so that 10,000 erasures last some 25 years. [`Counters`](crate::Counters) has the number
//! of writes since the start, and [`StateStore::written`] that over the life of the flash.
//!
//! The flash contains the keys in plain text, as the settings page does. Anyone who can read one can read both.

mod journal;
#[cfg(test)]
mod tests;

use core::ops::Range;

use agent_core::{agent::Agent, time::Instant};
use embassy_futures::select::select;
use embassy_time::Timer;
use embedded_storage::nor_flash::NorFlash;

pub use crate::saving::{AHEAD, BURST, PER_DAY};
use crate::{
    clock::now,
    fmt::log,
    identity::SavedState,
    link::Link,
    provision::Settings,
    saving::{Record, Saver, live},
};
use journal::Journal;

/// Changes within this time are written together.
const COLLECT: embassy_time::Duration = embassy_time::Duration::from_secs(1);
/// How often the state is checked without a notification, because clocks also advance without events.
const LOOK: embassy_time::Duration = embassy_time::Duration::from_secs(600);

/// Why state cannot be saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The range of flash does not consist of whole pages, or has fewer than three.
    Range,
    /// The flash cannot be read, written or erased.
    Flash,
}

impl Error {
    /// The error as text, for logs without formatting.
    pub const fn as_str(self) -> &'static str {
        match self {
            Error::Range => "the range of flash must be three whole pages or more: correct it in the firmware",
            Error::Flash => "the flash cannot be written: worn out, or its controller is not set up",
        }
    }
}

impl core::fmt::Display for Error {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl core::error::Error for Error {}

/// Saves the state of an agent in flash.
///
/// Access to the flash blocks the executor. Erasing takes some 10 ms for a page of 1 KB, and a second or more for one
/// of 128 KB.
pub struct StateStore<F: NorFlash> {
    journal: Journal<F>,
    saver: Saver,
}

/// The old name of [`StateStore`].
#[doc(hidden)]
pub use StateStore as Keep;

impl<F: NorFlash> StateStore<F> {
    /// Reads the state that an earlier run has saved in `range` of `flash`, and records that a new run begins. Call it
    /// once at each start, before the agent is created. Keys and servers that belong to other settings are left out.
    ///
    /// # Errors
    /// The flash does not work. The agent can run without saved state: see [`SavedState::default`].
    pub fn open(flash: F, range: Range<u32>, settings: &Settings<'_>) -> Result<(Self, SavedState), Error> {
        let page = F::ERASE_SIZE as u32;
        let is_whole = range.start.is_multiple_of(page) && range.end.is_multiple_of(page);
        if !is_whole || range.end < range.start.saturating_add(3 * page) {
            return Err(Error::Range);
        }
        let mut store = StateStore { journal: Journal::open(flash, range)?, saver: Saver::new(settings) };
        let record = store.record()?;
        let saved = store.saver.begin(record, |record| store.journal.append(&record.emit()))?;
        Ok((store, saved))
    }

    /// Saves all changes, forever. Run it in a task of its own.
    pub async fn run(&mut self, link: &Link<'_>) -> ! {
        // A request to change keys is answered only when the new keys are in flash.
        link.with(Agent::hold_keys);
        loop {
            select(link.state_changed.wait(), Timer::after(LOOK)).await;
            if link.with_agent(|agent| agent.pool().keys_wanted().is_none()) {
                Timer::after(COLLECT).await;
            }
            link.state_changed.reset();
            let before = self.written();
            let mut live = link.with_agent(live);
            link.with_agent(|agent| link.recovery.borrow().complete(agent, &mut live));
            let saved = self.save(&live, now());
            if saved.is_err() {
                link.count(|counters| counters.not_kept += 1);
                log!(error, "flash: a record could not be written");
            }
            link.with(|agent| agent.keys_kept(saved.map_err(Error::as_str)));
            link.kick.signal(());
            let written = self.written().wrapping_sub(before);
            link.count(|counters| counters.kept += written);
        }
    }

    /// Records written over the life of this flash.
    pub fn written(&self) -> u32 {
        self.journal.number
    }

    /// Writes what has changed, as far as the day's budget allows. Whatever it cannot write now is checked again at the
    /// next call. If a write fails, the old record stays valid.
    #[inline(never)] // keeps this frame off the caller's stack
    fn save(&mut self, live: &SavedState, now: Instant) -> Result<(), Error> {
        let record = self.record()?;
        self.saver.save(record, live, now, |record| self.journal.append(&record.emit()))
    }

    /// The record that was written last, or an empty one before the first start.
    fn record(&mut self) -> Result<Record, Error> {
        let mut record = Record::default();
        self.journal.newest(|body| record = Record::parse(body).unwrap_or_default())?;
        Ok(record)
    }
}
