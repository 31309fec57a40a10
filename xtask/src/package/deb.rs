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
    let texts = files.join("usr/share/doc/lictor");
    copy(&root().join("CHANGELOG.md"), &texts)?;
    gzip(&texts.join("CHANGELOG.md"))?;
    fs::rename(texts.join("CHANGELOG.md.gz"), texts.join("changelog.gz"))
        .map_err(|error| format!("changelog: {error}"))?;
    copy(&root().join("packaging/deb/lintian-overrides"), &files.join("usr/share/lintian/overrides"))?;
    let overrides = files.join("usr/share/lintian/overrides");
    fs::rename(overrides.join("lintian-overrides"), overrides.join("lictor"))
        .map_err(|error| format!("overrides: {error}"))?;

    let control = files.join("DEBIAN");
    for script in SCRIPTS {
        copy(&root().join("packaging/deb").join(script), &control)?;
        let mode = fs::set_permissions(control.join(script), Permissions::from_mode(0o755));
        mode.map_err(|error| format!("{script}: {error}"))?;
    }
    build(files, "control", ("lictor", version, processor.debian), folder)
}

/// Writes the package with the folder `files` into `folder`. `template` is its description in `packaging/deb`.
pub fn build(
    files: &Path,
    template: &str,
    (name, version, architecture): (&str, &str, &str),
    folder: &Path,
) -> Result<()> {
    let control = files.join("DEBIAN");
    let sums = "find * -path DEBIAN -prune -o -type f -print0 | sort -z | xargs -0 md5sum";
    let sums = shell::output(Command::new("sh").args(["-c", sums]).current_dir(files)).ok_or("md5sum failed")?;
    write(&control.join("md5sums"), &(sums + "\n"))?;
    let size =
        shell::output(Command::new("du").args(["--summarize", "--apparent-size", "--block-size=1024"]).arg(files));
    let size = size.unwrap_or_default();
    let template = root().join("packaging/deb").join(template);
    let text = fs::read_to_string(&template).map_err(|error| format!("{}: {error}", template.display()))?;
    let text = text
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
