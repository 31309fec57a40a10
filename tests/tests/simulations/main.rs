//! Tests of pools in virtual time, and agents under hostile load.
//!
//! `xtask/src/test/areas.rs` lists the modules too: `cargo xtask test` runs each in its own process.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod hostile_load;
mod sim_churn;
