//! The commands that add, show, change and remove a board. Each turns its flags into a request for [`record`](super::record).

pub(crate) mod change;
pub(crate) mod configure;
mod options;
pub(crate) mod power;
pub(crate) mod provision;
pub(crate) mod remove;
pub(crate) mod restart;
pub(crate) mod restore;
mod selection;
pub(crate) mod setup;
pub(crate) mod show;
