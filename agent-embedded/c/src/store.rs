//! Saved state. `agent_embedded::saving` decides what is written and when, and the firmware stores the bytes.

use core::{
    convert::Infallible,
    ffi::{c_int, c_void},
};

use agent_core::time::{Duration, Instant};
use agent_embedded::{
    identity::SavedState,
    provision::Settings,
    saving::{self, Record, SEALED, Saver},
};

use crate::{
    logging,
    recovery::Network,
    shared::{self, Callback, Shared},
};

/// `lictor_save_fn`.
pub type SaveFn = unsafe extern "C" fn(*const c_void, usize, *mut c_void) -> c_int;

const _: () = assert!(SEALED <= 256, "LICTOR_SAVED_SIZE");

/// Changes within this time are written together.
const COLLECT: Duration = Duration::from_secs(1);
/// How often the state is checked without an event, because clocks also advance without events.
const LOOK: Duration = Duration::from_secs(600);
const FAILED: &str = "the firmware could not save the state";

pub struct Store {
    saver: Saver,
    /// The record that was saved last.
    record: Record,
    callback: Option<Callback<SaveFn>>,
    /// When [`Store::save`] has something to do.
    pub due: Instant,
    /// Successful calls of the callback.
    writes: u32,
    /// A request to change the keys waits for [`Store::save`].
    has_request: bool,
    /// The last call of the callback has failed, so the storage may contain its bytes instead of `record`.
    is_uncertain: bool,
}

impl Store {
    /// A store without any state.
    pub fn new(settings: &Settings<'_>, callback: Option<Callback<SaveFn>>) -> Self {
        let (saver, record) = (Saver::new(settings), Record::default());
        Store { saver, record, callback, due: Instant::END, writes: 0, has_request: false, is_uncertain: false }
    }

    /// Returns the state in `bytes`. Nothing is written before [`Store::note_start`], so that a start that fails again
    /// and again does not wear out the flash.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn load(&mut self, bytes: &[u8]) -> SavedState {
        let record = Record::unseal(bytes);
        let is_blank = [0, 0xff].iter().any(|blank| bytes.iter().all(|byte| byte == blank));
        if record.is_none() && !is_blank {
            logging::warn(&["the saved state is damaged, and is ignored: rotated gossip keys are lost"]);
        }
        let Ok(saved) = self.saver.begin(record.unwrap_or_default(), |record| {
            self.record = record.clone();
            Ok::<(), Infallible>(())
        });
        saved
    }

    /// Saves that a new run has begun, and returns whether that has worked. The agent also runs if not. The lock must not
    /// be held.
    pub fn note_start(&mut self) -> bool {
        if let Some(callback) = self.callback {
            self.writes += u32::from(write(callback, &self.record).is_ok());
            self.due = Instant::ZERO + LOOK;
        }
        self.writes > 0
    }

    /// How often the state was saved since the start. `None`: the firmware saves nothing.
    pub fn writes(&self) -> Option<u32> {
        self.callback.map(|_| self.writes)
    }

    /// The agent has reported an event, so its state may have changed.
    pub fn on_event(&mut self, now: Instant, has_new_keys: bool) {
        self.has_request |= has_new_keys;
        match self.callback {
            Some(_) if has_new_keys => self.due = now,
            Some(_) => self.due = self.due.min(now + COLLECT),
            None if has_new_keys => logging::warn(&["a restart loses the new gossip keys: set save in lictor_config"]),
            None => {}
        }
    }

    /// Saves what has changed, and only then confirms a change of the keys. The lock must not be held. Only the task that
    /// polls passes messages to the agent, so no other change of the keys can come in between.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn save(&mut self, now: Instant) {
        self.due = now + LOOK;
        let (Some(callback), Some(live)) = (self.callback, shared::with(live)) else { return };
        let mut saved = self.saver.save(self.record.clone(), &live, now, |record| {
            self.is_uncertain = true;
            write(callback, record)?;
            self.is_uncertain = false;
            self.record = record.clone();
            self.writes = self.writes.wrapping_add(1);
            Ok(())
        });
        // The saver sees no change in the removal of a key whose installation has failed, but the storage may have that key.
        if core::mem::take(&mut self.has_request) && self.is_uncertain && saved.is_ok() {
            saved = write(callback, &self.record);
            self.is_uncertain = saved.is_err();
            self.writes = self.writes.wrapping_add(saved.is_ok().into());
        }
        shared::with(|shared| shared.agent.keys_kept(saved));
    }
}

fn live(shared: &mut Shared) -> SavedState {
    let mut live = saving::live(shared.agent);
    // SAFETY: the lock is held.
    unsafe { Network::locked() }.recovery.complete(shared.agent, &mut live);
    live
}

#[inline(never)] // keeps the bytes off the caller's stack
fn write(callback: Callback<SaveFn>, record: &Record) -> Result<(), &'static str> {
    let mut room = [0; SEALED];
    let bytes = record.seal(&mut room);
    // SAFETY: the firmware has given this function for this purpose.
    if unsafe { (callback.function)(bytes.as_ptr().cast(), bytes.len(), callback.arg) } == 0 {
        return Ok(());
    }
    logging::error(&[FAILED]);
    Err(FAILED)
}
