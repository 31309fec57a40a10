//! Random histories of boards against a simple model, with the real commands and a real server. They have every command that
//! changes a board, old tables, rollbacks, rotations of the signing key, removals in the web UI, snapshots, restores, and commands
//! that are killed at any request.
//! `LICTOR_SEEDS=3,7` or `10..20` runs other histories.
//!
//! ```text
//! model      what the user has done, and the four rules
//! detours    steps that must leave no trace in later images, and rotations of the signing key
//! desk       runs commands, and kills them
//! hardware   a remote board, on a cable and over the air
//! ```

mod desk;
mod detours;
pub mod hardware;
mod model;

use agent_tests::{
    Result,
    faults::side_by_side,
    is_long,
    seeds::{self, Replay},
};

#[test]
fn no_history_locks_a_board_out_revives_a_token_or_sends_what_was_not_named_or_was_rejected() -> Result<()> {
    let (seeds, steps) = if is_long() { (1..21, 120) } else { (1..3, 40) };
    let run = |seed: &u64| model::run(*seed, steps).map_err(|error| format!("{}: {error}", Replay(*seed)).into());
    // A history mostly waits, so four run side by side.
    side_by_side(&seeds::or(seeds), 4, run).map(drop)
}
