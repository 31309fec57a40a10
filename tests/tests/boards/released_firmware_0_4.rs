//! The steps of `released_firmware_0_2` with the firmware of 0.4.0, whose board is at its site before the upgrade.

use agent_tests::{Result, released::V0_4};

use crate::released_firmware_0_2::follows_the_upgrade;

#[test]
fn a_gossiping_board_works_with_a_new_server_and_updates_itself() -> Result<()> {
    follows_the_upgrade(V0_4, &["-site=acme"])
}

#[test]
fn a_remote_board_works_with_a_new_server_and_updates_itself() -> Result<()> {
    follows_the_upgrade(V0_4, &["-site=acme", "-remote", "-heartbeat=10s"])
}
