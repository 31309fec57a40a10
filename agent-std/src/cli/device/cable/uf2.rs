//! Makes a UF2 file, which an RP2040 writes to its flash when the file is copied to the drive of its boot loader. So a
//! board needs neither a debug probe nor another program.

use std::collections::BTreeMap;

use object::{
    elf::{FileHeader32, PT_LOAD},
    endian::Endianness,
    read::elf::{ElfFile, ProgramHeader},
};

/// The first word of each block.
const MAGIC: u32 = 0x0a32_4655;
/// Addresses at which the processor sees the flash.
pub const FLASH: std::ops::Range<usize> = 0x1000_0000..0x1100_0000;
/// Size of a flash sector in bytes. The boot loader erases whole sectors, and counts blocks to find where the next one
/// begins. So the file must contain complete sectors.
const SECTOR: usize = 4096;
/// Number of flash bytes in a block.
const PAGE: usize = 256;
/// Size of a block in bytes.
const BLOCK: usize = 512;

/// Returns a UF2 file that contains the firmware, which is an ELF file, and `images` at their addresses.
///
/// # Errors
/// The firmware is not for an RP2040.
pub fn file(firmware: &[u8], images: &[(u64, &[u8])]) -> Result<Vec<u8>, String> {
    let elf = ElfFile::<FileHeader32<Endianness>>::parse(firmware).map_err(|error| error.to_string())?;
    let mut sectors = BTreeMap::new();
    for header in elf.elf_program_headers().iter().filter(|header| header.p_type(elf.endian()) == PT_LOAD) {
        let bytes = header.data(elf.endian(), firmware).map_err(|()| "the file is truncated")?;
        place(&mut sectors, header.p_paddr(elf.endian()) as usize, bytes)?;
    }
    for (at, image) in images {
        place(&mut sectors, *at as usize, image)?;
    }
    Ok(blocks(&sectors))
}

/// Returns a UF2 file that contains only an image, at `address`.
///
/// # Errors
/// That is not in the flash.
pub fn image(address: u32, image: &[u8]) -> Result<Vec<u8>, String> {
    let mut sectors = BTreeMap::new();
    place(&mut sectors, address as usize, image)?;
    Ok(blocks(&sectors))
}

/// Copies bytes into their sectors. The rest of a sector is 0xFF, like erased flash.
fn place(sectors: &mut BTreeMap<usize, Vec<u8>>, start: usize, bytes: &[u8]) -> Result<(), String> {
    let fits = FLASH.contains(&start) && FLASH.end - start >= bytes.len();
    if !bytes.is_empty() && !fits {
        return Err(format!("it has data for address {start:#x}, which is not in the flash of an RP2040"));
    }
    for (at, byte) in (start..).zip(bytes) {
        sectors.entry(at / SECTOR * SECTOR).or_insert_with(|| vec![0xff; SECTOR])[at % SECTOR] = *byte;
    }
    Ok(())
}

/// Whether `bytes` begin like a UF2 file.
pub fn is_uf2(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC.to_le_bytes())
}

/// Encodes the sectors as blocks of the format (github.com/microsoft/uf2).
fn blocks(sectors: &BTreeMap<usize, Vec<u8>>) -> Vec<u8> {
    let count = (sectors.len() * SECTOR / PAGE) as u32;
    let pages = sectors.iter().flat_map(|(at, sector)| (*at..).step_by(PAGE).zip(sector.chunks(PAGE)));
    let mut file = Vec::new();
    for (number, (at, page)) in pages.enumerate() {
        // The fields are two magic numbers, the flag for a family ID, the address, the length, the number of this
        // block, the count of all blocks, and the family ID of the RP2040.
        let head = [MAGIC, 0x9e5d_5157, 0x2000, at as u32, PAGE as u32, number as u32, count, 0xe48b_ff56];
        let end = file.len() + BLOCK;
        file.extend(head.iter().flat_map(|word| word.to_le_bytes()));
        file.extend_from_slice(page);
        file.resize(end - 4, 0);
        file.extend_from_slice(&0x0ab1_6f30_u32.to_le_bytes());
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An ELF file with one segment, for this address.
    fn elf(address: u32, bytes: &[u8]) -> Vec<u8> {
        let mut file = b"\x7fELF\x01\x01\x01".to_vec();
        file.resize(16, 0);
        // The rest of the ELF header: first the type and the machine, then the version, the entry point, the positions
        // of the program headers and sections, and the flags, and last the sizes and counts.
        file.extend([2_u16, 40].iter().flat_map(|half| half.to_le_bytes()));
        file.extend([1_u32, 0, 52, 0, 0].iter().flat_map(|word| word.to_le_bytes()));
        file.extend([52_u16, 32, 1, 0, 0, 0].iter().flat_map(|half| half.to_le_bytes()));
        let len = bytes.len() as u32;
        // Its addresses in RAM and in flash differ, as those of initialised statics do.
        file.extend([PT_LOAD.0, 84, 0x2000_0000, address, len, len, 6, 4].iter().flat_map(|word| word.to_le_bytes()));
        [&file, bytes].concat()
    }

    #[test]
    fn every_sector_is_whole() {
        let file = file(&elf(0x1000_0ffe, b"abcd"), &[(0x101f_f000, b"settings")]).unwrap();
        assert_eq!(file.len(), 3 * 16 * BLOCK);
        let word = |block: usize, at: usize| u32::from_le_bytes(file[block * BLOCK + at..][..4].try_into().unwrap());
        for (block, address) in [(0, 0x1000_0000), (15, 0x1000_0f00), (16, 0x1000_1000), (32, 0x101f_f000)] {
            assert_eq!((word(block, 12), word(block, 16), word(block, 20)), (address, 256, block as u32));
            assert_eq!((word(block, 24), word(block, 28), word(block, 508)), (48, 0xe48b_ff56, 0x0ab1_6f30));
        }
        let page = |block: usize| &file[block * BLOCK + 32..][..PAGE];
        assert!(
            page(15).ends_with(b"\xffab") && page(16).starts_with(b"cd\xff") && page(32).starts_with(b"settings\xff")
        );
    }

    #[test]
    fn other_chips_are_refused() {
        let why = file(&elf(0x0800_0000, b"a"), &[]).unwrap_err();
        assert!(why.contains("0x8000000"), "{why}");
        assert!(file(b"text", &[]).is_err());
    }
}
