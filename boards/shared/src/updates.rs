//! Runs OTA updates beside the application.

use agent_core::agent::Memory;
use agent_embedded::{
    Handle, Place,
    update::{Chip, Ota},
};
use embassy_executor::Spawner;
use embassy_futures::join::join;
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, signal::Signal};

use crate::thermometer::{self, Stack, Start};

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
        // All boards with OTA updates have an LED.
        join(ota.run(lictor), thermometer::STATUS_LED.identify(lictor)).await
    };
    join(application, orders).await;
}
