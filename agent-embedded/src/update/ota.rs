//! OTA updates for firmware: the short way.

use embassy_futures::select::{Either, select};
use embedded_storage::nor_flash::NorFlash;

use super::{
    Inbox, Layout, Product, SettingsPages, crashes,
    task::{drive, until, uptime},
    updater::{Boot, Step, Updater, read_settings},
};
use crate::{
    Handle,
    fmt::log,
    provision::{MAX_IMAGE, MoreSettings, Settings},
    report::Reset,
    serial,
};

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

/// Where a [`Chip`] has its settings, in bytes from the start of the flash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingsArea {
    /// It has a second sector, so `lictor device configure` can send new ones.
    TwoPages(SettingsPages),
    /// They are only written by cable.
    OnePage {
        /// The page with the settings.
        settings: u32,
        /// 1,920 erased bytes that flashing the firmware does not touch, for the key of `lictor device sign -next-key`.
        key_log: u32,
    },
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
/// rolled back as well, if the other slot still has the previous one.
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
/// let mut host = agent_embedded::Probes::new(&mut []).tell(ota.inbox());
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
}

impl<C: Chip> Ota<C> {
    /// Counts this start, and reads the settings. Call it early in `main`, after the watchdog has started: crashes before this
    /// call are not counted. If the board must roll back, it restarts here.
    pub fn start(mut chip: C, product: &'static Product, memory: &'static mut OtaMemory) -> Self {
        let (product, reset) = (product.name(), chip.reset_cause());
        let [trial_register, crash_register] = [Register::Trial, Register::Crashes].map(C::read);
        C::write(Register::Trial, 0);
        C::write(Register::Crashes, crashes::armed(crashes::count(crash_register, reset)));
        let (mut flash, OtaMemory { inbox, settings }) = (chip.flash(), memory);
        let Some(slot) = chip.running_slot() else {
            log!(info, "{} starts without slots, reset: {}", product, reset.as_str());
            read_settings(&mut flash, C::SETTINGS, 0, settings);
            return Ota { chip, product, updater: None, inbox, settings, reset };
        };
        let (layout, area, has_otadata) = (C::LAYOUT, C::SETTINGS, C::HAS_OTADATA);
        let boot = Boot { board: product, layout, area, has_otadata, slot, reset, trial_register, crash_register };
        let (mut updater, step) = Updater::boot(flash, boot, settings);
        let release = updater.metadata().release;
        log!(info, "{} starts release {} in slot {}, reset: {}", product, release, slot, reset.as_str());
        Self::follow(&updater, step);
        Ota { chip, product, updater: Some(updater), inbox, settings, reset }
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

    /// A driver for the flash, to save the agent's state or to write the first settings. `None`: new settings are on trial.
    /// What is saved belongs to the old ones, which may return, so it must neither be read nor written.
    pub fn flash(&mut self) -> Option<C::Flash> {
        (!self.updater.as_ref().is_some_and(Updater::tries_settings)).then(|| self.chip.flash())
    }

    /// What must hear the events of the agent: see [`Probes::tell`](crate::Probes::tell).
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
            restart::<C>();
        }
    }

    /// Runs `future`, and rolls back if a trial times out meanwhile. Use it for all long waits before [`run`](Self::run),
    /// above all that for the network: the new release may be the reason why there is none.
    pub async fn supervise<R>(&mut self, future: impl Future<Output = R>) -> R {
        let timers = async {
            while let Some(updater) = &mut self.updater {
                until(updater.deadline()).await;
                let step = updater.on_time(uptime(), false);
                Self::follow(updater, step);
            }
            core::future::pending().await
        };
        match select(future, timers).await {
            Either::First(result) | Either::Second(result) => result,
        }
    }

    /// Obeys the orders for this board, for ever. Without an update key in its settings, it takes none. The firmware can watch
    /// a key of its own by [`Link::watch_second`](crate::Link::watch_second).
    pub async fn run(mut self, lictor: Handle) -> ! {
        if let Some(updater) = self.updater.as_mut().filter(|updater| updater.has_keys()) {
            let trial =
                drive(updater, self.product, lictor, self.inbox, |word| C::write(Register::Crashes, word)).await;
            Self::follow(updater, Step::Restart(trial));
        }
        self.supervise(core::future::pending()).await
    }

    fn follow(updater: &Updater<C::Flash>, step: Step) {
        if let Step::Restart(trial) = step {
            C::write(Register::Trial, trial.unwrap_or(0));
            restart::<C>();
        }
        C::write(Register::Crashes, updater.crash_register());
    }
}

/// Restarts the board on purpose, so that this does not count as a crash.
pub fn restart<C: Chip>() -> ! {
    C::write(Register::Crashes, 0);
    C::reset()
}
