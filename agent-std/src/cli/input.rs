//! Reads files and standard input up to a limit, in case a user names a wrong file.

use std::{fs::File, io::Read, path::Path};

use agent_base::text::io_error_text;

/// Maximum length of a file with certificates or credentials, in bytes. Such files are far shorter.
const CREDENTIALS: u64 = 1 << 20;

/// Reads `source`, which may have up to `most` bytes. Errors call it `name`.
///
/// # Errors
/// It cannot be read, or is too long.
pub(super) fn bounded(source: &mut dyn Read, name: &str, most: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match source.take(most + 1).read_to_end(&mut bytes) {
        Ok(_) if bytes.len() as u64 > most => {
            Err(format!("{name} has more than {most} bytes, so it is not the expected kind of file"))
        }
        Ok(_) => Ok(bytes),
        Err(error) => Err(format!("Error reading {name}: {error}")),
    }
}

/// Returns the text of a file with certificates or credentials. Errors call it `name`.
///
/// # Errors
/// It cannot be read, is longer than 1 MiB, or is not text.
pub(super) fn credentials(file: &Path, name: &str) -> Result<String, String> {
    String::from_utf8(short(file, name)?).map_err(|_| format!("{name} is not text"))
}

/// Returns the bytes of a file that is no longer than one with credentials. Errors call it `name`.
///
/// # Errors
/// It cannot be read, or is longer than 1 MiB.
pub(super) fn short(file: &Path, name: &str) -> Result<Vec<u8>, String> {
    let mut opened = File::open(file).map_err(|error| format!("open {name}: {}", io_error_text(&error)))?;
    bounded(&mut opened, name, CREDENTIALS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_bounded() {
        let error = bounded(&mut std::io::repeat(b'x'), "endless", 8).unwrap_err();
        assert!(error.contains("endless has more than 8 bytes"), "{error}");
        assert_eq!(bounded(&mut "{}".as_bytes(), "short", 8).as_deref(), Ok(&b"{}"[..]));
    }

    #[test]
    fn credentials_are_short_texts() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            credentials(file.path(), "job.jwt")
        };
        assert_eq!(read(b"token\n").as_deref(), Ok("token\n"));
        assert_eq!(read(&[0xff, 0xfe]).unwrap_err(), "job.jwt is not text");
        assert!(read(&vec![b'x'; 2 << 20]).unwrap_err().starts_with("job.jwt has more than 1048576 bytes"));
        let missing = credentials(Path::new("/nonexistent/job.jwt"), "job.jwt").unwrap_err();
        assert_eq!(missing, "open job.jwt: no such file or directory");
    }
}
