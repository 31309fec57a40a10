//! Sends firmware and settings over the air.

pub(crate) mod configure;
pub(crate) mod esp_image;
pub(crate) mod fleet;
pub(crate) mod key;
pub(crate) mod orders;
pub(crate) mod releases;
pub(crate) mod sign;
pub(crate) mod stages;
pub(crate) mod update;
