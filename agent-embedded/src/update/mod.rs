//! Updates over the network: two slots for firmware in flash, and what says which of them starts.
//!
//! The boot loader in `boards/boot` only reads the flash. The firmware writes a new release into the slot that it does
//! not run from, and restarts once into it, on trial. A [`Record`] then makes it the one that starts. An ESP32 has Espressif's boot
//! loader instead, and the firmware writes for it what the record says.
//!
//! The formats are always here. The feature `update` adds `Updates`, the task that loads releases.

mod format;
mod order;
#[cfg(feature = "update")]
mod otadata;
#[cfg(test)]
#[cfg(feature = "update")]
mod power_cuts;
mod record;
mod settings;
#[cfg(feature = "update")]
mod settings_trial;
#[cfg(feature = "update")]
mod signature;
#[cfg(feature = "update")]
mod slots;
#[cfg(feature = "update")]
mod task;
mod ticket;
#[cfg(feature = "update")]
mod verdict;

pub use format::{BASE_FORMAT, format_read_by};
pub use order::Order;
#[cfg(feature = "update")]
pub use otadata::{OTADATA, end_otadata_trial};
pub use record::{Layout, Record, TRIAL};
pub use settings::{
    MAX_ORDER, NewSettings, Parcel, SETTINGS_TRIAL, SettingsOrder, SettingsPages, State, choose_settings,
};
#[cfg(feature = "update")]
pub use task::{Firmware, Inbox, KEYS, Notes, Updates};
pub use ticket::{Image, Ticket};

/// Node metadata: the number of the release that runs. It is 0 if the firmware was written by cable.
pub const RELEASE: &str = "release";
/// Node metadata: what an update is doing, such as `17 loading`.
pub const UPDATE: &str = "update";
/// Node metadata: the newest format of settings that the board accepts, because the firmware in both slots reads it. Without
/// it, that is [`BASE_FORMAT`].
pub const SETTINGS_FORMAT: &str = "settings_format";
/// Node metadata: what the settings protect calls with, [`SECURED_BY_CHANNEL`] or [`SECURED_BY_TOKEN`]. It is missing if
/// they have no token, and on older firmware.
pub const SECURED_BY: &str = "secured_by";
/// The settings have a token, and require the encrypted channel.
pub const SECURED_BY_CHANNEL: &str = "channel";
/// The settings have a token, and do not require the encrypted channel.
pub const SECURED_BY_TOKEN: &str = "token";
