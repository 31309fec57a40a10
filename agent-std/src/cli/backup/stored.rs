//! Finds and verifies a backup in a directory, in an [archive], or as a snapshot with its second file.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use agent_base::text::io_error_text;
use agent_store::archive::Meta;

use super::{archive, contents};
use crate::cli::{context::Context, own_server::saved_files::SavedFiles, snapshot::backup};

/// A backup that was verified. There is no `Debug`, because it has all secrets.
pub(in crate::cli) struct Backup {
    /// The path that names it in a command: that of its archive, or else of its snapshot.
    pub path: PathBuf,
    /// The file name of its snapshot.
    pub name: PathBuf,
    pub snapshot: Vec<u8>,
    pub meta: Meta,
    /// `None` for a snapshot of 0.3.0, or of `snapshot save`.
    pub files: Option<SavedFiles>,
}

/// What decides between several backups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum Need {
    /// The newest intact one is taken.
    Data,
    /// An older one is taken if only that has the cluster directory.
    ClusterDirectory,
}

/// Where the files of backups are.
#[derive(Clone, Copy)]
enum Source<'a> {
    Disk,
    Archive(&'a Path),
}

impl Backup {
    /// Verifies the snapshot that has this `path`.
    ///
    /// # Errors
    /// It is damaged.
    pub(super) fn new(path: PathBuf, snapshot: Vec<u8>, files: Option<SavedFiles>) -> Result<Self, String> {
        let verified = agent_store::archive::read(&snapshot[..], |_| Ok(()));
        let (meta, ()) = verified.map_err(|error| format!("Error in {}: {error}", path.display()))?;
        Ok(Backup { name: path.file_name().unwrap_or_default().into(), path, snapshot, meta, files })
    }

    /// Opens a snapshot, or the newest intact backup in a directory or an archive.
    ///
    /// # Errors
    /// There is none, or it is damaged.
    pub fn open(context: &mut Context<'_>, path: &Path, need: Need) -> Result<Self, String> {
        let (source, snapshots) = if path.is_dir() {
            (Source::Disk, backup::snapshots(path)?)
        } else if archive::is_archive(path) {
            let listing = archive::list(path);
            if let Some(error) = listing.damage {
                context.complain(&format!("Warning: {} is damaged, or was cut off: {error}", path.display()));
            }
            (Source::Archive(path), backup::snapshots_among(listing.paths))
        } else {
            return Source::Disk
                .read_backup(path)
                .map_err(|why| format!("{why}. Name a file from `backup`, a directory of backups, or a .snap file"));
        };
        let mut incomplete = None::<Backup>;
        for snapshot in snapshots {
            match source.read_backup(&snapshot) {
                Ok(backup) if need == Need::ClusterDirectory && !backup.has_cluster_directory() => {
                    incomplete.get_or_insert(backup);
                }
                Ok(backup) => {
                    if let Some(newer) = incomplete {
                        context.complain(&format!(
                            "Warning: {} is newer, but lacks the cluster directory. `snapshot restore {}` can bring its \
                             data back afterwards",
                            newer.name.display(),
                            newer.path.display()
                        ));
                    }
                    return Ok(backup);
                }
                Err(why) => context.complain(&format!("Warning: a backup is skipped. {why}")),
            }
        }
        incomplete.ok_or_else(|| {
            format!("{} has no intact backup with a name such as lictor-NUMBER-TIME.snap", path.display())
        })
    }

    /// Says when it was taken, and what it has.
    pub fn describe(&self) -> String {
        contents::describe(self)
    }

    /// When it was taken, in Unix milliseconds.
    pub fn time(&self) -> Option<u64> {
        self.meta.id.rsplit('-').next()?.parse().ok()
    }

    /// The files that could not be saved, each with the reason.
    pub fn unsaved(&self) -> &[String] {
        self.files.as_ref().map_or(&[], |files| &files.manifest.unsaved)
    }

    /// Returns it as the file of `backup`.
    pub(super) fn pack(&self) -> io::Result<Vec<u8>> {
        let files = self.files.as_ref().map(SavedFiles::encode).transpose()?;
        // The snapshot comes last, so that an archive that was cut off has none without its files.
        let mut entries = Vec::from_iter(files.as_deref().map(|files| (SavedFiles::beside(&self.name), files)));
        entries.push((self.name.clone(), &self.snapshot));
        archive::pack(&entries)
    }

    fn has_cluster_directory(&self) -> bool {
        self.files.as_ref().is_some_and(SavedFiles::has_cluster_directory)
    }
}

impl Source<'_> {
    fn read_backup(self, path: &Path) -> Result<Backup, String> {
        let failed = |path: &Path, error| format!("Error reading {}: {}", path.display(), io_error_text(&error));
        let snapshot = self.read(path).map_err(|error| failed(path, error))?;
        let beside = SavedFiles::beside(path);
        let files = match self.read(&beside).and_then(|bytes| SavedFiles::decode(&bytes[..])) {
            Ok(files) => Some(files),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed(&beside, error)),
        };
        let mut backup = Backup::new(path.to_owned(), snapshot, files)?;
        if let Source::Archive(archive) = self {
            archive.clone_into(&mut backup.path);
        }
        Ok(backup)
    }

    fn read(self, path: &Path) -> io::Result<Vec<u8>> {
        match self {
            Source::Disk => archive::read_limited(File::open(path)?),
            Source::Archive(archive) => archive::read(archive, path),
        }
    }
}

#[cfg(test)]
mod tests;
