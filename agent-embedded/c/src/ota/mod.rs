//! The functions of `include/lictor_ota.h`. They connect the state machine of `agent_embedded::update` with the agent.
//!
//! The functions of the slots run with the lock, because a chunk is written straight from the agent's memory. Only `restart` runs
//! without it.

mod slots;

use core::{ffi::c_int, fmt::Write as _, time::Duration};

use agent_core::{
    agent::{Agent, Regions},
    time::Instant,
};
use agent_embedded::{
    backtrace,
    report::{Reset, StartReason},
    update::{
        self, CHUNK, Metadata, TRIAL_TIMEOUT,
        updater::{Managed, ManagedStart, Step, Updater, has_server},
    },
};
use heapless::{String, Vec};

use crate::{
    config::{self, Config},
    control::RestartFn,
    error::{Error, Result, code},
    logging,
    port::{self, Clock},
    shared::{self, Callback},
};
use slots::{Functions, Slots};

/// Time between two looks at the agent, and at the firmware's wish to delay a restart.
const LOOK: Duration = Duration::from_secs(1);
/// Bytes of the longest key.
const KEY: usize = 128;

/// The state of updates.
struct Updates {
    updater: Updater<Managed<Functions>>,
    product: &'static str,
    functions: Functions,
    /// It starts with `lictor_updates`, which may be long before the agent.
    clock: Clock,
    /// The uptime of the next look.
    due: Duration,
    /// The key that the agent reads for updates.
    key: String<KEY>,
    /// The agent must read [`Updater::key`] anew.
    must_watch: bool,
    must_restart: bool,
    /// What the agent has got last.
    published: Option<Metadata>,
}

/// What the firmware wants of restarts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restart {
    Allowed,
    Delayed,
    Begun,
}

// These are not in the lent memory, because `LICTOR_MEMORY` has no room for them. The port's lock guards the first two.
static mut UPDATES: Option<Updates> = None;
static mut RESTART: Restart = Restart::Allowed;
/// The agent reads all watched keys into this.
static mut WATCH: [u8; KEY + CHUNK] = [0; _];

/// # Safety
/// The lock is held, and no other result of this function is in use.
unsafe fn updates() -> Option<&'static mut Updates> {
    let updates = &raw mut UPDATES;
    // SAFETY: the caller's promise.
    unsafe { (*updates).as_mut() }
}

fn locked<R>(work: impl FnOnce() -> R) -> R {
    port::lictor_port_lock();
    let result = work();
    port::lictor_port_unlock();
    result
}

#[unsafe(no_mangle)]
extern "C" fn lictor_delay_restart(is_delayed: c_int) -> c_int {
    // SAFETY: the lock is held.
    code(locked(|| unsafe {
        if RESTART == Restart::Begun {
            return Err(Error::Again);
        }
        RESTART = if is_delayed == 0 { Restart::Allowed } else { Restart::Delayed };
        Ok(())
    }))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_updates(config: Option<&Config>, slots: Option<&Slots>) -> c_int {
    update::keep_mark_of_c();
    let Some((config, slots)) = config.zip(slots) else {
        return Error::Invalid.log(&["lictor_updates: config or slots is NULL"]) as c_int;
    };
    // SAFETY: the header's contract.
    let begun = shared::before_start(|| unsafe { begin(config, slots) });
    let begun = begun.unwrap_or_else(|| Err(Error::Invalid.log(&["lictor_updates: call it before lictor_start"])));
    code(begun.map(restart))
}

/// Returns the function that restarts the device, if it must roll back at once.
///
/// # Safety
/// The lock is held, and the pointers are as the headers say.
unsafe fn begin(config: &Config, slots: &Slots) -> Result<Option<Callback<RestartFn>>> {
    // SAFETY: the caller's promise.
    if unsafe { updates() }.is_some() {
        return Err(Error::Invalid.log(&["lictor_updates: call it once"]));
    }
    // SAFETY: the caller's promise.
    let (settings, (product, functions, saved)) = unsafe { (config.page()?, slots.read()?) };
    let (reset, crash_register) = match config::reason(config.reset)? {
        StartReason::Reset(reset) => (reset, functions.crashes()),
        _ => (Reset::Software, 0),
    };
    let (room, slot, is_on_trial) = (slots.room, slots.running.into(), slots.is_on_trial != 0);
    let start = ManagedStart { board: product, room, slot, is_on_trial, reset, crash_register, settings, saved };
    let (mut updater, step) = Updater::boot_managed(functions, &start);
    backtrace::set_release(updater.metadata().release);
    if !updater.has_keys() {
        logging::warn(&["the settings have no update key, so the device takes no OTA updates"]);
    }
    functions.set_crashes(updater.crash_register());
    let place = &raw mut UPDATES;
    // SAFETY: the lock is held.
    let updates = unsafe { &mut *place }.insert(Updates {
        updater,
        product,
        functions,
        clock: Clock::start(),
        due: Duration::ZERO,
        key: String::new(),
        must_watch: false,
        must_restart: false,
        published: None,
    });
    Ok((step != Step::Wait).then(|| updates.begin_restart()))
}

/// The lock must not be held.
fn restart(callback: Option<Callback<RestartFn>>) {
    if let Some(Callback { function, arg }) = callback {
        // SAFETY: the firmware has given this function for this purpose.
        unsafe { function(arg) }
    }
}

/// The name that the device has as its `board`, if it takes updates. The lock must not be held.
pub fn product() -> Option<&'static str> {
    // SAFETY: the lock is held.
    locked(|| unsafe { updates() }.map(|updates| updates.product))
}

/// Gives a new agent the memory for chunks.
///
/// # Safety
/// No other agent runs.
pub unsafe fn add_memory(regions: &mut Regions<'static>) {
    let watch = &raw mut WATCH;
    // SAFETY: the caller's promise.
    regions.watch = unsafe { &mut *watch };
}

/// Connects a new agent, so that its first registration has the release. The lock must not be held.
pub fn attach(agent: &mut Agent<'_>) {
    locked(|| {
        // SAFETY: the lock is held.
        let Some(updates) = unsafe { updates() }.filter(|updates| updates.updater.has_keys()) else { return };
        let uptime = updates.uptime();
        let step = updates.updater.listen(uptime);
        updates.note(step);
        updates.published = None;
        updates.tell(agent, Instant::ZERO);
    });
}

/// Keeps the time while the device has no address, for which a new release may be the reason. The lock must not be held.
pub fn wait_for_address() {
    restart(locked(|| {
        // SAFETY: the lock is held.
        let updates = unsafe { updates() }?;
        updates.look(None);
        updates.restart_if_due()
    }));
}

/// Handles the value of a watched key if it is that of updates, and returns whether it is. That may take a third of a second.
///
/// # Safety
/// The lock is held.
#[inline(never)] // keeps this frame off the caller's stack
pub unsafe fn on_value(key: &str, value: Option<&[u8]>, whole_len: u32) -> bool {
    // SAFETY: the caller's promise.
    let Some(updates) = unsafe { updates() }.filter(|updates| updates.key == key) else { return false };
    if !updates.is_frozen() {
        let uptime = updates.uptime();
        updates.updater.is_restart_delayed = is_delayed();
        let step = updates.updater.on_managed_value(uptime, value.filter(|value| value.len() == whole_len as usize));
        updates.note(step);
    }
    true
}

/// Does what is due, and returns the function that restarts the device if that is.
///
/// # Safety
/// The lock is held.
#[inline(never)] // keeps this frame off the caller's stack
pub unsafe fn work(agent: &mut Agent<'_>, now: Instant) -> Option<Callback<RestartFn>> {
    // SAFETY: the caller's promise.
    let updates = unsafe { updates() }?;
    updates.look(Some(agent));
    let restart = updates.restart_if_due();
    if restart.is_none() && updates.updater.has_keys() {
        updates.tell(agent, now);
    }
    restart
}

/// Whether a restart would end a trial.
///
/// # Safety
/// The lock is held.
pub unsafe fn is_on_trial() -> bool {
    // SAFETY: the caller's promise.
    unsafe { updates() }.is_some_and(|updates| updates.updater.is_on_trial())
}

/// The lock must be held.
fn is_delayed() -> bool {
    // SAFETY: only functions that hold the lock call this.
    unsafe { RESTART == Restart::Delayed }
}

impl Updates {
    fn uptime(&mut self) -> Duration {
        Duration::from_micros(self.clock.now().as_micros())
    }

    /// A device that is about to start the other slot must not write to it, or confirm this one.
    fn is_frozen(&self) -> bool {
        self.must_restart && self.updater.is_leaving()
    }

    fn note(&mut self, step: Step) {
        self.must_watch |= step == Step::Watch;
        self.must_restart |= matches!(step, Step::Restart(_));
        self.functions.set_crashes(self.updater.crash_register());
        // The firmware runs before the restart, and must not open its valve then.
        if self.must_restart && !is_delayed() {
            self.begin_restart();
        }
    }

    /// Passes the time to the updater, if that is due.
    fn look(&mut self, agent: Option<&Agent<'_>>) {
        let uptime = self.uptime();
        if uptime < self.due || self.is_frozen() {
            return;
        }
        self.due = uptime + LOOK;
        self.updater.is_restart_delayed = is_delayed();
        self.updater.is_denied = agent.is_some_and(Agent::are_updates_denied);
        let step = self.updater.on_time(uptime, agent.is_some_and(has_server));
        self.note(step);
    }

    fn restart_if_due(&mut self) -> Option<Callback<RestartFn>> {
        let is_overdue = self.updater.is_on_trial() && self.uptime() >= TRIAL_TIMEOUT;
        (self.must_restart && (is_overdue || !is_delayed())).then(|| self.begin_restart())
    }

    fn begin_restart(&mut self) -> Callback<RestartFn> {
        // SAFETY: only functions that hold the lock have `self`.
        unsafe { RESTART = Restart::Begun };
        self.functions.set_crashes(0);
        self.functions.restart
    }

    /// Gives the agent the next key to read, and the metadata if that has changed.
    fn tell(&mut self, agent: &mut Agent<'_>, now: Instant) {
        if core::mem::take(&mut self.must_watch) {
            self.key.clear();
            let is_written = write!(self.key, "{}", self.updater.key(agent.pool().local().name)).is_ok();
            if !is_written || agent.watch_for_updates(now, &self.key).is_err() {
                logging::error(&["no OTA updates: the name of the device is too long for its order's key"]);
            }
        }
        let metadata = self.updater.metadata();
        if self.published.replace(metadata) != Some(metadata) {
            publish(agent, now, &metadata);
        }
    }
}

/// What does not fit is left out, from the least important pair on.
#[inline(never)] // keeps its buffers off the caller's stack
fn publish(agent: &mut Agent<'_>, now: Instant, metadata: &Metadata) {
    let pairs = metadata.all_pairs();
    let mut pairs: Vec<(&str, &str), 15> = pairs.iter().map(|(key, value)| (*key, value.as_str())).collect();
    while agent.set_meta_of_updates(now, &pairs).is_err()
        && let Some((key, _)) = pairs.pop()
    {
        logging::warn(&["the node metadata ", key, " does not fit into a call to a server"]);
    }
}
