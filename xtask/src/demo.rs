//! `cargo xtask demo`: starts three servers with TLS and ACLs, and emulated boards, one of which fails.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    firmware, packages,
    shell::{self, Background, Result, cargo, root, step},
};

const USAGE: &str = "\
Usage: cargo xtask demo [options]

Starts three servers with TLS and ACLs, and three emulated boards. Cuts a board's power, and shows the alert, the status
and the history. Then it stays up with a problem to look at, until Ctrl-C.

  --once           end after the last step
  --ota            show OTA updates instead: an emulated Pico keeps a good release and rolls back a bad one; needs Node.js
  --program FILE   use this lictor, such as an installed one, instead of compiling it
  --firmware DIR   use the firmware of a release, or of `cargo xtask firmware build --all`, instead of compiling it
";

/// The board of the demo without `--ota`.
const BOARD: &str = "lm3s6965evb";

/// Runs the task.
///
/// # Errors
/// When a given file is missing, a package is missing and we may not install it, something does not build, or the demo
/// fails.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let (mut once, mut is_ota) = (false, false);
    let mut program = std::env::var_os("LICTOR_BIN").map(PathBuf::from);
    let mut prebuilt = None;
    while let Some(arg) = args.next()? {
        match arg {
            lexopt::Arg::Long("once") => once = true,
            lexopt::Arg::Long("ota") => is_ota = true,
            lexopt::Arg::Long("program") => program = Some(args.value()?.into()),
            lexopt::Arg::Long("firmware") => prebuilt = Some(PathBuf::from(args.value()?)),
            lexopt::Arg::Long("help") | lexopt::Arg::Short('h') => {
                print!("{USAGE}");
                return Ok(());
            }
            other => return Err(other.unexpected().into()),
        }
    }
    if is_ota && prebuilt.is_some() {
        return Err("--ota cannot use --firmware: it builds special firmware, into which it injects faults".into());
    }
    let programs = root().join("target/debug");
    let xtask = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let mut demo = Command::new(programs.join("demo"));
    demo.current_dir(root()).env("LICTOR_PROGRAMS", &programs).env(firmware::XTASK, &xtask).env(firmware::BUILT, "1");
    demo.args(once.then_some("--once")).args(is_ota.then_some("--ota"));

    shell::disable_incremental();
    let mut build = cargo(&["build", "--locked", "--package", "agent-testbed", "--bin", "demo"]);
    match &program {
        Some(program) => demo.env("LICTOR_BIN", existing_file(program)?),
        // With one command, both share the build of their common crates.
        None => build.args(["--package", "agent-std", "--bin", "lictor"]),
    };
    if let Some(folder) = &prebuilt {
        demo.env("LICTOR_FIRMWARE", existing_file(&folder.join(format!("{BOARD}.elf")))?.with_file_name(""));
    }
    if program.is_none() && !programs.join("demo").exists() {
        eprintln!("The first run compiles the agent, which takes several minutes. Later runs start at once.");
    }
    if !is_ota {
        packages::ensure(&[firmware::QEMU_ARM, packages::DIG])?;
    }
    let board: &[&str] = if is_ota { &["w5500-evb-pico", "--faulty"] } else { &[BOARD] };
    // This can run beside the next build: it has a target folder of its own, and its linker uses only one processor.
    let start =
        || Background::start("the board's firmware", Command::new(&xtask).args(["firmware", "build"]).args(board));
    let firmware = prebuilt.is_none().then(start).transpose()?;
    let mut built = step("the programs of the demo", &mut build);
    if program.is_none() {
        // `agent-std/defmt` says why it needs a command of its own.
        let mut decoder = cargo(&["build", "--locked", "--package", "agent-log"]);
        built = built.and_then(|()| step("the decoder of crash reports", &mut decoder));
    }
    firmware.map_or(Ok(()), Background::finish).and(built)?;
    step("demo", &mut demo)
}

/// The absolute path of a file. A name without a directory may also be on the PATH.
fn existing_file(path: &Path) -> Result<PathBuf> {
    let on_path = || shell::find(path.to_str().filter(|name| !name.contains('/'))?);
    let found = std::path::absolute(path).ok().filter(|path| path.is_file()).or_else(on_path);
    found.ok_or_else(|| format!("there is no file {}", path.display()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_ends_the_task_before_other_options_are_checked() {
        for flag in ["-h", "--help"] {
            run(&mut lexopt::Parser::from_args(["--program", "missing/lictor", flag])).unwrap();
        }
    }

    #[test]
    fn wrong_options_are_refused_before_anything_is_built() {
        let error = |args: &[&str]| run(&mut lexopt::Parser::from_args(args)).unwrap_err().to_string();
        assert_eq!(error(&["--program", "missing/lictor"]), "there is no file missing/lictor");
        assert_eq!(error(&["--program", "sh", "--firmware", "src"]), "there is no file src/lm3s6965evb.elf");
        assert!(error(&["--ota", "--firmware", "src"]).starts_with("--ota cannot use --firmware"));
    }
}
