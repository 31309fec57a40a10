//! Writes the linker script. The boot loader is behind the 256 bytes that the RP2040's ROM starts, or in the first sector
//! of an STM32H743. The example is in one of the RP2040's slots.

use std::{env, fs, path::PathBuf};

fn main() {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    let slot = if env::var_os("CARGO_FEATURE_SECOND").is_some() { "0x100FF000" } else { "0x10004000" };
    let is_stm32 = env::var_os("CARGO_FEATURE_STM32H743").is_some();
    let (origin, length) = if is_stm32 { ("0x08000000", "128K") } else { ("0x10000100", "8K - 0x100") };
    // The stack must spare the firmware's log ring. On the STM32H743, it is in RAM that the firmware does not use. On the
    // RP2040, it is at the top, where the firmware has its own.
    let ram = if is_stm32 { "128K" } else { "264K" };
    for (folder, origin, length, ram) in [("boot", origin, length, ram), ("slot", slot, "1004K", "128K")] {
        let text = format!(
            "MEMORY\n{{\n  FLASH : ORIGIN = {origin}, LENGTH = {length}\n  RAM : ORIGIN = 0x20000000, LENGTH = {ram}\n}}\n"
        );
        let folder = out.join(folder);
        fs::create_dir_all(&folder)
            .and_then(|()| fs::write(folder.join("memory.x"), text))
            .expect("OUT_DIR is writable");
    }
    println!("cargo:rustc-link-arg-bins=-L{}", out.join("boot").display());
    println!("cargo:rustc-link-arg-examples=-L{}", out.join("slot").display());
    println!("cargo:rerun-if-changed=build.rs");
}
