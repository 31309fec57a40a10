//! OTA updates for firmware: the short way.

use core::{cell::Cell, panic::PanicInfo, time::Duration};

use embassy_futures::select::{Either, select};
use embassy_sync::blocking_mutex::CriticalSectionMutex;
use embedded_storage::nor_flash::NorFlash;

use super::{
    Inbox, Layout, Panic, Product, SettingsArea,
    crashes::{self, Crashes},
    task::{LOOK_INTERVAL, drive, until, uptime},
    updater::{Boot, Step, Updater, read_settings},
};
use crate::{
    Handle,
    backtrace::{self, Recorder},
    fmt::log,
    provision::{MAX_IMAGE, MoreSettings, Settings},
    report::{Reset, StartReason},
    serial,
};

/// The uptime at which this start's trial is overdue, and the function that rolls it back.
type TrialEnd = (Duration, fn() -> !);

/// It is a static, so that the timeout does not depend on what the release on trial does with its [`Ota`].
static TRIAL_END: CriticalSectionMutex<Cell<Option<TrialEnd>>> = CriticalSectionMutex::new(Cell::new(None));

/// What OTA updates need from a chip. The crates `agent-rp2040` and `agent-esp32` implement it.
pub trait Chip {
    /// The driver of its flash.
    type Flash: NorFlash;
    /// Where its slots and records are.
    const LAYOUT: Layout;
    /// Where its settings are.
    const SETTINGS: SettingsArea;
    /// Whether the boot loader is Espressif's. The firmware must then call [`end_otadata_trial`](super::end_otadata_trial)
    /// before anything else.
    const HAS_OTADATA: bool = false;

    /// Returns another driver for the flash. All of them are used by tasks of one executor.
    fn flash(&mut self) -> Self::Flash;
    /// The slot that runs, 0 or 1. `None`: the firmware was built or flashed without slots, and takes no updates.
    fn running_slot(&mut self) -> Option<usize>;
    /// Why the chip has started. It is called once. [`Reset::Watchdog`] and [`Reset::Software`] count as crashes, unless the
    /// firmware has called [`restart`].
    fn reset_cause(&mut self) -> Reset;
    /// Reads a word that a reset leaves as it is. After a power cut, it may have any value but that of a trial.
    fn read(register: Register) -> u32;
    /// Writes such a word.
    fn write(register: Register, value: u32);
    /// Reads five more words that a reset leaves as they are, for the place of a panic. All releases must have them at the same
    /// address. After a power cut, they may have any value. By default, a chip keeps no panic.
    fn read_panic() -> [u32; 5] {
        [0; 5]
    }
    /// Writes these words.
    fn write_panic(words: [u32; 5]) {
        let _ = words;
    }
    /// What keeps the backtrace of a crash. By default, a chip keeps none.
    fn crash_recorder() -> Option<Recorder> {
        None
    }
    /// Resets the chip.
    fn reset() -> !;
}

/// The two words of a [`Chip`] that survive a reset. As a number, each is its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Register {
    /// Makes the next start a trial. Lictor's boot loader reads it: see [`TRIAL`](super::TRIAL).
    Trial = 0,
    /// Counts crashes.
    Crashes = 1,
}

/// The memory of [`Ota`], about 5 KB. Keep it in a static.
pub struct OtaMemory {
    inbox: Inbox,
    settings: [u8; MAX_IMAGE],
}

impl OtaMemory {
    /// Unused memory.
    #[allow(clippy::new_without_default, reason = "a default would be built on the stack")]
    pub const fn new() -> Self {
        OtaMemory { inbox: Inbox::new(), settings: [0; MAX_IMAGE] }
    }
}

/// OTA updates of firmware and settings, with rollback.
///
/// A new release or new settings start once, on trial, and stay only if `lictor device update` or `configure` confirms them.
/// The board then restarts once more. After five crashes in a row, each within ten minutes of its start, a confirmed release is
/// rolled back as well, if the other slot still has the previous one. So is one that loses all servers within its first hour,
/// if the previous one reaches them.
///
/// The agent needs `connections: 3` and `watch: 128 + 4096` in its memory. Writing the flash blocks the executor.
///
/// ```no_run
/// use agent_embedded::update::{Chip, Ota, OtaMemory, Product};
/// use static_cell::ConstStaticCell;
///
/// static PRODUCT: Product = Product::new("door");
/// static OTA: ConstStaticCell<OtaMemory> = ConstStaticCell::new(OtaMemory::new());
///
/// # async fn example(chip: impl Chip, stack: embassy_net::Stack<'static>, lictor: agent_embedded::Handle, runner: agent_embedded::Runner) {
/// let mut ota = Ota::start(chip, &PRODUCT, OTA.take());
/// let settings = ota.settings().expect("the board has settings");
/// // Start the network with them.
/// ota.supervise(stack.wait_config_up()).await;
/// // Start the agent.
/// let mut host = agent_embedded::Probes::new(&mut []);
/// embassy_futures::join::join(runner.run(&mut host), ota.run(lictor)).await;
/// # }
/// ```
#[doc(alias = "rollback", alias = "bootloader", alias = "dfu")]
pub struct Ota<C: Chip> {
    chip: C,
    product: &'static str,
    /// `None`: the firmware does not run from a slot.
    updater: Option<Updater<C::Flash>>,
    inbox: &'static Inbox,
    settings: &'static [u8],
    reset: Reset,
    panic: Option<Panic>,
    /// The reason of this start, unless that is the panic.
    reason: StartReason<'static>,
}

impl<C: Chip> Ota<C> {
    /// Counts this start, and reads the settings. Call it early in `main`, after the watchdog has started: crashes before this
    /// call are not counted. If the board must roll back, it restarts here.
    pub fn start(mut chip: C, product: &'static Product, memory: &'static mut OtaMemory) -> Self {
        let (product, reset) = (product.name(), chip.reset_cause());
        let [trial_register, crash_register] = [Register::Trial, Register::Crashes].map(C::read);
        C::write(Register::Trial, 0);
        C::write(Register::Crashes, Crashes::at_start(crash_register, reset).word());
        let kept = Panic::decode(C::read_panic());
        let panic = kept.filter(|_| matches!(reset, Reset::Software | Reset::Watchdog));
        let (mut flash, OtaMemory { inbox, settings }) = (chip.flash(), memory);
        let updater = if let Some(slot) = chip.running_slot() {
            let (layout, area, has_otadata) = (C::LAYOUT, C::SETTINGS, C::HAS_OTADATA);
            let boot =
                Boot { board: product, layout, area, has_otadata, slot, reset, panic, trial_register, crash_register };
            let (mut updater, step) = Updater::boot(flash, boot, settings);
            let release = updater.metadata().release;
            backtrace::set_release(release);
            log!(info, "{} starts release {} in slot {}, reset: {}", product, release, slot, reset.as_str());
            Self::follow(&updater, step);
            Some(updater)
        } else {
            log!(info, "{} starts without slots, reset: {}", product, reset.as_str());
            read_settings(&mut flash, C::SETTINGS, 0, settings);
            None
        };
        // Only now, because the previous release reports the panic if the board has rolled back above.
        if kept.is_some() {
            C::write_panic([0; 5]);
        }
        let trial_end = updater.as_ref().and_then(Updater::trial_end);
        TRIAL_END.lock(|end| end.set(trial_end.map(|at| (at, restart_for_update::<C> as _))));
        let reason = match (reset, crash_register) {
            (Reset::Software, crashes::REQUESTED) => StartReason::Requested,
            (Reset::Software, word) if word == crashes::UPDATE || trial_end.is_some() => StartReason::Update,
            _ => StartReason::Reset(reset),
        };
        Ota { chip, product, updater, inbox, settings, reset, panic, reason }
    }

    /// The settings for this start.
    ///
    /// # Errors
    /// The board has none, or no agent can start with them. The text says why.
    pub fn settings(&self) -> Result<Settings<'static>, &'static str> {
        serial::check(self.settings)
    }

    /// The rest of the settings, such as whether they require the encrypted channel.
    pub fn more_settings(&self) -> MoreSettings<'static> {
        MoreSettings::decode(self.settings).unwrap_or_default()
    }

    /// The bytes of the settings.
    pub fn settings_page(&self) -> &'static [u8] {
        self.settings
    }

    /// Why the chip has started.
    pub fn reset_cause(&self) -> Reset {
        self.reset
    }

    /// Where the firmware has panicked just before this start, if it has called [`restart_after_panic`] or a handler of
    /// [`crash`](crate::crash). After a rollback, that was the other release.
    pub fn last_panic(&self) -> Option<Panic> {
        self.panic
    }

    /// A driver for the flash, to save the agent's state or to write the first settings. `None`: new settings are on trial.
    /// What is saved belongs to the old ones, which may return, so it must neither be read nor written.
    pub fn flash(&mut self) -> Option<C::Flash> {
        (!self.updater.as_ref().is_some_and(Updater::tries_settings)).then(|| self.chip.flash())
    }

    /// Where the agent leaves what it reads for updates. Firmware does not need it, because [`run`](Self::run) connects it.
    pub fn inbox(&self) -> &'static Inbox {
        self.inbox
    }

    /// Whether the release or the settings are still to be confirmed.
    pub fn is_on_trial(&self) -> bool {
        self.updater.as_ref().is_some_and(Updater::is_on_trial)
    }

    /// Rolls back if the release or the settings are on trial, and else does nothing. Call it when the firmware finds that it
    /// does not work.
    pub fn reject_trial(&self) {
        if self.is_on_trial() {
            restart_for_update::<C>();
        }
    }

    /// Runs `future`, and rolls back if a trial times out meanwhile. Use it for all long waits before [`run`](Self::run),
    /// above all that for the network: the new release may be the reason why there is none.
    pub async fn supervise<R>(&mut self, future: impl Future<Output = R>) -> R {
        let timers = async {
            while let Some(updater) = &mut self.updater {
                // Once it has noted a long outage, the restart for a hung radio does not count as a crash.
                until(updater.deadline().into_iter().chain([uptime() + LOOK_INTERVAL]).min()).await;
                let step = updater.on_time(uptime(), false);
                Self::follow(updater, step);
            }
            core::future::pending().await
        };
        match select(future, timers).await {
            Either::First(result) | Either::Second(result) => result,
        }
    }

    /// Obeys the orders for this board, for ever. Without an update key in its settings, it takes none. Its watch and its
    /// events are separate from those of the firmware. It also reports the reason of this start and the backtrace of a
    /// crash, and carries out `lictor device restart`.
    ///
    /// A release that never calls this cannot be confirmed. It is rolled back after [`TRIAL_TIMEOUT`](super::TRIAL_TIMEOUT), by
    /// its agent or its [`Guard`](crate::Guard).
    pub async fn run(mut self, lictor: Handle) -> ! {
        match self.panic {
            Some(place) => lictor.set_start_reason(StartReason::Panic(place.text().as_str())),
            None => lictor.set_start_reason(self.reason),
        }
        if let Some(recorder) = C::crash_recorder() {
            lictor.report_crash(recorder.memory());
        }
        select(self.obey(lictor), lictor.restart_requested()).await;
        C::write(Register::Crashes, crashes::REQUESTED);
        C::reset()
    }

    async fn obey(&mut self, lictor: Handle) -> ! {
        if let Some(updater) = self.updater.as_mut().filter(|updater| updater.has_keys()) {
            lictor.inbox.set(Some(self.inbox));
            let trial =
                drive(updater, self.product, lictor, self.inbox, |word| C::write(Register::Crashes, word)).await;
            Self::follow(updater, Step::Restart(trial));
        }
        self.supervise(core::future::pending()).await
    }

    fn follow(updater: &Updater<C::Flash>, step: Step) {
        if let Step::Restart(trial) = step {
            C::write(Register::Trial, trial.unwrap_or(0));
            restart_for_update::<C>();
        }
        C::write(Register::Crashes, updater.crash_register());
    }
}

/// Restarts the board on purpose, so that this does not count as a crash.
pub fn restart<C: Chip>() -> ! {
    C::write(Register::Crashes, 0);
    C::reset()
}

/// Keeps the file and the line of a panic for [`Ota::last_panic`], and restarts the board. Call it in the panic handler.
///
/// [`crash::panicked`](crate::crash::panicked) also logs the panic, and keeps its backtrace.
pub fn restart_after_panic<C: Chip>(info: &PanicInfo<'_>) -> ! {
    if let Some(place) = info.location() {
        C::write_panic(Panic::new(place.file(), place.line()).encode());
    }
    C::reset()
}

/// Rolls back if the board is on trial, and the time for that is over.
pub(crate) fn end_overdue_trial() {
    if let Some((end, roll_back)) = TRIAL_END.lock(Cell::get)
        && uptime() >= end
    {
        log!(error, "this trial is overdue: rolling back");
        roll_back()
    }
}

fn restart_for_update<C: Chip>() -> ! {
    C::write(Register::Crashes, crashes::UPDATE);
    C::reset()
}
