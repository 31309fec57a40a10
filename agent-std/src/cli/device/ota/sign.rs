//! `device sign`: makes a signed release of a board's firmware.

use std::path::{Path, PathBuf};

use agent_embedded::update::{BASE_FORMAT, Image, Layout, Product, Ticket, format_read_by};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::{Arg, ArgMatches};
use object::{
    elf::{FileHeader32, PT_LOAD},
    endian::Endianness,
    read::elf::{ElfFile, ProgramHeader},
};
use ring::signature::Ed25519KeyPair;
use sha2::{Digest, Sha512};

use super::{c_firmware::CFirmware, esp_image, key};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, single},
    device::{cable::firmware, output_file, symbols},
    files::{self, Files},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device sign",
    synopsis: "Signs firmware as a release for OTA updates",
    usage: "[options] DIRECTORY",
    about: "Signs the firmware that `cargo xtask firmware build` has written into DIRECTORY, for both slots of a \
            board, and writes it into one file for `{cmd} device update`. That command signs by itself, unless the key is \
            on another computer. The ELF files are written beside the release: copy them with it, for `{cmd} device crashes`.\n\n\
            For a product of your own, -board is the name in its firmware, and DIRECTORY is the one into which cargo \
            has built it. For the Pico SDK and ESP-IDF, it is the build directory or the .elf file. For other firmware in C, it is the .bin file.\n\n\
            Release numbers must increase. To roll back, sign the old firmware with a new number.\n\n\
            $ {cmd} device sign -board=pico-w -release=17 -key=release.key -out=pico-w-17.update \
            target/firmware/pico-w\n\
            $ {cmd} device sign -board=door -release=2 -key=release.key -out=2.update \
            target/thumbv6m-none-eabi/release",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("board", "name", "The kind of board: one of Lictor's own, or your product."),
                flags::text("chip", "name", "The chip of your product: rp2040, esp32c3, esp32c6 or stm32h743. The default is the one that it was built for."),
                flags::text("release", "number", "The number of the release, from 1."),
                flags::text("key", "file", "The private signing key, from `device key`."),
                next_key_flag(),
                flags::text("out", "file", "Write the release into this file."),
            ])
        },
        run,
    },
    ours: true,
};

/// Where an RP2040 sees its flash.
pub const RP2040_FLASH: u32 = 0x1000_0000;
/// The chips that have two slots.
const CHIPS: [(&str, Slots); 4] = [
    ("esp32c3", Slots::Mapped(esp_image::C3)),
    ("esp32c6", Slots::Mapped(esp_image::C6)),
    ("rp2040", Slots::Fixed(Layout::RP2040, RP2040_FLASH)),
    ("stm32h743", Slots::Fixed(Layout::STM32H743, 0x0800_0000)),
];
/// Our boards with such chips.
const BOARDS: [(&str, &str); 5] = [
    ("esp32-c3", "esp32c3"),
    ("esp32-c6", "esp32c6"),
    ("nucleo-h743zi", "stm32h743"),
    ("pico-w", "rp2040"),
    ("w5500-evb-pico", "rp2040"),
];

/// How a processor sees its slots.
#[derive(Clone, Copy)]
enum Slots {
    /// In a flash that begins at this address. Each slot needs an image of its own.
    Fixed(Layout, u32),
    /// At the same address, so that one image runs in both.
    Mapped(esp_image::Chip),
}

/// Firmware for the slots of a board.
#[derive(Debug)]
pub struct Built {
    /// What is written to each slot.
    pub images: Vec<Vec<u8>>,
    /// The ELF file of each image.
    pub programs: Vec<PathBuf>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let folder = single(&flags::values(matches, "args"), "Missing DIRECTORY argument")?;
    let needed =
        |name: &str| flags::value(matches, name).ok_or_else(|| Failure::Usage(format!("The flag -{name} is needed.")));
    let (board, release, key, out) = (needed("board")?, needed("release")?, needed("key")?, needed("out")?);
    output_file::keep_messages_out(context, Some(out));
    let release = number(release)?;
    let mut files = Files::new(context.input);
    let next_key = next_key(matches, &mut files)?;
    let key = key::read(key, &mut files)?;
    let Built { images, programs } = read_firmware(Path::new(&folder), board, flags::value(matches, "chip"))?;
    output_file::check(out, "a release", |bytes| Ticket::read(bytes).is_some())?;
    let file = file(&key, board, release, &next_key, &images);
    files::write_public(out, &file)?;
    context.say(&format!("Wrote release {release} for {board}, {} bytes, to {out}", file.len()));
    if Path::new(out).symlink_metadata().is_ok_and(|file| file.is_file()) {
        symbols::write_beside(context, out, &programs);
    }
    if next_key != [0; 32] {
        context.say(&format!("Boards that keep it get the public key {}", STANDARD.encode(next_key)));
    }
    Ok(())
}

/// Creates the flag `-next-key`.
pub fn next_key_flag() -> Arg {
    flags::text("next-key", "file", {
        "The key that replaces the everyday key of boards that keep the release: the file of its private key, or the text of \
         the public key."
    })
}

/// Reads that flag. Zeros stand for no key.
pub fn next_key(matches: &ArgMatches, files: &mut Files<'_>) -> Result<[u8; 32], String> {
    let key = flags::value(matches, "next-key").map(|text| key::public(text, files)).transpose();
    Ok(key.map_err(|why| format!("-next-key: {why}"))?.unwrap_or_default())
}

/// Reads the value of `-release`.
pub fn number(text: &str) -> Result<u32, &'static str> {
    text.parse().ok().filter(|release| *release > 0).ok_or("-release: a number from 1 to 4294967295 is needed")
}

/// Returns the firmware for `board`. `given` is its folder, or the ELF file for the first slot.
///
/// # Errors
/// It is not the firmware of that board for two slots, or its chip is unknown.
pub fn read_firmware(given: &Path, board: &str, chip: Option<&str>) -> Result<Built, String> {
    firmware::check_name(board)?;
    if let Some(in_c) = CFirmware::find(given, Some(board))? {
        return in_c.images(board, chip);
    }
    let built = match slots(board, chip) {
        Ok(slots) => images(given, board, slots),
        Err(why) if chip.is_some() => return Err(why),
        // The addresses in a product's firmware only fit one chip.
        Err(why) => CHIPS.iter().find_map(|(_, slots)| images(given, board, *slots).ok()).ok_or(why),
    }?;
    for image in &built.images {
        check_product(image, board).map_err(|why| format!("Error in {}: {why}", given.display()))?;
    }
    Ok(built)
}

/// Returns the slots of a kind of board.
fn slots(board: &str, chip: Option<&str>) -> Result<Slots, String> {
    firmware::check_name(board)?;
    let own = BOARDS.iter().find(|(name, _)| *name == board).map(|(_, chip)| *chip);
    let Some(given) = chip.or(own) else {
        let names = BOARDS.map(|(name, _)| name).join(", ");
        return Err(format!(
            "{board:?} is none of our boards with two slots, which are {names}. For your product, add -chip"
        ));
    };
    // Tools add the package to the name of an STM32.
    let plain = firmware::plain_chip(given);
    let found = CHIPS.iter().find(|(name, _)| plain == *name || name.starts_with("stm32") && plain.starts_with(name));
    let known = || format!("-chip={given}: OTA updates need one of {}", CHIPS.map(|(name, _)| name).join(", "));
    match (found.ok_or_else(known)?, own) {
        ((name, _), Some(own)) if *name != own => Err(format!("-chip={given}: the {board} has the chip {own}")),
        ((_, slots), _) => Ok(*slots),
    }
}

/// Checks that an image is the firmware of `board`, as far as it shows.
fn check_product(image: &[u8], board: &str) -> Result<(), String> {
    // Firmware without a mark still has its name among its texts.
    let has = |name: &str| image.windows(name.len()).any(|bytes| bytes == name.as_bytes());
    let named = || BOARDS.iter().map(|(name, _)| *name).find(|name| has(name)).filter(|_| !has(board));
    match Product::find(image).or_else(named) {
        Some(other) if other != board => Err(format!("this is the firmware of {other}, and not of {board}")),
        None if !has(board) && BOARDS.iter().all(|(name, _)| *name != board) => {
            Err(format!("this firmware does not have the name {board}: give it a `Product`, and `Ota`"))
        }
        _ => Ok(()),
    }
}

/// A release, as [`run`] writes it.
#[derive(Clone, Copy)]
pub(crate) struct Release<'a> {
    pub ticket: Ticket<'a>,
    images: &'a [u8],
}

impl<'a> Release<'a> {
    /// Reads a release. Boards check its signature, for which they have the keys.
    ///
    /// # Errors
    /// It is none, or it is damaged.
    pub fn read(bytes: &'a [u8]) -> Result<Self, &'static str> {
        let ticket = Ticket::read(bytes).ok_or("it is not a release from `device sign`, and no ELF file")?;
        let release = Release { ticket, images: &bytes[Ticket::LEN..] };
        let is_whole = release.images().count() == ticket.images()
            && release.images().enumerate().all(|(slot, image)| describe(image) == ticket.image(slot));
        if is_whole { Ok(release) } else { Err("it is damaged") }
    }

    /// Its images, which are fewer if it is cut off.
    pub fn images(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.images;
        (0..self.ticket.images()).map_while(move |slot| {
            let (image, behind) = rest.split_at_checked(self.ticket.image(slot).len as usize)?;
            rest = behind;
            Some(image)
        })
    }
}

fn describe(image: &[u8]) -> Image {
    let mut hash = [0; 32];
    hash.copy_from_slice(&Sha512::digest(image)[..32]);
    Image { len: image.len() as u32, hash }
}

/// The images of the firmware in the `given` folder, or of the one whose file for the first slot is `given`.
fn images(given: &Path, board: &str, slots: Slots) -> Result<Built, String> {
    fn convert(path: &Path, image: impl Fn(&[u8]) -> Result<Vec<u8>, String>) -> Result<Vec<u8>, String> {
        firmware::read(path)
            .and_then(|program| image(&program))
            .map_err(|why| format!("Error in {}: {why}", path.display()))
    }
    // Cargo names a program without an extension.
    let by_cargo = if given.is_file() { given.to_owned() } else { given.join(board) };
    match slots {
        Slots::Fixed(layout, flash) => {
            let mut second = by_cargo.clone().into_os_string();
            second.push("-second");
            let paths = paths(given, board, ["elf", "second.elf"], Some([by_cargo, second.into()]))?;
            firmware::check_same_build(&paths)?;
            let slots = paths.iter().zip(layout.slots);
            let images =
                slots.map(|(path, slot)| convert(path, |program| image(program, flash + slot, layout.slot_len)));
            Ok(Built { images: images.collect::<Result<_, _>>()?, programs: paths.into() })
        }
        Slots::Mapped(chip) => {
            let path = if by_cargo.is_file() && by_cargo.extension().is_none() {
                by_cargo
            } else {
                let [path, table] = paths(given, board, ["elf", "partitions.csv"], None)?;
                // Firmware for one slot would never give way to the old release, nor load another one.
                if !firmware::has_slots(&table)? {
                    return Err(format!("Error in {}: this firmware was not built for two slots", table.display()));
                }
                path
            };
            let image = convert(&path, |program| fitting(esp_image::image(program, chip)?, Layout::ESP32.slot_len))?;
            Ok(Built { images: vec![image], programs: vec![path] })
        }
    }
}

/// The files of a firmware, whose names have these `ends`. `given` is the first of them, or a folder. A folder is that of one
/// board, or has prebuilt firmware for all, or the files that cargo builds for a product.
fn paths(given: &Path, board: &str, ends: [&str; 2], by_cargo: Option<[PathBuf; 2]>) -> Result<[PathBuf; 2], String> {
    let named = |name: &str| ends.map(|end| given.join(format!("{name}.{end}")));
    let candidates = match given.is_file() {
        true => vec![[given.to_owned(), given.with_extension(ends[1])]],
        false => vec![named("default"), named(board)],
    };
    let mut all = candidates.into_iter().chain(by_cargo);
    all.find(|paths| paths.iter().all(|path| path.is_file())).ok_or_else(|| {
        let advice = match BOARDS.iter().any(|(name, _)| *name == board) {
            true => format!("`cargo xtask firmware build {board}` prints the path of a file in the right directory"),
            false => format!(
                "pass the directory target/TARGET/release, in which `cargo build --release` writes the program {board}"
            ),
        };
        format!("{} has no firmware for both slots of the {board}: {advice}", given.display())
    })
}

/// The bytes of an ELF file in the slot that begins at `start`.
pub fn image(program: &[u8], start: u32, most: u32) -> Result<Vec<u8>, String> {
    let elf =
        ElfFile::<FileHeader32<Endianness>>::parse(program).map_err(|error| format!("not an ELF file: {error}"))?;
    let mut image = Vec::new();
    let mut starts_here = false;
    for header in elf.elf_program_headers().iter().filter(|header| header.p_type(elf.endian()) == PT_LOAD) {
        let bytes = header.data(elf.endian(), program).map_err(|()| "the file is truncated")?;
        // The boot loader is in front of the slots, and is not part of a release.
        let address = header.p_paddr(elf.endian());
        let bytes = bytes.get(start.saturating_sub(address) as usize..).unwrap_or_default();
        let Some(at) = Some(address.saturating_sub(start)).filter(|at| *at < most && !bytes.is_empty()) else {
            continue;
        };
        let (at, end) = (at as usize, at as usize + bytes.len());
        starts_here |= at == 0;
        if image.len() < end {
            image.resize(end, 0xff);
        }
        image[at..end].copy_from_slice(bytes);
    }
    if !starts_here {
        return Err(format!("it was not built for the slot at {start:#x}"));
    }
    fitting(image, most)
}

/// The image, if it has at `most` so many bytes.
fn fitting(image: Vec<u8>, most: u32) -> Result<Vec<u8>, String> {
    match image.len() <= most as usize {
        true => Ok(image),
        false => Err(format!("it has {} bytes, and a slot has {most}", image.len())),
    }
}

/// The release: its ticket, with a signature, and its images.
pub fn file(key: &Ed25519KeyPair, board: &str, release: u32, next_key: &[u8; 32], images: &[Vec<u8>]) -> Vec<u8> {
    let described: Vec<Image> = images.iter().map(|image| describe(image)).collect();
    let format = images.iter().map(|image| format_read_by(image)).min().unwrap_or(BASE_FORMAT);
    let ticket = Ticket::encode_with_format(board, release, next_key, &described, format);
    let ticket = ticket.expect("the name was checked, and there are one or two images");
    [&ticket[..], key.sign(&ticket).as_ref(), &images.concat()].concat()
}

#[cfg(test)]
pub(super) mod tests {
    use agent_base::product::Product;
    use agent_embedded::update::SettingsPages;

    use super::*;
    use crate::cli::tests::run_with;

    /// Boards have a test with the same bytes.
    #[test]
    fn a_release_has_its_bytes() {
        const SIGNATURE: &str = "49d46754bd74e542870037b630f894f8e7c50c47b0b814ad7c273ea68788ef8d\
                                 6f199ae49260f20db73ac8468ca6ccb94088d5edd7c701dda30826bed90b3203";
        let key = Ed25519KeyPair::from_seed_unchecked(&core::array::from_fn::<u8, 32, _>(|i| i as u8)).unwrap();
        let file = file(&key, "pico-w", 17, &[0; 32], &[b"first".to_vec(), b"second".to_vec()]);
        let signature = agent_base::text::hex(&file[Ticket::SIGNED..Ticket::LEN]);
        assert_eq!(signature, SIGNATURE);
        assert_eq!(file[Ticket::LEN..], b"firstsecond"[..]);
        let ticket = Ticket::read(&file).unwrap();
        assert_eq!((ticket.board(), ticket.release(), ticket.image(1).len), ("pico-w", 17, 6));
        assert_eq!((ticket.image(0).hash[..4].to_vec(), ticket.next_key()), (vec![0x7f, 0xdd, 0x80, 0xdb], None));
    }

    #[test]
    fn a_release_says_which_settings_its_images_read() {
        let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
        let format = |images: [&[u8]; 2]| {
            Ticket::read(&file(&key, "pico-w", 17, &[0; 32], &images.map(<[u8]>::to_vec))).unwrap().settings_format()
        };
        let new = b"lictor reads settings up to \x07";
        assert_eq!((format([new, new]), format([new, b"old"])), (7, 6));
    }

    #[test]
    fn firmware_is_only_signed_for_its_own_product() {
        // Other tests take this program for firmware, so it must not have a mark itself.
        let marked = &[&b"pico-w, lictor pro"[..], b"duct: w5500-evb-pico", &[0; 6]].concat()[..];
        let is_signed = |image: &[u8], board| check_product(image, board).is_ok();
        assert_eq!(["pico-w", "door", "w5500-evb-pico"].map(|board| is_signed(marked, board)), [false, false, true]);
        assert_eq!(
            [&b"a w5500-evb-pico"[..], b"a pico-w", b"abc"].map(|old| is_signed(old, "pico-w")),
            [false, true, true]
        );
        assert_eq!([&b"a door"[..], b"abc"].map(|old| is_signed(old, "door")), [true, false]);
    }

    #[test]
    fn a_product_needs_a_valid_name_and_a_chip_with_slots() {
        for chip in ["RP2040", "esp32-c3", "ESP32C6", "STM32H743ZITx"] {
            assert_eq!(slots("door", Some(chip)).err(), None);
        }
        for (board, chip, why) in [
            ("door", None, "add -chip"),
            ("door", Some("esp32"), "need one of"),
            ("pico-w", Some("esp32c3"), "has the chip rp2040"),
            ("a/b", Some("rp2040"), "1 to 20"),
        ] {
            assert!(slots(board, chip).err().unwrap().contains(why), "{board} {chip:?}");
        }
    }

    #[test]
    fn a_damaged_release_is_noticed() {
        let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
        let mut file = file(&key, "pico-w", 17, &[0; 32], &[b"first".to_vec(), b"second".to_vec()]);
        assert_eq!(Release::read(&file).ok().unwrap().images().collect::<Vec<_>>(), [&b"first"[..], b"second"]);
        assert_eq!(Release::read(&file[..file.len() - 1]).err(), Some("it is damaged"));
        *file.last_mut().unwrap() ^= 1;
        assert_eq!(Release::read(&file).err(), Some("it is damaged"));
        assert!(Release::read(b"text").is_err());
    }

    /// An ELF file whose segments have these addresses in flash.
    pub(in crate::cli::device::ota) fn elf(segments: &[(u32, &[u8])]) -> Vec<u8> {
        let mut file = b"\x7fELF\x01\x01\x01".to_vec();
        file.resize(16, 0);
        file.extend([2_u16, 40].iter().flat_map(|half| half.to_le_bytes()));
        file.extend([1_u32, 0, 52, 0, 0].iter().flat_map(|word| word.to_le_bytes()));
        file.extend([52_u16, 32, segments.len() as u16, 0, 0, 0].iter().flat_map(|half| half.to_le_bytes()));
        let mut at = (52 + 32 * segments.len()) as u32;
        for (address, bytes) in segments {
            let len = bytes.len() as u32;
            file.extend([PT_LOAD.0, at, *address, *address, len, len, 4, 4].iter().flat_map(|word| word.to_le_bytes()));
            at += len;
        }
        segments.iter().fold(file, |file, (_, bytes)| [&file[..], bytes].concat())
    }

    #[test]
    fn an_image_is_what_is_in_the_slot() {
        let program = elf(&[(0x1000_4000, b"ab"), (0x1000_0100, b"boot"), (0x1000_4004, b"cd")]);
        assert_eq!(image(&program, 0x1000_4000, 99).unwrap(), b"ab\xff\xffcd");
        assert!(image(&program, 0x1000_4000, 5).unwrap_err().contains("it has 6 bytes"));
        assert!(image(&program, 0x100f_f000, 99).unwrap_err().contains("not built for the slot at 0x100ff000"));
        assert_eq!(image(&elf(&[(0x1000_3ffc, b"bootab")]), 0x1000_4000, 99).unwrap(), b"ab");
        assert!(image(b"text", 0, 9).unwrap_err().starts_with("not an ELF file"));
    }

    #[test]
    fn the_programs_of_two_builds_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let write = |name: &str, bytes: &[u8], time: u64| {
            std::fs::write(path(name), bytes).unwrap();
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(time);
            std::fs::File::options().write(true).open(path(name)).unwrap().set_modified(time).unwrap();
        };
        write("door", &elf(&[(0x1000_4000, b"a")]), 400);
        write("door-second", &elf(&[(0x100f_f000, b"b")]), 200);
        write("door.d", format!("door: {0}/build.rs {0}/my\\ main.rs\n", folder.path().display()).as_bytes(), 400);
        let images = || images(folder.path(), "door", slots("door", Some("rp2040")).unwrap()).map(|built| built.images);
        for source in ["my main.rs", "Cargo.lock"] {
            write(source, b"", 300);
            assert!(images().unwrap_err().contains("door-second was built before"));
            for time in [100, 500] {
                write(source, b"", time);
                assert_eq!(images(), Ok(vec![b"a".to_vec(), b"b".to_vec()]));
            }
        }
    }

    #[test]
    fn both_slots_are_signed() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let (key, out) = (format!("-key={}", path("key")), format!("-out={}", path("update")));
        let sign = |board: &str, release: &str| {
            let flags = [format!("-board={board}"), format!("-release={release}")];
            run_with(Product::Lictor, &["device", "sign", &flags[0], &flags[1], &key, &out, &path("")], &[], "")
        };
        std::fs::write(path("key"), "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").unwrap();
        std::fs::write(path("pico-w.elf"), elf(&[(0x1000_4000, b"a")])).unwrap();
        assert!(sign("pico-w", "17").err.contains("no firmware for both slots"));
        std::fs::write(path("pico-w.second.elf"), elf(&[(0x100f_f000, b"bc")])).unwrap();
        for other in ["key", "pico-w.elf"] {
            std::fs::copy(path(other), path("update")).unwrap();
            assert!(sign("pico-w", "17").err.contains("is not a release"));
        }
        std::fs::write(path("update"), "").unwrap();
        let ran = sign("pico-w", "17");
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{ran:?}");
        assert!(std::fs::read(path("update")).unwrap().ends_with(b"abc"));
        assert!(sign("pico-w", "0").err.contains("a number from 1"));
        assert!(sign("lm3s6965evb", "1").err.contains("pico-w"));
        std::fs::write(path("nucleo-h743zi.elf"), elf(&[(0x0800_0000, b"boot"), (0x0806_0000, b"d")])).unwrap();
        std::fs::write(path("nucleo-h743zi.second.elf"), elf(&[(0x080e_0000, b"ef")])).unwrap();
        assert_eq!(sign("nucleo-h743zi", "17").code, 0);
        assert_eq!(std::fs::read(path("update")).unwrap()[Ticket::LEN..], *b"def");
    }

    const TABLES: [&str; 2] = [
        include_str!("../../../../../boards/esp32-c3/partitions.csv"),
        include_str!("../../../../../boards/esp32-c6/partitions.csv"),
    ];

    #[test]
    fn an_esp32_gets_one_image() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| std::fs::write(folder.path().join(name), bytes).unwrap();
        let images = || images(folder.path(), "esp32-c3", Slots::Mapped(esp_image::C3)).map(|built| built.images);
        let program = esp_image::tests::elf(&[(0x3C00_0020, 256), (0x4201_0020, 8)]);
        write("default.elf", &program);
        write("default.partitions.csv", b"factory, app, factory, 0x10000, 0x3e0000\n");
        assert!(images().unwrap_err().contains("not built for two slots"));
        write("default.partitions.csv", TABLES[0].as_bytes());
        assert_eq!(images(), Ok(vec![esp_image::image(&program, esp_image::C3).unwrap()]));
        write(
            "default.elf",
            &esp_image::tests::elf(&[(0x3C00_0020, 256), (0x3C00_0120, 1984 << 10), (0x4201_0020, 8)]),
        );
        assert!(images().unwrap_err().contains("a slot has 2031616"));
    }

    /// The boot loader reads the table, and the firmware has its places as constants.
    #[test]
    fn the_partitions_of_an_esp32_are_where_its_firmware_writes() {
        let Layout { slots, slot_len, records } = Layout::ESP32;
        let SettingsPages { usual, new } = SettingsPages::ESP32;
        assert_eq!((TABLES[0], records[1] - records[0]), (TABLES[1], 0x1000));
        for (name, start, len) in [
            ("ota_0", slots[0], slot_len),
            ("ota_1", slots[1], slot_len),
            ("update", records[0], 0x2000),
            ("new_settings", new, 0x1000),
            ("settings", usual, 0x1000),
            // Boards with one slot have their saved state and their settings here too.
            ("keep", 0x3f_b000, 0x4000),
            ("settings", 0x3f_f000, 0x1000),
        ] {
            let line = TABLES[0].lines().find(|line| line.starts_with(&format!("{name},"))).unwrap();
            assert!(line.replace(' ', "").ends_with(&format!(",{start:#x},{len:#x}")), "{line}");
        }
    }
}
