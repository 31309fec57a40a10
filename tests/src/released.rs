//! Builds earlier releases of Lictor from git, in `target/released`.

use std::{
    env,
    fs::{self, File},
    path::{self, Path, PathBuf},
    process::Command,
};

use crate::{Result, peers::root, skip, wait};

/// The last release that is called 0.1.0.
pub const V0_1: Release = Release { commit: "e5116f6a", version: "0.1.0" };
/// The release 0.2.0.
pub const V0_2: Release = Release { commit: "f3f47585", version: "0.2.0" };
/// The release 0.3.0.
pub const V0_3: Release = Release { commit: "a7edcdd1", version: "0.3.0" };
/// The release 0.4.0.
pub const V0_4: Release = Release { commit: "9bd9f86d", version: "0.4.0" };

/// Gives all releases the same profile, so that their common dependencies compile once.
const PROFILE: [&str; 2] = ["--config=profile.dev.debug=false", r#"--config=profile.dev.package."*".codegen-units=1"#];

/// An earlier release. No two may have the same version: their programs share a target directory, in which cargo would take
/// the crates of one for those of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Its commit in git.
    pub commit: &'static str,
    /// The version that it reports.
    pub version: &'static str,
}

impl Release {
    /// Returns the absolute path of its `lictor`. That is `LICTOR_OLD_BIN` if it has this version, and otherwise built once.
    ///
    /// # Errors
    /// `LICTOR_OLD_BIN` does not run, or the build fails.
    pub fn program(self) -> Result<PathBuf> {
        if let Some(given) = env::var_os("LICTOR_OLD_BIN").map(path::absolute).transpose()? {
            if self.is_version_of(&given)? {
                return Ok(given);
            }
            println!("LICTOR_OLD_BIN is not Lictor {}, so that is built from git", self.version);
        }
        let sources = sources(self.commit, self.commit)?;
        let program = folder().join(format!("lictor-{}", self.commit));
        let _until_moved = lock("programs")?;
        if !program.exists() {
            let target = folder().join("cargo");
            let mut build = cargo(&sources);
            build.args(["build", "--locked", "--package", "agent-std", "--bin", "lictor"]).args(PROFILE);
            run(build.env("CARGO_TARGET_DIR", &target))?;
            // The build of the next release writes the same path.
            fs::rename(target.join("debug/lictor"), &program)?;
        }
        Ok(program)
    }

    /// Returns the directory with its Debian packages, which are built once. They have the firmware of the emulated board.
    ///
    /// # Errors
    /// The build fails.
    pub fn packages(self) -> Result<PathBuf> {
        let sources = sources(self.commit, self.commit)?;
        let packages = sources.join("target/package");
        let _until_packed = lock("packages")?;
        if !packages.join(format!("lictor-firmware_{}_all.deb", self.version)).exists() {
            run(cargo(&sources).args(["xtask", "package"]))?;
            run(cargo(&sources).args(["xtask", "package", "--firmware", "mps2-an386"]))?;
        }
        Ok(packages)
    }

    fn is_version_of(self, program: &Path) -> Result<bool> {
        let output = Command::new(program).arg("version").output();
        let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
        Ok(output.stdout.starts_with(format!("Lictor v{}", self.version).as_bytes()))
    }
}

/// Returns the directory `name` with the sources of `commit`. Skips the test if git does not have them.
///
/// # Errors
/// They cannot be unpacked.
pub fn sources(commit: &str, name: &str) -> Result<PathBuf> {
    let sources = folder().join(name);
    let _until_unpacked = lock(name)?;
    if !sources.exists() {
        let archive = tempfile::NamedTempFile::new()?;
        let mut git = Command::new("git");
        if !git.current_dir(root()).args(["archive", commit, "-o"]).arg(archive.path()).status()?.success() {
            skip::test("this checkout lacks the history of git");
        }
        // The directory only gets its name once it is complete.
        let partial = tempfile::tempdir_in(folder())?;
        run(Command::new("tar").current_dir(&partial).arg("xf").arg(archive.path()))?;
        fs::rename(partial.keep(), &sources)?;
    }
    Ok(sources)
}

/// Runs `cargo xtask firmware build` of such sources for `board`. Returns the directory with its `default.elf`.
///
/// # Errors
/// It fails.
pub fn firmware(sources: &Path, board: &str) -> Result<PathBuf> {
    run(cargo(sources).args(["xtask", "firmware", "build", board]))?;
    Ok(sources.join("target/firmware").join(board))
}

/// Adds the library for C of such sources to the directory `archive`, for this `processor`.
///
/// # Errors
/// The build fails.
pub fn c_library(sources: &Path, processor: &str, archive: &Path) -> Result<()> {
    run(cargo(sources).args(["xtask", "firmware", "build", "--c-for", processor]).arg(archive))
}

fn folder() -> PathBuf {
    root().join("target/released")
}

/// Keeps other tests waiting, also in other processes, until the result is dropped.
fn lock(name: &str) -> Result<File> {
    fs::create_dir_all(folder())?;
    let file = File::create(folder().join(format!("{name}.lock")))?;
    file.lock()?;
    Ok(file)
}

/// Cargo in such sources, with their own `target`. They never change, so incremental files would only cost time and space.
fn cargo(sources: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(sources).env_remove("LICTOR_XTASK").env_remove("CARGO_TARGET_DIR").env("CARGO_INCREMENTAL", "0");
    cargo
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status()?;
    wait::check(status.success(), || format!("{command:?}: {status}"))
}
