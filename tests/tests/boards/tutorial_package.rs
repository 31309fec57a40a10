//! Follows the first two pages of the manual with the Debian packages that users install.

use std::process::{Command, Stdio};

use agent_tests::xtask;

use crate::tutorial;

/// Runs `cargo xtask package`, and returns the folder of the packages.
fn pack(arguments: &[&str]) -> String {
    let output = xtask::command().arg("package").args(arguments).stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "cargo xtask package {arguments:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Unpacking the archive of the firmware must touch neither the current folder, nor the checksums of the release in it.
fn check_archive(folder: &str) {
    let name = format!("lictor-{}-firmware", env!("CARGO_PKG_VERSION"));
    let listed = Command::new("tar").arg("-tzf").arg(format!("{folder}/{name}.tar.gz")).output().unwrap();
    let entries = String::from_utf8(listed.stdout).unwrap();
    assert!(entries.contains(&format!("{name}/copyright")), "{entries}");
    assert!(entries.lines().all(|entry| entry.starts_with(&format!("{name}/"))), "{entries}");
}

fn check_with_lintian(folder: &str) {
    let package = format!("{folder}/lictor-firmware_{}_all.deb", env!("CARGO_PKG_VERSION"));
    let output = Command::new("lintian").args(["--allow-root", "--fail-on=error,warning", &package]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn the_first_page_works_with_the_packages() {
    pack(&[]);
    let folder = pack(&["--firmware", "mps2-an386"]);
    check_archive(&folder);
    check_with_lintian(&folder);
    // Each machine has its own layer over /usr, and an empty list of packages.
    let install = format!(
        "set -e; mkdir -p /run/layer/upper /run/layer/work /var/lib/dpkg
        rm /usr/local/bin/lictor
        mount -t overlay none -o lowerdir=/usr,upperdir=/run/layer/upper,workdir=/run/layer/work /usr
        mount --bind /opt/bin /usr/local/bin
        : > /var/lib/dpkg/status
        dpkg --install --force-depends {folder}/lictor_*_$(dpkg --print-architecture).deb {folder}/lictor-firmware_*.deb
        test $(command -v lictor) = /usr/bin/lictor"
    );
    tutorial::follow(install.leak());
}
