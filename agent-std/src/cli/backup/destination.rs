//! Writes the file of `backup`. Whatever is at its path may be the only copy of something.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    path::{self, Path, PathBuf},
};

use agent_base::{
    os,
    text::{io_error_text, uuid},
    whole_file,
};

use super::{Backup, Need, archive};
use crate::cli::{cluster::silently, context::Context, own_server::server::Server, snapshot::backup::is_own_file};

/// Where a backup goes.
pub(super) enum Destination {
    StandardOutput,
    /// An absolute path.
    File(PathBuf),
}

impl Destination {
    /// Reads the argument FILE.
    ///
    /// # Errors
    /// A backup cannot go there.
    pub fn choose(context: &Context<'_>, server: &Server, file: &str) -> Result<Self, String> {
        let given = Path::new(file);
        if file == "-" || os::is_standard_output(given) {
            if context.terminal.is_screen {
                return Err("Standard output is a terminal. Redirect it, or name a file".to_owned());
            }
            return Ok(Destination::StandardOutput);
        }
        if given.is_dir() || file.ends_with('/') {
            let example = given.join("lictor-backup.tar");
            return Err(format!("{file} is a directory. Name a file, such as {}", example.display()));
        }
        if given.is_symlink() || whole_file::is_special(given) {
            return Err(format!("{file} is a link, a pipe or a device. Name a file, or - for standard output"));
        }
        let path = path::absolute(given).map_err(|error| failed(given, &error))?;
        let folder = path.parent().unwrap_or(&path).canonicalize().map_err(|error| failed(given, &error))?;
        for saved in [server.home.cluster(), server.config_dir()] {
            if saved.canonicalize().is_ok_and(|saved| folder.starts_with(saved)) {
                return Err(format!("Each backup has all files in {}, so put {file} elsewhere", saved.display()));
            }
        }
        Ok(Destination::File(path))
    }

    /// Writes the backup. A file is durable afterwards, and is never there in part.
    ///
    /// # Errors
    /// It cannot be written, or must not replace the present file. That file is unchanged then.
    pub fn write(&self, context: &mut Context<'_>, backup: &Backup) -> Result<(), String> {
        let bytes = backup.pack().map_err(|error| format!("Error packing the backup: {error}"))?;
        let Destination::File(path) = self else {
            let written = context.out.write_all(&bytes).and_then(|()| context.out.flush());
            return written.map_err(|error| failed(Path::new("to standard output"), &error));
        };
        check_replacement(context, path, backup)
            .map_err(|why| format!("{} {why}, so nothing was written. Choose another name", path.display()))?;
        // In a shared directory, another user could have prepared a draft with a known name.
        let draft = path.with_added_extension(format!("{}.new", &uuid()[..8]));
        let file = os::open_private(OpenOptions::new().write(true).create_new(true), &draft);
        let file = file.map_err(|error| failed(path, &error))?;
        if let Err(error) = give_to_caller(context, &file) {
            // A USB stick with FAT has no owners.
            let why = io_error_text(&error);
            context.complain(&format!("Warning: {} cannot be given to you: {why}", path.display()));
        }
        replace(file, &draft, path, &bytes).map_err(|error| {
            // The first error names the cause.
            let _ = fs::remove_file(&draft);
            failed(path, &error)
        })
    }
}

/// Checks that nothing but an earlier backup of this cluster would be lost. The error is the rest of a sentence about `path`.
fn check_replacement(context: &Context<'_>, path: &Path, new: &Backup) -> Result<(), String> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(present) if present.len() == 0 => return Ok(()),
        _ => {}
    }
    let entries = archive::is_archive(path).then(|| archive::list(path).paths);
    let Some(entries) = entries.filter(|entries| entries.iter().all(|entry| is_own_file(entry))) else {
        return Err("exists, and is not a backup".to_owned());
    };
    if entries.iter().filter(|entry| entry.extension().is_some_and(|extension| extension == "snap")).count() > 1 {
        return Err("has several backups".to_owned());
    }
    let present = silently(context, context.env, |silent| Backup::open(silent, path, Need::ClusterDirectory));
    let present = present.map_err(|_| "exists, and has no intact backup")?;
    if present.unsaved().is_empty() && !new.unsaved().is_empty() {
        return Err(format!("is complete, and the new backup is not ({})", new.unsaved().join("; ")));
    }
    let authority = |backup: &Backup| backup.files.as_ref()?.authority();
    match authority(&present).zip(authority(new)) {
        Some((present, new)) if present == new || agent_rpc::tls::is_same_authority(&present, &new) => Ok(()),
        _ => Err("is the backup of another cluster".to_owned()),
    }
}

/// Gives the file to the user who has called `sudo`.
fn give_to_caller(context: &Context<'_>, file: &File) -> io::Result<()> {
    let id = |name| context.env(name)?.parse().ok();
    match id("SUDO_UID") {
        Some(user) if os::is_root() => os::set_owner(file, user, id("SUDO_GID")),
        _ => Ok(()),
    }
}

fn replace(mut file: File, draft: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(draft, path)?;
    whole_file::sync_directory(path.parent().unwrap_or(path))
}

fn failed(path: &Path, error: &io::Error) -> String {
    format!("Error writing {}: {}", path.display(), io_error_text(error))
}
