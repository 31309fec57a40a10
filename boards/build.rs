//! The build script of every board. It puts the board's memory.x where the linker looks, and selects the log
//! levels.

mod slots;

use std::{env, fs, path::PathBuf};

/// `cargo xtask firmware build` sets this variable to the path of the boot loader, for boards with two slots. Without it, the
/// firmware has the whole flash, and cannot be updated over the network.
const BOOT: &str = "LICTOR_BOOT";

fn main() {
    let folder = |name: &str| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    // The linker finds a memory.x in the board's folder by itself. That of a board with two slots is written here.
    let (memory, layout) =
        (folder("CARGO_MANIFEST_DIR").join("memory.x"), folder("CARGO_MANIFEST_DIR").join("layout.x"));
    if layout.exists() {
        let text = fs::read_to_string(&layout).expect("layout.x is text");
        let text = match env::var_os(BOOT) {
            Some(boot) => {
                let second = env::var_os("CARGO_FEATURE_SECOND").is_some();
                slots::with_slots(&text, &fs::read(boot).expect("the boot loader was built"), second)
            }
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
    // Examples are for the smallest chips, so their RAM ends after 32 KB. The linker checks that the statics fit.
    if folder("CARGO_MANIFEST_DIR").join("examples").exists() {
        println!("cargo:rustc-link-arg-examples=--defsym=_stack_start=ORIGIN(RAM)+32K");
    }
    // defmt selects log levels at compile time. Without this variable, only errors would stay.
    println!("cargo:rustc-env=DEFMT_LOG={}", env::var("DEFMT_LOG").unwrap_or_else(|_| "info".into()));
    println!("cargo:rerun-if-env-changed=DEFMT_LOG");
}
