//! The owner of a key for updates: signs releases, and gives boards the public key.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use tempfile::TempDir;

use crate::{Result, cli::output, firmware, pico, subject::Program};

/// What `boards/shared/src/faults.rs` looks at: this text, and then a byte for the fault.
const FAULT: &[u8] = b"lictor's fault:";

/// What is wrong with a release of the [`faulty_firmware`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Fault {
    /// Nothing.
    None = b'0',
    /// It hangs at its start.
    Hangs = b'h',
    /// It panics at its start.
    Panics = b'p',
    /// The same, but not on trial.
    PanicsAfterTrial = b'l',
    /// It belongs to another datacenter.
    NeverJoins = b'd',
    /// It has a new check, which is critical.
    FailsCheck = b'c',
}

/// Firmware of the W5500-EVB-Pico into which a [`Fault`] can be written.
///
/// # Panics
/// When it cannot be built.
pub fn faulty_firmware() -> &'static Path {
    firmware::built(pico::NAME, &["--faulty"])
}

/// Writes that firmware for both slots into `folder`, with a fault.
///
/// # Errors
/// The system's error.
pub fn write_firmware(fault: Fault, folder: &Path) -> Result<()> {
    spoil(faulty_firmware(), fault, folder)
}

/// The same for the `firmware` of any board that was built with `--faulty`.
///
/// # Errors
/// The system's error.
pub fn spoil(firmware: &Path, fault: Fault, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    // An ESP32 has one program for both slots, and a partition table.
    for end in ["elf", "second.elf", "partitions.csv"].into_iter().filter(|end| firmware.with_extension(end).exists()) {
        let mut bytes = std::fs::read(firmware.with_extension(end))?;
        if end.ends_with("elf") {
            set_fault(&mut bytes, fault as u8).map_err(|why| format!("{}: {why}", firmware.display()))?;
        }
        std::fs::write(folder.join("default").with_extension(end), bytes)?;
    }
    Ok(())
}

/// Sets the byte that selects a fault in an ELF file.
///
/// # Errors
/// It has no place for a fault, or several.
pub fn set_fault(elf: &mut [u8], fault: u8) -> Result<()> {
    let mut places = elf.windows(FAULT.len()).enumerate().filter(|(_, part)| *part == FAULT);
    let (Some((at, _)), None) = (places.next(), places.next()) else {
        return Err("it has no place for a fault, or several".into());
    };
    elf[at + FAULT.len()] = fault;
    Ok(())
}

/// Writes firmware for both slots of an RP2040 into `folder`, which consists only of these bytes.
///
/// # Errors
/// The system's error.
pub fn write_bytes_as_firmware(folder: &Path, content: &[u8]) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let len = content.len() as u32;
    for (name, address) in [("default.elf", 0x1000_4000), ("default.second.elf", 0x100F_F000)] {
        // The header of an ELF file for Arm, and that of its one segment.
        let header: [u32; 13] = [0x464c_457f, 0x01_0101, 0, 0, 0x28_0002, 1, 0, 52, 0, 0, 0x20_0034, 1, 0];
        let segment: [u32; 8] = [1, 84, address, address, len, len, 4, 4];
        let headers: Vec<u8> = header.into_iter().chain(segment).flat_map(u32::to_le_bytes).collect();
        std::fs::write(folder.join(name), [headers.as_slice(), content].concat())?;
    }
    Ok(())
}

/// Somebody with a new private key, and a folder for it and for releases.
pub struct Owner {
    folder: TempDir,
    /// The public keys for the settings of boards.
    pub keys: [[u8; 32]; 1],
}

impl Owner {
    /// Makes a key with `lictor device key`.
    ///
    /// # Errors
    /// When the program fails.
    pub fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let out = format!("-out={}", folder.path().join("key").display());
        let made = Command::new(Program::Lictor.program()?).args(["device", "key", &out]).output()?;
        let key = BASE64_STANDARD.decode(String::from_utf8(made.stdout)?.trim())?;
        Ok(Owner { folder, keys: [key.try_into().map_err(|_| "a key has 32 bytes")?] })
    }

    /// The path of the private key.
    pub fn key(&self) -> PathBuf {
        self.path("key")
    }

    /// The flag with which `device provision` gives a board the public key.
    pub fn key_flag(&self) -> String {
        format!("-update-key={}", BASE64_STANDARD.encode(self.keys[0]))
    }

    /// The flag with which commands find the private key.
    pub fn private_key_flag(&self) -> String {
        format!("-key={}", self.key().display())
    }

    /// The path of a file in the owner's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Signs the [`faulty_firmware`] with a fault, and returns the path of the release.
    pub fn sign_with(&self, fault: Fault, number: u32) -> Result<PathBuf> {
        self.sign_faulty(pico::NAME, fault, number)
    }

    /// The same for any `board`.
    pub fn sign_faulty(&self, board: &'static str, fault: Fault, number: u32) -> Result<PathBuf> {
        let folder = self.path(&number.to_string());
        spoil(firmware::built(board, &["--faulty"]), fault, &folder)?;
        self.sign(board, number, &folder)
    }

    /// Signs the default firmware of `board`, and returns the path of the release.
    pub fn sign_default(&self, board: &'static str, number: u32) -> Result<PathBuf> {
        self.sign(board, number, firmware::built(board, &[]).parent().ok_or("it is in a folder")?)
    }

    /// Signs the firmware in `folder` with `lictor device sign`, and returns the path of the release.
    pub fn sign(&self, board: &str, number: u32, folder: &Path) -> Result<PathBuf> {
        let release = self.path(&format!("{number}.update"));
        let mut sign = Command::new(Program::Lictor.program()?);
        sign.args(["device", "sign"]).args([format!("-board={board}"), format!("-release={number}")]);
        output(sign.args([self.private_key_flag(), format!("-out={}", release.display())]).arg(folder))?;
        Ok(release)
    }
}
