//! Reads the settings page in flash. A board without settings waits here for them, and `agent_embedded::serial` writes
//! them to the page.

#[cfg(feature = "channel")]
use core::sync::atomic::{AtomicBool, Ordering};

#[cfg(feature = "tls")]
use agent_embedded::credentials::{self, Credentials};
#[cfg(feature = "channel")]
use agent_embedded::provision::MoreSettings;
#[cfg(feature = "serial")]
use agent_embedded::report::{BOARD, FIRMWARE};
use agent_embedded::{Board, provision::Settings, serial};
use static_cell::StaticCell;

use crate::store::{self, Store};

#[cfg(feature = "channel")]
static REQUIRES_CHANNEL: AtomicBool = AtomicBool::new(false);

/// The settings in the page that the board's memory.x keeps free for them, see [`read`].
///
/// # Errors
/// As [`read`].
///
/// # Panics
/// When called twice.
pub fn load() -> Result<&'static Settings<'static>, &'static str> {
    read(page())
}

/// The page that the board's memory.x keeps free for the settings.
pub fn page() -> &'static [u8] {
    let [_, page] = store::pages();
    // SAFETY: the linker script keeps these bytes of flash free of everything else. Only a board without settings
    // writes them, and it restarts afterwards.
    unsafe { core::slice::from_raw_parts(page.start as *const u8, page.len()) }
}

/// The board's settings.
///
/// # Errors
/// What is wrong with the page, in words.
///
/// # Panics
/// When called twice.
pub fn read(page: &'static [u8]) -> Result<&'static Settings<'static>, &'static str> {
    static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();
    #[cfg(feature = "channel")]
    REQUIRES_CHANNEL.store(MoreSettings::decode(page).is_ok_and(|more| more.require_channel), Ordering::Relaxed);
    serial::check(page).map(|settings| SETTINGS.init(settings) as &_)
}

/// Whether the settings that were [`read`] require the encrypted channel.
#[cfg(feature = "channel")]
pub(crate) fn requires_channel() -> bool {
    REQUIRES_CHANNEL.load(Ordering::Relaxed)
}

/// Serves a board without settings: reports on the log and on `port` what is wrong, and waits for settings on `port`.
/// Returns once they are stored; the board must then restart.
#[cfg(feature = "serial")]
pub async fn serve<P, F>(port: P, store: Store<F>, board: &Board, why: &'static str)
where
    P: embedded_io_async::Read + embedded_io_async::Write,
    F: embedded_storage::nor_flash::NorFlash,
{
    let about = |key: &str| board.meta.iter().find(|(name, _)| *name == key).map_or("?", |(_, value)| value);
    let hello = serial::Hello { board: about(BOARD), firmware: about(FIRMWARE), mac: board.mac, why };
    serial::serve(port, store.flash, store.settings, &hello).await
}

/// Without the feature `serial`, the board can only wait until settings are written with a programmer.
#[cfg(not(feature = "serial"))]
pub async fn serve<P, F>(_port: P, _store: Store<F>, _board: &Board, why: &'static str) {
    crate::log!(error, "no agent: {=str}", why);
    core::future::pending().await
}

/// Returns the board's settings and its flash. A board without settings waits for them on its serial port `U`, and then
/// restarts. Without the feature `serial`, it waits until they are written with a programmer.
///
/// If this function were inlined, its temporary values would stay on the stack below everything that the board starts
/// next.
///
/// # Panics
/// When called twice.
#[cfg(feature = "bare")]
#[inline(never)]
pub fn load_or_wait<U, F>(store: Store<F>, board: Board, restart: fn() -> !) -> (&'static Settings<'static>, Store<F>)
where
    U: crate::port::Uart + 'static,
    F: embedded_storage::nor_flash::NorFlash + 'static,
{
    let why = match load() {
        Ok(settings) => return (settings, store),
        Err(why) => why,
    };
    #[cfg(feature = "serial")]
    crate::idle::alone(async move {
        serve(crate::port::Port::<U>::new(), store, &board, why).await;
        restart()
    });
    #[cfg(not(feature = "serial"))]
    {
        let _ = (board, restart);
        crate::log!(error, "no agent: {=str}", why);
        crate::idle::halt()
    }
}

/// The credentials in the page that the board's memory.x keeps free for them; `None` if there are none.
///
/// # Panics
/// When called twice.
#[cfg(feature = "tls")]
pub fn credentials() -> Option<&'static Credentials<'static>> {
    static CREDENTIALS: StaticCell<Credentials<'static>> = StaticCell::new();
    unsafe extern "C" {
        // Addresses only, from the board's memory.x.
        static _credentials_start: u8;
        static _credentials_end: u8;
    }
    // SAFETY: the linker script keeps these bytes of flash free of everything else, and nothing writes them.
    let page = unsafe {
        let start = &raw const _credentials_start;
        core::slice::from_raw_parts(start, (&raw const _credentials_end).addr() - start.addr())
    };
    match Credentials::decode(page) {
        Ok(credentials) => Some(CREDENTIALS.init(credentials)),
        Err(credentials::Error::Absent) => None,
        Err(_why) => {
            #[cfg(feature = "log")]
            crate::log!(error, "RPC goes without TLS: {}", defmt::Display2Format(&_why));
            None
        }
    }
}
