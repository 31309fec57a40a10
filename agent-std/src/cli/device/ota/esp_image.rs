//! Makes the image that Espressif's boot loader starts from a slot, as espflash does when it writes firmware by cable.
//!
//! The image has a header of 24 bytes, segments that each begin with their address and length, a checksum and a SHA-256 ("App Image
//! Format" in the documentation of ESP-IDF). The boot loader copies some segments into RAM. The others stay in the flash, and the
//! processor sees them through pages of 64 KB.

use std::{collections::VecDeque, ops::Range};

use object::{
    elf::{FileHeader32, SHF_ALLOC, SHT_INIT_ARRAY, SHT_PROGBITS},
    endian::Endianness,
    read::elf::{ElfFile, FileHeader, SectionHeader},
};
use sha2::{Digest, Sha256};

/// What the image depends on.
#[derive(Clone, Copy)]
pub struct Chip {
    /// Its number in the header.
    id: u8,
    /// The address at which it sees the constants of a slot.
    constants: u32,
    /// The lowest and the highest revision of the chip, as in the header of the boot loader that espflash writes.
    revisions: (u8, u8),
}

/// The ESP32-C3.
pub const C3: Chip = Chip { id: 5, constants: 0x3C00_0000, revisions: (3, 199) };
/// The ESP32-C6.
pub const C6: Chip = Chip { id: 13, constants: 0x4200_0000, revisions: (0, 99) };

/// The first byte of an image.
const MAGIC: u8 = 0xE9;
/// Where the header has the number of the chip.
const CHIP_ID: usize = 12;
/// Where both chips see the code of a slot.
const CODE: Range<u32> = 0x4200_0000..0x4280_0000;
/// Bytes of a page.
const PAGE: usize = 0x1_0000;
/// Bytes before the content of a segment.
const SEGMENT_HEADER: usize = 8;
/// The boot loader refuses an image with more.
const MOST_SEGMENTS: usize = 16;
/// The boot loader maps one segment for constants and one for code (`unpack_load_app` in ESP-IDF). It accepts an image with
/// more, which then crashes before `main` at every start, so that it is never rolled back.
const FLASH_SEGMENTS: usize = 2;
/// How the description of the application begins. It must be the first content of the image, and is there at [`DESCRIBED`].
const DESCRIPTION: [u8; 4] = 0xABCD_5432_u32.to_le_bytes();
const DESCRIBED: u32 = 32;
/// Where the description has the SHA-256 of the ELF file.
const ELF_HASH: Range<usize> = 144..176;

struct Segment {
    address: u32,
    bytes: Vec<u8>,
}

/// Returns the image of `program`, which is an ELF file.
///
/// # Errors
/// It is no firmware for `chip`. The text does not name the file.
pub fn image(program: &[u8], chip: Chip) -> Result<Vec<u8>, String> {
    let elf =
        ElfFile::<FileHeader32<Endianness>>::parse(program).map_err(|error| format!("not an ELF file: {error}"))?;
    let is_in_flash = |segment: &Segment| {
        CODE.contains(&segment.address) || segment.address.wrapping_sub(chip.constants) < CODE.end - CODE.start
    };
    let (mut flash, ram): (Vec<_>, Vec<_>) = segments(&elf)?.into_iter().partition(is_in_flash);
    let first = flash.first_mut().filter(|first| first.address == chip.constants + DESCRIBED);
    let hash =
        first.filter(|first| first.bytes.starts_with(&DESCRIPTION)).and_then(|first| first.bytes.get_mut(ELF_HASH));
    hash.ok_or("it was not built for this chip, or it lacks `esp_app_desc!`")?
        .copy_from_slice(&Sha256::digest(program));
    if flash.len() != FLASH_SEGMENTS {
        let addresses: Vec<_> = flash.iter().map(|segment| format!("{:#x}", segment.address)).collect();
        return Err(format!(
            "the boot loader needs exactly {FLASH_SEGMENTS} segments in the flash, for constants and for code, and it has {} (at {}): \
             look for a `link_section` that the linker script does not name",
            flash.len(),
            addresses.join(", ")
        ));
    }

    let segments = arrange(flash, ram.into());
    if segments.len() > MOST_SEGMENTS {
        return Err(format!("it has {} segments, and the boot loader takes {MOST_SEGMENTS}", segments.len()));
    }
    let (lowest, highest) = chip.revisions;
    // The flash has 4 MB, and is read by two lines at 40 MHz.
    let mut image = vec![MAGIC, segments.len() as u8, 2, 0x20];
    image.extend(elf.elf_header().e_entry(elf.endian()).to_le_bytes());
    // No pin protects the flash. The last byte says that a hash follows the image.
    image.extend([0xEE, 0, 0, 0, chip.id, 0, lowest, 0, 0, highest, 0, 0, 0, 0, 0, 1]);
    for Segment { address, bytes } in &segments {
        image.extend([*address, bytes.len() as u32].map(u32::to_le_bytes).as_flattened());
        image.extend(bytes);
    }
    // The checksum is the last of 16 bytes.
    image.resize(image.len() | 15, 0);
    image.push(segments.iter().flat_map(|segment| &segment.bytes).fold(0xEF, |sum, byte| sum ^ byte));
    image.extend(Sha256::digest(&image));
    Ok(image)
}

/// Returns the name of the chip that an `image` is for. `None`: it is not that of an application, or is for another chip.
pub fn chip_of_application(image: &[u8]) -> Option<&'static str> {
    let is_application = image.first() == Some(&MAGIC) && image.get(DESCRIBED as usize..)?.starts_with(&DESCRIPTION);
    let chips = [(C3, "esp32c3"), (C6, "esp32c6")];
    chips.into_iter().find(|(chip, _)| is_application && image[CHIP_ID..][..2] == [chip.id, 0]).map(|(_, name)| name)
}

/// Whether `image` has all the segments that its header counts, and a byte for their checksum.
pub fn has_all_segments(image: &[u8]) -> bool {
    let behind = |at: usize, _| {
        let len = u32::from_le_bytes(*image.get(at..)?.get(4..)?.first_chunk()?);
        at.checked_add(SEGMENT_HEADER)?.checked_add(len as usize)
    };
    let count = image.get(1).copied().unwrap_or_default();
    (0..count).try_fold(DESCRIBED as usize - SEGMENT_HEADER, behind).is_some_and(|end| end < image.len())
}

/// Whether `image` has the hash of the ELF file `program`.
pub fn is_made_from(image: &[u8], program: &[u8]) -> bool {
    image.get(DESCRIBED as usize..).and_then(|description| description.get(ELF_HASH))
        == Some(&Sha256::digest(program)[..])
}

/// The sections with content, in the order of their addresses. Neighbours are joined, and each has whole words.
fn segments(elf: &ElfFile<'_, FileHeader32<Endianness>>) -> Result<Vec<Segment>, String> {
    let endian = elf.endian();
    let mut sections = Vec::new();
    for section in elf.elf_section_table().iter() {
        let is_loaded = section.sh_flags(endian).contains(SHF_ALLOC) && section.sh_addr(endian) != 0;
        if is_loaded && [SHT_PROGBITS, SHT_INIT_ARRAY].contains(&section.sh_type(endian)) {
            sections.push((
                section.sh_addr(endian),
                section.data(endian, elf.data()).map_err(|_| "the file is truncated")?,
            ));
        }
    }
    sections.retain(|(_, bytes)| !bytes.is_empty());
    sections.sort_by_key(|(address, _)| *address);
    let mut segments: Vec<Segment> = Vec::new();
    for (address, bytes) in sections {
        match segments.last_mut().map(|last| ((address - last.address) as usize, &mut last.bytes)) {
            Some((at, last)) if at < last.len() => return Err(format!("its sections overlap at {address:#x}")),
            Some((at, last)) if at <= last.len().next_multiple_of(4) => {
                last.resize(at, 0);
                last.extend(bytes);
            }
            _ => segments.push(Segment { address, bytes: bytes.to_vec() }),
        }
    }
    for Segment { address, bytes } in &mut segments {
        if !address.is_multiple_of(4) {
            return Err(format!("its section at {address:#x} does not begin with a word"));
        }
        bytes.resize(bytes.len().next_multiple_of(4), 0);
    }
    Ok(segments)
}

/// Puts each segment that stays in the flash at the place in a page that its address has. Those for RAM fill the gaps.
fn arrange(flash: Vec<Segment>, mut ram: VecDeque<Segment>) -> Vec<Segment> {
    // Where the content of the next segment would begin.
    let next = |placed: &[Segment]| {
        DESCRIBED as usize + placed.iter().map(|segment| SEGMENT_HEADER + segment.bytes.len()).sum::<usize>()
    };
    let mut placed = Vec::new();
    for mut segment in flash {
        while let gap @ 1.. = (segment.address as usize).wrapping_sub(next(&placed)) % PAGE {
            // What fills the gap has a header too. If it has no room, the gap reaches into the next page.
            let room = if gap > SEGMENT_HEADER { gap } else { gap + PAGE } - SEGMENT_HEADER;
            let mut filler =
                ram.pop_front_if(|_| room > SEGMENT_HEADER).unwrap_or(Segment { address: 0, bytes: vec![0; room] });
            if filler.bytes.len() > room {
                ram.push_front(Segment {
                    address: filler.address.wrapping_add(room as u32),
                    bytes: filler.bytes.split_off(room),
                });
            }
            placed.push(filler);
        }
        // Some boot loaders do not map the last page of a segment if fewer than 36 bytes are in it.
        let in_last_page = (next(&placed) + segment.bytes.len()) % PAGE;
        segment.bytes.resize(segment.bytes.len() + 36_usize.saturating_sub(in_last_page), 0);
        placed.push(segment);
    }
    placed.extend(ram);
    placed
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// An ELF file for RISC-V with sections of these addresses and lengths. The first one is the description.
    pub fn elf(sections: &[(u32, usize)]) -> Vec<u8> {
        const NAMES: &[u8] = b"\0.flash.appdesc\0.other\0\0";
        let mut file = b"\x7fELF\x01\x01\x01".to_vec();
        file.resize(16, 0);
        let count = sections.len() as u16 + 2;
        file.extend([2_u16, 243].map(u16::to_le_bytes).as_flattened());
        file.extend([1_u32, 0x4200_1234, 0, 52, 0].map(u32::to_le_bytes).as_flattened());
        file.extend([52, 32, 0, 40, count, 1].map(u16::to_le_bytes).as_flattened());
        let start = 52 + 40 * u32::from(count);
        let mut headers = vec![[0; 10], [16, 3, 0, 0, start, NAMES.len() as u32, 0, 0, 1, 0]];
        let mut content = NAMES.to_vec();
        for (number, &(address, len)) in sections.iter().enumerate() {
            let (name, at) = (if number == 0 { 1 } else { 16 }, start + content.len() as u32);
            headers.push([name, SHT_PROGBITS.0, SHF_ALLOC.0 as u32, address, at, len as u32, 0, 0, 1, 0]);
            match number {
                0 => content.extend(DESCRIPTION.into_iter().chain([0; 252]).take(len)),
                _ => content.extend((0..len).map(|at| (at % 251 + number) as u8)),
            }
        }
        file.extend(headers.iter().flatten().flat_map(|word| word.to_le_bytes()));
        [file, content].concat()
    }

    /// The hashes are those of the files that `espflash save-image` 4.7.0 writes for the same ELF files.
    #[test]
    fn an_image_is_that_of_espflash() {
        let c3 =
            [(0x3C00_0020, 256), (0x3C00_0120, 1001), (0x3FC8_0000, 30), (0x4038_0000, 70_000), (0x4201_0020, 65_510)];
        let c6 = [(0x4200_0020, 256), (0x4200_0120, 999), (0x4200_0508, 6), (0x4201_0020, 50), (0x4080_0000, 10)];
        for (chip, sections, hash) in [
            (C3, c3, "e76407ec1bde52e606953e2c41b288a6e383b846aeb6bf47328635a04b728e80"),
            (C6, c6, "5e71a7ee988cd0f825492cf2c7f4c38b60febf6967ca7d702c91cff05d8d5ca8"),
        ] {
            let sum = Sha256::digest(image(&elf(&sections), chip).unwrap());
            assert_eq!(agent_base::text::hex(&sum), hash);
        }
    }

    #[test]
    fn other_files_are_refused() {
        let why = |sections: &[(u32, usize)], chip| image(&elf(sections), chip).unwrap_err();
        assert!(why(&[(0x3C00_0020, 256)], C6).contains("not built for this chip"));
        assert!(why(&[(0x4200_0020, 256)], C3).contains("not built for this chip"));
        assert!(why(&[(0x4200_0020, 100)], C6).contains("esp_app_desc"));
        assert!(why(&[(0x4200_0020, 256), (0x4200_0100, 4)], C6).contains("overlap at 0x42000100"));
        let ram = (0..15).map(|number| (0x4080_0000 + number * 512, 256));
        let many: Vec<_> = [(0x4200_0020, 256), (0x4201_0020, 4)].into_iter().chain(ram).collect();
        assert!(why(&many, C6).contains("the boot loader takes 16"));
        assert!(image(b"text", C3).unwrap_err().starts_with("not an ELF file"));
    }

    #[test]
    fn the_flash_has_exactly_two_segments() {
        for chip in [C3, C6] {
            let (constants, code) = ((chip.constants + DESCRIBED, 256), (0x4201_0020, 8));
            let behind_constants = |gap: u32| (constants.0 + 256 + gap, 64);
            let image = |sections: &[(u32, usize)]| image(&elf(sections), chip);
            assert!(image(&[constants, behind_constants(0), code]).is_ok());
            assert!(image(&[constants]).unwrap_err().contains("it has 1 "));
            let why = image(&[constants, behind_constants(20), code]).unwrap_err();
            assert!(why.contains("it has 3 ") && why.contains("000134, 0x42010020"), "{why}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_damaged_file_causes_no_panic(at in 0..212_usize, byte: u8) {
            let mut program = elf(&[(0x3C00_0020, 256), (0x4201_0020, 8)]);
            program[at] = byte;
            prop_assert!(image(&program, C3).map_or_else(|why| !why.is_empty(), |image| image.len().is_multiple_of(16)));
        }

        /// The processor only finds code that has the same place in a page of the image as in a page of its addresses.
        #[test]
        fn code_is_at_its_place_in_a_page(words in 0..64_u32, ram in 0..300_usize) {
            let address = 0x4201_0100 + 4 * words;
            let image = image(&elf(&[(0x3C00_0020, 256), (address, 4), (0x3FC8_0000, ram)]), C3).unwrap();
            let header = [address.to_le_bytes(), [4, 0, 0, 0], [1, 2, 3, 4]].concat();
            let at = image.windows(header.len()).position(|bytes| bytes == header).unwrap() + SEGMENT_HEADER;
            prop_assert_eq!(at % PAGE, address as usize % PAGE);
        }
    }
}
