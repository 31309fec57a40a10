//! The build script of every board. It puts the board's memory.x where the linker looks, and selects the log
//! levels.

use std::{env, fmt::Write as _, fs, path::PathBuf};

/// `cargo xtask firmware build` sets this variable to the path of the boot loader, for boards with two slots. Without it, the
/// firmware has the whole flash, and cannot be updated over the network.
const BOOT: &str = "LICTOR_BOOT";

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

fn main() {
    let folder = |name: &str| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    // The linker finds a memory.x in the board's folder by itself. That of a board with two slots is written here.
    let (memory, layout) =
        (folder("CARGO_MANIFEST_DIR").join("memory.x"), folder("CARGO_MANIFEST_DIR").join("layout.x"));
    if layout.exists() {
        let text = fs::read_to_string(&layout).expect("layout.x is text");
        let text = match env::var_os(BOOT) {
            Some(boot) => with_slots(&text, &fs::read(boot).expect("the boot loader was built")),
            None => text,
        };
        fs::write(folder("OUT_DIR").join("memory.x"), text).expect("OUT_DIR is writable");
        println!("cargo:rerun-if-changed=layout.x");
        println!("cargo:rerun-if-env-changed={BOOT}");
        if let Ok(boot) = env::var(BOOT) {
            println!("cargo:rerun-if-changed={boot}");
        }
    } else if memory.exists() {
        fs::copy(&memory, folder("OUT_DIR").join("memory.x")).expect("OUT_DIR is writable");
        println!("cargo:rerun-if-changed=memory.x");
    }
    // If there is neither, the board's chip crate has its own memory.x.
    println!("cargo:rustc-link-search={}", folder("OUT_DIR").display());
    // Boards that can be built without log lines have the feature `log`, and need this linker script only with it. The
    // other boards always have this option, in `.cargo/config.toml`.
    if env::var_os("CARGO_FEATURE_LOG").is_some() {
        println!("cargo:rustc-link-arg=-Tdefmt.x");
    }
    // defmt selects log levels at compile time. Without this variable, only errors would stay.
    println!("cargo:rustc-env=DEFMT_LOG={}", env::var("DEFMT_LOG").unwrap_or_else(|_| "info".into()));
    println!("cargo:rerun-if-env-changed=DEFMT_LOG");
}

/// Puts the program into a slot, and the boot loader in front of it. The firmware for the first slot also has blank pages for
/// records, so that a board that is flashed by cable starts it.
fn with_slots(memory: &str, boot: &[u8]) -> String {
    let second = env::var_os("CARGO_FEATURE_SECOND").is_some();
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
