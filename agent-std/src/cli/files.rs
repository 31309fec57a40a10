//! The files that commands read and write. Secrets come from files or standard input. Output files can be
//! read only by their owner.

use std::{
    fs::{File, OpenOptions},
    io::{Read, Write},
    path::Path,
};

use agent_base::{
    os::{make_private, open_private},
    whole_file,
};
use agent_config::load::encoding;

use super::input::bounded;

/// Maximum length of a file: 64 KiB. The settings of a board are far shorter. If the user names a wrong file, we notice
/// it before it fills the memory.
const MOST: u64 = 64 << 10;

/// Reads the files that a command line names. One of them may be `-` for standard input.
pub struct Files<'a> {
    input: &'a mut dyn Read,
    /// Whether the standard input was read already.
    pub is_taken: bool,
}

impl<'a> Files<'a> {
    /// Creates the reader. `input` is the standard input.
    pub fn new(input: &'a mut dyn Read) -> Self {
        Files { input, is_taken: false }
    }

    /// Returns the content of `path`.
    ///
    /// # Errors
    /// The file cannot be read or is too long, or the standard input was read already. The text names the file.
    pub fn read(&mut self, path: &str) -> Result<Vec<u8>, String> {
        self.up_to(path, MOST)
    }

    /// Like [`Files::read`], for a file that may have up to `most` bytes.
    ///
    /// # Errors
    /// See [`Files::read`].
    pub fn up_to(&mut self, path: &str, most: u64) -> Result<Vec<u8>, String> {
        if path == "-" {
            if std::mem::replace(&mut self.is_taken, true) {
                return Err("Standard input can be only one of the files".to_owned());
            }
            return bounded(self.input, "standard input", most);
        }
        let mut file = File::open(path).map_err(|error| format!("Error reading {path}: {error}"))?;
        bounded(&mut file, path, most)
    }

    /// Returns the text in `path` without surrounding white space. Without a path, the text is empty.
    ///
    /// # Errors
    /// See [`Files::read`]. It is also an error if the content is not text.
    pub fn text(&mut self, path: Option<&str>) -> Result<String, String> {
        Ok(self.password(path)?.trim().to_owned())
    }

    /// Returns the text in `path` without the line feeds at its end. A password may begin or end with a space.
    ///
    /// # Errors
    /// See [`Files::text`].
    pub fn password(&mut self, path: Option<&str>) -> Result<String, String> {
        let Some(path) = path else { return Ok(String::new()) };
        let bytes = self.read(path)?;
        let text = encoding::decode(&bytes).map_err(|error| format!("Error reading {path}: {error}"))?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}

/// Returns the content of an output file before it is written. `None`: it is not a short, readable, ordinary file.
pub fn previous(path: &str) -> Option<Vec<u8>> {
    bounded(&mut open_ordinary(path)?, path, MOST).ok()
}

/// Returns enough of an output file to tell what it is, however long it is. `None`: it is not a readable, ordinary file.
pub fn beginning(path: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    open_ordinary(path)?.take(MOST).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

fn open_ordinary(path: &str) -> Option<File> {
    if whole_file::is_special(Path::new(path)) { None } else { File::open(path).ok() }
}

/// Checks that an output file can be written, before a step that cannot be undone.
///
/// # Errors
/// The text contains the path and the system's reason.
pub fn check_writable(path: &str) -> Result<(), String> {
    // The reader of a pipe would take this for the end of the output.
    if whole_file::is_special(Path::new(path)) {
        return Ok(());
    }
    let failed = |error| format!("Error writing {path}: {error}");
    let existed = Path::new(path).symlink_metadata().is_ok();
    open_private(OpenOptions::new().append(true).create(true), Path::new(path)).map_err(failed)?;
    if existed { Ok(()) } else { std::fs::remove_file(path).map_err(failed) }
}

/// Writes several images like [`write_private`]. If one fails, those before it get their previous content back.
///
/// # Errors
/// The text names the file that failed, and those that could not be restored.
pub fn write_all_private<'a>(images: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Result<(), String> {
    let mut written = Vec::new();
    for (path, image) in images {
        written.push((path, Path::new(path).exists(), previous(path)));
        let Err(mut error) = write_private(path, image) else { continue };
        for (path, existed, before) in written {
            let is_restored = match before {
                Some(before) => previous(path).as_ref() == Some(&before) || write_private(path, &before).is_ok(),
                None => existed || std::fs::remove_file(path).is_ok() || !Path::new(path).exists(),
            };
            if !is_restored {
                error += &format!(". {path} could not be restored: do not use it");
            }
        }
        return Err(error);
    }
    Ok(())
}

/// Writes an image with secrets. Afterwards, the file is durable, and only the owner can read it, even if it existed before.
///
/// # Errors
/// The text contains the path and the system's reason.
pub fn write_private(path: &str, bytes: &[u8]) -> Result<(), String> {
    let path = Path::new(path);
    let file = open_private(&mut options_for_output(path), path);
    let written = file.and_then(|mut file| {
        // An existing file may be readable by all users. Terminals and pipes, such as `/dev/stdout`, keep their mode.
        if !file.metadata()?.is_file() {
            return file.write_all(bytes);
        }
        make_private(&file, path)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        match whole_file::is_special(path) {
            true => Ok(()),
            false => whole_file::sync_directory(path.parent().unwrap_or(Path::new(""))),
        }
    });
    written.map_err(|error| format!("Error writing {}: {error}", path.display()))
}

/// Writes a file without secrets.
///
/// # Errors
/// The text contains the path and the system's reason.
pub fn write_public(path: &str, bytes: &[u8]) -> Result<(), String> {
    let file = options_for_output(Path::new(path)).open(path);
    file.and_then(|mut file| file.write_all(bytes)).map_err(|error| format!("Error writing {path}: {error}"))
}

fn options_for_output(path: &Path) -> OpenOptions {
    // With `/dev/stdout >> log`, the shell has opened the file, and has decided whether its content stays.
    let is_redirected = whole_file::is_special(path) && path.is_file();
    let mut options = OpenOptions::new();
    options.write(true).create(true).append(is_redirected).truncate(!is_redirected);
    options
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use super::*;

    #[test]
    fn an_existing_file_becomes_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("old");
        std::fs::write(&path, "a longer text").unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        write_private(path.to_str().unwrap(), b"key").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read(&path).unwrap(), b"key");
    }

    #[test]
    fn a_failed_image_restores_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new, bad] = ["old", "new", "no/folder"].map(|name| directory.path().join(name).display().to_string());
        std::fs::write(&old, "before").unwrap();
        let error = write_all_private([&old, &new, &bad].map(|path| (path.as_str(), &b"image"[..]))).unwrap_err();
        assert!(error.starts_with(&format!("Error writing {bad}")) && !error.contains("restored"), "{error}");
        assert_eq!((previous(&old), previous(&new)), (Some(b"before".to_vec()), None));
    }

    #[test]
    fn standard_input_is_one_file() {
        let mut input = &b" a \n"[..];
        let mut files = Files::new(&mut input);
        assert_eq!((files.text(Some("-")), files.text(None)), (Ok("a".to_owned()), Ok(String::new())));
        assert_eq!(files.read("-"), Err("Standard input can be only one of the files".to_owned()));
    }

    #[test]
    fn a_password_keeps_its_spaces() {
        let mut input = &b" twelve hens \r\n"[..];
        assert_eq!(Files::new(&mut input).password(Some("-")), Ok(" twelve hens ".to_owned()));
    }

    #[test]
    fn input_is_a_short_text() {
        let mut binary = &b"\xff"[..];
        assert!(Files::new(&mut binary).text(Some("-")).unwrap_err().contains("not UTF-8"));
        let mut windows = &b"\xef\xbb\xbf{}\r\n"[..];
        assert_eq!(Files::new(&mut windows).text(Some("-")), Ok("{}".to_owned()));
        let error = Files::new(&mut std::io::repeat(b'x')).text(Some("-")).unwrap_err();
        assert!(error.contains("more than 65536 bytes"), "{error}");
    }
}
