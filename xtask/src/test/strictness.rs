//! Decides whether warnings, clippy's lints and formatting can fail a run.
//!
//! They can with the compiler that `rust-toolchain.toml` selects. Every later Rust brings new lints and deprecations,
//! which are no bugs of this code. So with another compiler the same steps only check types, and the summary lists the
//! lints as skipped.

use std::{process::Command, sync::LazyLock};

use super::skipped;
use crate::shell::{self, cargo};

const TOOLCHAIN_FILE: &str = include_str!("../../../rust-toolchain.toml");

/// Whether lints are errors. If they are not, the first call says why, and lists them as skipped.
pub fn is_strict() -> bool {
    static IS_STRICT: LazyLock<bool> = LazyLock::new(|| {
        let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        let rustc = shell::output(Command::new(rustc).arg("--version"));
        let clippy = shell::output(Command::new("clippy-driver").args(["--rustc", "--version"]));
        let Some(why) = obstacle(selected(), rustc.as_deref(), clippy.as_deref()) else { return true };
        eprintln!("Warnings, clippy and formatting are skipped: {why}.");
        skipped::impossible("warnings, clippy and formatting", &why);
        false
    });
    *IS_STRICT
}

/// The subcommand of cargo that lints, or else only checks types. Pass the complete command to [`deny_warnings`].
pub fn subcommand() -> &'static str {
    if is_strict() { "clippy" } else { "check" }
}

/// Makes warnings errors in a command with [`subcommand`]. No further argument may follow.
pub fn deny_warnings(command: &mut Command) -> &mut Command {
    if is_strict() { command.args(["--", "-D", "warnings"]) } else { command }
}

/// The command that lints what `args` select.
pub fn lint(args: &[&str]) -> Command {
    let mut command = cargo(&[subcommand(), "--locked"]);
    deny_warnings(command.args(args));
    command
}

/// The version of the compiler that the clone selects.
fn selected() -> &'static str {
    let channel = TOOLCHAIN_FILE.lines().find_map(|line| line.strip_prefix("channel = "));
    channel.expect("a test checks that rust-toolchain.toml has a channel").trim_matches('"')
}

/// Why lints cannot be errors. `rustc` and `clippy` are what these programs print as the version of their compiler.
fn obstacle(selected: &str, rustc: Option<&str>, clippy: Option<&str>) -> Option<String> {
    let version = rustc.and_then(|line| line.split(' ').nth(1)).unwrap_or("of an unknown version");
    if version != selected {
        Some(format!("this is Rust {version}, but rust-toolchain.toml selects {selected}"))
    } else if clippy != rustc {
        Some(format!("clippy is not installed for Rust {selected}"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_selected_compiler_is_the_oldest_supported_one() {
        let (minor, patch) = selected().rsplit_once('.').unwrap();
        assert_eq!(minor, env!("CARGO_PKG_RUST_VERSION"), "rust-toolchain.toml differs from `rust-version`");
        assert!(patch.parse::<u8>().is_ok(), "the channel must be an exact version");
    }

    #[test]
    fn only_the_selected_compiler_with_its_clippy_is_strict() {
        let ours = Some("rustc 1.95.0 (59807616e 2026-04-14)");
        assert_eq!(obstacle("1.95.0", ours, ours), None);
        for version in ["1.95.1", "1.99.0", "1.95.0-nightly"] {
            let other = format!("rustc {version} (0123abcde 2026-10-01)");
            let why = obstacle("1.95.0", Some(&other), Some(&other)).unwrap();
            assert_eq!(why, format!("this is Rust {version}, but rust-toolchain.toml selects 1.95.0"));
            assert!(obstacle("1.95.0", ours, Some(&other)).unwrap().contains("clippy is not installed"));
        }
        assert!(obstacle("1.95.0", ours, None).unwrap().contains("clippy is not installed"));
        assert!(obstacle("1.95.0", None, None).unwrap().contains("unknown version"));
    }
}
