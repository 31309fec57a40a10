//! Steps that only need the compiler: lints, documentation, licences, sets of features. They have a low priority, so
//! that the firmware is built first.

use std::process::Command;

use super::{
    areas::Area,
    build::{self, LONG},
    deny, python, skipped, strictness, workflows,
};
use crate::{
    firmware,
    package::c_library,
    shell::{self, Result, cargo, step_quietly, with_priority},
    toolchain::Toolchain,
};

/// The smallest architectures that the core is for: Cortex-M0, Cortex-M3 and 32-bit RISC-V.
const BARE_TARGETS: [&str; 3] = ["thumbv6m-none-eabi", "thumbv7m-none-eabi", "riscv32imac-unknown-none-elf"];

/// Checks whether all files are formatted.
///
/// # Errors
/// When some are not.
pub fn format() -> Result<()> {
    if !strictness::is_strict() {
        return Ok(());
    }
    shell::step("formatting", &mut cargo(&["fmt", "--all", "--check"]))?;
    let mut library = cargo(&["fmt", "--check", "--manifest-path"]);
    shell::step("formatting of the library for C", library.arg(c_library::manifest()))
}

/// Runs the steps of a quick run for `areas` that use the workspace's target folder, even if some fail.
///
/// # Errors
/// The steps that failed. Their output has been shown.
pub fn run(areas: &[Area]) -> Result<()> {
    let mut ends = Vec::new();
    if areas.contains(&Area::Lints) {
        ends.push(run_on_host(build::includes_lints(areas)));
    }
    if areas.contains(&Area::Core) {
        ends.push(core_with_no_and_all_features());
    }
    if areas.contains(&Area::Boards) {
        ends.push(with_features("agent-embedded", ""));
    }
    shell::all_of(ends)
}

/// Runs the lints that share the workspace's target folder, one after the other. A whole run has linted the crates
/// while it built their tests.
fn run_on_host(is_whole_run: bool) -> Result<()> {
    let all = |words: &[&str]| build::workspace(words, is_whole_run);
    let mut ends = Vec::new();
    if !is_whole_run {
        let mut lint = all(&[strictness::subcommand(), "--all-targets"]);
        ends.push(quietly("lints", strictness::deny_warnings(lint.args(LONG))));
    }
    // With the flags of the tests, no crate is compiled again.
    ends.push(quietly("examples in the docs", all(&["test", "--doc", "--quiet"]).args(LONG)));
    // With these packages, cargo reuses the crates that it has built for the cross-crate tests.
    ends.push(quietly("tests of the decoder", cargo(&["test", "--locked", "--quiet"]).args(build::HELPERS)));
    ends.push(library_for_c("lints of the library for C", c_library::OTA));
    ends.push(deny::licences());
    ends.push(types());
    ends.push(python::check());
    ends.push(workflows::check());
    shell::all_of(ends)
}

/// Runs the lints of a quick run, and those for which it has no time.
///
/// # Errors
/// The steps that failed. Their output has been shown.
pub fn run_all() -> Result<()> {
    let mut docs = build::workspace(&["doc", "--no-deps"], false);
    if strictness::is_strict() {
        docs.env("RUSTDOCFLAGS", "-D warnings");
    }
    let client = ["--package", "agent-std", "--no-default-features"];
    shell::all_of(vec![
        format(),
        run_on_host(false),
        quietly("docs", &mut docs),
        quietly("lints of the reader of boards' logs", &mut strictness::lint(&["--package", "agent-log"])),
        quietly("lints of the client for small machines", &mut strictness::lint(&client)),
        library_for_c("lints of the library for C without log lines", c_library::QUIET),
        firmware::check_untested(true),
    ])
}

fn library_for_c(title: &str, variant: c_library::Variant) -> Result<()> {
    let mut lint = c_library::check(strictness::subcommand(), variant)?;
    quietly(title, strictness::deny_warnings(&mut lint))
}

/// Checks the core with the features and on the processors of boards.
///
/// # Errors
/// The steps that failed. Their output has been shown.
pub fn check_core_features() -> Result<()> {
    // Boards have fewer features. Gossip and the catalog must not depend on the others.
    let small =
        ["test", "--package", "agent-core", "--lib", "--locked", "--no-default-features", "--features", "names"];
    let parts = ["--quiet", "--", "pool::tests::life", "pool::tests::hostile", "local::tests"];
    let tests = quietly("tests of the core as small boards have it", cargo(&small).args(parts));
    let in_c = ["test", "--package", "agent-core", "--lib", "--locked", "--features", "beside-updates"];
    let parts = ["--quiet", "--", "agent::tests::watch", "agent::tests::download", "agent::tests::catalog"];
    let in_c = quietly("tests of the core as the library for C has it", cargo(&in_c).args(parts));
    shell::all_of(vec![tests, in_c, each_feature("agent-core"), no_alloc()])
}

pub(super) fn quietly(title: &str, command: &mut Command) -> Result<()> {
    step_quietly(title, &mut with_priority(19, command))
}

/// Installs `cargo-{tool}`, unless cargo has that command.
pub(super) fn install(tool: &str) -> Result<()> {
    if shell::output(&mut cargo(&[tool, "--version"])).is_some() {
        return Ok(());
    }
    // These tools only read a few files, so an optimised build takes longer than it ever saves. By default, cargo
    // installs from a temporary target folder. Ours keeps the partial build if this step is interrupted.
    let mut install = cargo(&["install", "--locked", "--debug", &format!("cargo-{tool}")]);
    install.args(["--config", r#"profile.dev.package."*".opt-level=0"#]);
    install.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_TARGET_DIR", shell::root().join("target/tools"));
    quietly(&format!("cargo-{tool}, once"), &mut install)
}

/// The modules of the Pico's emulator that have types.
const TYPED_EMULATOR: [&str; 3] = ["random.mjs", "samples.mjs", "systick.mjs"];

/// Checks the types in the comments of the web UI's scripts and of [`TYPED_EMULATOR`], if npm is installed, which downloads the
/// type checker.
fn types() -> Result<()> {
    if shell::find("npm").is_none() {
        skipped::impossible("the types of the web UI", "npm is not installed");
        return Ok(());
    }
    let folder = shell::root().join("target/npm");
    let get = shell::root().join("tests/npm.sh");
    quietly("TypeScript, once", Command::new("bash").arg(get).arg("typescript").arg(&folder))?;
    let mut check = Command::new("node");
    check.arg(folder.join("typescript/bin/tsc")).args(["--noEmit", "--allowJs", "--checkJs", "--strict"]);
    check.args(["--target", "es2023", "--module", "es2022", "--moduleResolution", "bundler"]);
    check.args(["--lib", "es2023,dom,dom.iterable"]).arg(shell::root().join("agent-std/api/ui/main.js"));
    check.args(TYPED_EMULATOR.map(|name| shell::root().join("tests/pico").join(name)));
    quietly("types of the web UI", &mut check)
}

/// Checks `agent-core` without features, and with all of them.
fn core_with_no_and_all_features() -> Result<()> {
    let all = features_of("agent-core")?.join(",");
    shell::all_of(vec![with_features("agent-core", ""), with_features("agent-core", &all)])
}

/// Checks a library without features, and with each one alone.
pub(super) fn each_feature(package: &str) -> Result<()> {
    let sets = [String::new()].into_iter().chain(features_of(package)?);
    shell::all_of(sets.map(|set| with_features(package, &set)).collect())
}

fn with_features(package: &str, set: &str) -> Result<()> {
    let mut lint = strictness::lint(&["--package", package, "--no-default-features", "--features", set]);
    quietly(&format!("{package} with the features [{set}]"), &mut lint)
}

/// The features of a library, whose folder has the name of its package.
fn features_of(package: &str) -> Result<Vec<String>> {
    let path = shell::root().join(package).join("Cargo.toml");
    let manifest = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(feature_names(&manifest))
}

/// The names in the `[features]` table of a manifest.
fn feature_names(manifest: &str) -> Vec<String> {
    let table = manifest.lines().skip_while(|line| line.trim() != "[features]").skip(1);
    table
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
        .map(|(name, _)| name.trim())
        .filter(|name| !name.starts_with('#') && *name != "default")
        .map(str::to_owned)
        .collect()
}

/// Checks that the core builds without `alloc`.
///
/// If `core` is built from source, there is no other crate to link. An installed target does have `alloc`; there, the
/// boards' images prove it, because linking `alloc` without a global allocator fails.
fn no_alloc() -> Result<()> {
    for target in BARE_TARGETS {
        let toolchain = Toolchain::find(target)?;
        let mut build = toolchain.cargo(
            target,
            "core",
            &["check", "--locked", "--package", "agent-core", "--features", "compress"],
        );
        build.env("CARGO_TARGET_DIR", shell::root().join("target/bare"));
        quietly(&format!("core without alloc on {target}"), &mut build)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_read_from_the_manifest() {
        let manifest = "[package]\nname = \"x\"\n[features]\ndefault = []\n# words = no feature\na = []\nb-c = [\"dep:d\"]\n[dependencies]\ne = \"1\"\n";
        assert_eq!(feature_names(manifest), ["a", "b-c"]);
        assert!(features_of("agent-embedded").unwrap().contains(&"tls".to_owned()));
    }
}
