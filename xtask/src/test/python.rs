//! Checks the Python of the ESP32's emulator and of the component for ESPHome with ruff and mypy.

use std::{process::Command, time::Instant};

use super::skipped;
use crate::shell::{self, Result, with_priority};

/// The exit status with which the script says that it cannot download its tools.
const NO_TOOLS: i32 = 2;

/// Runs `tests/esp32/lint.sh`. If this machine cannot download its tools, the step is listed as skipped.
///
/// # Errors
/// When a file has a finding. The message has them all.
pub fn check() -> Result<()> {
    const TITLE: &str = "lints and types of tests/esp32 and the component for ESPHome";
    let mut script = Command::new("bash");
    script.arg(shell::root().join("tests/esp32/lint.sh")).arg(shell::root().join("target/python-lints"));
    let start = Instant::now();
    let output = with_priority(19, &script).output().map_err(|error| format!("{TITLE}: {error}"))?;
    shell::took(TITLE, start.elapsed());
    let errors = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(0) => eprintln!("==> {TITLE}: passed"),
        Some(NO_TOOLS) => skipped::impossible(TITLE, errors.lines().last().unwrap_or_default()),
        _ => return Err(format!("{TITLE}:\n{}{errors}", String::from_utf8_lossy(&output.stdout)).into()),
    }
    Ok(())
}
