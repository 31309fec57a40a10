//! Runs tasks of `cargo xtask` that build something for tests.

use std::process::Command;

use crate::peers;

/// A command that runs `cargo xtask` in the root folder. Arguments must follow.
pub fn command() -> Command {
    // `cargo xtask test` sets this to the program that it has already built.
    let mut command = std::env::var_os("LICTOR_XTASK").map_or_else(
        || {
            let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
            cargo.args(["run", "--quiet", "--package", "xtask", "--"]);
            cargo
        },
        Command::new,
    );
    command.current_dir(peers::root());
    command
}
