//! The package `lictor-firmware`, and an archive with the same files. `lictor device setup` finds them in [`PLACE`].

use std::path::Path;

use super::{copy, deb, gzip, licences, new_folder, remove_folder, tar, write};
use crate::{
    firmware,
    shell::{self, Result, root},
};

/// The folder of the firmware on a machine.
const PLACE: &str = "usr/share/lictor/firmware";

/// Writes both into `folder`, with the firmware of these boards, or without names of all.
pub fn pack(boards: &[String], version: &str, folder: &Path) -> Result<()> {
    let files = folder.join("work");
    new_folder(&files)?;
    let mut texts = String::new();
    for (board, manifest, target) in firmware::collect(boards, &files.join(PLACE))? {
        texts += &format!("---- {board} ----\n\n{}\n", licences::texts_of(&[(&manifest, board)], &[], target)?);
    }
    let documents = files.join("usr/share/doc/lictor-firmware");
    copy(&root().join("packaging/deb/copyright"), &documents)?;
    write(&documents.join("licences-of-dependencies"), &texts)?;
    gzip(&documents.join("licences-of-dependencies"))?;

    let name = format!("lictor-{version}-firmware");
    let archive = folder.join(format!("{name}.tar"));
    // The entry `./` would give its owner and mode to the folder in which root unpacks the archive.
    let in_own_folder = format!("--transform=s,^\\.,{name},");
    shell::step_quietly("archive of the firmware", tar(&archive, &files.join(PLACE)).args([&in_own_folder, "."]))?;
    let texts = [&in_own_folder, "./copyright", "./licences-of-dependencies.gz"];
    shell::step_quietly("its licences", tar(&archive, &documents).args(texts))?;
    gzip(&archive)?;
    deb::build(&files, "-firmware", ("lictor-firmware", version, "all"), folder)?;
    remove_folder(&files)
}
