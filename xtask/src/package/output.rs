//! The directory of finished packages. It has one version of each kind, so that `lictor_*_amd64.deb` matches one file.

use std::{fs, io, path::Path, process::Command};

use super::write;
use crate::shell::{self, Result};

const CHECKSUMS: &str = "SHA256SUMS";

/// Moves the files of `version` from `staging` into `folder`, and writes the checksums of all files there.
pub fn add(staging: &Path, folder: &Path, version: &str) -> Result<()> {
    let names = move_files(staging, folder, version).and_then(|()| packages(folder));
    let names = names.map_err(|error| format!("cannot move the packages to {}: {error}", folder.display()))?;
    let sums = shell::output(Command::new("sha256sum").arg("--").args(names).current_dir(folder));
    let sums = sums.ok_or("sha256sum is needed for the checksums, and failed")?;
    write(&folder.join(CHECKSUMS), &(sums + "\n"))
}

fn move_files(staging: &Path, folder: &Path, version: &str) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for new in packages(staging)? {
        for old in packages(folder)?.iter().filter(|old| is_same_kind(old, &new, version)) {
            fs::remove_file(folder.join(old))?;
        }
        fs::rename(staging.join(&new), folder.join(&new))?;
    }
    fs::remove_dir(staging)
}

/// Whether the names differ at most in the version. It starts with a digit, unlike `client-0.2.0`.
fn is_same_kind(old: &str, new: &str, version: &str) -> bool {
    let old_version = new.split_once(version).and_then(|(start, end)| old.strip_prefix(start)?.strip_suffix(end));
    old_version.is_some_and(|text| text.starts_with(|c: char| c.is_ascii_digit()))
}

/// The sorted names of the packages in `folder`.
fn packages(folder: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != CHECKSUMS && folder.join(name).is_file());
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_replaces_only_its_other_versions() {
        let root = tempfile::tempdir().unwrap();
        let [staging, folder] = ["staging", "package"].map(|name| root.path().join(name));
        for (name, version) in [
            ("lictor_0.1.0_amd64.deb", "0.1.0"),
            ("lictor_0.1.0_arm64.deb", "0.1.0"),
            ("lictor-client-0.1.0-linux-amd64.tar.gz", "0.1.0"),
            ("lictor-0.2.0-linux-amd64.tar.gz", "0.2.0"),
            ("lictor_0.2.0_amd64.deb", "0.2.0"),
            ("lictor-c-0.2.0.tar.gz", "0.2.0"),
        ] {
            write(&staging.join(name), name).unwrap();
            add(&staging, &folder, version).unwrap();
        }
        let kept = [
            "lictor-0.2.0-linux-amd64.tar.gz",
            "lictor-c-0.2.0.tar.gz",
            "lictor-client-0.1.0-linux-amd64.tar.gz",
            "lictor_0.1.0_arm64.deb",
            "lictor_0.2.0_amd64.deb",
        ];
        assert_eq!(packages(&folder).unwrap(), kept);
        let checked = shell::output(Command::new("sha256sum").args(["--check", CHECKSUMS]).current_dir(&folder));
        assert_eq!(checked.unwrap().lines().count(), kept.len());
    }
}
