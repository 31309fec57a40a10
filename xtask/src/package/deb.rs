//! Debian packages, also for Ubuntu and others that are made of Debian.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
};

use super::{Processor, copy, gzip, new_folder, time, write};
use crate::shell::{self, Result, root, step_quietly};

/// The scripts in `packaging/deb` that run before and after an installation and a removal.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Folders for settings.
const SETTINGS: [&str; 2] = ["etc/consul.d", "etc/lictor"];

/// Writes a package with the folder `files` into `folder`.
pub fn write_package(processor: Processor, files: &Path, version: &str, folder: &Path) -> Result<()> {
    for settings in SETTINGS {
        new_folder(&files.join(settings))?;
    }
    let control = files.join("DEBIAN");
    for script in SCRIPTS {
        copy(&root().join("packaging/deb").join(script), &control)?;
        let mode = fs::set_permissions(control.join(script), Permissions::from_mode(0o755));
        mode.map_err(|error| format!("{script}: {error}"))?;
    }
    build(files, "", ("lictor", version, processor.debian), folder)
}

/// Writes the package with the folder `files` into `folder`. `suffix` ends the names of its own files in `packaging/deb`.
pub fn build(
    files: &Path,
    suffix: &str,
    (name, version, architecture): (&str, &str, &str),
    folder: &Path,
) -> Result<()> {
    write_changelog(&files.join("usr/share/doc").join(name), name, version)?;
    let overrides = read(&format!("packaging/deb/lintian-overrides{suffix}"))?;
    write(&files.join("usr/share/lintian/overrides").join(name), &overrides)?;

    let control = files.join("DEBIAN");
    let sums = "find * -path DEBIAN -prune -o -type f -print0 | sort -z | xargs -0 md5sum";
    let sums = shell::output(Command::new("sh").args(["-c", sums]).current_dir(files)).ok_or("md5sum failed")?;
    write(&control.join("md5sums"), &(sums + "\n"))?;
    let size =
        shell::output(Command::new("du").args(["--summarize", "--apparent-size", "--block-size=1024"]).arg(files));
    let size = size.unwrap_or_default();
    let text = read(&format!("packaging/deb/control{suffix}"))?
        .replace("{version}", version)
        .replace("{architecture}", architecture)
        .replace("{size}", size.split_whitespace().next().unwrap_or("0"));
    write(&control.join("control"), &text)?;

    let mut build = Command::new("dpkg-deb");
    // Debian 11 and Ubuntu 20.04 can read xz, but not zstd.
    build.args(["--root-owner-group", "-Zxz", "--build"]).arg(files);
    build.arg(folder.join(format!("{name}_{version}_{architecture}.deb")));
    step_quietly("Debian package", build.env("SOURCE_DATE_EPOCH", time()))
}

/// Debian's tools parse `changelog.gz`, so that file has one entry in their format, and our changelog is `NEWS.gz`.
fn write_changelog(documents: &Path, name: &str, version: &str) -> Result<()> {
    let date = shell::output(Command::new("date").args(["--utc", "--rfc-email", &format!("--date=@{}", time())]));
    let date = date.ok_or("`date` cannot print the time of the release: check SOURCE_DATE_EPOCH")?;
    let entry =
        read("packaging/deb/changelog")?.replace("{name}", name).replace("{version}", version).replace("{date}", &date);
    for (file, text) in [("changelog", entry), ("NEWS", read("CHANGELOG.md")?)] {
        write(&documents.join(file), &text)?;
        gzip(&documents.join(file))?;
    }
    Ok(())
}

/// Reads a file of the repository.
fn read(path: &str) -> Result<String> {
    fs::read_to_string(root().join(path)).map_err(|error| format!("cannot read {path}: {error}").into())
}
