//! Builds the Debian packages that users install.

use std::{
    env,
    path::PathBuf,
    process::{Command, Stdio},
};

use agent_tests::{cli::output, xtask};

/// Returns the folder with both packages. They have the program `LICTOR_BIN` if that is set, and else a release build.
pub fn build() -> PathBuf {
    match env::var("LICTOR_BIN") {
        Ok(program) => pack(&["--program", &program]),
        Err(_) => pack(&[]),
    };
    let folder = pack(&["--firmware", "mps2-an386"]);
    check_archive(&folder);
    check_with_lintian(&folder);
    folder.into()
}

/// Runs `cargo xtask package`, and returns the folder of the packages.
fn pack(arguments: &[&str]) -> String {
    output(xtask::command().arg("package").args(arguments).stderr(Stdio::inherit())).unwrap().trim().to_owned()
}

/// Unpacking the archive of the firmware must touch neither the current folder, nor the checksums of the release in it.
fn check_archive(folder: &str) {
    let name = format!("lictor-{}-firmware", env!("CARGO_PKG_VERSION"));
    let entries = output(Command::new("tar").arg("-tzf").arg(format!("{folder}/{name}.tar.gz"))).unwrap();
    assert!(entries.contains(&format!("{name}/copyright")), "{entries}");
    assert!(entries.lines().all(|entry| entry.starts_with(&format!("{name}/"))), "{entries}");
}

fn check_with_lintian(folder: &str) {
    let package = format!("{folder}/lictor-firmware_{}_all.deb", env!("CARGO_PKG_VERSION"));
    output(Command::new("lintian").args(["--allow-root", "--fail-on=error,warning", &package])).unwrap();
}
