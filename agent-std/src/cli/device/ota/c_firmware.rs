//! Finds the images of firmware in C among the files that its SDK has written, and checks that it can be updated again.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use agent_embedded::update::{Layout, Product, takes_updates_in_c};
use memchr::memmem;

use super::{
    esp_image,
    sign::{self, Built},
};
use crate::cli::device::cable::firmware::{self, has_symbol};

/// The most files of a directory that are read.
const MAX_FILES: usize = 16;
/// The longest time between the two images of one build.
const ONE_BUILD: Duration = Duration::from_secs(600);
/// The end of the stem of a file for the second slot.
const SECOND: &str = ".second";
/// Symbols that all projects of these SDKs have.
const ESP_IDF_SYMBOL: &str = "app_main";
const PICO_SDK_SYMBOL: &str = "__flash_binary_end";

/// The SDKs for which the library has a component.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sdk {
    Pico,
    EspIdf,
}

impl Sdk {
    /// Returns the SDK whose component for updates is in `image`.
    pub fn of(image: &[u8]) -> Option<Self> {
        let has_mark = |sdk: &Sdk| memmem::find(image, format!("lictor slots: {}\0", sdk.name()).as_bytes()).is_some();
        [Sdk::Pico, Sdk::EspIdf].into_iter().find(has_mark)
    }

    /// Whether a board of this `kind` has the component without updates.
    pub fn lacks_updates(self, kind: &str) -> bool {
        kind.strip_prefix(self.name()).is_some_and(|model| model.starts_with('-'))
    }

    /// What such a board needs.
    pub fn cable_advice(self) -> &'static str {
        match self {
            Sdk::Pico => {
                "It needs the boot loader by cable once: hold BOOTSEL, plug it in, and run \
                 `lictor device set NAME -cable -chip=rp2040 -firmware=FILE.elf -update-key=cluster`"
            }
            Sdk::EspIdf => {
                "It needs this firmware, the boot loader and the partition table by cable once: run `idf.py flash`"
            }
        }
    }

    /// Its name in marks, and at the start of the kind of a board without updates.
    fn name(self) -> &'static str {
        match self {
            Sdk::Pico => "pico-sdk",
            Sdk::EspIdf => "esp-idf",
        }
    }
}

/// A file of firmware in C.
pub struct CFirmware {
    path: PathBuf,
    bytes: Vec<u8>,
}

/// Whether a path has the name of an image, as SDKs write it.
pub fn has_image_name(path: &Path) -> bool {
    has_extension(path, "bin") || has_extension(path, "uf2")
}

impl CFirmware {
    /// Returns the firmware that `given` is, or that was built into it. `board` chooses among several. `None`: it is not in C.
    ///
    /// # Errors
    /// A file cannot be read, or there are several.
    pub fn find(given: &Path, board: Option<&str>) -> Result<Option<Self>, String> {
        if given.is_dir() {
            return Self::find_in(given, board);
        }
        if is_second(given) && Self::read(given).is_ok_and(|it| it.is_in_c()) {
            return Err(format!("{} is only for the second slot: pass the file without {SECOND}", given.display()));
        }
        // A UF2 file is for the cable, and only has the first slot.
        let path = if has_extension(given, "uf2") { beside(given, "elf")? } else { given.to_owned() };
        Ok(Some(Self::read(&path)?).filter(|it| has_image_name(&path) || it.is_in_c()))
    }

    fn find_in(folder: &Path, board: Option<&str>) -> Result<Option<Self>, String> {
        if firmware::is_prebuilt(folder) {
            return Ok(None);
        }
        // Cargo names a program without an extension, also one that it has built with ESP-IDF.
        if let Some(program) = board.map(|board| folder.join(board)).filter(|path| path.is_file()) {
            return Ok(Self::read(&program).ok().filter(Self::is_in_c));
        }
        let with_extension = |extension: &str| -> Vec<Self> {
            let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path());
            let paths = paths.filter(|path| has_extension(path, extension) && !is_second(path));
            paths.take(MAX_FILES).filter_map(|path| Self::read(&path).ok()).filter(Self::is_in_c).collect()
        };
        let mut found = with_extension("elf");
        if found.is_empty() {
            found = with_extension("bin");
        }
        let is_wanted = |it: &Self| it.product().is_ok_and(|product| board.is_none_or(|board| board == product));
        if found.iter().any(is_wanted) {
            found.retain(is_wanted);
        }
        if found.len() > 1 {
            let mut paths: Vec<String> = found.iter().map(|it| it.path.display().to_string()).collect();
            paths.sort();
            return Err(format!("{} has several programs. Pass one of them: {}", folder.display(), paths.join(", ")));
        }
        Ok(found.pop())
    }

    fn read(path: &Path) -> Result<Self, String> {
        let bytes = firmware::read(path).map_err(|why| in_file(path, &why))?;
        Ok(CFirmware { path: path.to_owned(), bytes })
    }

    fn is_in_c(&self) -> bool {
        let symbols = ["lictor_poll", ESP_IDF_SYMBOL, PICO_SDK_SYMBOL];
        symbols.iter().any(|symbol| has_symbol(&self.bytes, symbol)) || takes_updates_in_c(&self.bytes)
    }

    /// The kind of board that it is for.
    ///
    /// # Errors
    /// It takes no updates.
    pub fn product(&self) -> Result<&str, String> {
        self.product_in(&self.bytes)
    }

    fn product_in<'a>(&self, image: &'a [u8]) -> Result<&'a str, String> {
        Product::find(image).filter(|_| takes_updates_in_c(image)).ok_or_else(|| {
            let why = "this firmware takes no OTA updates, so a board with it could never be updated again";
            in_file(&self.path, &format!("{why}. {}", self.advice()))
        })
    }

    /// Says how the firmware gets updates.
    fn advice(&self) -> &'static str {
        // An image has no symbols, but the ELF file is beside it.
        let program = firmware::read(&self.path.with_extension("elf")).unwrap_or_default();
        let has = |symbol| has_symbol(&self.bytes, symbol) || has_symbol(&program, symbol);
        if has("_ZN7esphome3AppE") {
            "ESPHome has its own updates"
        } else if has(ESP_IDF_SYMBOL) {
            "It was built with ESP-IDF: set CONFIG_LICTOR_UPDATES=y, and call lictor_esp_start"
        } else if has(PICO_SDK_SYMBOL) {
            "Add lictor_pico_updates(TARGET) to CMakeLists.txt, and call lictor_pico_run or lictor_pico_start"
        } else {
            "Firmware in C must link liblictor_ota.a, and call lictor_updates. For firmware in Rust, pass its ELF file"
        }
    }

    /// Returns its images, which must be for `board` and `chip`.
    ///
    /// # Errors
    /// They are not, or a file is missing.
    pub fn images(&self, board: &str, chip: Option<&str>) -> Result<Built, String> {
        self.product()?;
        let (built, own_chip) = match Sdk::of(&self.bytes) {
            Some(Sdk::Pico) => (self.of_pico_sdk()?, Some("rp2040")),
            Some(Sdk::EspIdf) => self.of_esp_idf().map(|(built, chip)| (built, Some(chip)))?,
            None => (self.of_own_slots()?, None),
        };
        for image in &built.images {
            let product = self.product_in(image)?;
            if product != board {
                return Err(in_file(&self.path, &format!("this is the firmware of {product}, and not of {board}")));
            }
        }
        match (chip, own_chip) {
            (Some(chip), Some(own)) if firmware::plain_chip(chip) != own => {
                Err(format!("-chip={chip}: {} was built for the {own}", self.path.display()))
            }
            (Some(_), None) => Err("-chip: firmware with its own slots does not name its chip".to_owned()),
            _ => Ok(built),
        }
    }

    fn of_pico_sdk(&self) -> Result<Built, String> {
        let first = if has_image_name(&self.path) { beside(&self.path, "elf")? } else { self.path.clone() };
        let (first, second) = (Self::read(&first)?, Self::read(&beside(&first, "second.elf")?)?);
        if link_id(&first.bytes) != link_id(&second.bytes) {
            let (first, second) = (first.path.display(), second.path.display());
            return Err(format!("{first} and {second} are from two builds. A release needs both files of one"));
        }
        let Layout { slots, slot_len, .. } = Layout::RP2040;
        let images = [&first, &second].into_iter().zip(slots).map(|(program, slot)| {
            sign::image(&program.bytes, sign::RP2040_FLASH + slot, slot_len).map_err(|why| in_file(&program.path, &why))
        });
        Ok(Built { images: images.collect::<Result<_, _>>()?, programs: vec![first.path, second.path] })
    }

    /// The image is ESP-IDF's own, so that a signature for Secure Boot stays valid. Also returns its chip.
    fn of_esp_idf(&self) -> Result<(Built, &'static str), String> {
        let image =
            Self::read(&if has_image_name(&self.path) { self.path.clone() } else { beside(&self.path, "bin")? })?;
        let chip = esp_image::chip_of_application(&image.bytes).ok_or_else(|| {
            in_file(&image.path, "it is not the image of an application for the ESP32-C3 or C6, such as build/NAME.bin")
        })?;
        if !esp_image::has_all_segments(&image.bytes) {
            return Err(in_file(&image.path, "the file is truncated"));
        }
        let program = Self::read(&self.path.with_extension("elf")).ok();
        let program = program.filter(|program| esp_image::is_made_from(&image.bytes, &program.bytes));
        if program.is_none() && image.path != self.path {
            let (image, program) = (image.path.display(), self.path.display());
            return Err(format!("{image} was not made from {program}. Run `idf.py build`, or pass the .bin file"));
        }
        Ok((Built { images: vec![image.bytes], programs: program.into_iter().map(|it| it.path).collect() }, chip))
    }

    /// The images are sent as they are. The same one goes into both slots, unless there is a second one.
    fn of_own_slots(&self) -> Result<Built, String> {
        // Nothing shows whether an image beside an ELF file was made from it.
        if !has_image_name(&self.path) {
            return Err(in_file(&self.path, "firmware with its own slots is sent as an image: pass its .bin file"));
        }
        let first = self.path.clone();
        let second = Some(first.with_extension("second.bin")).filter(|path| path.is_file());
        if let Some(second) = second.as_ref().filter(|second| time_between(&first, second) > Some(ONE_BUILD)) {
            let (first, second) = (first.display(), second.display());
            return Err(format!("{first} and {second} were written over ten minutes apart. Build or copy both again"));
        }
        let mut built = Built { images: Vec::new(), programs: Vec::new() };
        for path in [first].into_iter().chain(second) {
            built.images.push(Self::read(&path)?.bytes);
            built.programs.extend(Some(path.with_extension("elf")).filter(|path| path.is_file()));
        }
        Ok(built)
    }
}

/// Returns the file with this `extension` beside `path`.
fn beside(path: &Path, extension: &str) -> Result<PathBuf, String> {
    let other = path.with_extension(extension);
    match other.is_file() {
        true => Ok(other),
        false => Err(format!("{} is missing: a release of {} needs it", other.display(), path.display())),
    }
}

fn time_between(first: &Path, second: &Path) -> Option<Duration> {
    let [first, second] = [first, second].map(|path| path.metadata().and_then(|file| file.modified()).ok());
    Some(first?.duration_since(second?).unwrap_or_else(|earlier| earlier.duration()))
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|own| own.eq_ignore_ascii_case(extension))
}

fn is_second(path: &Path) -> bool {
    path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with(SECOND))
}

/// The number that the two ELF files from one build with the Pico SDK share.
fn link_id(program: &[u8]) -> Option<u64> {
    firmware::address_of(program, "lictor_pico_link")
}

fn in_file(path: &Path, why: &str) -> String {
    format!("Error in {}: {why}", path.display())
}

#[cfg(test)]
mod tests;
