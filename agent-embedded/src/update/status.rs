//! What a board says about an update, in the node metadata [`UPDATE`](super::UPDATE). Boards in the field write these
//! texts, so they never change.

use core::fmt;

/// The state of an OTA update or of new settings. [`Display`](fmt::Display) writes its text. Numbers are those of releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// There is no update. The text is empty.
    #[default]
    Idle,
    /// The board downloads the release.
    Loading(u32),
    /// A chunk is missing, the hash is wrong, or the flash cannot be written.
    Damaged(u32),
    /// The release runs, and waits for its confirmation.
    Trial(u32),
    /// The release was tried and rolled back.
    RolledBack(u32),
    /// The board does not load the release.
    Refused(u32, Refusal),
    /// The board runs with new settings, which wait for their confirmation.
    SettingsTrial,
    /// New settings were tried and rolled back.
    SettingsRolledBack,
    /// The board does not try new settings.
    SettingsRefused(Refusal),
    /// No server has answered the read of its order. [`Metadata::is_denied`](super::Metadata::is_denied) says whether
    /// its token is the cause.
    Unreadable,
    /// A state of later firmware.
    Unknown,
    /// The release is downloaded, and the firmware delays restarts. It stays until that ends, also if the order is withdrawn.
    Waiting(u32),
    /// Firmware in C has failed in its last write of a slot, or of its record of updates.
    Unwritable,
}

/// Why a board refuses a release or settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// None of its keys has made the signature.
    NotSigned,
    /// The release is for another kind of board, or the settings are for another node.
    OtherBoard,
    /// It has a higher number, or later settings.
    NotNewer,
    /// The image does not fit into a slot.
    TooLong,
    /// The release cannot read the board's settings.
    CannotReadSettings,
    /// The board has no page of flash for new settings.
    CableOnly,
    /// The flash cannot be written.
    WornOut,
    /// None of its gossip keys decrypts the settings.
    OtherGossipKey,
    /// No agent can start with the settings, or they have no update key.
    Invalid,
    /// The firmware in the other slot cannot read the settings.
    OtherSlotTooOld,
    /// The settings change or remove the emergency key, and that key has not signed them.
    EmergencyKey,
    /// The settings have other gossip keys than the last ones, and lack one that the cluster has installed since, or do not
    /// begin with its primary key.
    LacksGossipKey,
    /// A reason of later firmware.
    Unknown,
    /// The release has started, but no reset would have rolled it back. So the board has gone back by itself.
    CannotRollBack,
}

const REFUSALS: [(Refusal, &str); 13] = [
    (Refusal::NotSigned, "not signed by our keys"),
    (Refusal::OtherBoard, "for another board"),
    (Refusal::NotNewer, "not newer"),
    (Refusal::TooLong, "too long"),
    (Refusal::CannotReadSettings, "cannot read settings"),
    (Refusal::CableOnly, "it takes them by cable"),
    (Refusal::WornOut, "flash is worn out"),
    (Refusal::OtherGossipKey, "other gossip key"),
    (Refusal::Invalid, "invalid"),
    (Refusal::OtherSlotTooOld, "other slot is too old"),
    (Refusal::EmergencyKey, "changes emergency key"),
    (Refusal::LacksGossipKey, "lacks a gossip key"),
    (Refusal::CannotRollBack, "cannot roll back"),
];

const LOADING: &str = "loading";
const WAITING: &str = "waiting";
const DAMAGED: &str = "damaged";
const TRIAL: &str = "trial";
const ROLLED_BACK: &str = "returned";
const REFUSED: &str = "refused: ";
const SETTINGS: &str = "settings";
const UNREADABLE: &str = "cannot read its order";
const UNWRITABLE: &str = "cannot write its flash";

impl Refusal {
    /// Its text.
    pub fn as_str(self) -> &'static str {
        REFUSALS.iter().find(|(refusal, _)| *refusal == self).map_or("for an unknown reason", |(_, text)| text)
    }

    fn parse(text: &str) -> Self {
        REFUSALS.iter().find(|(_, own)| *own == text).map_or(Refusal::Unknown, |(refusal, _)| *refusal)
    }
}

impl Status {
    /// Reads the text. One that this version does not know is [`Status::Unknown`].
    pub fn parse(text: &str) -> Self {
        let (subject, state) = text.split_once(' ').unwrap_or((text, ""));
        let refusal = state.strip_prefix(REFUSED).map(Refusal::parse);
        match (subject.parse(), state) {
            _ if text.is_empty() => Status::Idle,
            _ if text == UNREADABLE => Status::Unreadable,
            _ if text == UNWRITABLE => Status::Unwritable,
            (Ok(release), LOADING) => Status::Loading(release),
            (Ok(release), WAITING) => Status::Waiting(release),
            (Ok(release), DAMAGED) => Status::Damaged(release),
            (Ok(release), TRIAL) => Status::Trial(release),
            (Ok(release), ROLLED_BACK) => Status::RolledBack(release),
            (Ok(release), _) => refusal.map_or(Status::Unknown, |why| Status::Refused(release, why)),
            _ if subject != SETTINGS => Status::Unknown,
            (_, TRIAL) => Status::SettingsTrial,
            (_, ROLLED_BACK) => Status::SettingsRolledBack,
            _ => refusal.map_or(Status::Unknown, Status::SettingsRefused),
        }
    }

    /// Whether a release or settings wait for their confirmation.
    pub fn is_trial(self) -> bool {
        matches!(self, Status::Trial(_) | Status::SettingsTrial)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Status::Idle => Ok(()),
            Status::Loading(release) => write!(f, "{release} {LOADING}"),
            Status::Waiting(release) => write!(f, "{release} {WAITING}"),
            Status::Damaged(release) => write!(f, "{release} {DAMAGED}"),
            Status::Trial(release) => write!(f, "{release} {TRIAL}"),
            Status::RolledBack(release) => write!(f, "{release} {ROLLED_BACK}"),
            Status::Refused(release, why) => write!(f, "{release} {REFUSED}{}", why.as_str()),
            Status::SettingsTrial => write!(f, "{SETTINGS} {TRIAL}"),
            Status::SettingsRolledBack => write!(f, "{SETTINGS} {ROLLED_BACK}"),
            Status::SettingsRefused(why) => write!(f, "{SETTINGS} {REFUSED}{}", why.as_str()),
            Status::Unreadable => f.write_str(UNREADABLE),
            Status::Unwritable => f.write_str(UNWRITABLE),
            Status::Unknown => f.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_status_has_its_text() {
        for (status, text) in [
            (Status::Idle, ""),
            (Status::Loading(17), "17 loading"),
            (Status::Waiting(17), "17 waiting"),
            (Status::Damaged(17), "17 damaged"),
            (Status::Trial(u32::MAX), "4294967295 trial"),
            (Status::RolledBack(17), "17 returned"),
            (Status::Refused(17, Refusal::NotSigned), "17 refused: not signed by our keys"),
            (Status::Refused(17, Refusal::OtherBoard), "17 refused: for another board"),
            (Status::Refused(17, Refusal::NotNewer), "17 refused: not newer"),
            (Status::Refused(17, Refusal::TooLong), "17 refused: too long"),
            (Status::Refused(17, Refusal::CannotReadSettings), "17 refused: cannot read settings"),
            (Status::Refused(17, Refusal::CannotRollBack), "17 refused: cannot roll back"),
            (Status::SettingsTrial, "settings trial"),
            (Status::SettingsRolledBack, "settings returned"),
            (Status::SettingsRefused(Refusal::CableOnly), "settings refused: it takes them by cable"),
            (Status::SettingsRefused(Refusal::WornOut), "settings refused: flash is worn out"),
            (Status::SettingsRefused(Refusal::OtherGossipKey), "settings refused: other gossip key"),
            (Status::SettingsRefused(Refusal::Invalid), "settings refused: invalid"),
            (Status::SettingsRefused(Refusal::OtherSlotTooOld), "settings refused: other slot is too old"),
            (Status::SettingsRefused(Refusal::EmergencyKey), "settings refused: changes emergency key"),
            (Status::SettingsRefused(Refusal::LacksGossipKey), "settings refused: lacks a gossip key"),
            (Status::Unreadable, "cannot read its order"),
            (Status::Unwritable, "cannot write its flash"),
        ] {
            assert_eq!(status.to_string(), text);
            assert_eq!(Status::parse(text), status);
        }
        assert_eq!(Status::parse("17 refused: too cold"), Status::Refused(17, Refusal::Unknown));
        assert_eq!(Status::parse("17 thinking"), Status::Unknown);
    }

    proptest! {
        #[test]
        fn any_text_is_read(text in "(settings|[0-9]{0,12})? ?(refused: |trial|returned)?\\PC{0,9}") {
            let status = Status::parse(&text);
            prop_assert_eq!(Status::parse(&status.to_string()), status);
        }
    }
}
