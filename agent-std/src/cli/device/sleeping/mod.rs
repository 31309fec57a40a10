//! Devices that sleep, and report to a gateway.

pub(crate) mod add;
mod key_file;
pub(crate) mod records;
pub(crate) mod report;
pub(crate) mod rotate;
