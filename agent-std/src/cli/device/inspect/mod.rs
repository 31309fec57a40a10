//! The commands that list running boards, or send them a request.

pub(crate) mod backtrace;
pub(crate) mod brokers;
pub(crate) mod control;
pub(crate) mod crashes;
pub(crate) mod defmt;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod readings;
pub(crate) mod unusable;
