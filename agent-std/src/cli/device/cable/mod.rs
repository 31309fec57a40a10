//! Writes to a board that is on a cable, and runs emulated ones.

pub(crate) mod emulated;
pub(crate) mod firmware;
pub(crate) mod flash;
pub(crate) mod hardware;
pub(crate) mod joining;
pub(crate) mod model;
pub(crate) mod port;
pub(crate) mod qemu;
pub(crate) mod uf2;
