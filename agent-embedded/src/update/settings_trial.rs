//! What a board does with settings from afar.

use agent_core::wire::crypt::Key;
use embedded_storage::nor_flash::NorFlash;

use super::{NewSettings, Parcel, Refusal, SettingsPages, State, signature::is_signed, verdict::Situation};
use crate::{
    fmt::log,
    provision::{MAX_IMAGE, MoreSettings, Settings, format_of},
    serial,
};

/// The last settings that came from afar, and where they are.
#[derive(Clone, Copy)]
pub(super) struct SettingsTrial {
    pub pages: SettingsPages,
    /// Whether the board runs with them, and nobody has confirmed them.
    pub is_on: bool,
    /// Their attempt and what has become of them. `None`: there are none.
    pub last: Option<(u32, State)>,
}

/// What to do about new settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    /// They are the last ones, which the board has.
    Kept,
    /// They are the last ones, and have returned.
    Returned,
    Refused(Refusal),
    /// They are in their page now.
    Try,
}

impl SettingsTrial {
    /// Reads the page. Ends what a power cut has interrupted.
    pub fn new<F: NorFlash>(flash: &mut F, pages: SettingsPages, is_on: bool) -> Self {
        let mut trial = SettingsTrial { pages, is_on, last: None };
        let mut page = [0; 2112];
        if flash.read(pages.new, &mut page).is_ok() {
            trial.last = NewSettings::read(&page).map(|new| (new.attempt, new.state));
        }
        if matches!(trial.last, Some((_, State::Kept))) {
            trial.copy(flash);
        }
        trial
    }

    /// Where the image of the settings is that the board runs with, in bytes from the start of the flash.
    pub fn current(&self) -> u32 {
        match self.is_on || matches!(self.last, Some((_, State::Kept))) {
            true => self.pages.new + NewSettings::START as u32,
            false => self.pages.usual,
        }
    }

    /// Judges new settings, and writes them into their page if they are to be tried. Their format may be `max_format` at most.
    pub fn judge<F: NorFlash>(
        &mut self,
        flash: &mut F,
        parcel: Parcel<'_>,
        node: &str,
        keys: &[Key],
        situation: &Situation<'_>,
        max_format: u8,
    ) -> Judgement {
        match self.last {
            Some((attempt, State::Tried)) if attempt == parcel.attempt => return Judgement::Returned,
            Some((attempt, _)) if attempt == parcel.attempt => return Judgement::Kept,
            // They could not be copied, so their page has the board's only whole settings.
            Some((_, State::Kept)) => return Judgement::Refused(Refusal::WornOut),
            _ => {}
        }
        let (signed, signature) = parcel.signed();
        let [everyday, emergency] = situation.current_keys();
        if ![everyday, emergency].iter().any(|key| is_signed(signed, signature, key)) {
            return Judgement::Refused(Refusal::NotSigned);
        }
        if parcel.node != node {
            return Judgement::Refused(Refusal::OtherBoard);
        }
        if self.last.is_some_and(|(attempt, _)| parcel.attempt < attempt) {
            return Judgement::Refused(Refusal::NotNewer);
        }
        #[cfg(feature = "channel")]
        let remote_key = self.remote_key(flash);
        #[cfg(feature = "channel")]
        let keys = remote_key.as_ref().map_or(keys, core::slice::from_ref);
        let mut page = [0xff; NewSettings::MOST];
        let Some(len) = parcel.open(keys, &mut page[NewSettings::START..]) else {
            return Judgement::Refused(Refusal::OtherGossipKey);
        };
        let image = &page[NewSettings::START..][..len];
        let [everyday, next_emergency] = update_keys(image);
        let Some(next) = serial::check(image).ok().filter(|_| everyday != [0; 32]) else {
            return Judgement::Refused(Refusal::Invalid);
        };
        if *emergency != [0; 32] && next_emergency != *emergency && !is_signed(signed, signature, emergency) {
            return Judgement::Refused(Refusal::EmergencyKey);
        }
        if self.drops_gossip_key(flash, &next, keys) {
            return Judgement::Refused(Refusal::LacksGossipKey);
        }
        drop(next);
        if format_of(image) > Some(max_format) {
            return Judgement::Refused(Refusal::OtherSlotTooOld);
        }
        page[NewSettings::START + len..].fill(0xff);
        let written = NewSettings::seal(parcel.attempt, &mut page, len).is_some_and(|_| {
            let end = self.pages.new + F::ERASE_SIZE as u32;
            flash.erase(self.pages.new, end).is_ok() && flash.write(self.pages.new, &page).is_ok()
        });
        if !written {
            return Judgement::Refused(Refusal::WornOut);
        }
        self.last = Some((parcel.attempt, State::Tried));
        Judgement::Try
    }

    /// The key of new settings, if the board is remote.
    #[cfg(feature = "channel")]
    #[inline(never)] // its buffer must not stay on the stack
    fn remote_key<F: NorFlash>(&self, flash: &mut F) -> Option<Key> {
        let mut page = [0; MAX_IMAGE];
        flash.read(self.current(), &mut page).ok()?;
        let current = Settings::decode(&page).ok().filter(Settings::is_remote)?;
        Key::new(&agent_core::wire::channel::Keys::of(current.token).settings_key())
    }

    /// Whether the board would lose one of its gossip `keys` that the cluster has installed and may be about to use, or would
    /// send with one that the cluster may be about to remove. Saved keys only stay if the keys of the settings do not change.
    #[inline(never)] // its buffer must not stay on the stack
    fn drops_gossip_key<F: NorFlash>(&self, flash: &mut F, next: &Settings<'_>, keys: &[Key]) -> bool {
        let mut page = [0; MAX_IMAGE];
        let current = flash.read(self.current(), &mut page).ok().and_then(|()| Settings::decode(&page).ok());
        let is_known = |key: &Key, current: &Settings<'_>| {
            next.keys.contains(&key.as_bytes()) || current.keys.contains(&key.as_bytes())
        };
        let has_primary = next.keys.first().copied() == keys.first().map(Key::as_bytes);
        current.filter(|current| !current.is_remote() && !next.is_remote()).is_some_and(|current| {
            current.keys != next.keys && !(has_primary && keys.iter().all(|key| is_known(key, &current)))
        })
    }

    /// Whether the board is trying the settings of this attempt.
    pub fn tries(&self, attempt: u32) -> bool {
        self.is_on && self.last.is_some_and(|(last, _)| last == attempt)
    }

    /// Makes new settings the usual ones.
    pub fn keep<F: NorFlash>(&mut self, flash: &mut F) {
        // From now on, the board starts with them, even if the power fails.
        let [kept, _] = NewSettings::MARKS;
        if flash.write(self.pages.new + kept, &NewSettings::DONE).is_ok() {
            self.copy(flash);
        }
    }

    fn copy<F: NorFlash>(&mut self, flash: &mut F) {
        let SettingsPages { usual, new } = self.pages;
        let [_, copied] = NewSettings::MARKS;
        let (mut page, mut check) = ([0; NewSettings::MOST], [0; NewSettings::MOST]);
        // The image and blank bytes behind it, because some chips only write whole words.
        let is_copied = flash.read(new + NewSettings::START as u32, &mut page).is_ok()
            && flash.erase(usual, usual + F::ERASE_SIZE as u32).is_ok()
            && flash.write(usual, &page).is_ok()
            && flash.read(usual, &mut check).is_ok()
            && page == check
            && flash.write(new + copied, &NewSettings::DONE).is_ok();
        if !is_copied {
            log!(error, "the flash cannot be written");
        }
        self.last = self.last.map(|(attempt, _)| (attempt, if is_copied { State::Copied } else { State::Kept }));
    }
}

/// The everyday key and the emergency key in a page of settings. Zeros stand for none.
pub(super) fn update_keys(page: &[u8]) -> [[u8; 32]; 2] {
    let keys = MoreSettings::decode(page).unwrap_or_default().update_keys;
    core::array::from_fn(|at| keys.get(at).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use agent_core::wire::crypt::NONCE;
    use ed25519_compact::{KeyPair, Seed};

    use super::*;
    use crate::{
        flash_model::Model,
        update::{Layout, MAX_ORDER, Record, SETTINGS_TRIAL, SettingsOrder, choose_settings},
    };

    type Flash<const WORD: usize> = Model<WORD, 4096, 8192>;
    const PAGES: SettingsPages = SettingsPages { usual: 0, new: 4096 };

    fn image(node_name: &str) -> Vec<u8> {
        let mut image = [0; MAX_IMAGE];
        let more = MoreSettings { update_keys: &[[1; 32]], ..MoreSettings::default() };
        let len = Settings { node_name, ..Settings::default() }.encode_with(&more, &mut image).unwrap();
        image[..len].to_vec()
    }

    /// Gives the board settings with this name.
    fn send<F: NorFlash>(trial: &mut SettingsTrial, mut flash: F, attempt: u32, name: &str) -> Judgement {
        let (pair, gossip) = (KeyPair::from_seed(Seed::new([1; 32])), [Key::new(&[2; 32]).unwrap()]);
        let mut order = [0; MAX_ORDER];
        let sign = |bytes: &[u8]| *pair.sk.sign(bytes, None);
        let len = Parcel::encode(attempt, "a", &image(name), (&gossip[0], [3; NONCE]), sign, &mut order).unwrap();
        let Some(SettingsOrder::Try(parcel)) = SettingsOrder::read(&order[..len]) else { panic!("it is one") };
        let keys = [*pair.pk, [0; 32]];
        let situation = Situation { board: "", layout: Layout::ESP32, slot: 0, record: Record::default(), keys };
        trial.judge(&mut flash, parcel, "a", &gossip, &situation, 6)
    }

    /// The name in the settings with which the board starts.
    fn name<const WORD: usize>(flash: &Flash<WORD>, register: u32) -> &str {
        let (usual, new) = flash.bytes.split_at(4096);
        Settings::decode(choose_settings(usual, new, register).0).unwrap().node_name
    }

    /// A board that has the name `old`, and tries the name `new`.
    fn on_trial<const WORD: usize>() -> Flash<WORD> {
        let (mut flash, old) = (Flash::new(), image("old"));
        flash.bytes[..old.len()].copy_from_slice(&old);
        assert_eq!(send(&mut SettingsTrial::new(&mut &mut flash, PAGES, false), &mut flash, 1, "new"), Judgement::Try);
        assert_eq!((name(&flash, SETTINGS_TRIAL), name(&flash, 0)), ("new", "old"));
        flash
    }

    fn keep<const WORD: usize>(mut flash: Flash<WORD>) -> Flash<WORD> {
        SettingsTrial::new(&mut &mut flash, PAGES, true).keep(&mut &mut flash);
        flash
    }

    #[test]
    fn a_power_cut_at_each_word_leaves_the_old_settings_or_the_new_ones() {
        fn cut_each<const WORD: usize>() {
            let tried = on_trial::<WORD>();
            let kept = keep(tried.clone());
            assert!(kept.bytes.starts_with(&image("new")));
            for cut in 0..kept.work - tried.work {
                let mut flash = keep(tried.clone().cut_after(cut));
                flash.power_on();
                let first = name(&flash, 0).to_owned();
                assert!(first == "new" || first == "old" && (cut as usize) < 32 / WORD, "{first} after {cut} words");
                SettingsTrial::new(&mut &mut flash, PAGES, false);
                assert!(flash.bytes.starts_with(&image(&first)), "the next start ends the copy");
            }
        }
        cut_each::<4>();
        cut_each::<32>();
    }

    #[test]
    fn the_only_whole_settings_are_not_erased() {
        // The mark is written and the usual page is erased. Then that page cannot be written, also at the next start.
        let mut flash = keep(on_trial::<4>().cut_after(8 + 1));
        let mut trial = SettingsTrial::new(&mut &mut flash, PAGES, false);
        flash.power_on();
        assert_eq!(send(&mut trial, &mut flash, 2, "newer"), Judgement::Refused(Refusal::WornOut));
        assert_eq!(name(&flash, 0), "new");
    }
}
