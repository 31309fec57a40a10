//! `cargo xtask version VERSION`: sets Lictor's version.
//!
//! The version is that of the workspace. Crates outside of it, lock files and the C header cannot inherit it, so this task
//! writes their copies, and a test compares them.

use std::{fs, process::Command};

use lexopt::ValueExt as _;

use crate::shell::{self, Result, root};

/// The files that contain the version, as patterns for git.
const FILES: [&str; 8] = [
    "*Cargo.toml",
    "*Cargo.lock",
    "agent-embedded/c/include/lictor.h",
    "agent-embedded/c/esp-idf/lictor/idf_component.yml",
    "docs/c-library.md",
    "docs/esp-idf.md",
    "docs/esphome.md",
    "docs/pico-sdk.md",
];
/// Directories of crates with versions of their own: templates become the user's firmware.
const INDEPENDENT: [&str; 2] = ["agent-embedded/examples/", "agent-core/fuzz/"];

/// Runs the task.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let version = args.value().map_err(|_| "the version is missing, such as 1.2.3")?.string()?;
    if let Some(other) = args.next()? {
        return Err(other.unexpected().into());
    }
    if version.split('.').count() != 3 || version.split('.').any(|number| number.parse::<u16>().is_err()) {
        return Err(format!("{version:?} is not a version of three numbers, such as 1.2.3").into());
    }
    for (name, text) in changes(&version)? {
        println!("{name}");
        fs::write(root().join(&name), text).map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

/// Returns the files that have another version, each with its new content.
fn changes(version: &str) -> Result<Vec<(String, String)>> {
    let names = shell::output(Command::new("git").arg("ls-files").args(FILES).current_dir(root()));
    let names = names.ok_or("git cannot list the files of this checkout")?;
    let mut files = Vec::new();
    let mut prefixes = vec!["#define LICTOR_VERSION \"".to_owned(), "lictor-c-".to_owned(), "\nversion: \"".to_owned()];
    for name in names.lines() {
        let text = fs::read_to_string(root().join(name)).map_err(|error| format!("{name}: {error}"))?;
        if name.ends_with(".toml") && !INDEPENDENT.iter().any(|directory| name.starts_with(directory)) {
            let package = text.lines().find(|line| line.starts_with("name = "));
            prefixes.extend(package.map(|line| format!("{line}\nversion = \"")));
            files.push((name, text));
        } else if !name.ends_with(".toml") {
            files.push((name, text));
        }
    }
    let in_manifest = |line: &str| {
        let is_ours = line.starts_with("version = ") || line.contains("path = ");
        if is_ours { replace_after(line, "version = \"", version) } else { line.to_owned() }
    };
    let changed = files.into_iter().filter_map(|(name, old)| {
        let new = if name.ends_with(".toml") {
            old.split_inclusive('\n').map(in_manifest).collect()
        } else {
            prefixes.iter().fold(old.clone(), |text, prefix| replace_after(&text, prefix, version))
        };
        (new != old).then(|| (name.to_owned(), new))
    });
    Ok(changed.collect())
}

/// Replaces each version that follows `prefix`.
fn replace_after(text: &str, prefix: &str, version: &str) -> String {
    let mut parts = text.split(prefix);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let old = part.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next().unwrap_or_default();
        let old = old.trim_end_matches('.');
        result.extend([prefix, if old.is_empty() { "" } else { version }, &part[old.len()..]]);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_copies_have_the_version_of_the_workspace() {
        let changed = |version| changes(version).unwrap().into_iter().map(|(name, _)| name).collect::<Vec<_>>();
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(changed(version), [""; 0], "run `cargo xtask version {version}`");
        let all = changed("99.0.0");
        for name in ["Cargo.toml", "boards/pico-w/Cargo.toml", "agent-core/fuzz/Cargo.lock", FILES[2], FILES[3]] {
            assert!(all.iter().any(|changed| changed == name), "{name} keeps its version");
        }
    }

    #[test]
    fn only_the_number_is_replaced() {
        assert_eq!(replace_after("c-0.1.0.tar c-* 0.1.0 c-0.1.0", "c-", "1.20.3"), "c-1.20.3.tar c-* 0.1.0 c-1.20.3");
    }
}
