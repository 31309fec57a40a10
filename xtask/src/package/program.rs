//! Builds the program for a release. It is static, with musl as its C library: a program that is linked with Debian's
//! starts on no older system.

use std::path::PathBuf;

use super::{Processor, musl, own_processor};
use crate::{
    packages::{self, Package},
    shell::{Result, cargo, root, step},
    toolchain,
};

/// Options of the compiler that make the client for small machines smaller.
const SMALL: [&str; 8] = [
    "-Zunstable-options",
    // A panic is one instruction that ends the program, without a message.
    "-Cpanic=immediate-abort",
    "-Zlocation-detail=none",
    "-Cforce-unwind-tables=no",
    // The linker that comes with Rust merges functions with equal code. Nothing compares their addresses.
    "-Clinker-flavor=gnu-lld-cc",
    "-Clink-self-contained=+linker",
    "-Clink-arg=-Wl,--icf=all",
    // Addresses that are only known at the start take a bit each instead of 24 bytes.
    "-Clink-arg=-Wl,--pack-dyn-relocs=relr",
];

/// What is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The whole program.
    Whole,
    /// The client for small machines, which cannot be a server.
    Client,
    /// [`DECODER`]. It needs a run of cargo of its own, because its features would change the others.
    Decoder,
}

/// The program that decodes the logs of boards for `lictor device logs`.
pub const DECODER: &str = "lictor-defmt";

/// Builds the whole program, and [`DECODER`] beside it. Returns the path of the former.
///
/// # Errors
/// As for [`build`].
pub fn build_with_decoder(processor: Processor) -> Result<PathBuf> {
    build(Program::Decoder, processor)?;
    build(Program::Whole, processor)
}

/// Builds it for a processor, and returns its path.
///
/// # Errors
/// When it does not compile, or a tool is missing and cannot be installed.
pub fn build(program: Program, processor: Processor) -> Result<PathBuf> {
    let Processor { target, gcc, compiler, .. } = processor;
    match processor.debian == own_processor()?.debian {
        // On a machine with this processor, the compiler is in another package.
        true => packages::ensure(&[Package { name: "gcc", ..compiler[0] }])?,
        false => packages::ensure(compiler)?,
    }
    let (profile, package, file) = match program {
        Program::Whole => ("release", "agent-std", "lictor"),
        Program::Client => ("client", "agent-std", "lictor"),
        Program::Decoder => ("release", "agent-log", DECODER),
    };
    let mut build = cargo(&["build", "--locked", "--package", package, "--bin", file, "--target", target]);
    build.args(["--profile", profile]).env_remove("RUSTFLAGS");
    let name = target.replace('-', "_");
    // `ring` and `mimalloc` are in C. They call nothing that differs between C libraries, unless the compiler adds its
    // own checks, as Ubuntu's does, or uses C23, for which glibc has functions of its own.
    let mut c_options = format!("-U_FORTIFY_SOURCE -std=gnu17 {}", processor.c_options);
    build.env(format!("CARGO_TARGET_{}_LINKER", name.to_uppercase()), format!("{gcc}-gcc"));

    let mut options = Vec::new();
    let installed = toolchain::add_target(target);
    if installed.is_err() || program == Program::Client {
        // The standard library is built from source, like that of the boards.
        if !toolchain::has_source() {
            return Err(format!(
                "no source of Rust's standard library for {target}: `rustup component add rust-src` did \
                                not work here"
            )
            .into());
        }
        build.env("RUSTC_BOOTSTRAP", "1").env("CARGO_UNSTABLE_BUILD_STD", "std,panic_abort");
    }
    if installed.is_err() {
        let musl = musl::folder(processor)?;
        options.push(format!("-Lnative={}/lib", musl.display()));
        c_options += &format!(" -isystem {}/include", musl.display());
    }
    build.env(format!("CC_{name}"), format!("{gcc}-gcc")).env(format!("CFLAGS_{name}"), c_options);
    if program == Program::Client {
        build.arg("--no-default-features").env("CARGO_UNSTABLE_BUILD_STD_FEATURES", "optimize_for_size");
        options.extend(SMALL.map(str::to_owned));
        match processor.debian {
            // Most instructions have two bytes instead of four.
            "armhf" => options.push("-Ctarget-feature=+thumb-mode".to_owned()),
            // The program is always at the same address in memory. So it needs no table of addresses, and a fifth less
            // code.
            "mips" | "mipsel" => {
                options.extend(["-Ctarget-feature=+crt-static", "-Crelocation-model=static"].map(str::to_owned));
            }
            _ => {}
        }
    }
    if !options.is_empty() {
        build.args(["--config", &format!("target.{target}.rustflags={options:?}")]);
    }
    step(&format!("{file} for {}", processor.debian), &mut build)?;
    Ok(root().join("target").join(target).join(profile).join(file))
}
