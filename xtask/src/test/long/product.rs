//! What product code is, and which long tests must pass on a release's own product code.
//!
//! Product code is everything that gets into the program, the libraries, the firmware or the packages, or that builds
//! them, except the documentation in packages. A pass is recorded with its digest. Unlike a commit, that needs no
//! history, and survives a rebase.

use std::{path::Path, process::Command};

use crate::shell;

/// The long tests that are due after any change of product code. All others are only due for a new version.
pub const TESTS: [&str; 23] = [
    // The main job.
    "alerts",
    "board_histories",
    "known_truth",
    "qemu_secure",
    "remote_networks",
    "server_kill",
    "site",
    "stolen_board",
    // The packages.
    "c_archive",
    "first_year",
    "home_network",
    "package",
    "processors",
    // Upgrades.
    "released_firmware_0_3",
    "released_firmware_0_4",
    "upgrade",
    "upgrade_boards",
    "upgrade_site",
    // OTA updates.
    "board_updates",
    "boot_loader",
    "esp32",
    "pico_sdk_updates",
    "secure_updates",
];

/// The files that are no product code, as git's globs. Everything else is, so that a new directory counts.
const OTHER_FILES: [&str; 23] = [
    // Documentation.
    "docs/**",
    "**/*.md",
    // Tests and their data.
    "**/tests/**",
    "**/tests.rs",
    "**/*_tests.rs",
    "**/sim/**",
    "**/simulation/**",
    "**/simulation.rs",
    "**/proptest-regressions/**",
    "**/vectors/**",
    "agent-core/benches/**",
    "agent-core/fuzz/**",
    // What only runs tests and lints.
    ".ci/**",
    ".github/workflows/test.yml",
    ".github/workflows/weekly.yml",
    "clippy.toml",
    "deny.toml",
    "rustfmt.toml",
    "xtask/src/test/**",
    "xtask/src/citations.rs",
    "xtask/src/fuzz.rs",
    "xtask/src/peers.rs",
    "xtask/src/sim.rs",
];

/// Why the product code of a checkout has no digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoDigest {
    /// Some of it is changed, new or deleted, but not committed.
    Uncommitted,
    /// Git is missing, or does not know these files.
    NoRepository,
}

/// The digest of the names, modes and contents of all product code in the checkout at `root`.
///
/// # Errors
/// When that code is not exactly the code of a commit.
pub fn digest(root: &Path) -> Result<String, NoDigest> {
    let git = |args: &[&str]| {
        let others = OTHER_FILES.map(|glob| format!(":(exclude,glob){glob}"));
        let mut git = Command::new("git");
        git.current_dir(root).args(args).args(["-z", "--", "."]).args(others);
        shell::output(&mut git).ok_or(NoDigest::NoRepository)
    };
    // Each entry has git's hash of the file's content.
    let entries = git(&["ls-files", "--stage"])?;
    if entries.is_empty() {
        return Err(NoDigest::NoRepository);
    }
    if !git(&["status", "--porcelain", "--untracked-files=all"])?.is_empty() {
        return Err(NoDigest::Uncommitted);
    }
    Ok(format!("{:016x}", fnv_1a(entries.as_bytes())))
}

/// FNV-1a with 64 bits. The standard library's hash may change with the compiler.
fn fnv_1a(bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;
    bytes.iter().fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::{super::LongTest, *};

    struct Repository(TempDir);

    impl Repository {
        fn new() -> Self {
            let repository = Repository(tempfile::tempdir().unwrap());
            repository.git(&["init"]);
            repository.write("agent-core/src/lib.rs", "first");
            repository.commit();
            repository
        }

        fn git(&self, args: &[&str]) {
            let mut git = Command::new("git");
            git.current_dir(&self.0).env("GIT_CONFIG_GLOBAL", "/dev/null");
            git.args(["-c", "user.name=Test", "-c", "user.email=test@example.com"]);
            let output = git.args(args).output().unwrap();
            assert!(output.status.success(), "{args:?}: {output:?}");
        }

        fn write(&self, name: &str, text: &str) {
            let path = self.0.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        fn commit(&self) {
            self.git(&["add", "--all"]);
            self.git(&["commit", "--message", "Change"]);
        }

        fn digest(&self) -> Result<String, NoDigest> {
            digest(self.0.path())
        }
    }

    #[test]
    fn every_named_test_is_a_long_test() {
        for name in TESTS {
            assert!(LongTest::find(name).is_some(), "{name}");
        }
    }

    #[test]
    fn any_change_of_product_code_counts_before_and_after_its_commit() {
        let repository = Repository::new();
        for name in [
            "agent-core/src/lib.rs",
            "agent-std/api/ui/main.js",
            "Cargo.lock",
            "boards/pico-w/Cargo.lock",
            "packaging/lictor.service",
            "rust-toolchain.toml",
            "xtask/src/firmware/mod.rs",
            "xtask/src/package/deb.rs",
            "new-directory/file",
        ] {
            let before = repository.digest().unwrap();
            repository.write(name, "changed");
            assert_eq!(repository.digest(), Err(NoDigest::Uncommitted), "{name}");
            repository.git(&["add", "--all"]);
            assert_eq!(repository.digest(), Err(NoDigest::Uncommitted), "{name}");
            repository.commit();
            assert_ne!(repository.digest().unwrap(), before, "{name}");
        }
        let before = repository.digest().unwrap();
        repository.git(&["mv", "Cargo.lock", "Cargo.old"]);
        repository.commit();
        assert_ne!(repository.digest().unwrap(), before);
    }

    #[test]
    fn docs_and_tests_do_not_count() {
        let repository = Repository::new();
        let before = repository.digest().unwrap();
        for name in [
            "README.md",
            "docs/images/overview.png",
            "tests/long.txt",
            "agent-std/server/src/tests/catalog.rs",
            "agent-std/server/src/tests.rs",
            "xtask/src/test/areas.rs",
        ] {
            repository.write(name, "changed");
            assert_eq!(repository.digest().as_ref(), Ok(&before), "{name}");
        }
        repository.commit();
        assert_eq!(repository.digest(), Ok(before));
    }

    #[test]
    fn a_shallow_clone_of_a_rewritten_commit_has_the_same_digest() {
        let repository = Repository::new();
        repository.write("Cargo.lock", "second");
        repository.commit();
        let before = repository.digest().unwrap();
        repository.git(&["commit", "--amend", "--message", "Rebased"]);
        let clone = tempfile::tempdir().unwrap();
        let url = format!("file://{}", repository.0.path().display());
        repository.git(&["clone", "--depth=1", &url, clone.path().to_str().unwrap()]);
        assert_eq!(digest(clone.path()), Ok(before));
    }

    #[test]
    fn files_that_git_does_not_know_have_no_digest() {
        assert_eq!(digest(tempfile::tempdir().unwrap().path()), Err(NoDigest::NoRepository));
        let repository = Repository::new();
        repository.write("unpacked/Cargo.lock", "of an archive");
        assert_eq!(digest(&repository.0.path().join("unpacked")), Err(NoDigest::NoRepository));
    }
}
