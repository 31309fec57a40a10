//! The task that loads releases, tries them, and keeps them if the cluster says so.

use core::{cell::RefCell, mem::take};

use agent_core::{
    agent::{Command, Event},
    wire::rpc::Text,
};
use embassy_futures::select::{Either, select};
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, signal::Signal};
use embassy_time::{Duration, Instant, Timer, with_timeout};
use embedded_storage::nor_flash::NorFlash;
use heapless::Vec;

use super::{
    Image, Layout, Order, Parcel, RELEASE, SECURED_BY, SECURED_BY_CHANNEL, SECURED_BY_TOKEN, SETTINGS_FORMAT,
    SETTINGS_TRIAL, SettingsOrder, SettingsPages, UPDATE,
    settings_trial::{Judgement, SettingsTrial},
    slots::{PIECE, Slots},
    verdict::{Situation, Verdict},
};
use crate::{
    Handle, Listen,
    fmt::log,
    provision::{FORMAT, MAX_IMAGE, MoreSettings, Settings, format_of},
};

/// Where the keys for updates are in the key-value store.
pub const KEYS: &str = "lictor/";
/// How long a release waits for its confirmation.
const TRIAL: Duration = Duration::from_secs(600);
const PATIENCE: Patience = Patience {
    piece: Duration::from_secs(180),
    again: [Duration::from_secs(60), Duration::from_secs(600), Duration::from_secs(3600)],
};

/// Where the agent leaves the values that it reads for [`Updates`]. Pass it to [`Probes::tell`](crate::Probes::tell).
pub struct Inbox {
    value: RefCell<Vec<u8, PIECE>>,
    /// The whole value's bytes, or `None` if there is no such key.
    found: Signal<NoopRawMutex, Option<u32>>,
}

impl Inbox {
    /// An empty one.
    #[allow(clippy::new_without_default, reason = "a default would be built on the stack")]
    pub const fn new() -> Self {
        Inbox { value: RefCell::new(Vec::new()), found: Signal::new() }
    }
}

impl Listen for Inbox {
    fn hear(&self, event: &Event<'_>) {
        // Other keys are those of the firmware.
        if let Event::Watched { key, value, octets } = *event
            && key.starts_with(KEYS)
        {
            let mut place = self.value.borrow_mut();
            place.clear();
            place.extend(value.unwrap_or_default().iter().copied().take(PIECE));
            self.found.signal(value.map(|_| octets));
        }
    }
}

/// A pair of the node's metadata.
type Pair = (&'static str, &'static str);
/// Most pairs of the firmware.
const OWN_PAIRS: usize = 6;
/// Most pairs of a node: those of the firmware, and four about updates.
const PAIRS: usize = OWN_PAIRS + 4;
/// The formats of settings as text.
const FORMATS: [&str; FORMAT as usize + 1] = ["0", "1", "2", "3", "4", "5", "6", "7"];
/// How many different metadata a board can have from one start to the next.
const NOTES: usize = 24;

/// Memory for the node's metadata. The agent borrows it for ever, so each text has a place of its own.
pub struct Notes {
    texts: [[u8; 40]; NOTES],
    lists: [[Pair; PAIRS]; NOTES],
}

impl Notes {
    /// Unused memory.
    #[allow(clippy::new_without_default, reason = "a default would be built on the stack")]
    pub const fn new() -> Self {
        Notes { texts: [[0; 40]; NOTES], lists: [[("", ""); PAIRS]; NOTES] }
    }
}

/// What the board knows about itself.
#[derive(Clone, Copy)]
pub struct Firmware {
    /// The kind of board, such as `pico-w`.
    pub board: &'static str,
    /// Its other metadata, at most six pairs.
    pub meta: &'static [Pair],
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
pub struct Updates<F> {
    firmware: Firmware,
    slots: Slots<F>,
    texts: &'static mut [[u8; 40]],
    lists: &'static mut [[Pair; PAIRS]],
    told: Vec<&'static [Pair], NOTES>,
    settings: Option<SettingsTrial>,
    /// The format of the settings that the board runs with, or 0 if that is unknown.
    settings_format: u8,
    /// The value of [`SECURED_BY`].
    secured_by: Option<&'static str>,
    /// Tests have less of it.
    patience: Patience,
}

/// How long a download waits.
struct Patience {
    /// For one piece. The agent repeats a read that fails every 15 to 30 s, also one that ACLs forbid.
    piece: Duration,
    /// After these times, a release whose pieces were missing or damaged is loaded again.
    again: [Duration; 3],
}

/// A release that could not be loaded.
struct Failure {
    order: [u8; Order::LEN],
    times: usize,
    /// When it is tried again, if at all.
    again: Option<Instant>,
}

impl<F: NorFlash> Updates<F> {
    /// Reads the board's record. `notes` must be unused.
    pub fn new(firmware: Firmware, flash: F, notes: &'static mut Notes) -> Self {
        let slots = Slots::new(flash, firmware.layout, firmware.slot);
        let Notes { texts, lists } = notes;
        Updates {
            firmware,
            slots,
            texts,
            lists,
            told: Vec::new(),
            settings: None,
            settings_format: 0,
            secured_by: None,
            patience: PATIENCE,
        }
    }

    /// Also accepts settings from afar. `is_on_trial` is what [`choose_settings`](super::choose_settings) has returned.
    /// Without this call, the board says that it refuses them.
    pub fn with_settings(mut self, pages: SettingsPages, is_on_trial: bool) -> Self {
        let settings = SettingsTrial::new(&mut self.slots.flash, pages, is_on_trial);
        self.settings = Some(settings);
        let mut page = [0; MAX_IMAGE];
        // A page that cannot be read has no settings.
        let _ = self.slots.flash.read(settings.current(), &mut page);
        self.with_current_settings(&page)
    }

    /// Refuses releases that cannot read the settings in `page`, with which the board runs. Without this call, such a release
    /// is tried and rolled back. [`with_settings`](Self::with_settings) includes it.
    pub fn with_current_settings(mut self, page: &[u8]) -> Self {
        self.settings_format = format_of(page).unwrap_or_default();
        self.secured_by = match MoreSettings::decode(page).is_ok_and(|more| more.require_channel) {
            true => Some(SECURED_BY_CHANNEL),
            false => Settings::decode(page).is_ok_and(|it| !it.token.is_empty()).then_some(SECURED_BY_TOKEN),
        };
        self
    }

    /// The newest format of settings that the board accepts. The format that it runs with never makes things worse.
    fn max_format(&mut self) -> u8 {
        self.slots.common_format().max(self.settings_format)
    }

    /// Also tells Espressif's boot loader which slot starts. The firmware must have called
    /// [`end_otadata_trial`](super::end_otadata_trial). [`Firmware::restart`] then only needs to keep [`SETTINGS_TRIAL`].
    pub fn with_otadata(mut self) -> Self {
        self.slots.has_otadata = true;
        self
    }

    /// Whether the release that runs, or its settings, are still to be confirmed.
    pub fn is_on_trial(&self) -> bool {
        self.situation().is_on_trial() || self.tries_settings()
    }

    fn tries_settings(&self) -> bool {
        self.settings.is_some_and(|settings| settings.is_on)
    }

    /// Whether there was no confirmation for so long that the old release or settings must return. [`run`](Self::run) takes care of it.
    /// A board that waits for its network must ask, and restart: the new release may be the reason why it has none.
    pub fn is_overdue(&self) -> bool {
        self.is_on_trial() && Instant::now() >= Instant::MIN + TRIAL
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
        self.firmware.keys != [[0; 32]; 2]
    }

    /// Watches the orders for this board and obeys them, for ever. `inbox` must hear all events of the agent. The firmware can
    /// watch a key of its own by [`Link::watch_second`](crate::Link::watch_second).
    pub async fn run(mut self, link: Handle, inbox: &Inbox) -> ! {
        self.obey(link, inbox).await
    }

    async fn obey(&mut self, link: Handle, inbox: &Inbox) -> ! {
        let mut key = Text::<128>::new("lictor/updates/");
        link.look(|agent| key.push(agent.pool().local().name.as_bytes()));
        let situation = self.situation();
        let own = situation.release();
        let end = self.is_on_trial().then_some(Instant::MIN + TRIAL);
        match self.tries_settings() {
            true => self.tell_text(link, "settings trial"),
            false => self.tell(link, own, if end.is_some() { "trial" } else { "" }),
        }
        let mut failure: Option<Failure> = None;
        // The order whose release is whole in the other slot.
        let mut loaded = None;
        self.watch(link, inbox, key.as_str());
        loop {
            let on_trial = self.is_on_trial();
            let again = failure.as_ref().and_then(|failure| failure.again);
            let deadline = if on_trial { end } else { again }.unwrap_or(Instant::MAX);
            let is_late = matches!(select(inbox.found.wait(), Timer::at(deadline)).await, Either::Second(()));
            if is_late && on_trial {
                log!(error, "nobody has confirmed this release, or these settings: the old ones return");
                (self.firmware.restart)(None);
            }
            if !is_late && self.obey_settings(link, &inbox.value.borrow()) {
                failure = None;
                continue;
            }
            let mut bytes = [0; Order::LEN];
            match &failure {
                Some(failure) if is_late => bytes = failure.order,
                _ => {
                    let value = inbox.value.borrow();
                    bytes.iter_mut().zip(value.iter()).for_each(|(place, byte)| *place = *byte);
                }
            }
            let Some(order) = Order::read(&bytes) else {
                if !on_trial {
                    self.tell(link, 0, "");
                }
                failure = None;
                continue;
            };
            // Only the order that is in the store now is loaded again.
            failure.take_if(|failure| failure.order != bytes);
            let (release, format) = (order.ticket.release(), order.ticket.settings_format());
            match self.situation().judge(&order) {
                Verdict::Nothing if on_trial => {}
                Verdict::Nothing => self.tell(link, 0, ""),
                Verdict::Returned => self.tell(link, release, "returned"),
                Verdict::Refused(why) => {
                    let mut text = Text::<32>::new("refused: ");
                    text.push(why.as_bytes());
                    self.tell(link, release, text.as_str());
                }
                Verdict::Keep(next_key) => {
                    // If the flash is worn out, the trial ends without a confirmation.
                    if self.slots.keep(next_key) {
                        log!(info, "release {} stays", release);
                        self.tell(link, 0, "");
                    }
                }
                Verdict::Try if format < self.settings_format => {
                    self.tell(link, release, "refused: cannot read settings")
                }
                Verdict::Try if loaded == Some(bytes) => {
                    self.slots.end_loading(format);
                    if let Some(trial) = self.slots.begin_trial(release, order.attempt) {
                        log!(info, "trying release {}", release);
                        (self.firmware.restart)(Some(trial));
                    }
                    self.tell(link, release, "damaged");
                }
                Verdict::Try => {
                    let times = match &failure {
                        // The same order arrives again after each attempt to load.
                        Some(_) if !is_late => continue,
                        Some(failure) => failure.times,
                        None => 0,
                    };
                    loaded = None;
                    self.tell(link, release, "loading");
                    let other = 1 - self.firmware.slot;
                    let image = order.ticket.image(other);
                    let mut prefix = Text::<64>::new("lictor/firmware/");
                    prefix.push(self.firmware.board.as_bytes());
                    prefix.push(b"/");
                    prefix.push_number(release.into());
                    prefix.push(if other > 0 && order.ticket.images() > 1 { b"/b/" } else { b"/a/" });
                    if self.slots.begin_loading(format) && self.load(link, inbox, prefix.as_str(), image).await {
                        // The order may have been taken back meanwhile.
                        (loaded, failure) = (Some(bytes), None);
                        self.watch(link, inbox, key.as_str());
                        continue;
                    }
                    self.tell(link, release, "damaged");
                    let again = self.patience.again.get(times).map(|time| Instant::now() + *time);
                    failure = Some(Failure { order: bytes, times: times + 1, again });
                    self.watch(link, inbox, key.as_str());
                }
            }
        }
    }

    /// Obeys an order about settings. Returns whether there is nothing else to do.
    fn obey_settings(&mut self, link: Handle, value: &[u8]) -> bool {
        match SettingsOrder::read(value) {
            Some(SettingsOrder::Keep(attempt)) => self.keep_settings(link, attempt),
            Some(SettingsOrder::Try(parcel)) if !self.is_on_trial() => self.try_settings(link, parcel),
            Some(SettingsOrder::Try(_)) => {}
            // Only a confirmation counts in a trial of settings.
            None => return self.tries_settings(),
        }
        true
    }

    /// Keeps the settings on trial, if the order is for them.
    fn keep_settings(&mut self, link: Handle, attempt: u32) {
        if let Some(settings) = self.settings.as_mut().filter(|settings| settings.tries(attempt)) {
            settings.keep(&mut self.slots.flash);
            log!(info, "the new settings stay");
            (self.firmware.restart)(None);
        }
        if !self.is_on_trial() {
            self.tell(link, 0, "");
        }
    }

    /// Restarts with new settings, unless there is a reason against it.
    fn try_settings(&mut self, link: Handle, parcel: Parcel<'_>) {
        let (situation, max_format) = (self.situation(), self.max_format());
        let Some(settings) = &mut self.settings else {
            return self.tell_text(link, "settings refused: it takes them by cable");
        };
        let judged = link.look(|agent| {
            let pool = agent.pool();
            settings.judge(&mut self.slots.flash, parcel, pool.local().name, pool.keys(), &situation, max_format)
        });
        match judged {
            Judgement::Try => {
                log!(info, "trying new settings");
                (self.firmware.restart)(Some(SETTINGS_TRIAL));
            }
            Judgement::Kept => self.tell(link, 0, ""),
            Judgement::Returned => self.tell_text(link, "settings returned"),
            Judgement::Refused(why) => {
                let mut text = Text::<40>::new("settings refused: ");
                text.push(why.as_bytes());
                self.tell_text(link, text.as_str());
            }
        }
    }

    fn situation(&self) -> Situation<'static> {
        let Firmware { board, layout, slot, keys, .. } = self.firmware;
        Situation { board, layout, slot, record: self.slots.record, keys }
    }

    fn watch(&self, link: Handle, inbox: &Inbox, key: &str) {
        inbox.found.reset();
        if link.command(Command::Watch { key }).is_err() {
            log!(error, "no updates: the agent has no memory to watch {}", key);
        }
    }

    /// Loads an image into the other slot. Returns whether it is there without a fault.
    async fn load(&mut self, link: Handle, inbox: &Inbox, prefix: &str, image: Image) -> bool {
        let len = image.len as usize;
        for (number, at) in (0..len).step_by(PIECE).enumerate() {
            let mut key = Text::<72>::new(prefix);
            for unit in [1000, 100, 10, 1] {
                key.push_number((number / unit % 10) as u64);
            }
            self.watch(link, inbox, key.as_str());
            let wanted = PIECE.min(len - at);
            if with_timeout(self.patience.piece, inbox.found.wait()).await != Ok(Some(wanted as u32)) {
                log!(error, "{} cannot be read, is missing, or has another length", key.as_str());
                return false;
            }
            if !self.slots.write_piece(at as u32, &mut inbox.value.borrow_mut()) {
                return false;
            }
        }
        self.slots.has(image).await
    }

    /// Writes into the node's metadata which release runs, and what an update is doing: the release, and `what`. If `what` is
    /// empty, there is no update.
    fn tell(&mut self, link: Handle, release: u32, what: &str) {
        let mut text = Text::<40>::new("");
        if !what.is_empty() {
            text.push_number(release.into());
            text.push(b" ");
            text.push(what.as_bytes());
        }
        self.tell_text(link, text.as_str());
    }

    fn tell_text(&mut self, link: Handle, text: &str) {
        let update = |list: &[Pair]| list.iter().find(|(name, _)| *name == UPDATE).map_or("", |(_, value)| *value);
        let format = (SETTINGS_FORMAT, FORMATS[usize::from(self.max_format().min(FORMAT))]);
        let known = self.told.iter().copied().find(|list| update(list) == text && list.contains(&format));
        // Many orders that lead to nothing have used up the memory. A restart gives it back.
        let Some(list) = known.or_else(|| self.note(text, format)) else { (self.firmware.restart)(None) };
        link.input(|agent, now| agent.set_meta(now, list));
    }

    /// Makes new metadata, in memory that was not used before.
    fn note(&mut self, update: &str, format: Pair) -> Option<&'static [Pair]> {
        let (list, lists) = take(&mut self.lists).split_first_mut()?;
        self.lists = lists;
        let release = match self.told.first() {
            Some(list) => list.iter().find(|(name, _)| *name == RELEASE)?.1,
            None => {
                let mut number = Text::<10>::new("");
                number.push_number(self.situation().release().into());
                self.keep(number.as_str())?
            }
        };
        let update = if update.is_empty() { None } else { Some((UPDATE, self.keep(update)?)) };
        let pairs = self.firmware.meta.iter().copied().take(OWN_PAIRS).chain([(RELEASE, release), format]);
        let pairs = pairs.chain(self.secured_by.map(|by| (SECURED_BY, by))).chain(update);
        let len = list.iter_mut().zip(pairs).map(|(place, pair)| *place = pair).count();
        let list: &'static [Pair] = list;
        self.told.push(&list[..len]).ok()?;
        Some(&list[..len])
    }

    fn keep(&mut self, text: &str) -> Option<&'static str> {
        let (place, texts) = take(&mut self.texts).split_first_mut()?;
        self.texts = texts;
        let place = place.get_mut(..text.len())?;
        place.copy_from_slice(text.as_bytes());
        core::str::from_utf8(place).ok()
    }
}

#[cfg(test)]
mod tests;
