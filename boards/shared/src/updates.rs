//! Runs OTA updates beside the application.

use agent_core::agent::{CommandError, Event, Memory};
use agent_embedded::{
    Handle, Listen as _, Place,
    update::{Chip, Inbox, KEYS, Ota},
};
use embassy_executor::Spawner;
use embassy_futures::join::join;
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, signal::Signal};

use crate::{
    events,
    thermometer::{self, Stack, Start},
};

/// Does what [`thermometer::run`] does, and obeys the orders for this board.
pub async fn run<M: Memory, C: Chip>(
    spawner: Spawner,
    stack: Stack,
    place: &'static mut Place<M>,
    start: Start<C::Flash>,
    mut ota: Ota<C>,
    own: impl FnOnce(Handle),
) {
    #[cfg(feature = "faulty")]
    let start = {
        static SPOILT: static_cell::StaticCell<agent_embedded::provision::Settings<'static>> =
            static_cell::StaticCell::new();
        Start { settings: SPOILT.init(crate::faults::spoil(start.settings.clone(), ota.is_on_trial())), ..start }
    };
    let started = Signal::<NoopRawMutex, Handle>::new();
    let application = thermometer::run(spawner, stack, place, start, |lictor| {
        own(lictor);
        started.signal(lictor);
    });
    let orders = async {
        let lictor = ota.supervise(started.wait()).await;
        ota.run(lictor).await
    };
    join(application, orders).await;
}

/// Hears the events of the agent.
#[derive(Clone, Copy)]
pub(crate) struct Ears(&'static Inbox);

impl Ears {
    pub fn of<F>(start: &Start<F>) -> Self {
        Ears(start.inbox)
    }

    pub fn hear(self, event: &Event<'_>) {
        #[cfg(feature = "faulty")]
        crate::faults::hear(event);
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
