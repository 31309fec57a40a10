//! `cargo xtask package`: what users install, in `target/package`: Debian packages, archives and container images.
//!
//! The files of all of them are the same. `files` collects them in a folder, as they lie on a machine.

pub mod c_library;
mod c_manual;
mod deb;
mod files;
mod firmware;
mod image;
mod licences;
mod musl;
mod output;
mod program;
mod windows;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use lexopt::prelude::*;

use program::Program;

use crate::{
    packages::{self, Package},
    shell::{self, Result, cargo, root, step},
};

const USAGE: &str = "\
Usage: cargo xtask package [options] [PROCESSOR…]
       cargo xtask package --firmware [BOARD…]

  Builds a Debian package, an archive and a container image for this machine's processor, and prints their folder.
  Each file there replaces its other versions. Packages of other kinds stay.

  PROCESSOR         also for this one: amd64, arm64, armhf
  --all             everything of a release: all processors, a client for small machines, Windows, all firmware, the
                    library for C, and a list of what the program is made of (CycloneDX)
  --c               only the archive for firmware in C: headers, ports, and libraries for Cortex-M, RV32IMC and Linux
  --firmware        only the package lictor-firmware, for `lictor device setup`: with these boards, or with all
  --windows         only the program for Windows, as a zip archive
  --client          only the client for small machines such as routers, which cannot be a server; also for
                    armel, mips and mipsel
  --program FILE    pack this program instead of building one, and lictor-defmt if that is beside it
  --version VERSION the version of the packages, if it is not that of the program
";

/// The folder with everything that is built here.
const FOLDER: &str = "target/package";
/// The folder in which one run writes its files, before they move to [`FOLDER`].
const STAGING: &str = "target/package-staging";

/// A processor for which there are packages.
#[derive(Clone, Copy, Debug)]
pub struct Processor {
    /// Debian's name.
    pub debian: &'static str,
    /// The compiler's name for a static program on it.
    pub target: &'static str,
    /// The names of the architecture and its variant in container images.
    pub container: (&'static str, Option<&'static str>),
    /// The beginning of the names of Debian's cross compiler and its tools.
    pub gcc: &'static str,
    /// Options of that compiler, also for the C library if it is built here.
    pub c_options: &'static str,
    /// The packages with that compiler, and with the headers that it needs.
    pub compiler: &'static [Package],
}

/// All processors for which there are packages.
const PROCESSORS: [Processor; 3] = [
    Processor {
        debian: "amd64",
        target: "x86_64-unknown-linux-musl",
        container: ("amd64", None),
        gcc: "x86_64-linux-gnu",
        c_options: "",
        compiler: &[
            Package { name: "gcc-x86-64-linux-gnu", provides: "x86_64-linux-gnu-gcc" },
            Package { name: "libc6-dev-amd64-cross", provides: "/usr/x86_64-linux-gnu/include/stdint.h" },
        ],
    },
    Processor {
        debian: "arm64",
        target: "aarch64-unknown-linux-musl",
        container: ("arm64", None),
        gcc: "aarch64-linux-gnu",
        c_options: "",
        compiler: &[
            Package { name: "gcc-aarch64-linux-gnu", provides: "aarch64-linux-gnu-gcc" },
            Package { name: "libc6-dev-arm64-cross", provides: "/usr/aarch64-linux-gnu/include/stdint.h" },
        ],
    },
    Processor {
        debian: "armhf",
        target: "armv7-unknown-linux-musleabihf",
        container: ("arm", Some("v7")),
        gcc: "arm-linux-gnueabihf",
        c_options: "",
        compiler: &[
            Package { name: "gcc-arm-linux-gnueabihf", provides: "arm-linux-gnueabihf-gcc" },
            Package { name: "libc6-dev-armhf-cross", provides: "/usr/arm-linux-gnueabihf/include/stdint.h" },
        ],
    },
];

/// Processors for which there is only the client for small machines: those of old Raspberry Pis and network storage,
/// and of routers. Many of them have no floating-point unit, and the systems of routers do not emulate one.
const CLIENT_ONLY: [Processor; 3] = [
    Processor {
        debian: "armel",
        target: "armv5te-unknown-linux-musleabi",
        container: ("arm", Some("v5")),
        gcc: "arm-linux-gnueabi",
        c_options: "-msoft-float",
        compiler: &[
            Package { name: "gcc-arm-linux-gnueabi", provides: "arm-linux-gnueabi-gcc" },
            Package { name: "libc6-dev-armel-cross", provides: "/usr/arm-linux-gnueabi/include/stdint.h" },
        ],
    },
    Processor {
        debian: "mips",
        target: "mips-unknown-linux-musl",
        container: ("mips", None),
        gcc: "mips-linux-gnu",
        c_options: "-msoft-float",
        compiler: &[Package { name: "gcc-mips-linux-gnu", provides: "mips-linux-gnu-gcc" }],
    },
    Processor {
        debian: "mipsel",
        target: "mipsel-unknown-linux-musl",
        container: ("mipsle", None),
        gcc: "mipsel-linux-gnu",
        c_options: "-msoft-float",
        compiler: &[Package { name: "gcc-mipsel-linux-gnu", provides: "mipsel-linux-gnu-gcc" }],
    },
];

/// The tools that write the packages.
const TOOLS: [Package; 2] =
    [Package { name: "dpkg", provides: "dpkg-deb" }, Package { name: "xz-utils", provides: "xz" }];

/// Runs the task.
///
/// # Errors
/// When a build fails, a tool is missing or an argument is wrong.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let own = own_processor()?;
    let (mut all, mut client, mut windows, mut c) = (false, false, false, false);
    let (mut program, mut version) = (None, env!("CARGO_PKG_VERSION").to_owned());
    let (mut names, mut only_firmware) = (Vec::new(), false);
    while let Some(arg) = args.next()? {
        match arg {
            Value(name) => names.push(name.string()?),
            Long("firmware") => only_firmware = true,
            Long("all") => all = true,
            Long("c") => c = true,
            Long("client") => client = true,
            Long("windows") => windows = true,
            Long("program") => program = Some(PathBuf::from(args.value()?)),
            Long("version") => version = args.value()?.string()?,
            Long("help") | Short('h') => {
                print!("{USAGE}");
                return Ok(());
            }
            other => return Err(other.unexpected().into()),
        }
    }
    if only_firmware && (all || c || client || windows || program.is_some()) {
        return Err("--firmware builds only the firmware, and takes no other option than --version".into());
    }
    let boards = if only_firmware { std::mem::take(&mut names) } else { Vec::new() };
    let mut others = names.iter().map(|name| find(name)).collect::<Result<Vec<_>>>()?;
    if c && (all || client || windows || program.is_some() || !others.is_empty()) {
        return Err("--c builds only the library for C, and takes no other option than --version".into());
    }
    packages::ensure(&TOOLS)?;
    let folder = root().join(STAGING);
    // A second run would delete the files of this one, or publish them half written.
    let _only_run = shell::lock_file(&folder.with_extension("lock"))?;
    new_folder(&folder)?;
    if only_firmware {
        firmware::pack(&boards, &version, &folder)?;
        return finish(&folder, &version);
    }
    if c {
        c_library::pack(&version, &folder)?;
        return finish(&folder, &version);
    }
    if windows {
        windows::pack(&version, &folder)?;
        return finish(&folder, &version);
    }
    if client {
        if others.is_empty() {
            others.push(own);
        }
        for processor in others {
            pack_client(processor, &version, &folder)?;
        }
        return finish(&folder, &version);
    }
    if let Some(small) = others.iter().find(|other| CLIENT_ONLY.iter().any(|small| small.debian == other.debian)) {
        return Err(format!("for {} there is only the client for small machines: add --client", small.debian).into());
    }
    let built = match program {
        Some(program) => program,
        None => program::build_with_decoder(own)?,
    };
    // Only the program for this machine's processor can print its manual pages.
    let common = files::Common::print(&built, &folder)?;
    pack(own, &built, &common, &version, &folder)?;
    if all {
        others = PROCESSORS.to_vec();
    }
    for processor in others.into_iter().filter(|processor| processor.debian != own.debian) {
        pack(processor, &program::build_with_decoder(processor)?, &common, &version, &folder)?;
    }
    if all {
        for processor in PROCESSORS.into_iter().chain(CLIENT_ONLY) {
            pack_client(processor, &version, &folder)?;
        }
        windows::pack(&version, &folder)?;
        c_library::pack(&version, &folder)?;
        list_dependencies(&folder, &version)?;
        firmware::pack(&[], &version, &folder)?;
    }
    common.remove()?;
    finish(&folder, &version)
}

/// Builds the program that the packages for this machine's processor contain, and returns its path.
///
/// # Errors
/// When it does not compile, or a tool is missing and cannot be installed.
pub fn program() -> Result<PathBuf> {
    program::build(Program::Whole, own_processor()?)
}

/// Moves the new files to the other packages, and prints their folder.
fn finish(staging: &Path, version: &str) -> Result<()> {
    let folder = root().join(FOLDER);
    output::add(staging, &folder, version)?;
    println!("{}", folder.display());
    Ok(())
}

/// Writes all packages for one processor.
fn pack(processor: Processor, program: &Path, common: &files::Common, version: &str, folder: &Path) -> Result<()> {
    let work = folder.join("work");
    new_folder(&work)?;
    let files = work.join("files");
    common.with_program(program, processor, &files)?;
    let name = format!("lictor-{version}-linux-{}", processor.debian);
    let archive = folder.join(format!("{name}.tar"));
    // `tar -C /usr --strip-components=1` installs it.
    let names = format!("--transform=s,^\\(usr/\\?\\)\\?,{name}/,");
    shell::step_quietly("archive", tar(&archive, &files).args([&names, "usr", "lib"]))?;
    thread::scope(|scope| {
        // Its compression takes longer than both others. It only adds files to `files` that the image does not read.
        let debian = scope.spawn(|| deb::write_package(processor, &files, version, folder));
        gzip(&archive)?;
        image::write_image(processor, &files, &folder.join(format!("{name}.oci.tar")), &work)?;
        debian.join().unwrap_or_else(|_| Err("writing the Debian package has panicked".into()))
    })?;
    remove_folder(&work)
}

/// Writes an archive that only has the client for small machines, and its licences.
fn pack_client(processor: Processor, version: &str, folder: &Path) -> Result<()> {
    let work = folder.join("work");
    copy(&program::build(Program::Client, processor)?, &work)?;
    files::strip(&work.join("lictor"), processor)?;
    let own = fs::read_to_string(root().join("LICENSE-MIT")).map_err(|error| format!("LICENSE-MIT: {error}"))?;
    let texts = work.join("lictor-licences");
    write(&texts, &format!("{own}\n{}", licences::texts(PROCESSORS[0].target)?))?;
    gzip(&texts)?;
    let archive = folder.join(format!("lictor-client-{version}-linux-{}.tar", processor.debian));
    shell::step_quietly("archive of the client", tar(&archive, &work).args(["lictor", "lictor-licences.gz"]))?;
    gzip(&archive)?;
    remove_folder(&work)
}

fn remove_folder(folder: &Path) -> Result<()> {
    fs::remove_dir_all(folder).map_err(|error| format!("cannot remove {}: {error}", folder.display()).into())
}

/// The processor of this machine.
fn own_processor() -> Result<Processor> {
    find(match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "arm" => "armhf",
        other => other,
    })
}

/// The processor with this name in Debian.
fn find(name: &str) -> Result<Processor> {
    let found = PROCESSORS.into_iter().chain(CLIENT_ONLY).find(|processor| processor.debian == name);
    found.ok_or_else(|| {
        let [all, small] = [&PROCESSORS, &CLIENT_ONLY].map(|some| some.map(|processor| processor.debian).join(", "));
        format!("there is no processor {name:?}, only {all}, and with --client also {small}").into()
    })
}

/// A command that adds files of `from` to the archive `to`, which may be missing. The same files always give the same
/// archive.
fn tar(to: &Path, from: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.arg("--append").arg("--file").arg(to).arg("--directory").arg(from);
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--format=gnu"]);
    tar.arg(format!("--mtime=@{}", time()));
    tar
}

/// Compresses a file, and all files if it is a folder. Their names then end with `.gz`.
fn gzip(path: &Path) -> Result<()> {
    shell::step_quietly("compressed", Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(path))
}

/// The time that all packed files get: that of the last commit, in seconds since 1970.
fn time() -> String {
    let commit = shell::output(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()));
    std::env::var("SOURCE_DATE_EPOCH").ok().or(commit).unwrap_or_else(|| "0".to_owned())
}

/// Writes the list of all crates in the program, with their licences.
fn list_dependencies(folder: &Path, version: &str) -> Result<()> {
    const NAME: &str = "lictor-dependencies";
    if shell::output(&mut cargo(&["cyclonedx", "--version"])).is_none() {
        // It only reads some files, so an optimised build takes longer than it ever saves.
        step("cargo-cyclonedx, once", &mut cargo(&["install", "--locked", "--debug", "cargo-cyclonedx@0.5.10"]))?;
    }
    let mut list = cargo(&["cyclonedx", "--manifest-path", "agent-std/Cargo.toml", "--format", "json"]);
    list.args(["--spec-version", "1.5", "--target", PROCESSORS[0].target, "--override-filename", NAME]);
    step("list of dependencies", &mut list)?;
    // It writes one file for each crate of the workspace, next to its sources.
    let name = format!("{NAME}.json");
    let to = folder.join(format!("lictor-{version}.cdx.json"));
    fs::copy(root().join("agent-std").join(&name), &to)
        .map_err(|error| format!("cannot write {}: {error}", to.display()))?;
    let metadata = shell::output(&mut cargo(&["metadata", "--no-deps", "--format-version=1"])).unwrap_or_default();
    let metadata: serde_json::Value =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let manifests =
        metadata["packages"].as_array().into_iter().flatten().filter_map(|own| own["manifest_path"].as_str());
    for manifest in manifests {
        // Not every crate has one.
        let _ = fs::remove_file(Path::new(manifest).with_file_name(&name));
    }
    Ok(())
}

/// Makes an empty folder.
fn new_folder(folder: &Path) -> Result<()> {
    // There may be none.
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(folder).map_err(|error| format!("cannot make {}: {error}", folder.display()).into())
}

/// Copies a file into a folder, which is created if it is missing. The copy has the same name.
fn copy(from: &Path, folder: &Path) -> Result<()> {
    let to = folder.join(from.file_name().unwrap_or_default());
    let copied = fs::create_dir_all(folder).and_then(|()| fs::copy(from, &to));
    copied.map(drop).map_err(|error| format!("cannot copy {} to {}: {error}", from.display(), to.display()).into())
}

/// Writes a file, and its folder if that is missing.
fn write(path: &Path, text: &str) -> Result<()> {
    let folder = path.parent().unwrap_or(path);
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(path, text));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()).into())
}
