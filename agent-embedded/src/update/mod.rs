//! OTA updates with rollback: two slots for firmware in flash, and what says which of them starts. Firmware uses `Ota`,
//! which needs the feature `update`. The formats, and the protocol between boards and `lictor device update`, are always here.
//!
//! The boot loader in `boards/boot` only reads the flash. The firmware writes a new release into the slot that it does
//! not run from, and restarts once into it, on trial. A [`Record`] then makes it the one that starts. An ESP32 has Espressif's boot
//! loader instead, and the firmware writes for it what the record says.
//!
//! | part of the protocol | type |
//! |---|---|
//! | keys of the key-value store | [`StoreKey`] |
//! | the signed start of a release | [`Manifest`] |
//! | from the command to a board | [`Order`], [`SettingsOrder`] |
//! | from a board to the command | [`Metadata`], with its [`Status`] |

#[cfg(feature = "updater")]
mod annex;
#[cfg(feature = "updater")]
mod crashes;
#[cfg(feature = "updater")]
mod flash;
mod format;
#[cfg(feature = "updater")]
mod key_log;
mod keys;
#[cfg(feature = "updater")]
mod managed;
mod metadata;
mod order;
#[cfg(feature = "update")]
mod ota;
#[cfg(feature = "updater")]
mod otadata;
mod panic;
#[cfg(test)]
#[cfg(feature = "updater")]
mod power_cuts;
mod product;
mod record;
mod settings;
#[cfg(feature = "updater")]
mod settings_trial;
#[cfg(feature = "updater")]
mod signature;
#[cfg(feature = "updater")]
mod slots;
mod status;
#[cfg(feature = "updater")]
mod storage;
#[cfg(feature = "update")]
mod task;
mod ticket;
/// For Lictor's simulator and its library for C. It is no part of the stable API.
#[cfg(feature = "updater")]
#[doc(hidden)]
pub mod updater;
#[cfg(feature = "updater")]
mod verdict;

pub use format::{BASE_FORMAT, format_read_by};
pub use keys::{CHUNK, StoreKey};
pub use metadata::{ImageId, KeyId, Metadata, Pairs, Protection};
pub use order::Order;
#[cfg(feature = "update")]
pub(crate) use ota::end_overdue_trial;
#[cfg(feature = "update")]
pub use ota::{Chip, Ota, OtaMemory, Register, restart, restart_after_panic};
#[cfg(feature = "updater")]
pub use otadata::{OTADATA, end_otadata_trial};
pub use panic::Panic;
#[doc(hidden)]
pub use product::keep_mark_of_c;
pub use product::{Product, takes_updates_in_c};
pub use record::{Layout, Record, TRIAL};
pub use settings::{
    MAX_ORDER, NewSettings, Parcel, SETTINGS_TRIAL, SettingsOrder, SettingsPages, State, choose_settings,
};
pub use status::{Refusal, Status};
#[cfg(feature = "update")]
pub use task::{Firmware, Inbox, KEYS, Notes, Updates};
pub use ticket::{Image, Ticket};
#[cfg(feature = "updater")]
pub use updater::SettingsArea;

/// The signed start of a release: its number, its kind of board and the hashes of its images.
pub type Manifest<'a> = Ticket<'a>;

/// How long a release or settings on trial wait for their confirmation, from the board's start. Then the board rolls back.
pub const TRIAL_TIMEOUT: core::time::Duration = core::time::Duration::from_secs(600);

/// Node metadata: the number of the release that runs. It is 0 if the firmware was written by cable.
pub const RELEASE: &str = "release";
/// Node metadata: what an update is doing, such as `17 loading`.
pub const UPDATE: &str = "update";
/// Node metadata: the newest format of settings that the board accepts, because the firmware in both slots reads it. Without
/// it, that is [`BASE_FORMAT`]. With 0, the board only takes settings by cable.
pub const SETTINGS_FORMAT: &str = "settings_format";
/// Node metadata: what the settings protect calls with, [`SECURED_BY_CHANNEL`], [`SECURED_BY_TOKEN`] or `remote`. It is missing if
/// they have no token, and on older firmware.
pub const SECURED_BY: &str = "secured_by";
/// The settings have a token, and require the encrypted channel.
pub const SECURED_BY_CHANNEL: &str = "channel";
/// The settings have a token, and do not require the encrypted channel.
pub const SECURED_BY_TOKEN: &str = "token";
