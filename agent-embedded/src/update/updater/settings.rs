//! Orders for new settings.

use embedded_storage::nor_flash::NorFlash;

use super::{Node, Step, Updater};
use crate::{
    fmt::log,
    provision::{MAX_IMAGE, MoreSettings, Settings, format_of},
    update::{
        Parcel, Protection, Refusal, SETTINGS_TRIAL, SettingsOrder, SettingsPages, State, Status,
        key_log::KeyLog,
        settings_trial::{Judgement, SettingsTrial, update_keys},
        storage::Storage,
    },
};

impl<F: Storage> Updater<F> {
    /// Notes what the metadata says about the settings in `page`, with which the board runs.
    pub(in crate::update) fn note_settings(&mut self, page: &[u8]) {
        self.settings_format = format_of(page).unwrap_or_default();
        self.protection = match MoreSettings::decode(page).is_ok_and(|more| more.require_channel) {
            true if Settings::decode(page).is_ok_and(|it| it.is_remote()) => Some(Protection::Remote),
            true => Some(Protection::Channel),
            false => Settings::decode(page).is_ok_and(|it| !it.token.is_empty()).then_some(Protection::Token),
        };
    }
}

impl<F: NorFlash> Updater<F> {
    /// Also accepts new settings. `is_on_trial`: the board has started with the last ones, on trial.
    #[inline(never)] // its buffers must not stay on the stack
    pub(in crate::update) fn accept_settings(&mut self, pages: SettingsPages, is_on_trial: bool) {
        let settings = SettingsTrial::new(&mut self.slots.flash, pages, is_on_trial);
        self.settings = Some(settings);
        let page = self.read_page(settings.current());
        self.note_settings(&page);
        if let Some((attempt, _)) = settings.last.filter(|_| is_on_trial) {
            self.status = Status::SettingsTrial;
            self.attempt = attempt;
            let old = self.read_page(pages.usual);
            let [old, new] = [&old, &page].map(|page| Settings::decode(page).map(|it| it.node_name).ok());
            self.expects_order = old == new;
        }
        self.key_log = (F::ERASE_SIZE >= 4096).then(|| KeyLog::of(pages));
        self.save_key();
    }

    /// `None`: the board is on trial, and the order is for something else.
    pub(super) fn on_settings_order(&mut self, order: SettingsOrder<'_>, node: Node<'_>) -> Option<Step> {
        let (SettingsOrder::Keep(attempt) | SettingsOrder::Try(Parcel { attempt, .. })) = order;
        let is_on_this_trial = self.settings.is_some_and(|settings| settings.tries(attempt));
        if self.is_on_trial() && !is_on_this_trial {
            return None;
        }
        self.attempt = attempt;
        self.expects_order = true;
        let has_rolled_back = self.settings.is_some_and(|settings| settings.last == Some((attempt, State::Tried)));
        Some(match order {
            SettingsOrder::Try(_) if is_on_this_trial => Step::Wait,
            SettingsOrder::Try(parcel) => self.try_settings(parcel, node),
            SettingsOrder::Keep(_) if is_on_this_trial => self.keep_settings(),
            SettingsOrder::Keep(_) if has_rolled_back => self.report(Status::SettingsRolledBack),
            SettingsOrder::Keep(_) => self.report(Status::Idle),
        })
    }

    /// Restarts with new settings, unless there is a reason against it.
    fn try_settings(&mut self, parcel: Parcel<'_>, node: Node<'_>) -> Step {
        let (situation, max_format) = (self.situation(), self.max_format());
        let judged = self.settings.as_mut().map_or(Judgement::Refused(Refusal::CableOnly), |settings| {
            settings.judge(&mut self.slots.flash, parcel, node.name, node.gossip_keys, &situation, max_format)
        });
        match judged {
            Judgement::Try => {
                log!(info, "trying new settings");
                // The log was erased with the page.
                self.save_key();
                Step::Restart(Some(SETTINGS_TRIAL))
            }
            Judgement::Kept => self.report(Status::Idle),
            Judgement::Returned => self.report(Status::SettingsRolledBack),
            Judgement::Refused(why) => self.report(Status::SettingsRefused(why)),
        }
    }

    #[inline(never)] // its buffer must not stay on the stack
    fn keep_settings(&mut self) -> Step {
        let Some(mut settings) = self.settings else { return Step::Wait };
        // A new everyday key in the settings also replaces one that a release has brought. If the power fails between these
        // two writes, the next start finds that one in the log.
        let is_same_key = update_keys(&self.read_page(settings.pages.usual))[0] == self.keys[0];
        if is_same_key || self.slots.set_key([0; 32]) {
            settings.keep(&mut self.slots.flash);
            log!(info, "the new settings stay");
        }
        Step::Restart(None)
    }

    fn read_page(&mut self, at: u32) -> [u8; MAX_IMAGE] {
        let mut page = [0; MAX_IMAGE];
        // A page that cannot be read has no settings.
        let _ = self.slots.flash.read(at, &mut page);
        page
    }
}
