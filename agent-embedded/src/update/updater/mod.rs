//! The state machine of OTA updates on a board. It owns the [`Storage`], and has no network and no clock: its driver reads the key
//! that it names, and passes in the value and the uptime.

mod boot;
mod managed;
mod probation;
mod release;
mod settings;

use core::time::Duration;

use agent_core::{
    agent::{Agent, SyncProblem},
    pool::MemberStatus,
    wire::crypt::Key,
};
#[cfg(feature = "update")]
pub(super) use boot::read_settings;
pub use boot::{Boot, SettingsArea};
use ed25519_compact::sha512;
use embedded_storage::nor_flash::NorFlash;

pub use managed::ManagedStart;

pub use super::managed::{Managed, Sdk};
use super::{
    CHUNK, KeyId, Layout, Metadata, Order, Panic, Protection, Refusal, SettingsOrder, Status, StoreKey, TRIAL_TIMEOUT,
    annex::Spare, crashes::Crashes, key_log::KeyLog, settings_trial::SettingsTrial, slots::Slots, storage::Storage,
    verdict::Situation,
};
use crate::{fmt::log, provision::FORMAT, report::Reset};

/// Time between two checks whether the order has been read. The agent repeats a read that fails every 15 to 30 s.
const READ_CHECK: Duration = Duration::from_secs(45);
/// After so many such checks with a server in reach, the board reports [`Status::Unreadable`].
const READ_CHECKS: u8 = 2;

/// What the driver must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Step {
    /// Wait for a change of the key, or for [`Updater::deadline`].
    Wait,
    /// Read [`Updater::key`] anew, and then watch it.
    Watch,
    /// Restart the board. A number goes into the register that makes the next start a trial.
    Restart(Option<u32>),
}

/// What the agent knows about its node.
#[derive(Clone, Copy)]
pub struct Node<'a> {
    pub name: &'a str,
    pub gossip_keys: &'a [Key],
}

/// Whether the agent reaches a server, for [`Updater::on_time`].
pub fn has_server(agent: &Agent<'_>) -> bool {
    if agent.is_remote() {
        return agent.is_connected();
    }
    agent.sync_problem() != Some(SyncProblem::NoServer)
        && agent.members().any(|member| member.is_server() && member.status == MemberStatus::Alive)
}

/// The bytes of an order for a release.
type OrderBytes = [u8; Order::LEN];

#[allow(clippy::large_enum_variant, reason = "there is no heap")]
enum Phase {
    /// It watches its order.
    Listening,
    /// It waits for the chunk that begins `at` bytes into the image.
    Loading { order: OrderBytes, at: u32, hash: sha512::Hash, failures: usize, timeout: Duration },
    /// The release is whole. It reads the order again, because that may have been withdrawn meanwhile.
    Loaded { order: OrderBytes },
    /// The download has failed. It watches its order, and loads again at `retry` if that is still the same.
    Backoff { order: OrderBytes, failures: usize, retry: Option<Duration> },
}

/// Updates a board. All times are uptimes.
pub struct Updater<F> {
    board: &'static str,
    layout: Layout,
    /// The slot that runs.
    slot: usize,
    /// The keys of the settings.
    keys: [[u8; 32]; 2],
    pub(super) slots: Slots<F>,
    key_log: Option<KeyLog>,
    settings: Option<SettingsTrial>,
    /// The format of the settings that the board runs with, or 0 if that is unknown.
    settings_format: u8,
    protection: Option<Protection>,
    /// Whether a missing order ends the trial. A board that tries another name may find its order only later.
    expects_order: bool,
    phase: Phase,
    status: Status,
    /// The attempt of the order that `status` is about.
    attempt: u32,
    /// While the order has not been read: when that is checked next, and how often it was with a server in reach.
    unread: Option<(Duration, u8)>,
    reset: Option<Reset>,
    panic: Option<Panic>,
    crashes: Crashes,
    /// The time of the last call of [`on_time`](Self::on_time).
    now: Duration,
    /// When the board last reached a server, or zero.
    had_server: Duration,
    /// Whether a server has refused the token for the last read. The driver sets it.
    pub is_denied: bool,
    /// The same when the last download failed.
    was_denied: bool,
    /// Whether the firmware wants no restart now, so that no trial may begin. The driver sets it.
    pub is_restart_delayed: bool,
}

impl<F: NorFlash> Updater<F> {
    /// Reads the board's record.
    pub(super) fn new(flash: F, board: &'static str, layout: Layout, slot: usize, keys: [[u8; 32]; 2]) -> Self {
        Updater::with_slots(Slots::new(flash, layout, slot), board, keys)
    }

    /// Handles the value of [`key`](Self::key). `None`: there is no such key.
    pub fn on_value(&mut self, now: Duration, value: Option<&[u8]>, node: Node<'_>) -> Step {
        let was_confirmed = self.slots.is_confirmed();
        let step = self.obey(now, value, |updater, order| updater.on_settings_order(order, node));
        if self.slots.is_confirmed() && !was_confirmed {
            self.save_key();
        }
        step
    }

    /// Makes the record and the [`KeyLog`] agree on the key that replaces the everyday key of the settings.
    pub(super) fn save_key(&mut self) {
        let Some(log) = self.key_log.filter(|_| self.has_keys() && !self.is_on_trial()) else { return };
        let ([everyday, _], key) = (self.keys, self.slots.record.key);
        if key != [0; 32] {
            log.note(&mut self.slots.flash, &everyday, &key);
        } else if let Some(key) = log.replacement(&mut self.slots.flash, &everyday) {
            self.slots.set_key(key);
            // The replaced key must not count, even if the flash is worn out.
            self.slots.record.key = key;
        }
    }
}

impl<F: Storage> Updater<F> {
    fn with_slots(slots: Slots<F>, board: &'static str, keys: [[u8; 32]; 2]) -> Self {
        let Slots { layout, slot, .. } = slots;
        let mut updater = Updater {
            board,
            layout,
            slot,
            keys,
            key_log: None,
            settings: None,
            settings_format: 0,
            protection: None,
            expects_order: true,
            phase: Phase::Listening,
            status: Status::Idle,
            attempt: slots.record.attempt,
            unread: None,
            reset: None,
            panic: None,
            crashes: Crashes::default(),
            now: Duration::ZERO,
            had_server: Duration::ZERO,
            is_denied: false,
            was_denied: false,
            is_restart_delayed: false,
            slots,
        };
        let releases = updater.slots.record.releases;
        if updater.is_on_trial() {
            updater.status = Status::Trial(releases[slot]);
        } else if matches!(updater.slots.annex.spare, Spare::Tried | Spare::NoRollback) {
            updater.status = updater.after_trial(releases[1 - slot]);
        }
        updater
    }

    /// Whether the release that runs, or its settings, are still to be confirmed.
    pub fn is_on_trial(&self) -> bool {
        self.situation().is_on_trial() || self.tries_settings() || self.is_comparing()
    }

    /// When the board rolls back. `None`: it is not on trial.
    pub fn trial_end(&self) -> Option<Duration> {
        self.is_on_trial().then(|| if self.is_comparing() { probation::COMPARISON } else { TRIAL_TIMEOUT })
    }

    /// Whether the settings are still to be confirmed.
    pub fn tries_settings(&self) -> bool {
        self.settings.is_some_and(|settings| settings.is_on)
    }

    /// Whether the board has a key that can sign its updates.
    pub fn has_keys(&self) -> bool {
        self.keys != [[0; 32]; 2]
    }

    /// What the register for crashes must have now. Before a planned restart, the driver clears it.
    pub fn crash_register(&self) -> u32 {
        if self.is_on_trial() { 0 } else { self.crashes.word() }
    }

    /// What the board says about itself.
    pub fn metadata(&mut self) -> Metadata {
        let format = if F::TAKES_SETTINGS { self.max_format().min(FORMAT) } else { 0 };
        let (situation, annex) = (self.situation(), self.slots.annex);
        let [everyday_key, emergency_key] = situation.current_keys().map(KeyId::of);
        let is_unreadable = !self.is_on_trial() && self.unread.is_some_and(|(_, checks)| checks >= READ_CHECKS);
        // While there is an order, the rollout needs the answer to it.
        let is_unwritable = self.slots.flash.is_unwritable() && matches!(self.phase, Phase::Listening);
        let other_if = |spare| (annex.spare == spare).then_some(situation.record.releases[1 - self.slot]);
        Metadata {
            release: situation.release(),
            status: match self.status {
                _ if is_unreadable => Status::Unreadable,
                Status::Idle | Status::Damaged(_) if is_unwritable => Status::Unwritable,
                status => status,
            },
            settings_format: Some(format),
            protection: self.protection,
            attempt: Some(self.attempt),
            settings_attempt: self.settings.and_then(|settings| settings.last).map(|(attempt, _)| attempt),
            image: annex.images[self.slot],
            everyday_key,
            emergency_key,
            reset: self.reset,
            panic: self.panic,
            crashes: self.crashes.count,
            crash_loop: other_if(Spare::CrashLoop),
            lost_servers: other_if(Spare::LostServers),
            is_denied: self.is_denied || self.was_denied && matches!(self.phase, Phase::Backoff { .. }),
            lacks_seed: false,
        }
    }

    /// The key that the driver must read.
    pub fn key<'a>(&self, node: &'a str) -> StoreKey<'a> {
        let Phase::Loading { order, at, .. } = &self.phase else { return StoreKey::Order(node) };
        let Some(Order { ticket, .. }) = Order::read(order) else { return StoreKey::Order(node) };
        let image = (1 - self.slot).min(ticket.images() - 1);
        StoreKey::Chunk { board: self.board, release: ticket.release(), image, index: *at as usize / CHUNK }
    }

    /// When [`on_time`](Self::on_time) must be called next.
    pub fn deadline(&self) -> Option<Duration> {
        let of_phase = match self.phase {
            Phase::Loading { timeout, .. } => Some(timeout),
            Phase::Backoff { retry, .. } => retry,
            Phase::Listening | Phase::Loaded { .. } => None,
        };
        let unread = self.unread.filter(|(_, checks)| *checks < READ_CHECKS).map(|(due, _)| due);
        let others = [self.trial_end(), self.crashes.deadline(self.now), self.probation_deadline()];
        [of_phase, unread].into_iter().chain(others).flatten().min()
    }

    /// Begins to watch the order. Call it when the agent runs.
    pub fn listen(&mut self, now: Duration) -> Step {
        self.unread = Some((now + READ_CHECK, 0));
        Step::Watch
    }

    /// Does what is due. `has_server`: the agent reaches a server.
    pub fn on_time(&mut self, now: Duration, has_server: bool) -> Step {
        if self.trial_end().is_some_and(|end| now >= end) {
            log!(error, "nobody has confirmed this release, or these settings: rolling back");
            return Step::Restart(None);
        }
        self.now = now;
        if has_server {
            self.had_server = now;
        }
        let had_crashed = self.crashes.count > 0;
        self.crashes.on_time(now, has_server);
        // Without a crash, the panic would seem to be that of a release that was rolled back.
        self.panic.take_if(|_| had_crashed && self.crashes.count == 0);
        if let Some(step) = self.check_probation(now) {
            return step;
        }
        if let Some((due, checks)) = self.unread.as_mut().filter(|(due, _)| now >= *due) {
            *due = now + READ_CHECK;
            *checks = if has_server { checks.saturating_add(1) } else { 0 };
        }
        match self.phase {
            Phase::Loading { timeout, .. } if now >= timeout => self.on_chunk(now, None),
            Phase::Backoff { order, failures, retry: Some(retry) } if now >= retry => self.load(now, order, failures),
            Phase::Loaded { .. } if !self.is_restart_delayed => self.end_waiting(now),
            _ => Step::Wait,
        }
    }

    /// Handles the value of [`key`](Self::key). `on_settings` gets an order for settings, and returns `None` if the board is on
    /// trial for something else.
    fn obey(
        &mut self,
        now: Duration,
        value: Option<&[u8]>,
        on_settings: impl FnOnce(&mut Self, SettingsOrder<'_>) -> Option<Step>,
    ) -> Step {
        self.had_server = now;
        if self.is_comparing() {
            return self.win_comparison();
        }
        if matches!(self.phase, Phase::Loading { .. }) {
            return self.on_chunk(now, value);
        }
        self.unread = None;
        let value = value.unwrap_or_default();
        let step = match (SettingsOrder::read(value), Order::read(value)) {
            (Some(order), _) => on_settings(self, order),
            (_, Some(order)) => self.on_release_order(now, &order),
            _ => None,
        };
        step.unwrap_or_else(|| self.on_no_order())
    }

    /// There is no order that the board can obey now. Its last result stays, for `lictor device list`.
    fn on_no_order(&mut self) -> Step {
        // By this status, `device update -follow` knows that another order would only wait again.
        if matches!(self.status, Status::Waiting(_)) && self.is_restart_delayed {
            return Step::Wait;
        }
        // A whole download stays, so that the next order for it fits into a short pause between two delays.
        if !matches!(self.phase, Phase::Loaded { .. }) {
            self.phase = Phase::Listening;
        }
        if self.is_on_trial() && self.expects_order {
            log!(warn, "the order for this trial was withdrawn: rolling back");
            return Step::Restart(None);
        }
        if matches!(self.status, Status::Loading(_) | Status::Waiting(_)) {
            self.status = Status::Idle;
        }
        Step::Wait
    }

    /// What the board says about the release that it has tried last.
    fn after_trial(&self, release: u32) -> Status {
        match self.slots.annex.spare {
            Spare::NoRollback => Status::Refused(release, Refusal::CannotRollBack),
            _ => Status::RolledBack(release),
        }
    }

    /// Ends the work on an order.
    fn report(&mut self, status: Status) -> Step {
        self.phase = Phase::Listening;
        self.status = status;
        Step::Wait
    }

    /// The newest format of settings that the board accepts. The format that it runs with never makes things worse.
    fn max_format(&mut self) -> u8 {
        self.slots.common_format().max(self.settings_format)
    }

    fn situation(&self) -> Situation<'static> {
        Situation {
            board: self.board,
            layout: self.layout,
            slot: self.slot,
            record: self.slots.record,
            keys: self.keys,
        }
    }
}

#[cfg(test)]
mod tests;
