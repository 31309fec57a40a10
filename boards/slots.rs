//! Writes the linker script of firmware that runs from a slot. The build scripts of the boards and of `agent-rp2040-build` share it.

use std::fmt::Write as _;

/// How the flash of a chip with our boot loader is divided. `agent_embedded::update::Layout` has the same places.
struct Chip {
    /// The address of the boot loader, with which `FLASH` begins in `layout.x`.
    boot: u32,
    /// The addresses of the pages for records. The boot loader ends at the first one.
    records: [u32; 2],
    /// Bytes of each page that are written blank by cable. Tools erase the whole sector for them.
    blank: u32,
    /// The addresses of the slots. The first one ends at the second one, and both are equally long.
    slots: [u32; 2],
}

const CHIPS: [Chip; 2] = [
    // RP2040
    Chip { boot: 0x1000_0100, records: [0x1000_2000, 0x1000_3000], blank: 4096, slots: [0x1000_4000, 0x100F_F000] },
    // STM32H743
    Chip { boot: 0x0800_0000, records: [0x0802_0000, 0x0804_0000], blank: 64, slots: [0x0806_0000, 0x080E_0000] },
];

/// Puts the program into a slot, and the boot loader in front of it. The firmware for the first slot also has blank pages for
/// records, so that a board that is flashed by cable starts it.
pub fn with_slots(memory: &str, boot: &[u8], second: bool) -> String {
    let flash = memory.lines().find(|line| line.trim_start().starts_with("FLASH ")).expect("layout.x has FLASH");
    let chip = CHIPS.iter().find(|chip| flash.contains(&format!("{:#010x}", chip.boot)));
    let Chip { boot: start, records, blank, slots } = *chip.expect("FLASH begins where a boot loader does");
    let regions = [
        ("FLASH", slots[usize::from(second)], slots[1] - slots[0]),
        ("BOOT", start, records[0] - start),
        ("RECORD0", records[0], blank),
        ("RECORD1", records[1], blank),
    ];
    let regions =
        regions.map(|(name, origin, length)| format!("  {name} : ORIGIN = {origin:#x}, LENGTH = {length:#x}"));
    let mut text = memory.replace(flash, &regions.join("\n"));
    let words = boot.chunks(4).fold(String::new(), |mut words, chunk| {
        let mut word = [0xff; 4];
        word[..chunk.len()].copy_from_slice(chunk);
        write!(words, " LONG({:#x})", u32::from_le_bytes(word)).expect("a String takes all");
        words
    });
    text += &format!("SECTIONS\n{{\n  .boot : {{{words} }} > BOOT\n}} INSERT BEFORE .text;\n");
    if !second {
        let blank = " QUAD(0xffffffffffffffff)".repeat(blank as usize / 8);
        let pages = [0, 1].map(|page| format!("  .record{page} : {{{blank} }} > RECORD{page}\n")).concat();
        text += &format!("SECTIONS\n{{\n{pages}}} INSERT BEFORE .text;\n");
    }
    text
}
