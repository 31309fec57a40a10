//! Two dozen boards with 64 KB of RAM run beside three real servers. No board is ever declared failed.

use std::time::Duration;

use agent_tests::scenario::fleet;

/// The test takes a minute, or as many as `LICTOR_MINUTES` says. With `LICTOR_LONG` it takes five minutes and has 23
/// real clients as well, so that there are more members than a board's table holds.
#[test]
fn no_board_of_many_is_ever_missed() {
    let long = agent_tests::is_long();
    let (minutes, clients) = if long { (5, 23) } else { (1, 0) };
    let minutes =
        std::env::var("LICTOR_MINUTES").map_or(minutes, |minutes| minutes.parse().expect("a number of minutes"));
    fleet::stands(24, clients, Duration::from_secs(60 * minutes)).unwrap();
}
