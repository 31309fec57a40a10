//! The library for firmware in C, from `agent-embedded/c`: its headers, ports, components and example, and its compiled code.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{c_manual, copy, gzip, licences, new_folder, remove_folder, tar, write};
use crate::{
    firmware,
    packages::{self, Package},
    shell::{self, Result, root, step, step_quietly},
    toolchain::{LINKER_PASSES, SIZE_OPTIONS, SMALLEST, Toolchain, linker_options},
};

/// The crate. It is not in the workspace, because it has a panic handler.
const CRATE: &str = "agent-embedded/c";
/// The folder with everything that is built here.
const FOLDER: &str = "target/c";
/// The component for ESP-IDF in the archive. Projects copy it, so it has its own headers, port and libraries.
const COMPONENT: &str = "esp-idf/lictor";
/// The processor of that component.
const RISCV: &str = "rv32imc";
/// The processor of the component for the Pico SDK. Its folder also has the boot loader.
const PICO: &str = "cortex-m0";

/// The name of each library, and the features of its crate.
pub type Variant = (&'static str, &'static str);
pub const USUAL: Variant = ("lictor", "log");
pub const QUIET: Variant = ("lictor_quiet", "");
pub const OTA: Variant = ("lictor_ota", "ota");

/// The smallest forms of the ciphers, also on Linux, so that its tests run the code of boards.
const SOFT_CIPHERS: [&str; 3] = ["--cfg=aes_compact", "--cfg=aes_force_soft", "--cfg=polyval_force_soft"];

/// Sections that are removed. No floating-point number crosses the interface, so without its attributes the code links
/// with soft, softfp and hard-float firmware. Nothing unwinds, and the tables for that would need Rust's runtime.
const REMOVED: [&str; 10] = [
    ".llvmbc",
    ".llvmcmd",
    ".ARM.attributes",
    ".riscv.attributes",
    ".ARM.exidx*",
    ".rel.ARM.exidx*",
    ".ARM.extab*",
    ".eh_frame",
    ".rela.eh_frame",
    "*DW.ref.rust_eh_personality",
];

/// A kind of processor for which the archive has libraries.
struct Processor {
    /// Its folder in `lib`.
    name: String,
    target: String,
    /// The beginning of the names of its binutils, and their package.
    tools: (&'static str, Package),
}

/// Writes the archive into `folder`.
///
/// # Errors
/// When the crate does not compile, or a tool is missing and cannot be installed.
pub fn pack(version: &str, folder: &Path) -> Result<()> {
    let name = format!("lictor-c-{version}");
    let files = folder.join(&name);
    new_folder(&files)?;
    copy_sources(&files)?;
    let processors = processors()?;
    for processor in &processors {
        [USUAL, QUIET, OTA].into_iter().try_for_each(|variant| build(processor, variant, &files))?;
    }
    c_manual::write_pages(&files)?;
    ["LICENSE-APACHE", "LICENSE-MIT"].iter().try_for_each(|file| copy(&root().join(file), &files))?;
    let boot_loader = root().join("boards/boot/Cargo.toml");
    let programs = [(&*manifest(), "agent-c"), (&boot_loader, "boot")];
    write(
        &files.join("THIRD-PARTY-LICENSES"),
        &licences::texts_of(&programs, &["--all-features"], &processors[0].target)?,
    )?;
    let archive = folder.join(format!("{name}.tar"));
    step_quietly("archive of the library for C", tar(&archive, folder).arg(&name))?;
    gzip(&archive)?;
    remove_folder(&files)
}

/// Builds only the libraries with log lines for this machine, and returns a folder that looks like the archive.
///
/// # Errors
/// As for [`pack`].
pub fn build_for_host() -> Result<PathBuf> {
    let files = root().join(FOLDER).join("host");
    new_folder(&files)?;
    copy_sources(&files)?;
    let host = host()?;
    [USUAL, OTA].into_iter().try_for_each(|variant| build(&host, variant, &files))?;
    Ok(files)
}

/// Adds the sources to `folder`, and only these libraries for the processor `name`. With that processor, the folder
/// then works like the unpacked archive.
///
/// # Errors
/// There is no such processor, or as for [`pack`].
pub fn build_into(name: &str, variants: &[Variant], folder: &Path) -> Result<()> {
    let processors = processors()?;
    let names = processors.each_ref().map(|processor| &*processor.name).join(", ");
    let processor = processors.iter().find(|processor| processor.name == name);
    let processor = processor.ok_or_else(|| format!("there is no processor {name:?}, only {names}"))?;
    let files = std::path::absolute(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    copy_sources(&files)?;
    variants.iter().try_for_each(|variant| build(processor, *variant, &files))
}

/// The manifest of the crate.
pub fn manifest() -> PathBuf {
    root().join(CRATE).join("Cargo.toml")
}

/// The command that runs cargo's `clippy` or `check` for one library of this machine.
///
/// # Errors
/// When the compiler does not say which machine this is.
pub fn check(subcommand: &str, (_, features): Variant) -> Result<Command> {
    let mut check = cargo(subcommand, &host()?.target, features)?;
    // It runs with low priority, so a build must never have to wait for its folder.
    check.env("CARGO_TARGET_DIR", root().join(FOLDER).join("lints"));
    Ok(check)
}

fn processors() -> Result<[Processor; 4]> {
    let arm = Package { name: "binutils-arm-none-eabi", provides: "arm-none-eabi-objcopy" };
    let riscv = Package { name: "binutils-riscv64-unknown-elf", provides: "riscv64-unknown-elf-objcopy" };
    Ok([
        Processor { name: PICO.into(), target: "thumbv6m-none-eabi".into(), tools: ("arm-none-eabi-", arm) },
        // The first one runs there too, but takes 10 KB more, and several times as long for the channel's handshake.
        Processor { name: "cortex-m3".into(), target: "thumbv7m-none-eabi".into(), tools: ("arm-none-eabi-", arm) },
        Processor {
            name: RISCV.into(),
            target: "riscv32imc-unknown-none-elf".into(),
            tools: ("riscv64-unknown-elf-", riscv),
        },
        host()?,
    ])
}

fn host() -> Result<Processor> {
    let target = shell::output(Command::new("rustc").args(["--print", "host-tuple"])).ok_or("rustc does not run")?;
    let name = format!("{}-{}", std::env::consts::OS, std::env::consts::ARCH);
    Ok(Processor { name, target, tools: ("", Package { name: "binutils", provides: "objcopy" }) })
}

fn copy_sources(files: &Path) -> Result<()> {
    copy_all(&["CMakeLists.txt", "esp-idf", "esphome", "example", "include", "pico-sdk", "port"], files)?;
    copy_all(&["include"], &files.join(COMPONENT))?;
    let headers = ["port/lwip_lease.h", "port/lwip_neighbours.h", "port/lwip_recovery.h", "port/lwip_segments.h"];
    copy_all(&[&["port/sockets.c"], &headers[..]].concat(), &files.join(COMPONENT).join("port"))
}

/// Copies files and folders, whose paths begin at the crate, into `folder`.
fn copy_all(paths: &[&str], folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).map_err(|error| format!("cannot make {}: {error}", folder.display()))?;
    let mut copy = Command::new("cp");
    copy.arg("-R").args(paths).arg(folder).current_dir(root().join(CRATE));
    step_quietly("sources of the library for C", &mut copy)
}

fn cargo(action: &str, target: &str, features: &str) -> Result<Command> {
    let args = [action, "--release", "--locked", "--no-default-features", "--features", features];
    let toolchain = Toolchain::find(target)?;
    let mut flags = SOFT_CIPHERS.map(String::from).to_vec();
    let mut command = if target == SMALLEST {
        // As for firmware, but a panic must still call `lictor_port_panic`.
        flags.push("-Zunstable-options".to_owned());
        flags.extend(SIZE_OPTIONS.map(|option| format!("-Cllvm-args={option}")));
        let mut command = toolchain.cargo_without_frame_pointer(target, "core", &args)?;
        command.env("CARGO_UNSTABLE_BUILD_STD_FEATURES", "optimize_for_size");
        command
    } else if target.starts_with("thumb") {
        // With a frame pointer, the unwind tables need its value, which a crash report does not have.
        toolchain.cargo_without_frame_pointer(target, "core", &args)?
    } else {
        toolchain.cargo(target, "core", &args)
    };
    if target.contains("-none-") {
        // Without the first flag, a function that never returns does not save its return address, and a panic loses its callers.
        // The second one keeps the tables in `.debug_frame`, because `.eh_frame` is removed.
        flags.extend(["-Cforce-unwind-tables", "-Cllvm-args=-force-dwarf-frame-section"].map(String::from));
    }
    // The places of panics that remain in the code must not name folders of this machine.
    let sysroot = shell::output(Command::new("rustc").args(["--print", "sysroot"]));
    let folders = [std::env::home_dir(), std::env::var_os("CARGO_HOME").map(Into::into), sysroot.map(Into::into)];
    let folders = folders.into_iter().flatten().chain([root()]);
    flags.extend(folders.map(|folder: PathBuf| format!("--remap-path-prefix={}=", folder.display())));
    command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    command.env("CARGO_TARGET_DIR", root().join(FOLDER).join("cargo")).current_dir(root().join(CRATE));
    Ok(command)
}

/// Replaces the bitcode that [`Toolchain::link_for_size`] leaves in `object` with machine code. The firmware's linker cannot do that.
fn compile_bitcode(object: &Path) -> Result<()> {
    let libraries =
        shell::output(Command::new("rustc").args(["--print", "target-libdir"])).ok_or("rustc does not run")?;
    let mut link = Command::new(Path::new(&libraries).with_file_name("bin").join("rust-lld"));
    link.args(["-flavor", "gnu", "--relocatable"]).args(linker_options());
    // This saves 1.5 KB. With 0 or 30, the code is larger than without the option.
    link.arg("--mllvm=-inline-threshold=15");
    // These save 0.7 KB. The last list of passes counts.
    link.arg(format!("--lto-newpm-passes={LINKER_PASSES},default<O2>,mergefunc"));
    link.args(["--mllvm=-disable-machine-cse", "--mllvm=-disable-constant-hoisting"]);
    // Branches share their end even if it has only two instructions.
    link.arg("--mllvm=-tail-merge-size=2");
    step_quietly("its machine code", link.arg(object).arg("-o").arg(object))
}

/// Writes one library into `files`.
///
/// Cargo's own archive also has Rust's copies of `memcpy` and of the compiler's helpers, which would silently replace those
/// of the firmware. So only the object with our code is taken from it, and all symbols but `lictor_*` are made local.
fn build(processor: &Processor, (name, features): Variant, files: &Path) -> Result<()> {
    let Processor { target, tools: (prefix, package), .. } = processor;
    packages::ensure(&[*package])?;
    // All variants pass through one file, so a second task must not build another one in between.
    let _locked = shell::lock_file(&root().join(FOLDER).join("lock"))?;
    let size_flags = if target == SMALLEST { Toolchain::find(target)?.link_for_size() } else { Vec::new() };
    let mut compile = cargo("rustc", target, features)?;
    // Any debug information makes the compiler write the unwind tables of all functions.
    compile.args(["--", "-Cdebuginfo=line-tables-only"]).args(&size_flags);
    step(&format!("lib{name}.a for {}", processor.name), &mut compile)?;
    let built = root().join(FOLDER).join("cargo").join(target).join("release/liblictor.a");
    let folder = files.join("lib").join(&processor.name);
    fs::create_dir_all(&folder).map_err(|error| format!("cannot make {}: {error}", folder.display()))?;
    let tool = |name: &str| {
        let mut tool = Command::new(format!("{prefix}{name}"));
        tool.current_dir(&folder);
        tool
    };
    let members = shell::output(tool("ar").arg("t").arg(&built)).unwrap_or_default();
    let own: Vec<&str> = members.lines().filter(|member| member.starts_with("lictor")).collect();
    let [object] = own[..] else {
        return Err(format!("{} has not exactly one object of ours, but {own:?}", built.display()).into());
    };
    step_quietly("its object", tool("ar").arg("x").arg(&built).arg(object))?;
    if !size_flags.is_empty() {
        compile_bitcode(&folder.join(object))?;
    }
    let mut hide = tool("objcopy");
    hide.args(["--wildcard", "--keep-global-symbol=lictor_*"]);
    hide.args(REMOVED.map(|section| format!("--remove-section={section}")));
    if target.contains("-none-") {
        // If one object has this note, the linker warns about all those of a bare C library that lack it.
        hide.arg("--remove-section=.note.GNU-stack");
    }
    step_quietly("its symbols", hide.args([object, "lictor.o"]))?;
    // `lictor device crashes` needs these tables to follow a backtrace through the library. They take no flash.
    let strip = ["--strip-debug", "--strip-unneeded", "--keep-section=.debug_frame", "lictor.o"];
    step_quietly("its size", tool("strip").args(strip))?;
    step_quietly("its archive", tool("ar").args(["rcsD", &format!("lib{name}.a"), "lictor.o"]))?;
    let removed = [object, "lictor.o"].iter().try_for_each(|file| fs::remove_file(folder.join(file)));
    removed.map_err(|error| format!("cannot clean {}: {error}", folder.display()))?;
    if (&*processor.name, (name, features)) == (PICO, OTA) {
        let boot_loader = firmware::boot_loader_of_rp2040()?;
        fs::copy(&boot_loader, folder.join("boot-rp2040.bin"))
            .map_err(|error| format!("cannot copy {}: {error}", boot_loader.display()))?;
    }
    if processor.name == RISCV {
        copy_all(&[&folder.join(format!("lib{name}.a")).to_string_lossy()], &files.join(COMPONENT).join("lib"))?;
    }
    Ok(())
}
