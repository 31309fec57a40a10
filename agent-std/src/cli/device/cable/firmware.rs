//! Finds the firmware that `device flash` writes, and compares it with the checksums beside it.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use agent_base::text::hex;
use agent_embedded::{
    provision::format_of,
    update::{Layout, Product, format_read_by},
};
use object::{Object as _, ObjectSymbol as _};
use sha2::{Digest, Sha256};

use crate::cli::{device::image::settings::has_second_wifi, input::bounded};

/// The partitions of an ESP32 that say which of its slots starts.
pub const UPDATE_PARTITIONS: [&str; 2] = ["otadata", "update"];
/// Name of the file with the checksums of a firmware folder. It has the format of `sha256sum`.
const SUMS: &str = "SHA256SUMS";
/// Maximum length of a firmware file, with its debug information: 256 MiB.
const MOST: u64 = 256 << 20;
/// Maximum length of the checksums: 1 MiB.
const MOST_SUMS: u64 = 1 << 20;

/// Why packages may lack the Pico W.
const PICO_W_ADVICE: &str = ". Its radio needs files that are not free: boards/pico-w/README.md shows how to build it";
/// The directory of the package `lictor-firmware`, below a prefix.
const PACKAGED: &str = "share/lictor/firmware";

/// Says how to install the prebuilt firmware, so that [`packaged`] finds it.
pub fn how_to_install() -> String {
    format!(
        "install the package lictor-firmware, or all files of the firmware archive, with {SUMS}, directly in /usr/local/{PACKAGED}"
    )
}

/// Returns the directory of the package, if it is installed: beside this program, or in the usual places.
pub fn packaged() -> Option<PathBuf> {
    let own = std::env::current_exe().ok().and_then(|program| Some(program.parent()?.parent()?.to_owned()));
    let prefixes = own.into_iter().chain(["/usr/local", "/usr"].map(PathBuf::from));
    prefixes.map(|prefix| prefix.join(PACKAGED)).find(|folder| folder.join(SUMS).is_file())
}

/// Returns the path of the firmware for `board`. `given` is a firmware file, or a folder with one for each board.
/// Without it, the current folder is taken if it has checksums, and else that of the package.
///
/// # Errors
/// There is no firmware; the text says what to give.
pub fn find(given: Option<&str>, board: Option<&str>) -> Result<PathBuf, String> {
    let here = || Path::new(SUMS).is_file().then(|| PathBuf::from("."));
    let given = given.map(PathBuf::from).or_else(here).or_else(packaged).ok_or_else(|| {
        format!(
            "Missing FIRMWARE argument: an ELF file, or a directory with prebuilt firmware. Or {}",
            how_to_install()
        )
    })?;
    if !given.is_dir() {
        return Ok(given);
    }
    let board =
        board.ok_or("With a directory, specify the board or your product with -board. Or give the path of a file")?;
    // Cargo has built a product into this folder.
    if given.join(board).is_file() {
        return Ok(given.join(board));
    }
    let path = given.join(format!("{board}.elf"));
    if !given.join(SUMS).is_file() {
        return Err(format!(
            "{} has no file {SUMS} of prebuilt firmware, and no program {board}. Cargo builds into target/TARGET/release",
            given.display()
        ));
    }
    if !path.is_file() {
        let why = if board == super::flash::PICO_W { PICO_W_ADVICE } else { "" };
        return Err(format!("{} has no firmware for {board}{why}", given.display()));
    }
    match checksum(&path)? {
        Some(_) => Ok(path),
        None => Err(format!("{SUMS} in {} has no checksum for {board}.elf", given.display())),
    }
}

/// Whether `folder` has our own firmware, from the package or from `cargo xtask firmware build`.
pub fn is_prebuilt(folder: &Path) -> bool {
    [SUMS, "default.elf"].iter().any(|name| folder.join(name).is_file())
}

/// Checks the name of a kind of board.
///
/// # Errors
/// No firmware can have it.
pub fn check_name(board: &str) -> Result<(), String> {
    match Product::is_valid_name(board) {
        true => Ok(()),
        false => Err(format!(
            "{board:?} is not a valid name of a board or product: use 1 to 20 letters, digits, hyphens and underscores"
        )),
    }
}

/// Returns the name of a chip in small letters and without hyphens.
pub fn plain_chip(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '_'], "")
}

/// The only kind of network for which a firmware has a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    Wifi,
    Ethernet,
}

/// Whether it is known that a firmware cannot read the settings in `image`. Only two kinds say which they read: firmware with
/// OTA updates, and projects with our Wi-Fi driver for the Pico SDK.
pub fn is_too_old_for(program: &[u8], image: &[u8]) -> bool {
    if Product::find(program).is_some() {
        return format_of(image) > Some(format_read_by(program));
    }
    has_second_wifi(image) && has_symbol(program, "_lictor_wifi") && !has_symbol(program, "lictor_settings_second_wifi")
}

/// Returns the network of our firmware for a Pico, or of our drivers for the Pico SDK. `None`: it is unknown. The symbols of
/// the Wi-Fi chip's driver would prove nothing, because a project may use that chip for its LED, or with its own password.
pub fn network(program: &[u8]) -> Option<Network> {
    let product = Product::find(program);
    if product == Some(super::flash::PICO_W) || has_symbol(program, "_lictor_wifi") {
        Some(Network::Wifi)
    } else if product == Some("w5500-evb-pico") || has_symbol(program, "_lictor_ethernet") {
        Some(Network::Ethernet)
    } else {
        None
    }
}

/// Whether `program` is an ELF file with this symbol.
pub fn has_symbol(program: &[u8], name: &str) -> bool {
    object::File::parse(program).is_ok_and(|elf| elf.symbol_by_name(name).is_some())
}

/// Whether `program` is a project of the Pico SDK that is linked for the second slot. A cable makes the first slot start.
pub fn is_for_second_slot_of_pico_sdk(program: &[u8]) -> bool {
    let second = super::uf2::FLASH.start as u64 + u64::from(Layout::RP2040.slots[1]);
    has_symbol(program, "lictor_pico_link") && address_of(program, "__vectors") == Some(second)
}

/// Returns the value of a symbol, if `program` is an ELF file that has it.
pub fn address_of(program: &[u8], name: &str) -> Option<u64> {
    Some(object::File::parse(program).ok()?.symbol_by_name(name)?.address())
}

/// Checks that no source has changed between the builds of the `programs` for the two slots. `cargo run` only builds the first.
/// Cargo lists the sources beside each program. Without that list, nothing is known.
///
/// # Errors
/// Names the older program.
pub fn check_same_build(programs: &[PathBuf; 2]) -> Result<(), String> {
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let mut programs = programs.each_ref().map(|path| (modified(path), path));
    programs.sort();
    let [(first, older), (last, newer)] = programs;
    // The form is `PROGRAM: SOURCE SOURCE`, with a backslash before each space in a name.
    let list = std::fs::read_to_string(newer.with_extension("d")).unwrap_or_default().replace("\\ ", "\0");
    let sources = list.split_whitespace().skip(1).map(|name| PathBuf::from(name.replace('\0', " ")));
    let with_manifest = |path: PathBuf| {
        let beside =
            ["Cargo.toml", "Cargo.lock"].map(|name| path.ends_with("build.rs").then(|| path.with_file_name(name)));
        beside.into_iter().flatten().chain([path])
    };
    match sources.flat_map(with_manifest).find(|path| modified(path) > first && modified(path) <= last) {
        Some(source) => Err(format!(
            "{} was built before {} changed. Run `cargo build --release`, which builds the programs for both slots",
            older.display(),
            source.display()
        )),
        None => Ok(()),
    }
}

/// Writes our partition table beside the firmware of a product, and returns its path.
///
/// # Errors
/// The text names the file.
pub fn write_partitions(firmware: &Path) -> Result<PathBuf, String> {
    let path = firmware.with_extension("partitions.csv");
    let table = include_str!("../../../../../boards/esp32-c3/partitions.csv");
    std::fs::write(&path, table).map_err(|error| format!("Error writing {}: {error}", path.display()))?;
    Ok(path)
}

/// Reads a file, and verifies its checksum if there is one beside it.
///
/// # Errors
/// The file cannot be read, or its checksum is wrong. The text does not name the file.
pub fn read(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = whole(path, MOST)?;
    let Some(wanted) = checksum(path)? else { return Ok(bytes) };
    let sum = hex(&Sha256::digest(&bytes));
    if wanted.eq_ignore_ascii_case(&sum) {
        Ok(bytes)
    } else {
        Err(format!("it is damaged or was changed: its SHA-256 is {sum}, and {SUMS} has {wanted}"))
    }
}

/// Returns the checksum of a file from the list beside it, or `None` if there is no list or the file is not in it.
fn checksum(path: &Path) -> Result<Option<String>, String> {
    let list = path.with_file_name(SUMS);
    if !list.is_file() {
        return Ok(None);
    }
    let list = whole(&list, MOST_SUMS).map_err(|why| format!("its checksum in {SUMS} cannot be read: {why}"))?;
    let list = String::from_utf8_lossy(&list);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // The name follows two spaces, or a space and an asterisk.
    let lines = list.lines().filter_map(|line| line.split_once(' '));
    Ok(lines.filter(|(_, file)| file.get(1..) == Some(&*name)).map(|(sum, _)| sum.to_owned()).next_back())
}

fn whole(path: &Path, most: u64) -> Result<Vec<u8>, String> {
    bounded(&mut File::open(path).map_err(|error| error.to_string())?, "it", most)
}

/// Returns the partition table beside a firmware, if there is one. Firmware for Espressif's chips needs it.
///
/// # Errors
/// The same as for [`read`], but the text names the file.
pub fn partitions(firmware: &Path) -> Result<Option<PathBuf>, String> {
    let path = firmware.with_extension("partitions.csv");
    if !path.is_file() {
        return Ok(None);
    }
    read(&path).map_err(|why| format!("Error in {}: {why}", path.display()))?;
    Ok(Some(path))
}

/// Whether a partition table has [`UPDATE_PARTITIONS`], so that its firmware can be updated over the network.
///
/// # Errors
/// The same as for [`partitions`].
pub fn has_slots(table: &Path) -> Result<bool, String> {
    let bytes = read(table).map_err(|why| format!("Error in {}: {why}", table.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    let has = |name: &&str| text.lines().any(|line| line.split(',').next().map(str::trim) == Some(name));
    Ok(UPDATE_PARTITIONS.iter().all(has))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_folder_has_one_for_each_board() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_str().unwrap();
        let failed = |board| find(Some(path), board).unwrap_err();
        assert!(failed(None).contains("-board"));
        assert!(failed(Some("esp32-c3")).contains("no file SHA256SUMS"));
        fs::write(folder.path().join(SUMS), "").unwrap();
        assert!(failed(Some("esp32-c3")).contains("no firmware for esp32-c3"));
        let elf = folder.path().join("esp32-c3.elf");
        fs::write(&elf, "firmware").unwrap();
        assert!(failed(Some("esp32-c3")).contains("no checksum for esp32-c3.elf"));
        fs::write(folder.path().join(SUMS), format!("{} *esp32-c3.elf\n", "0".repeat(64))).unwrap();
        assert_eq!(find(Some(path), Some("esp32-c3")), Ok(elf.clone()));
        assert_eq!(find(elf.to_str(), None), Ok(elf));
        let is_missing = find(None, Some("esp32-c3")).is_err_and(|why| why.starts_with("Missing FIRMWARE argument"));
        assert_eq!(is_missing, packaged().is_none());
    }

    #[test]
    fn what_was_changed_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.elf");
        fs::write(&path, "abc").unwrap();
        assert_eq!(read(&path).as_deref(), Ok(&b"abc"[..]), "there are no checksums");
        // FIPS 180-4's example.
        let sum = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        fs::write(folder.path().join(SUMS), format!("{}  ba.elf\n{sum}  a.elf\n", "0".repeat(64))).unwrap();
        assert!(read(&path).is_ok());
        fs::write(&path, "abd").unwrap();
        let why = read(&path).unwrap_err();
        assert!(why.starts_with("it is damaged or was changed") && why.ends_with(sum), "{why}");
        fs::write(folder.path().join("a.partitions.csv"), "").unwrap();
        assert_eq!(partitions(&path), Ok(Some(folder.path().join("a.partitions.csv"))));
        assert_eq!(partitions(&folder.path().join("b.elf")), Ok(None));
    }
}
