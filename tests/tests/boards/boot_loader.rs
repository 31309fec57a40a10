//! The boot loader of boards with two slots, in an emulated RP2040: updates, releases that do not work, and power cuts.

use std::process::{Command, Stdio};

use agent_tests::{Result, peers::root, pico, repetitions, wait, xtask};

/// Changes of the flash between two at which the power is cut.
const STEPS: (u32, u32) = (9, 1);

fn survives() -> Result<()> {
    let build = xtask::command().args(["firmware", "build", "--boot"]).stderr(Stdio::inherit()).output()?;
    wait::check(build.status.success(), || "`cargo xtask firmware build --boot` failed".to_owned())?;
    let folder = root().join(String::from_utf8(build.stdout)?.trim());
    let mut node = Command::new("node");
    node.arg(root().join("tests/pico/boot.mjs"))
        .args(["boot", "first", "second"].map(|name| folder.join(name).with_extension("elf")));
    let output = node.arg(repetitions(STEPS.0, STEPS.1).to_string()).stderr(Stdio::inherit()).output()?;
    print!("{}", String::from_utf8_lossy(&output.stdout));
    wait::check(output.status.success(), || "a board did not start what it should: see the lines above".to_owned())
}

#[test]
fn a_good_release_runs_after_every_power_cut() {
    pico::install().unwrap();
    survives().unwrap();
}
