//! `cargo xtask emulate`: runs firmware for an ESP32, an RP2040 or the Nucleo in an emulator, as a board of the user's cluster.

use std::process::Command;

use lexopt::prelude::*;

use crate::shell::{Result, cargo, root, step};

const USAGE: &str = "Usage: cargo xtask emulate --settings IMAGE ELF";

/// Runs the task.
///
/// # Errors
/// When an argument is missing, something does not build, or the emulator refuses the files.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let (mut settings, mut firmware) = (None, None);
    while let Some(arg) = args.next()? {
        match arg {
            Long("settings") => settings = Some(args.value()?),
            Value(path) if firmware.is_none() => firmware = Some(path),
            other => return Err(format!("{}\n{USAGE}", other.unexpected()).into()),
        }
    }
    let (settings, firmware) = settings.zip(firmware).ok_or(USAGE)?;
    // The decoder of the log needs other features of their common dependencies.
    step("the emulator", &mut cargo(&["build", "--locked", "--package", "agent-testbed", "--bin", "emulate"]))?;
    step("the reader of its log", &mut cargo(&["build", "--locked", "--package", "agent-log"]))?;
    let programs = root().join("target/debug");
    step(
        "the board",
        Command::new(programs.join("emulate")).args([settings, firmware]).env("LICTOR_PROGRAMS", &programs),
    )
}
