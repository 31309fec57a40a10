//! Keeps a board on one of its Wi-Fi networks.

use core::{future::poll_fn, pin::pin};

use agent_embedded::{
    provision::{Settings, Wifi},
    wifi::{self, SetNetwork},
};
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, signal::Signal};

use crate::metered;

/// Says that nothing arrives any more.
pub(crate) static DEAF: Signal<CriticalSectionRawMutex, ()> = Signal::new();

/// Joins the network that leads to a server, and joins again whenever that may help.
pub async fn stay_connected(radio: &mut impl SetNetwork, networks: [Wifi<'static>; 2]) -> ! {
    wifi::stay_connected_to(radio, networks, async || DEAF.wait().await, |_dbm| ()).await
}

static ARRIVED: Signal<CriticalSectionRawMutex, ()> = Signal::new();

/// Runs the network stack's future, and wakes [`next_packet`].
pub async fn watch_packets<R>(stack: impl Future<Output = R>) -> R {
    let mut stack = pin!(stack);
    poll_fn(|cx| {
        let (before, result) = (metered::received(), stack.as_mut().poll(cx));
        if metered::received() != before {
            ARRIVED.signal(());
        }
        result
    })
    .await
}

/// Returns when the next packet has arrived, which proves that the radio is in its network.
pub async fn next_packet() {
    ARRIVED.reset();
    ARRIVED.wait().await;
}

/// Whether the settings name a network that a radio can join.
///
/// # Errors
/// What is wrong with them, in words.
pub fn check<'s>(settings: &'s Settings<'s>) -> Result<&'s Settings<'s>, &'static str> {
    // Drivers panic if one of them is longer than this.
    match (settings.wifi.name.len(), settings.wifi.password.len()) {
        (0, _) => Err("the settings have no `wifi`: no network to join"),
        (1..=32, 0..=64) => Ok(settings),
        _ => Err("the settings have an invalid network name or password"),
    }
}
