//! Reads the system's files about names. Each lookup reads them again, so a change takes effect at once, and a hosts
//! file of megabytes takes no memory.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, ErrorKind},
    path::PathBuf,
};

use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::text::io_error_text;

/// Lookups take no more threads than this from those that also write registrations and snapshots.
static READERS: Semaphore = Semaphore::const_new(4);

/// Passes a file to `parse`, on another thread. As in glibc, one that is missing or forbidden counts as empty. So does
/// the directory that Docker creates for a missing volume.
pub(super) async fn read<T: Send + 'static>(
    path: PathBuf,
    parse: impl FnOnce(&mut dyn BufRead) -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let permit = READERS.acquire().await.map_err(|error| error.to_string())?;
    let read = move || {
        let _permit = permit;
        let parsed = match File::open(&path) {
            Ok(_) if path.is_dir() => parse(&mut io::empty()),
            Ok(file) => parse(&mut BufReader::new(file)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
                parse(&mut io::empty())
            }
            Err(error) => Err(error),
        };
        parsed.map_err(|error| format!("reading {}: {}", path.display(), io_error_text(&error)))
    };
    spawn_blocking(read).await.map_err(|error| error.to_string())?
}

/// Passes each line to `visit`, without its comment and a byte order mark. Comments may have any encoding.
pub(super) fn for_each_line(file: &mut dyn BufRead, mut visit: impl FnMut(&str)) -> io::Result<()> {
    let mut line = Vec::new();
    while file.read_until(b'\n', &mut line)? > 0 {
        let end = line.iter().position(|byte| matches!(byte, b'#' | b';')).unwrap_or(line.len());
        visit(String::from_utf8_lossy(&line[..end]).trim_start_matches('\u{feff}'));
        line.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_file_is_empty_and_another_error_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let count = |file: &mut dyn BufRead| io::copy(file, &mut io::sink());
        assert_eq!(read(folder.path().join("hosts"), count).await, Ok(0));
        assert_eq!(read(folder.path().to_owned(), count).await, Ok(0));
        let failed = read::<()>(folder.path().to_owned(), |_| Err(io::Error::other("bad disk"))).await;
        assert_eq!(failed, Err(format!("reading {}: bad disk", folder.path().display())));
    }
}
