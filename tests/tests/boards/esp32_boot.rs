//! The start of the ESP32 boards in an emulator: the chip's ROM, Espressif's boot loader and our firmware, with trials, rollbacks
//! and power cuts. The cases are in `tests/esp32/test_boot.py`.

use std::process::Command;

use agent_tests::{Result, cli::output, esp32::Tools, firmware, peers::root, releases::Owner, subject::Program};

fn passes(board: &'static str) -> Result<()> {
    let tools = Tools::install_or_skip()?;
    let owner = Owner::new()?;
    let release = owner.sign_default(board, 1)?;
    let image = owner.path("board.img");
    let mut provision = Command::new(Program::Lictor.program()?);
    provision.args(["device", "provision", &owner.key_flag(), &format!("-out={}", image.display())]);
    output(provision.arg(root().join("tests/esp32/board.json")))?;

    let mut python = tools.script("test_boot.py");
    python.current_dir(owner.path("")).arg(board).arg(tools.espflash()).arg(firmware::built(board, &[]));
    print!("{}", output(python.args([release, image]))?);
    Ok(())
}

#[test]
fn an_esp32_c3_starts_the_right_release() -> Result<()> {
    passes("esp32-c3")
}

#[test]
fn an_esp32_c6_starts_the_right_release() -> Result<()> {
    passes("esp32-c6")
}
