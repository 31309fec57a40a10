//! `cargo xtask firmware` and `cargo xtask size`: build the boards' firmware, run it under QEMU and measure its size.
//!
//! Every board is a package of its own below `boards/`. Building one needs a compiler with the board's target; see
//! [`Toolchain`] for the ways to get one. The table of sizes is in `docs/reference/rust-library.md`.

mod boards;
mod size;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use boards::{BOARDS, Board, DEFAULT, TINY, find};
use lexopt::prelude::*;
pub use size::{measure_tested, measure_with_each_feature, size};

use crate::{
    elf,
    package::c_library,
    packages::{self, Package},
    shell::{self, Result, cargo, root, step},
    toolchain::Toolchain,
};

const USAGE: &str = "\
Usage: cargo xtask firmware <action>

  build [BOARD]    build the firmware of BOARD (default lm3s6965evb) and print the ELF file's path; `--all`: of every board,
                   into a folder that `lictor device flash` takes, and print its path;
                   `--tested`: of the boards that the quick tests start;
                   `--smallest`: with log lines, and otherwise only the features that a product needs;
                   `--weighed`: the same without log lines, as `cargo xtask size` measures it;
                   `--tiny`: with room for 16 members, 2 services and 4 checks, which leaves more RAM;
                   `--door`: with the example of boards/README.md;
                   `--sleeper`: the example of docs/sleeping-devices.md;
                   `--remote`: the firmware without gossip of docs/reference/board-settings.md;
                   `--faulty`: for boards with OTA updates, firmware that tests can spoil;
                   `--xiao`: for esp32-c6, with the antenna of a XIAO ESP32-C6;
                   `--c`: the library for C, only for this machine, into a folder like its archive;
                   `--c-for PROCESSOR FOLDER`: the same for one processor of the archive, such as cortex-m0, into FOLDER;
                   `--c-ota-for PROCESSOR FOLDER`: the same, with the library for OTA updates too;
                   `--boot`: the boot loader of boards with two slots, and the programs of its tests, into a folder
  check            type-check the firmware of the boards that QEMU does not run, as CI does
  run [OPTIONS]    start one board under QEMU and show its log; `run --help` lists the options, `--board BOARD` is one
  size [--write]   the same as `cargo xtask size`
  packages         install what building and running need
";

/// The emulator of the smallest board.
pub const QEMU_ARM: Package = Package { name: "qemu-system-arm", provides: "qemu-system-arm" };
/// The emulators.
pub const QEMU: [Package; 2] = [QEMU_ARM, Package { name: "qemu-system-misc", provides: "qemu-system-riscv32" }];

/// `cargo xtask test` sets this variable to the path of this program, which the tests run to get their firmware.
/// `cargo run` would make them wait for other cargo processes.
pub const XTASK: &str = "LICTOR_XTASK";
/// A task that has just built all firmware that it starts sets this variable. Then cargo is not asked again.
pub const BUILT: &str = "LICTOR_FIRMWARE_IS_BUILT";

/// The default features with the example in `boards/lm3s6965evb/src/door.rs`.
const DOOR: &str = "default,door";
/// The default features with `boards/shared/src/faults.rs`.
const FAULTY: &str = "default,faulty";
/// The default features, with the antenna of a XIAO ESP32-C6.
const XIAO: &str = "default,xiao";
/// Stands for the program `boards/lm3s6965evb/examples/sleeper.rs` in place of a set of features.
const SLEEPER: &str = "sleeper";
/// The same for `remote.rs`.
const REMOTE: &str = "remote";
/// Its features. The other default ones only concern gossip, or code that it does not call.
const WITHOUT_GOSSIP: &str = "channel,log,names,tcp";

/// The end of the name of a partition table. The start is the same as that of the firmware's file.
const PARTITIONS: &str = "partitions.csv";

/// The end of the name of the firmware for the second slot.
const SECOND: &str = "second.elf";
/// The folder of the boot loader of boards with two slots, its target in tests, and the variable with which `boards/build.rs` gets it.
const BOOT: (&str, &str, &str) = ("boards/boot", "thumbv6m-none-eabi", "LICTOR_BOOT");

/// The variable that names the folder with the files for the radio of a Pico W, and the end of the name under which their
/// licence lies beside the firmware. We do not have these files: `boards/pico-w/README.md` says why.
const RADIO: &str = "CYW43_FIRMWARE";
const LICENCE: &str = "LICENSE-radio.txt";

/// The folder with the firmware of each board.
const FOLDER: &str = "target/firmware";

/// The folder in which cargo builds boards. They share it, so that procedural macros and build scripts are compiled
/// once for all of them. Each board has another target, so nothing else is shared.
const SHARED: &str = "target/firmware/cargo";
/// The same for builds that need no unstable features. Whenever `RUSTC_BOOTSTRAP` changes, cargo compiles all macros
/// again, and everything that uses them.
const SHARED_STABLE: &str = "target/firmware/cargo-stable";
/// The variable in a board's configuration that selects which lines its log has.
const LOG_LEVEL: &str = "DEFMT_LOG";

/// The folder in [`FOLDER`] with the firmware of all boards, for users without a compiler.
const PREBUILT: &str = "prebuilt";

/// Runs `cargo xtask firmware`.
///
/// # Errors
/// When a build fails, a tool is missing or an argument is wrong.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let action = match args.next()? {
        Some(Value(action)) => action.string()?,
        _ => {
            print!("{USAGE}");
            return Ok(());
        }
    };
    match action.as_str() {
        "build" => {
            let (mut board, mut features): (_, fn(&Board) -> Result<String>) = (&BOARDS[0], |_| Ok(DEFAULT.into()));
            while let Some(arg) = args.next()? {
                match arg {
                    Value(name) => board = find(&name.string()?)?,
                    Long("all") => {
                        println!("{}", build_all()?.display());
                        return Ok(());
                    }
                    Long("tested") => return build_tested(),
                    Long("boot") => {
                        println!("{}", build_boot_tests()?.display());
                        return Ok(());
                    }
                    Long("c") => {
                        println!("{}", c_library::build_for_host()?.display());
                        return Ok(());
                    }
                    Long(flag @ ("c-for" | "c-ota-for")) => {
                        let count = if flag == "c-for" { 1 } else { 2 };
                        let variants = &[c_library::USUAL, c_library::OTA][..count];
                        let processor = args.value()?.string()?;
                        return c_library::build_into(&processor, variants, args.value()?.as_ref());
                    }
                    Long("smallest") => features = runnable_product,
                    Long("tiny") => features = |_| Ok(TINY.into()),
                    Long("door") => features = |_| Ok(DOOR.into()),
                    Long("sleeper") => features = |_| Ok(SLEEPER.into()),
                    Long("remote") => features = |_| Ok(REMOTE.into()),
                    Long("faulty") => features = |_| Ok(FAULTY.into()),
                    Long("xiao") => features = |_| Ok(XIAO.into()),
                    Long("weighed") => features = |board| Ok(product(board)?.into()),
                    other => return Err(other.unexpected().into()),
                }
            }
            let elf = build(board, &features(board)?)?;
            println!("{}", elf.display());
            Ok(())
        }
        "run" => {
            packages::ensure(&QEMU)?;
            // This is the harness that the tests use, so that people see the same board as the tests.
            let mut run = cargo(&["run", "--locked", "--quiet", "--package", "agent-tests", "--bin", "board", "--"]);
            step("board", run.args(args.raw_args()?))
        }
        "size" => size(args),
        "check" => check_untested(false),
        "packages" => install(),
        other => Err(format!("no action {other:?}\n\n{USAGE}").into()),
    }
}

/// Runs `cargo xtask hardware-test`.
///
/// # Errors
/// When something does not build, an argument is wrong, or a step fails.
pub fn test_hardware(args: &mut lexopt::Parser) -> Result<()> {
    let both = ["--package", "agent-std", "--package", "agent-tests", "--bin", "lictor", "--bin", "hardware"];
    step("the agent, and the test", cargo(&["build", "--locked"]).args(both))?;
    let programs = root().join("target/debug");
    let mut test = Command::new(programs.join("hardware"));
    step("hardware test", test.current_dir(root()).env("LICTOR_PROGRAMS", &programs).args(args.raw_args()?))
}

/// The features of the board's smallest product, and `log`. With `log`, the firmware also gets what emulated boards
/// need from the host: entropy, and a file in place of the flash.
fn runnable_product(board: &Board) -> Result<String> {
    Ok(format!("{},log", product(board)?))
}

fn product(board: &Board) -> Result<&str> {
    Ok(board.product.ok_or_else(|| format!("{} has no smaller firmware than its default", board.name))?)
}

/// Installs what building and running all firmware needs.
///
/// # Errors
/// When something is missing and cannot be installed.
pub fn install() -> Result<()> {
    packages::ensure(&QEMU)?;
    install_compilers()
}

/// Installs the compilers for all boards.
///
/// # Errors
/// When one is missing and cannot be installed.
pub fn install_compilers() -> Result<()> {
    BOARDS.iter().try_for_each(|board| Toolchain::find(board.target).map(drop))
}

/// Installs the compiler for the smallest board.
///
/// # Errors
/// When it is missing and cannot be installed.
pub fn install_smallest() -> Result<()> {
    Toolchain::find(BOARDS[0].target).map(drop)
}

/// Builds the firmware that the quick tests start, so that no test has to wait for the compiler.
fn build_tested() -> Result<()> {
    BOARDS.iter().filter(|board| board.runs()).try_for_each(|board| build(board, DEFAULT).map(drop))?;
    c_library::build_for_host()?;
    [DOOR, SLEEPER, REMOTE].iter().try_for_each(|features| build(&BOARDS[0], features).map(drop))
}

/// The manifest of every board and of their boot loader, each with a name.
pub fn manifests() -> impl Iterator<Item = (&'static str, PathBuf)> {
    let boards = BOARDS.iter().map(|board| (board.name, root().join("boards").join(board.name)));
    boards.chain([("the boot loader", root().join(BOOT.0))]).map(|(name, folder)| (name, folder.join("Cargo.toml")))
}

/// The examples of `agent-embedded`: the folder, the target, and the crates of the standard library that it needs.
const EXAMPLES: [(&str, &str, &str); 3] = [
    ("rp2040", "thumbv6m-none-eabi", "core"),
    ("stm32", "thumbv7em-none-eabihf", "core"),
    ("esp32", "riscv32imc-unknown-none-elf", "core,alloc"),
];

/// Type-checks the firmware of the boards that a quick test run does not start. `with_others` adds their boot
/// loader and the examples.
///
/// # Errors
/// When some does not compile.
pub fn check_untested(with_others: bool) -> Result<()> {
    let boards = BOARDS.iter().filter(|board| !board.runs());
    let boards = boards.map(|board| (root().join("boards").join(board.name), board.target, board.std));
    let examples = EXAMPLES.map(|(name, target, std)| (root().join("agent-embedded/examples").join(name), target, std));
    let others = examples.into_iter().chain([(root().join(BOOT.0), BOOT.1, "core")]).filter(|_| with_others);
    for (folder, target, std) in boards.chain(others) {
        let mut check = Toolchain::find(target)?.cargo(target, std, &["check", "--locked", "--release"]);
        in_folder(&mut check, &folder, &root().join(SHARED));
        // Boards that are built for size may use unstable features. If the others were built without this permission,
        // or with other debug information, cargo would compile the same macros again.
        check.env("RUSTC_BOOTSTRAP", "1").env("CARGO_PROFILE_RELEASE_DEBUG", "limited");
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        if name == "w5500-evb-pico" {
            // As `demo --ota` builds it.
            check.args(["--features", FAULTY]);
        } else if name == "esp32-c6" {
            check.args(["--features", XIAO]);
        }
        shell::step_quietly(&format!("firmware of {name} is checked"), &mut shell::with_priority(19, &check))?;
    }
    Ok(())
}

/// Builds all firmware, including that which is only linked and never run. Puts the default one of each board into a
/// folder with checksums, and returns the folder.
///
/// # Errors
/// When some does not compile.
pub fn build_all() -> Result<PathBuf> {
    let folder = root().join(FOLDER).join(PREBUILT);
    collect(&[], &folder)?;
    for (board, product) in BOARDS.iter().filter_map(|board| Some((board, board.product?))) {
        build(board, product)?;
        build(board, &runnable_product(board)?)?;
    }
    for features in [TINY, DOOR, SLEEPER, REMOTE] {
        build(&BOARDS[0], features)?;
    }
    Ok(folder)
}

/// Builds the default firmware of the boards with these names, or without names of all, and puts it into `folder` with
/// checksums. Returns the name, the manifest and the target of each board that is there.
///
/// # Errors
/// When a board is unknown, or does not compile.
pub fn collect(boards: &[String], folder: &Path) -> Result<Vec<(&'static str, PathBuf, &'static str)>> {
    let named = boards.iter().map(|name| find(name)).collect::<Result<Vec<_>>>()?;
    fs::create_dir_all(folder).map_err(|error| format!("cannot write {}: {error}", folder.display()))?;
    let (mut names, mut collected) = (Vec::new(), Vec::new());
    for board in BOARDS.iter().filter(|board| named.is_empty() || named.iter().any(|it| it.name == board.name)) {
        let lacks_radio = board.needs_radio && std::env::var_os(RADIO).is_none();
        if lacks_radio && !named.is_empty() {
            return Err(format!("the {} needs {RADIO}: see boards/pico-w/README.md", board.name).into());
        }
        let elf = build(board, DEFAULT)?;
        if lacks_radio {
            continue;
        }
        let beside = [PARTITIONS, LICENCE, SECOND].map(|name| (elf.with_extension(name), name));
        for (from, name) in [(elf.clone(), "elf")].into_iter().chain(beside).filter(|(from, _)| from.exists()) {
            let name = format!("{}.{name}", board.name);
            copy(&from, &folder.join(&name))?;
            names.push(name);
        }
        collected.push((board.name, root().join("boards").join(board.name).join("Cargo.toml"), board.target));
    }
    let sums = shell::output(Command::new("sha256sum").args(&names).current_dir(folder));
    let sums = sums.ok_or("sha256sum is needed for the checksums, and failed")?;
    write(&folder.join("SHA256SUMS"), (sums + "\n").as_bytes())?;
    Ok(collected)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).map(drop).map_err(|error| format!("cannot write {}: {error}", to.display()).into())
}

/// Builds the firmware with these features, and returns the path of its ELF file. Cargo has one path for all features,
/// but tests run the default firmware and the smallest one at the same time, so each set of features gets a path of its
/// own.
fn build(board: &Board, features: &str) -> Result<PathBuf> {
    let folder = root().join(FOLDER).join(board.name);
    // The feature of a dependency contains a slash.
    let elf = folder.join(format!("{}.elf", features.replace('/', "-")));
    if std::env::var_os(BUILT).is_some() && elf.exists() {
        return Ok(elf);
    }
    let radio = if board.needs_radio { radio()? } else { None };
    let boot = board.boot.map(|features| boot_loader(board.target, features)).transpose()?;

    let _until_copied = shell::lock_file(&folder.join("lock"))?;
    // The program only runs at the address for which it was linked.
    let has_second = boot.is_some() && [DEFAULT, FAULTY].contains(&features);
    let second = has_second.then(|| (elf.with_extension(SECOND), " for the second slot"));
    for (elf, slot) in [(elf.clone(), "")].into_iter().chain(second) {
        let (toolchain, args) = (Toolchain::find(board.target)?, &["rustc", "--locked", "--release"]);
        let mut build = match board.for_size {
            true if board.locates_panics() => toolchain.cargo_for_scans(board.target, board.std, args)?,
            true => toolchain.cargo_for_size(board.target, board.std, args)?,
            false => toolchain.cargo(board.target, board.std, args),
        };
        if board.locates_panics() {
            shorten_paths_of_libraries(&mut build, board.target);
        }
        match features {
            DEFAULT => &mut build,
            SLEEPER => build.args(["--example", features]),
            REMOTE => build.args(["--example", features, "--no-default-features", "--features", WITHOUT_GOSSIP]),
            _ => build.args(["--no-default-features", "--features", features]),
        };
        if !slot.is_empty() {
            build.args(["--features", "second"]);
        }
        if let Some((files, _)) = &radio {
            build.args(["--features", "radio"]).env(RADIO, files);
        }
        build.envs(boot.iter().map(|boot| (BOOT.2, boot)));
        in_folder(&mut build, &root().join("boards").join(board.name), &cargo_folder(board));
        if board.for_size && board.target.starts_with("thumbv7") {
            build.arg("--").args(toolchain.link_for_size());
        }
        step(&format!("firmware of {}{slot}", board.name), &mut build)?;
        let program =
            if [SLEEPER, REMOTE].contains(&features) { format!("examples/{features}") } else { board.name.into() };
        write(&elf, &read(&cargo_folder(board).join(board.target).join("release").join(program))?)?;
    }
    // `lictor device flash` looks for this file beside the firmware.
    let partitions = root().join("boards").join(board.name).join("partitions.csv");
    if partitions.exists() {
        copy(&partitions, &elf.with_extension(PARTITIONS))?;
    }
    let beside = elf.with_extension(LICENCE);
    match radio {
        Some((_, licence)) => copy(&licence, &beside)?,
        // That of an earlier build, which may not be there.
        None => drop(fs::remove_file(&beside)),
    }
    Ok(elf)
}

/// Removes cargo's folder from the places of panics in libraries. It would be in flash once for each file, about 6 KB in all.
/// The debug information keeps the whole paths.
fn shorten_paths_of_libraries(build: &mut Command, target: &str) {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let registries = home.and_then(|home| fs::read_dir(home.join("registry/src")).ok()).into_iter().flatten().flatten();
    let mut flags: Vec<_> =
        registries.map(|folder| format!("--remap-path-prefix={}=", folder.path().display())).collect();
    flags.push("--remap-path-scope=macro".to_owned());
    // A list of strings in JSON is also TOML.
    build.args(["--config", &format!("target.{target}.rustflags={}", serde_json::Value::from(flags))]);
}

/// Builds the boot loader of the RP2040, and returns the path of its bytes.
pub fn boot_loader_of_rp2040() -> Result<PathBuf> {
    boot_loader(BOOT.1, "")
}

/// Builds the boot loader for a chip, and returns the path of its bytes.
fn boot_loader(target: &str, features: &str) -> Result<PathBuf> {
    let path = root().join(FOLDER).join(format!("boot-{target}.bin"));
    let elf = build_boot(target, &["--bins", "--features", features], "boot")?;
    write(&path, &elf::content(&elf).ok_or("the boot loader is damaged")?)?;
    Ok(path)
}

/// Builds the boot loader, and for both slots the program that updates itself in its tests. Returns their folder.
fn build_boot_tests() -> Result<PathBuf> {
    let folder = root().join(FOLDER).join("boot");
    fs::create_dir_all(&folder).map_err(|error| format!("cannot write {}: {error}", folder.display()))?;
    write(&folder.join("boot.elf"), &build_boot(BOOT.1, &["--bins"], "boot")?)?;
    write(&folder.join("first.elf"), &build_boot(BOOT.1, &["--examples"], "examples/image")?)?;
    write(&folder.join("second.elf"), &build_boot(BOOT.1, &["--examples", "--features", "second"], "examples/image")?)?;
    Ok(folder)
}

/// Builds a part of `boards/boot`, and returns the ELF file `name`.
fn build_boot(target: &str, args: &[&str], name: &str) -> Result<Vec<u8>> {
    let mut build = Toolchain::find(target)?.cargo(target, "core", &["build", "--locked", "--release"]);
    in_folder(build.args(args), &root().join(BOOT.0), &root().join(SHARED_STABLE));
    shell::step_quietly("boot loader", &mut build)?;
    read(&root().join(SHARED_STABLE).join(target).join("release").join(name))
}

/// Writes a file, but does not touch one that has this content already: it would then be newer than what was made from it.
fn write(path: &Path, content: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    fs::write(path, content).map_err(|error| format!("cannot write {}: {error}", path.display()).into())
}

/// The folder with the files for the radio of a Pico W, if there is one, and their licence, which goes with the firmware.
fn radio() -> Result<Option<(PathBuf, PathBuf)>> {
    let Some(folder) = std::env::var_os(RADIO) else {
        eprintln!("Without {RADIO}, this firmware only starts in emulation: see boards/pico-w/README.md.");
        return Ok(None);
    };
    let folder = fs::canonicalize(&folder).map_err(|error| format!("{RADIO}: {}: {error}", folder.display()))?;
    let mut files = fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let is_licence =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("LICENSE"));
    let licence = files.find_map(|file| Some(file.ok()?.path()).filter(is_licence));
    let licence =
        licence.ok_or_else(|| format!("{} has no LICENSE, which must go with the firmware", folder.display()))?;
    Ok(Some((folder, licence)))
}

fn cargo_folder(board: &Board) -> PathBuf {
    root().join(if board.for_size { SHARED } else { SHARED_STABLE })
}

/// Makes cargo read the configuration in `folder`, and write to the folder `target`.
fn in_folder(cargo: &mut Command, folder: &Path, target: &Path) {
    cargo.current_dir(folder);
    if fs::read_to_string(folder.join(".cargo/config.toml")).is_ok_and(|text| text.contains(LOG_LEVEL)) {
        // Whenever this variable changes, cargo compiles defmt's macros again, and everything that uses them. Any
        // difference in their profile makes it keep both builds.
        cargo.args(["--config", "profile.release.package.defmt-macros.codegen-units=2"]);
    }
    // These flags would replace those with the linker script.
    cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    cargo.env("CARGO_TARGET_DIR", target).env_remove("CARGO_BUILD_TARGET");
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `cargo generate` takes the manifest that ends with `.liquid`, which no test compiles.
    #[test]
    fn templates_differ_from_the_examples_only_by_name_and_places() {
        for (name, ..) in EXAMPLES {
            let folder = root().join("agent-embedded/examples").join(name);
            let text = |file: &str| fs::read_to_string(folder.join(file)).unwrap();
            let source = r#"git = "https://github.com/lictor-agent/lictor""#;
            let paths =
                ["../../../agent-core", "../..", "../../chips/esp32", "../../chips/rp2040", "../../chips/rp2040-build"];
            let template = text("Cargo.toml")
                .replace(&format!("lictor-{name}"), "{{project-name}}")
                .replace("esp32c3", "{{chip}}");
            let template =
                paths.iter().fold(template, |text, path| text.replace(&format!(r#"path = "{path}""#), source));
            assert_eq!(text("Cargo.toml.liquid"), template, "{name}");
        }
        let table = |folder: &str| fs::read_to_string(root().join(folder).join(PARTITIONS)).unwrap();
        assert_eq!(table("agent-embedded/examples/esp32"), table("boards/esp32-c3"));
        let folder = root().join("agent-embedded/examples/esp32/.cargo");
        let text = |file: &str| fs::read_to_string(folder.join(file)).unwrap();
        let target = r#"{% if chip == "esp32c6" %}riscv32imac{% else %}riscv32imc{% endif %}"#;
        assert_eq!(
            text("config.toml.liquid"),
            text("config.toml").replace("riscv32imc", target).replace("esp32c3", "{{chip}}")
        );
    }
}
