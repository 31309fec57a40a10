//! Builds the program for a release. It is static, with musl as its C library: a program that is linked with Debian's
//! starts on no older system.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{Processor, copy, musl, own_processor};
use crate::{
    packages::{self, Package},
    shell::{Background, Result, cargo, root, step, with_priority},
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
    // Both install what they need before either starts.
    let whole = prepare(Program::Whole, processor)?;
    let decoder = prepare(Program::Decoder, processor)?;
    run_together(whole, &decoder)
}

/// Runs `decoder` with the processor time that `whole` leaves, since its link-time optimisation uses only one core. Waits
/// for both, even if one fails.
fn run_together(mut whole: Build, decoder: &Build) -> Result<PathBuf> {
    // The log of a background step is written there.
    let target = root().join("target");
    fs::create_dir_all(&target).map_err(|error| format!("cannot make {}: {error}", target.display()))?;
    let background = Background::start(DECODER, &mut with_priority(19, &decoder.command))?;
    let built = step(&whole.title, &mut whole.command);
    let built_decoder = background.finish();
    built.and(built_decoder)?;
    copy(&decoder.path, whole.path.parent().unwrap_or(Path::new("")))?;
    Ok(whole.path)
}

/// Builds it for a processor, and returns its path.
///
/// # Errors
/// When it does not compile, or a tool is missing and cannot be installed.
pub fn build(program: Program, processor: Processor) -> Result<PathBuf> {
    let mut build = prepare(program, processor)?;
    step(&build.title, &mut build.command)?;
    Ok(build.path)
}

/// A run of cargo that has not started yet.
struct Build {
    title: String,
    command: Command,
    /// The program that it writes.
    path: PathBuf,
}

/// Installs the tools for a build, and returns it.
fn prepare(program: Program, processor: Processor) -> Result<Build> {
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
    let installed = toolchain::add_target(target);
    let mut folder = root().join("target");
    if installed.is_err() && program != Program::Client {
        // `RUSTC_BOOTSTRAP` rebuilds the procedural macros, which all targets in a folder share. So this build and those
        // for other targets would keep invalidating each other.
        folder.push("std-from-source");
    }
    if program == Program::Decoder {
        // Cargo locks the folder for a whole build.
        folder.push(DECODER);
    }
    build.arg("--target-dir").arg(&folder);
    let name = target.replace('-', "_");
    // `ring` and `mimalloc` are in C. They call nothing that differs between C libraries, unless the compiler adds its
    // own checks, as Ubuntu's does, or uses C23, for which glibc has functions of its own.
    let mut c_options = format!("-U_FORTIFY_SOURCE -std=gnu17 {}", processor.c_options);
    build.env(format!("CARGO_TARGET_{}_LINKER", name.to_uppercase()), format!("{gcc}-gcc"));

    let mut options = Vec::new();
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
    let title = format!("{file} for {}", processor.debian);
    Ok(Build { title, command: build, path: folder.join(target).join(profile).join(file) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A build that writes `path`, and then ends with `code`.
    fn fake(path: PathBuf, code: u8) -> Build {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", &format!("touch \"$0\"; exit {code}")]).arg(&path);
        Build { title: "the program".to_owned(), command, path }
    }

    #[test]
    fn both_builds_end_and_the_decoder_is_put_beside_the_program() {
        for (whole_code, decoder_code, wanted) in
            [(0, 0, None), (3, 0, Some("the program: exit status: 3")), (0, 4, Some("lictor-defmt: exit status: 4"))]
        {
            let folder = tempfile::tempdir().unwrap();
            let program = folder.path().join("whole/lictor");
            let decoder = fake(folder.path().join("decoder").join(DECODER), decoder_code);
            let result = run_together(fake(program.clone(), whole_code), &decoder);
            assert!(decoder.path.exists());
            assert_eq!(program.with_file_name(DECODER).exists(), wanted.is_none());
            match wanted {
                None => assert_eq!(result.unwrap(), program),
                Some(text) => assert_eq!(result.unwrap_err().to_string().lines().next(), Some(text)),
            }
        }
    }
}
