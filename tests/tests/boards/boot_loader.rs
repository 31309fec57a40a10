//! The boot loader of boards with two slots, in an emulated RP2040: updates, releases that do not work, and power cuts.

use std::process::{Command, Stdio};

use agent_tests::{Result, cli::output, peers::root, pico, repetitions, xtask};

/// Changes of the flash between two at which the power is cut.
const STEPS: (u32, u32) = (9, 1);

#[test]
fn a_good_release_runs_after_every_power_cut() -> Result<()> {
    pico::install()?;
    let built = output(xtask::command().args(["firmware", "build", "--boot"]))?;
    let folder = root().join(built.trim());
    let mut node = Command::new("node");
    node.arg(root().join("tests/pico/boot.mjs"))
        .args(["boot", "first", "second"].map(|name| folder.join(name).with_extension("elf")));
    node.arg(repetitions(STEPS.0, STEPS.1).to_string()).stderr(Stdio::inherit());
    print!("{}", output(&mut node)?);
    Ok(())
}
