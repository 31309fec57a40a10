//! What the application does for updates over the network. Each board adds what is particular to its chip.

use agent_core::agent::{CommandError, Event, Memory};
use agent_embedded::{
    Handle, Listen as _, Place,
    provision::MoreSettings,
    update::{Firmware, Inbox, KEYS, Notes, Updates},
};
use embassy_executor::Spawner;
use embassy_futures::join::join;
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, signal::Signal};
use embassy_time::{Duration, with_timeout};
use embedded_storage::nor_flash::NorFlash;
use static_cell::ConstStaticCell;

use crate::{
    events,
    thermometer::{self, Stack, Start},
    watchdog,
};

/// Time between two looks at the clock, while a board on trial has no address.
const LOOK: Duration = Duration::from_secs(10);

/// The keys for updates in a page of settings. Zeros stand for none.
pub fn keys(page: &[u8]) -> [[u8; 32]; 2] {
    let keys = MoreSettings::decode(page).unwrap_or_default().update_keys;
    core::array::from_fn(|i| keys.get(i).copied().unwrap_or_default())
}

/// Reads the board's record from `flash`, which is a driver of its own.
///
/// # Panics
/// When called twice.
pub fn prepare<F: NorFlash>(firmware: Firmware, flash: F) -> Updates<F> {
    static NOTES: ConstStaticCell<Notes> = ConstStaticCell::new(Notes::new());
    Updates::new(firmware, flash, NOTES.take())
}

/// The inbox for [`Start`].
///
/// # Panics
/// When called twice.
pub fn inbox() -> &'static Inbox {
    static INBOX: ConstStaticCell<Inbox> = ConstStaticCell::new(Inbox::new());
    INBOX.take()
}

/// Does what [`thermometer::run`] does. If there are `updates` with a key, it also obeys the orders for this board.
pub async fn run<M: Memory, F: NorFlash>(
    spawner: Spawner,
    stack: Stack,
    place: &'static mut Place<M>,
    start: Start<F>,
    mut updates: Option<Updates<F>>,
    own: impl FnOnce(Handle),
) {
    if let Some(updates) = updates.take_if(|updates| !updates.has_keys()) {
        updates.abandon_trial();
    }
    if let Some(updates) = &updates {
        watchdog::fed_while(wait_for_network(updates, stack)).await;
    }
    let (inbox, started) = (start.inbox, Signal::<NoopRawMutex, Handle>::new());
    let application = thermometer::run(spawner, stack, place, start, |lictor| {
        own(lictor);
        started.signal(lictor);
    });
    let orders = async {
        let lictor = started.wait().await;
        if let Some(updates) = updates {
            updates.run(lictor, inbox).await
        }
    };
    join(application, orders).await;
}

/// Waits for an address. A release on trial may be the reason why there is none, so the old one returns in time.
async fn wait_for_network<F: NorFlash>(updates: &Updates<F>, stack: Stack) {
    while updates.is_on_trial() && with_timeout(LOOK, stack.wait_config_up()).await.is_err() {
        if updates.is_overdue() {
            updates.abandon_trial();
        }
    }
}

/// Hears the events of the agent.
#[derive(Clone, Copy)]
pub(crate) struct Ears(&'static Inbox);

impl Ears {
    pub fn of<F>(start: &Start<F>) -> Self {
        Ears(start.inbox)
    }

    pub fn hear(self, event: &Event<'_>) {
        match event {
            Event::Watched { key, .. } if key.starts_with(KEYS) => self.0.hear(event),
            _ => events::log(event),
        }
    }
}

/// Watches the application's key besides the orders.
pub(crate) fn watch(lictor: Handle, key: &'static str) -> Result<(), CommandError> {
    lictor.watch_second(key)
}
