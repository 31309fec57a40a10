//! Connects the [`Updater`] with the agent and the clock.

use core::{fmt::Write as _, time::Duration};

use agent_core::{
    agent::{Agent, Command, Event},
    wire::crypt::Key,
};
use embassy_futures::select::{Either, select};
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, mutex::Mutex, signal::Signal};
use embassy_time::{Instant, Timer};
use embedded_storage::nor_flash::NorFlash;
use heapless::{String, Vec};

use super::{
    CHUNK, Layout, SettingsPages, TRIAL_TIMEOUT,
    updater::{Node, Step, Updater, has_server},
};
use crate::{Handle, Listen, fmt::log, report::BOARD};

/// Where the keys for updates are in the key-value store.
pub const KEYS: &str = "lictor/";
/// Time between two attempts to join through a seed of settings on trial. A connection has as long.
const SEED_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two looks at the agent: whether it has a server, and whether that refuses its token.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(30);

/// Where the agent leaves the values that it reads for updates. With [`Updates`], pass it to
/// [`Probes::on_event`](crate::Probes::on_event).
pub struct Inbox {
    /// It is never locked across an await. Unlike a `RefCell`, it lets the [`Link`](crate::Link) refer to it from a static.
    content: Mutex<CriticalSectionRawMutex, Content>,
    /// Whether the key exists.
    found: Signal<CriticalSectionRawMutex, bool>,
}

struct Content {
    /// The key that is watched for updates.
    key: String<128>,
    value: Vec<u8, CHUNK>,
}

impl Inbox {
    /// An empty one.
    #[allow(clippy::new_without_default, reason = "a default would be built on the stack")]
    pub const fn new() -> Self {
        Inbox { content: Mutex::new(Content { key: String::new(), value: Vec::new() }), found: Signal::new() }
    }

    /// Takes `event` if it has the value that updates wait for. Returns whether it has.
    pub(crate) fn take(&self, event: &Event<'_>) -> bool {
        let Event::Watched { key, value, octets } = *event else { return false };
        let Some(mut content) = self.content.try_lock().ok().filter(|content| content.key == key) else { return false };
        content.value.clear();
        let whole = value.filter(|value| value.len() == octets as usize);
        self.found.signal(whole.is_some_and(|value| content.value.extend_from_slice(value).is_ok()));
        true
    }
}

impl Listen for Inbox {
    fn hear(&self, event: &Event<'_>) {
        self.take(event);
    }
}

/// The argument of [`Updates::new`]. It has no content.
pub struct Notes(());

impl Notes {
    /// Creates it.
    #[allow(clippy::new_without_default, reason = "it is only used in statics")]
    pub const fn new() -> Self {
        Notes(())
    }
}

/// What the board knows about itself.
#[derive(Clone, Copy)]
pub struct Firmware {
    /// The kind of board, such as `pico-w`.
    pub board: &'static str,
    /// Its other metadata, at most six pairs.
    pub meta: &'static [(&'static str, &'static str)],
    /// Where its slots are.
    pub layout: Layout,
    /// The slot that it runs from, 0 or 1.
    pub slot: usize,
    /// The everyday key and the emergency key. Zeros stand for none.
    pub keys: [[u8; 32]; 2],
    /// Restarts the board. If there is a number, the next start is a trial: it must first be in the register that the boot
    /// loader reads.
    pub restart: fn(Option<u32>) -> !,
}

/// Updates a board. It needs a flash driver of its own, which blocks the executor while it erases and writes.
///
/// New firmware should use [`Ota`](super::Ota), which needs less code and also ends crash loops.
pub struct Updates<F> {
    firmware: Firmware,
    updater: Updater<F>,
}

impl<F: NorFlash> Updates<F> {
    /// Reads the board's record.
    pub fn new(firmware: Firmware, flash: F, _notes: &'static mut Notes) -> Self {
        let Firmware { board, layout, slot, keys, .. } = firmware;
        Updates { firmware, updater: Updater::new(flash, board, layout, slot, keys) }
    }

    /// Also accepts settings from afar. `is_on_trial` is what [`choose_settings`](super::choose_settings) has returned.
    /// Without this call, the board says that it refuses them.
    pub fn with_settings(mut self, pages: SettingsPages, is_on_trial: bool) -> Self {
        self.updater.accept_settings(pages, is_on_trial);
        self
    }

    /// Refuses releases that cannot read the settings in `page`, with which the board runs. Without this call, such a release
    /// is tried and rolled back. [`with_settings`](Self::with_settings) includes it.
    pub fn with_current_settings(mut self, page: &[u8]) -> Self {
        self.updater.note_settings(page);
        self
    }

    /// Also tells Espressif's boot loader which slot starts. The firmware must have called
    /// [`end_otadata_trial`](super::end_otadata_trial). [`Firmware::restart`] then only needs to keep
    /// [`SETTINGS_TRIAL`](super::SETTINGS_TRIAL).
    pub fn with_otadata(mut self) -> Self {
        self.updater.slots.has_otadata = true;
        self
    }

    /// Whether the release that runs, or its settings, are still to be confirmed.
    pub fn is_on_trial(&self) -> bool {
        self.updater.is_on_trial()
    }

    /// Whether there was no confirmation for so long that the old release or settings must return. [`run`](Self::run) takes care of it.
    /// A board that waits for its network must ask, and restart: the new release may be the reason why it has none.
    pub fn is_overdue(&self) -> bool {
        self.is_on_trial() && uptime() >= TRIAL_TIMEOUT
    }

    /// Restarts the board with its old release and settings if it is on trial, and else does nothing. Call it when the board finds
    /// that nobody will be able to confirm it.
    pub fn abandon_trial(&self) {
        if self.is_on_trial() {
            (self.firmware.restart)(None);
        }
    }

    /// Whether the board has a key that can sign its updates.
    pub fn has_keys(&self) -> bool {
        self.updater.has_keys()
    }

    /// Watches the orders for this board and obeys them, for ever. `inbox` must hear all events of the agent.
    pub async fn run(mut self, link: Handle, inbox: &Inbox) -> ! {
        let Firmware { board, meta, restart, .. } = self.firmware;
        // Firmware usually starts the agent with the same pairs, to which those of the settings have been added.
        if !link.meta.get().starts_with(meta) {
            link.input(|agent, now| agent.set_meta(now, &meta[..meta.len().min(6)]));
        }
        let trial = drive(&mut self.updater, board, link, inbox, |_| {}).await;
        restart(trial)
    }
}

pub(super) fn uptime() -> Duration {
    Duration::from_millis(Instant::now().as_millis())
}

/// Waits until the uptime is `deadline`, or for ever.
pub(super) async fn until(deadline: Option<Duration>) {
    match deadline {
        Some(deadline) => Timer::at(Instant::from_millis(deadline.as_millis() as u64 + 1)).await,
        None => core::future::pending().await,
    }
}

/// Runs `updater` until the board must restart, and returns the value for the register for trials. `arm` gets each value of
/// the register for crashes.
pub(super) async fn drive<F: NorFlash>(
    updater: &mut Updater<F>,
    board: &str,
    link: Handle,
    inbox: &Inbox,
    arm: fn(u32),
) -> Option<u32> {
    let name: String<128> = link.with_agent(|agent| agent.pool().local().name.try_into().unwrap_or_default());
    if updater.tries_settings() {
        // Nothing is saved on this trial, so new gossip keys would be gone after the next start.
        link.with(Agent::freeze_keys);
    }
    let mut seeds = SeedTest { next: 0, due: uptime() + SEED_INTERVAL };
    let mut step = updater.listen(uptime());
    loop {
        match step {
            Step::Wait => {}
            Step::Watch => {
                inbox.found.reset();
                watch(link, &mut inbox.content.lock().await.key, updater.key(&name));
            }
            Step::Restart(trial) => return trial,
        }
        arm(updater.crash_register());
        let lacks_seed = updater.tries_settings() && seeds.fails(link);
        updater.is_denied = link.with_agent(Agent::are_updates_denied);
        publish(link, board, updater, lacks_seed);
        let look_again = uptime() + if lacks_seed { Duration::from_secs(1) } else { LOOK_INTERVAL };
        let deadline = updater.deadline().into_iter().chain([look_again]).min();
        step = match select(inbox.found.wait(), until(deadline)).await {
            Either::First(exists) => {
                let value = &inbox.content.lock().await.value;
                let keys: Vec<Key, 4> = link.with_agent(|agent| agent.pool().keys().iter().copied().take(4).collect());
                updater.on_value(uptime(), exists.then_some(value), Node { name: &name, gossip_keys: &keys })
            }
            Either::Second(()) => updater.on_time(uptime(), link.with_agent(has_server)),
        };
    }
}

fn watch(link: Handle, text: &mut String<128>, key: impl core::fmt::Display) {
    text.clear();
    if write!(text, "{key}").is_err() || link.input(|agent, now| agent.watch_for_updates(now, text)).is_err() {
        log!(error, "no updates: the agent has no memory to watch {}", text.as_str());
    }
}

/// Writes the state of the board into the node's metadata. What does not fit is left out, from the least important pair on.
#[inline(never)] // its buffers must not stay on the stack
fn publish<F: NorFlash>(link: Handle, board: &str, updater: &mut Updater<F>, lacks_seed: bool) {
    let mut metadata = updater.metadata();
    metadata.lacks_seed = lacks_seed;
    let pairs = metadata.all_pairs();
    let pairs = pairs.iter().map(|(key, value)| (*key, value.as_str()));
    let mut pairs: Vec<(&str, &str), 16> = [(BOARD, board)].into_iter().chain(pairs).collect();
    while link.input(|agent, now| agent.set_extra_meta(now, &pairs)).is_err()
        && let Some((key, _)) = pairs.pop()
    {
        log!(warn, "the node metadata {} does not fit: give the agent more memory for `request`", key);
    }
}

/// Tests the seeds of settings on trial. Other members still know the board's address and contact it, so it would be a member
/// with wrong seeds too, until it was off for long.
struct SeedTest {
    next: usize,
    due: Duration,
}

impl SeedTest {
    /// Whether no seed has answered so far. Tries the next one if that is due.
    fn fails(&mut self, link: Handle) -> bool {
        let (seeds, has_joined) = link.with_agent(|agent| (agent.pool().seeds(), agent.pool().has_joined()));
        // A remote board cannot be confirmed at all unless a seed works.
        if seeds.is_empty() || has_joined || link.with_agent(Agent::is_remote) {
            return false;
        }
        if uptime() >= self.due {
            self.due = uptime() + SEED_INTERVAL;
            self.next = (self.next + 1) % seeds.len();
            // A seed that is refused has not answered.
            let _ = link.command(Command::Join { seed: seeds[self.next], ignore_old: true });
        }
        true
    }
}

#[cfg(test)]
mod tests;
