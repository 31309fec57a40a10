//! Tests of clusters of servers.
//!
//! `xtask/src/test/areas.rs` lists the modules too: `cargo xtask test` runs each in its own process.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod acls;
mod alerts;
mod answers;
mod backup_file;
mod board_fleet;
mod board_histories;
mod board_restore;
mod builder;
mod current_client;
mod current_consul;
mod expensive_reads;
mod history;
mod known_truth;
#[cfg(feature = "long")]
mod mixed_pools;
mod on_call;
mod ordered_changes;
mod own_faults;
mod serve_stale;
mod server_kill;
mod server_linear;
mod server_operations;
mod server_recovery;
#[cfg(feature = "long")]
mod soak;
mod stale_health;
mod stolen_board;
mod strangers;
mod subscribe;
#[cfg(feature = "long")]
mod upgrade;
#[cfg(feature = "long")]
mod upgrade_boards;
#[cfg(feature = "long")]
mod upgrade_site;
#[cfg(feature = "long")]
mod upgrade_watches;
mod watched_hosts;
