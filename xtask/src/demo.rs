//! `cargo xtask demo`: starts three servers with TLS and ACLs, and an emulated board that joins them.

use std::process::Command;

use crate::{
    firmware, packages,
    shell::{Background, Result, cargo, root, step},
};

/// Runs the task.
///
/// # Errors
/// When a package is missing and we may not install it, something does not build, or the demo fails.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let (mut once, mut is_ota) = (false, false);
    while let Some(arg) = args.next()? {
        match arg {
            lexopt::Arg::Long("once") => once = true,
            lexopt::Arg::Long("ota") => is_ota = true,
            other => return Err(other.unexpected().into()),
        }
    }
    let programs = root().join("target/debug");
    if is_ota {
        eprintln!("The first run compiles the agent and the firmware of a Pico: some ten minutes on two processors.");
    } else if !programs.join("demo").exists() {
        eprintln!(
            "The first run installs QEMU and dig, and compiles the agent and the firmware of a board: some five minutes on two \
             processors. After that the demo starts at once."
        );
    }
    if !is_ota {
        packages::ensure(&firmware::QEMU)?;
        packages::ensure(&[packages::DIG])?;
    }
    let board: &[&str] = if is_ota { &["w5500-evb-pico", "--faulty"] } else { &[] };
    let xtask = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    // This can run beside the next build: it has a target folder of its own, and its linker uses only one processor.
    let firmware =
        Background::start("the board's firmware", Command::new(&xtask).args(["firmware", "build"]).args(board))?;
    // Build both with one command, so that they share the same build of their common crates.
    let both = ["--package", "agent-std", "--package", "agent-tests", "--bin", "lictor", "--bin", "demo"];
    let built = step("the agent, and what starts it", cargo(&["build", "--locked"]).args(both));
    firmware.finish().and(built)?;
    // This is the harness that the tests use, so that people see what the tests check.
    let mut demo = Command::new(programs.join("demo"));
    demo.current_dir(root()).env("LICTOR_PROGRAMS", &programs).env(firmware::BUILT, &xtask);
    demo.args(once.then_some("--once")).args(is_ota.then_some("--ota"));
    step("demo", &mut demo)
}
