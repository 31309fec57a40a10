//! Random histories of boards against a simple model, with the real commands and a real server. They have every command that
//! changes a board, removals in the web UI, snapshots, restores, and commands that are killed at any request.
//! `LICTOR_SEEDS=3,7` or `10..20` runs other histories.
//!
//! ```text
//! model      what the user has done, and the three rules
//! desk       runs commands, and kills them
//! hardware   a remote board, on a cable and over the air
//! ```

mod desk;
mod hardware;
mod model;

use agent_tests::{
    is_long,
    seeds::{self, Replay},
};

#[test]
fn no_history_locks_a_board_out_revives_a_token_or_changes_what_was_not_named() {
    let (seeds, steps) = if is_long() { (1..21, 120) } else { (1..2, 40) };
    let seeds = seeds::or(seeds);
    // A history mostly waits, so four run side by side.
    std::thread::scope(|scope| {
        for share in seeds.chunks(seeds.len().div_ceil(4)) {
            scope.spawn(move || {
                for seed in share {
                    model::run(*seed, steps).unwrap_or_else(|error| panic!("{}: {error}", Replay(*seed)));
                }
            });
        }
    });
}
