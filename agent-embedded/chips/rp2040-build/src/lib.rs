//! Links firmware for the two slots of an RP2040, so that one `cargo build --release` makes all that `lictor device flash` and
//! `lictor device sign` need. Its programs only run at the address for which they were linked.
//!
//! ```ignore
//! // build.rs
//! fn main() {
//!     agent_rp2040_build::link_slots("door", "door-second");
//! }
//! ```

#[path = "../../../../boards/slots.rs"]
mod slots;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use object::{LittleEndian, Object as _, ObjectSection, SectionKind, read::elf::ElfFile32};

/// The flash and the RAM of an RP2040 with 2 MB of flash.
const LAYOUT: &str = include_str!("../../../../boards/w5500-evb-pico/layout.x");
const TARGET: &str = "thumbv6m-none-eabi";

/// Links the binary `first` for the first slot, together with the boot loader, and the binary `second` for the second slot. The
/// package must have no `memory.x` of its own.
///
/// # Panics
/// When it is not called by a build script, or the boot loader does not build.
pub fn link_slots(first: &str, second: &str) {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("a build script calls this"));
    let boot = boot_loader(&out.join("boot"));
    for (binary, is_second) in [(first, false), (second, true)] {
        let folder = out.join(if is_second { "second" } else { "first" });
        let script = slots::with_slots(LAYOUT, &boot, is_second);
        fs::create_dir_all(&folder)
            .and_then(|()| fs::write(folder.join("memory.x"), script))
            .expect("OUT_DIR is writable");
        println!("cargo:rustc-link-arg-bin={binary}=-L{}", folder.display());
    }
    println!("cargo:rerun-if-changed=build.rs");
}

/// Builds `boards/boot` in `folder`, and returns its bytes. It is a program of its own, because it must not call into a slot.
fn boot_loader(folder: &Path) -> Vec<u8> {
    let mut cargo = Command::new(env::var_os("CARGO").expect("a build script calls this"));
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../boards/boot"));
    cargo.args(["build", "--locked", "--release", "--bin", "boot", "--target", TARGET, "--target-dir"]).arg(folder);
    // These are the firmware's own flags, its features, and clippy.
    let is_inherited = |name: &str| {
        ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "RUSTC_WORKSPACE_WRAPPER"].contains(&name)
            || name.starts_with("CARGO_FEATURE_")
    };
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_inherited)) {
        cargo.env_remove(name);
    }
    let output = cargo.output().expect("cargo starts");
    assert!(output.status.success(), "the boot loader does not build: {}", String::from_utf8_lossy(&output.stderr));
    let elf = fs::read(folder.join(TARGET).join("release/boot")).expect("the boot loader was built");
    flash_content(&elf).expect("the linker writes valid ELF files")
}

/// The code and the constants of a program without initialised statics, from its first address on.
fn flash_content(elf: &[u8]) -> object::Result<Vec<u8>> {
    let elf = ElfFile32::<LittleEndian>::parse(elf)?;
    let mut sections: Vec<_> = elf.sections().collect();
    // The empty `.data` counts as read-only, and is in RAM.
    sections.retain(|it| it.size() > 0 && matches!(it.kind(), SectionKind::Text | SectionKind::ReadOnlyData));
    sections.sort_by_key(ObjectSection::address);
    let (start, mut content) = (sections.first().map_or(0, ObjectSection::address), Vec::new());
    for section in sections {
        content.resize((section.address() - start) as usize, 0xff);
        content.extend_from_slice(section.data()?);
    }
    Ok(content)
}
