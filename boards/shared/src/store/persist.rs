//! The state that a board has saved in its last run.

use agent_embedded::{Handle, identity::SavedState, persist::StateStore, provision::Settings};
use embedded_storage::nor_flash::NorFlash;

use super::Store;
use crate::log;

/// Saves the state that must survive a restart, if there is a flash for it.
pub struct StateKeeper<F: NorFlash>(Option<StateStore<F>>);

impl<F: NorFlash> StateKeeper<F> {
    /// Saves nothing yet.
    pub const fn none() -> Self {
        StateKeeper(None)
    }

    /// Reads the state of the last run, and prepares to save that of this one. If this were inlined, its temporary
    /// values would stay on the stack.
    #[inline(never)]
    pub fn open(&mut self, store: &mut Store<F>, settings: &Settings<'_>) -> SavedState {
        let Some(flash) = store.flash.take() else {
            log!(warn, "nothing is saved: new settings are on trial, or no flash can be written");
            return SavedState::default();
        };
        match StateStore::open(flash, store.keep.clone(), settings) {
            Ok((opened, saved)) => {
                self.0 = Some(opened);
                saved
            }
            Err(why) => {
                log!(error, "nothing is saved: {=str}", why.as_str());
                SavedState::default()
            }
        }
    }

    /// Saves all changes, forever.
    pub async fn run(&mut self, lictor: Handle) {
        if let Some(store) = &mut self.0 {
            store.run(lictor).await
        }
    }
}
