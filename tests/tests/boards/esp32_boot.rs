//! The start of the ESP32 boards in an emulator: the chip's ROM, Espressif's boot loader and our firmware, with trials, rollbacks
//! and power cuts. The cases are in `tests/esp32/test_boot.py`.

use std::{path::Path, process::Command};

use agent_tests::{Result, esp32::Tools, firmware, peers::root, subject::Program, wait};

/// Runs a command, and returns its standard output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    wait::check(output.status.success(), || format!("{command:?}:\n{}", String::from_utf8_lossy(&output.stderr)))?;
    Ok(String::from_utf8(output.stdout)?)
}

/// Writes `release.update` and `board.img` into `folder`.
fn sign_and_provision(board: &str, elf: &Path, folder: &Path) -> Result<()> {
    let lictor = Program::Lictor.program()?;
    let device = |arguments: &[&str], file: Option<&Path>| {
        run(Command::new(&lictor).current_dir(folder).arg("device").args(arguments).args(file))
    };
    let (board, key) = (format!("-board={board}"), device(&["key", "-out=release.key"], None)?);
    device(&["sign", &board, "-release=1", "-key=release.key", "-out=release.update"], elf.parent())?;
    let (key, settings) = (format!("-update-key={}", key.trim()), root().join("tests/esp32/board.json"));
    device(&["provision", &key, "-out=board.img"], Some(settings.as_path()))?;
    Ok(())
}

fn passes(board: &'static str) -> Result<()> {
    let (tools, folder) = (Tools::install_or_skip()?, tempfile::tempdir()?);
    let elf = firmware::built(board, &[]);
    sign_and_provision(board, elf, folder.path())?;
    let mut python = tools.script("test_boot.py");
    python.current_dir(folder.path()).arg(board);
    print!("{}", run(python.arg(tools.espflash()).arg(elf).args(["release.update", "board.img"]))?);
    Ok(())
}

#[test]
fn an_esp32_c3_starts_the_right_release() {
    passes("esp32-c3").unwrap();
}

#[test]
fn an_esp32_c6_starts_the_right_release() {
    passes("esp32-c6").unwrap();
}
