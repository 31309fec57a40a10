//! The start of the ESP32 boards in an emulator: the chip's ROM, Espressif's boot loader and our firmware, with trials, rollbacks
//! and power cuts. The cases are in `tests/esp32/test_boot.py`.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use agent_tests::{Result, firmware, peers::root, skip, subject::Program, wait};

/// Downloads the emulator, the ROMs and the boot loaders, and returns their folder. Skips the test if this machine cannot.
fn install() -> Result<PathBuf> {
    let folder = root().join("target/esp32");
    let output = Command::new("bash").arg(root().join("tests/esp32/install.sh")).arg(&folder).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(0) => Ok(folder),
        Some(2) => skip::test(&errors),
        _ => Err(errors.into_owned().into()),
    }
}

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
    let (tools, folder) = (install()?, tempfile::tempdir()?);
    let elf = firmware::built(board, &[]);
    sign_and_provision(board, elf, folder.path())?;
    let mut python = Command::new(tools.join("venv/bin/python"));
    // Without `-B`, Python writes its cache beside the scripts.
    python.current_dir(folder.path()).arg("-B").arg(root().join("tests/esp32/test_boot.py")).arg(board);
    print!("{}", run(python.arg(tools.join("espflash")).arg(elf).args(["release.update", "board.img"]))?);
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
