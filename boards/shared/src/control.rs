//! `lictor device restart` and `identify` on chips without a HAL, and why such a board has started.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use agent_embedded::{Handle, now, report::StartReason, update::Panic};
use embassy_executor::Spawner;
use embassy_futures::join::join;
use embassy_time::Timer;

/// What the last run has noted before it reset the board. Other content is left from a power cut.
#[used]
#[unsafe(link_section = ".retained.note")]
static NOTE: AtomicU32 = AtomicU32::new(0);
const REQUESTED: u32 = 0x7265_7175;
const PANICKED: u32 = 0x7061_6e69;

/// Where it has panicked, if it knows that. Only firmware with the feature `logs` does.
#[cfg(feature = "logs")]
#[used]
#[unsafe(link_section = ".retained.place")]
static PLACE: [AtomicU32; 5] = [const { AtomicU32::new(0) }; 5];

/// What only the board can do.
pub struct Controls {
    /// Resets the chip, and leaves its RAM as it is.
    pub reset: fn() -> !,
    /// Switches its LED, if it has one.
    pub led: Option<fn(bool)>,
}

/// Carries out requests from now on, and reports the reason of this start and a crash if the last run has noted them.
///
/// # Panics
/// When called twice.
pub fn start(spawner: Spawner, lictor: Handle, controls: &'static Controls) {
    let place = take_place().map(|place| place.text());
    match NOTE.load(Relaxed) {
        REQUESTED => lictor.set_start_reason(StartReason::Requested),
        PANICKED => lictor.set_start_reason(StartReason::Panic(place.as_ref().map_or("", |place| place.as_str()))),
        _ => {}
    }
    NOTE.store(0, Relaxed);
    lictor.report_crash(&crate::crashes::MEMORY);
    #[cfg(feature = "logs")]
    lictor.use_log_ring(crate::log::log_ring());
    spawner.spawn(obey(lictor, controls).expect("started once"));
}

/// Notes for the next start that this run ends with a panic or a fault.
pub(crate) fn note_panic() {
    NOTE.store(PANICKED, Relaxed);
}

/// Notes where, too.
#[cfg(feature = "logs")]
pub(crate) fn note_place(place: Panic) {
    PLACE.iter().zip(place.encode()).for_each(|(word, value)| word.store(value, Relaxed));
}

fn take_place() -> Option<Panic> {
    #[cfg(feature = "logs")]
    return Panic::decode(PLACE.each_ref().map(|word| word.swap(0, Relaxed)));
    #[cfg(not(feature = "logs"))]
    None
}

#[embassy_executor::task]
async fn obey(lictor: Handle, controls: &'static Controls) {
    let restart = async {
        lictor.restart_requested().await;
        NOTE.store(REQUESTED, Relaxed);
        (controls.reset)()
    };
    // The LED is dark otherwise, so this needs no `StatusLed`, which wakes the board ten times a second.
    let identify = async {
        while let Some(led) = controls.led {
            let span = lictor.identify_requested().await;
            let (until, mut step) = (now() + span, 0);
            while now() < until {
                led(matches!(step, 0 | 2 | 4));
                step = (step + 1) % 10;
                Timer::after_millis(100).await;
            }
            led(false);
        }
    };
    join(restart, identify).await;
}
