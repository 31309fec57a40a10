//! Sends firmware and settings over the air.

mod backtraces;
mod c_firmware;
pub(crate) mod configure;
pub(crate) mod esp_image;
pub(crate) mod fleet;
pub(crate) mod key;
mod next_release;
pub(crate) mod orders;
pub(crate) mod releases;
pub(crate) mod rotations;
pub(crate) mod sign;
pub(crate) mod stages;
pub(crate) mod update;
