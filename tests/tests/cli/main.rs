//! Tests of commands, HTTP clients, the web UI and packages.
//!
//! `xtask/src/test/areas.rs` lists the modules too: `cargo xtask test` runs each in its own process.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[cfg(feature = "long")]
mod clients;
mod consul_command;
#[cfg(feature = "long")]
mod first_year;
#[cfg(feature = "long")]
mod home_network;
mod metrics;
#[cfg(feature = "long")]
mod nomad;
#[cfg(feature = "long")]
mod package;
mod pages;
#[cfg(feature = "long")]
mod patroni;
#[cfg(feature = "long")]
mod processors;
#[cfg(feature = "long")]
mod rabbitmq;
mod status;
mod systemd_unit;
#[cfg(feature = "long")]
mod terraform;
mod ui_access;
mod ui_acls;
mod ui_history;
mod ui_keys;
mod ui_lan;
#[cfg(feature = "long")]
mod ui_large;
mod ui_live;
mod ui_overview;
mod ui_pages;
#[cfg(feature = "long")]
mod ui_phone;
mod ui_problems;
#[cfg(feature = "long")]
mod ui_readings;
mod ui_states;
#[cfg(feature = "long")]
mod ui_timelines;
mod walkthrough;
#[cfg(feature = "long")]
mod windows;
