//! Finds a compiler for a board's target. It is rustup's with that target installed. Where the target cannot be
//! installed, `core` is built from source: by rustup's compiler, or else by Debian's, which is much slower.
//!
//! Debian's compiler needs the settings `build-std` and a linker. They are passed as environment variables and not
//! written to the boards' configuration, so that both compilers can use the same configuration.

use std::{fs, path::Path, process::Command};

use crate::{
    packages::{self, CARGO, LLD, Package, RUST_SRC, RUSTC},
    shell::{self, Result},
};

/// The packages for building with Debian's compiler.
const DISTRIBUTION: [Package; 4] = [RUSTC, CARGO, RUST_SRC, LLD];

/// The source of `core` in a toolchain of rustup.
const SOURCE: &str = "src/rust/library/core";

/// The target whose chips have the least flash.
pub const SMALLEST: &str = "thumbv7m-none-eabi";

/// Options of LLVM that make the code for [`SMALLEST`] smaller. Each was measured on the lm3s6965evb; together they
/// save 2 % of its flash. Do not add `-machine-outliner-reruns`: it can make functions that lose their return address.
pub const SIZE_OPTIONS: [&str; 6] = [
    // Constants and addresses that are computed before a loop, and loads before a branch, occupy registers that other
    // values need.
    "-disable-machine-licm",
    "-enable-load-pre=false",
    "-split-spill-mode=size",
    // If registers are saved later, more instructions are needed for it.
    "-enable-shrink-wrap=false",
    // Copies of four words or more call `memcpy`, instead of using instructions of their own.
    "-max-store-memcpy=3",
    "-inline-call-penalty=20",
];

/// The passes with which the linker optimizes the whole firmware for [`SMALLEST`]. Functions still ask for minimum size.
pub const LINKER_PASSES: &str = "default<O2>,mergefunc,lto<O2>";

/// A way to build for one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Toolchain {
    /// The toolchain that runs this task has the target's `core`.
    Installed,
    /// The same toolchain, which builds `core` from its component `rust-src`.
    FromSource,
    /// Debian's compiler, which builds `core` from its source package.
    Distribution,
}

impl Toolchain {
    /// The toolchain for `target`, installed if need be.
    ///
    /// # Errors
    ///
    /// When there is none and none can be installed. The message says how to get one.
    pub fn find(target: &str) -> Result<Self> {
        if has_target(target) {
            return Ok(Toolchain::Installed);
        }
        // Debian's source was installed because rustup could not download, so do not wait for that again.
        let may_download = !Path::new(RUST_SRC.provides).exists();
        if may_download && add_target(target).is_ok() {
            return Ok(Toolchain::Installed);
        }
        if installed(SOURCE) || may_download && has_source() {
            return Ok(Toolchain::FromSource);
        }
        packages::ensure(&DISTRIBUTION).map_err(|error| {
            format!("no compiler for {target}: `rustup target add {target}` did not work here, and of Debian's {error}")
        })?;
        Ok(Toolchain::Distribution)
    }

    /// A `cargo` command that builds the smallest possible firmware for `target`. For this, `core` is built from
    /// source.
    ///
    /// A panic becomes a single faulting instruction, instead of a call with a location and a message. So this is only
    /// for boards whose fault handler reports the address of the fault.
    ///
    /// # Errors
    ///
    /// When no compiler has the source of `core`, the compiler does not know the target, or the target's description
    /// cannot be written.
    pub fn cargo_for_size(self, target: &str, std: &str, args: &[&str]) -> Result<Command> {
        let mut command = self.cargo_for_scans(target, std, args)?;
        let mut flags = String::from("['-Zunstable-options', '-Cpanic=immediate-abort'");
        if target == SMALLEST {
            SIZE_OPTIONS.iter().for_each(|option| flags += &format!(", '-Cllvm-args={option}'"));
            // Functions with equal code are merged, because nothing compares their addresses.
            flags += ", '-Clink-arg=--icf=all'";
            // The processor reads unaligned words, which halves `memcpy` and `memmove` of `compiler_builtins`.
            flags += r#", '--cfg=feature="mem-unaligned"'"#;
        }
        flags += "]";
        command.args(["--config", &format!("target.{target}.rustflags={flags}")]);
        command.env("CARGO_UNSTABLE_BUILD_STD_FEATURES", "optimize_for_size");
        Ok(command)
    }

    /// [`Toolchain::cargo_without_frame_pointer`] for firmware whose crash reports have a scan of the stack.
    ///
    /// A function that never returns only saves its return address if the compiler makes unwind tables. Otherwise the
    /// backtrace of a panic would lack its callers. The linker script drops those tables. The RISC-V board has the
    /// flag in its `.cargo/config.toml`.
    ///
    /// # Errors
    ///
    /// As [`Toolchain::cargo_for_size`].
    pub fn cargo_for_scans(self, target: &str, std: &str, args: &[&str]) -> Result<Command> {
        let mut command = self.cargo_without_frame_pointer(target, std, args)?;
        if target.starts_with("thumb") {
            command.args(["--config", &format!("target.{target}.rustflags=['-Cforce-unwind-tables=yes']")]);
        }
        Ok(command)
    }

    /// Flags for the last crate of firmware for a Cortex-M3 or M4, which save 2 % of its flash. They move inlining from the
    /// compiler's LTO to a full pipeline in the linker, which simplifies each function before it weighs it. Debian's linker
    /// is too old for that.
    pub fn link_for_size(self) -> Vec<String> {
        if self == Toolchain::Distribution || !installed(SOURCE) {
            return Vec::new();
        }
        let mut flags: Vec<_> = linker_options().iter().map(|option| format!("-Clink-arg={option}")).collect();
        flags.extend(["-Clinker-plugin-lto", "-Cllvm-args=-inline-threshold=-20000"].map(String::from));
        flags
    }

    /// A `cargo` command that builds `core` from source, and reserves no register for the frame pointer, although the
    /// compiler's description of Cortex-M targets asks for it.
    ///
    /// # Errors
    ///
    /// As [`Toolchain::cargo_for_size`].
    pub fn cargo_without_frame_pointer(self, target: &str, std: &str, args: &[&str]) -> Result<Command> {
        let rustc = match self {
            Toolchain::FromSource => "rustc",
            Toolchain::Installed if has_source() => "rustc",
            Toolchain::Installed => {
                packages::ensure(&DISTRIBUTION)?;
                return Toolchain::Distribution.cargo_without_frame_pointer(target, std, args);
            }
            Toolchain::Distribution => RUSTC.provides,
        };
        let mut print = Command::new(rustc);
        print.env("RUSTC_BOOTSTRAP", "1").args([
            "-Zunstable-options",
            "--print",
            "target-spec-json",
            "--target",
            target,
        ]);
        let description = shell::output(&mut print).ok_or(format!("{rustc} does not know {target}"))?;
        let description = description.replace(r#""frame-pointer": "always""#, r#""frame-pointer": "may-omit""#);
        let folder = shell::root().join("target/descriptions");
        let file = folder.join(format!("{target}.json"));
        // Do not touch an unchanged file, which would cause a new build.
        if fs::read_to_string(&file).ok().as_ref() != Some(&description) {
            fs::create_dir_all(&folder)
                .and_then(|()| fs::write(&file, description))
                .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        }
        let mut command = self.cargo(&file.to_string_lossy(), std, args);
        // `build-std` is unstable. Both cargo and rustc read the variable that allows it.
        command.env("RUSTC_BOOTSTRAP", "1").env("CARGO_UNSTABLE_BUILD_STD", std);
        command.arg("-Zjson-target-spec");
        Ok(command)
    }

    /// A `cargo` command that builds with this toolchain for `target`, which is a target's name or a file that
    /// describes one. `std` lists the crates of the standard library that it needs, in case they are built from source.
    pub fn cargo(self, target: &str, std: &str, args: &[&str]) -> Command {
        let mut command = match self {
            Toolchain::Installed | Toolchain::FromSource => shell::cargo(args),
            Toolchain::Distribution => {
                let name = Path::new(target).file_stem().unwrap_or_default().to_string_lossy();
                let linker = format!("CARGO_TARGET_{}_LINKER", name.to_uppercase().replace('-', "_"));
                let mut command = Command::new(CARGO.provides);
                command.args(args).current_dir(shell::root());
                command.env("RUSTC", RUSTC.provides);
                // The cargo that runs us has set these variables. They would make this one use rustup's compiler.
                command.env_remove("RUSTUP_TOOLCHAIN").env_remove("CARGO").env(linker, LLD.provides);
                command
            }
        };
        if self != Toolchain::Installed {
            // `build-std` is unstable. Both cargo and rustc read the variable that allows it.
            command.env("RUSTC_BOOTSTRAP", "1").env("CARGO_UNSTABLE_BUILD_STD", std);
        }
        command.args(["--target", target]);
        command
    }
}

/// The linker's part of [`Toolchain::link_for_size`].
pub fn linker_options() -> Vec<String> {
    let options = SIZE_OPTIONS.iter().chain(&["-disable-post-ra"]).map(|option| format!("--mllvm={option}"));
    options.chain([format!("--lto-newpm-passes={LINKER_PASSES}")]).collect()
}

/// Makes sure that the toolchain which runs this task has the standard library for `target`.
///
/// # Errors
///
/// When it is missing, and rustup cannot install it.
pub fn add_target(target: &str) -> Result<()> {
    if has_target(target) || shell::output(Command::new("rustup").args(["target", "add", target])).is_some() {
        return Ok(());
    }
    Err(format!("no compiler for {target}: `rustup target add {target}` did not work here").into())
}

fn has_target(target: &str) -> bool {
    installed(&format!("{target}/lib"))
}

/// Whether the toolchain that runs this task has the source of `core`. If it is missing, rustup is asked to install it.
pub fn has_source() -> bool {
    installed(SOURCE)
        || (shell::output(Command::new("rustup").args(["component", "add", "rust-src"])).is_some() && installed(SOURCE))
}

fn installed(folder: &str) -> bool {
    let sysroot = shell::output(Command::new("rustc").args(["--print", "sysroot"])).unwrap_or_default();
    Path::new(&sysroot).join("lib/rustlib").join(folder).is_dir()
}
