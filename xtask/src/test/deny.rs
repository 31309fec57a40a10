//! Checks all dependencies, also those of the boards, with cargo-deny. Its settings are in deny.toml.

use super::lints::{install, quietly};
use crate::{
    firmware,
    package::c_library,
    shell::{self, Result, cargo},
};

/// Checks licences and sources.
///
/// # Errors
/// When a dependency breaks a rule.
pub fn licences() -> Result<()> {
    check("licences", &["bans", "licenses", "sources"])
}

/// Runs `cargo xtask advisories`. It is no part of the tests, because its result changes without a commit.
///
/// # Errors
/// When a dependency has an advisory that deny.toml does not ignore, or the advisories cannot be downloaded.
pub fn advisories(args: &mut lexopt::Parser) -> Result<()> {
    if let Some(other) = args.next()? {
        return Err(other.unexpected().into());
    }
    check("advisories", &["advisories"])
}

fn check(title: &str, checks: &[&str]) -> Result<()> {
    install("deny")?;
    let mut ends = vec![quietly(title, cargo(&["deny", "--workspace", "--locked", "check"]).args(checks))];
    for (name, manifest) in firmware::manifests().chain([("the library for C", c_library::manifest())]) {
        // cargo-deny finds deny.toml in a folder above the manifest.
        let mut deny = cargo(&["deny", "--locked", "--manifest-path"]);
        ends.push(quietly(&format!("{title} of {name}"), deny.arg(manifest).arg("check").args(checks)));
    }
    shell::all_of(ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ignored_advisory_has_its_reason() {
        let settings = std::fs::read_to_string(shell::root().join("deny.toml")).unwrap();
        let (_, list) = settings.split_once("\nignore = [").unwrap();
        let (list, _) = list.split_once(']').unwrap();
        for entry in list.lines().filter(|line| !line.trim().is_empty()) {
            let reason = entry.split_once("reason = \"").map(|(_, reason)| reason);
            assert!(reason.is_some_and(|reason| !reason.starts_with('"')), "{entry} has no reason");
        }
    }
}
