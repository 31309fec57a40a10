//! The agent's identity: a UUID that survives restarts.

use std::{fs, io, path::Path};

use agent_base::{text::format_uuid, whole_file};

/// File in the data directory. Consul uses the same name.
const FILE: &str = "node-id";

/// Why the agent has no identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The configured ID is not a UUID. The text is Consul's.
    #[error("failed to setup node ID: specified NodeID is invalid: {0}")]
    Invalid(&'static str),
    /// The ID on disk is not a UUID.
    #[error(
        "{path} holds {text:?}, which is not a node ID: {why}; put the right one there, or delete the file to become \
         a new node"
    )]
    Damaged {
        /// The file.
        path: String,
        /// The content of the file.
        text: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The data directory cannot be read or written.
    #[error("{path}: {source}; the agent needs a data_dir that it can write to")]
    Io {
        /// The file.
        path: String,
        /// The system's reason.
        source: io::Error,
    },
    /// The system provides no random numbers.
    #[error("no random numbers for a node id: {0}")]
    Random(#[from] getrandom::Error),
}

/// Returns the configured ID, the one on disk, or a new one that is then written to disk. Without `data_dir`, a new ID
/// is valid until the agent stops.
///
/// # Errors
/// See [`IdentityError`]; nothing is overwritten.
pub fn node_id(configured: Option<&str>, data_dir: Option<&Path>) -> Result<String, IdentityError> {
    if let Some(id) = configured {
        check(id).map_err(IdentityError::Invalid)?;
        return Ok(id.to_ascii_lowercase());
    }
    let Some(data_dir) = data_dir else { return Ok(fresh()?) };
    let path = data_dir.join(FILE);
    let io = |source| IdentityError::Io { path: path.display().to_string(), source };
    match fs::read_to_string(&path) {
        Ok(text) => {
            let id = text.trim().to_ascii_lowercase();
            match check(&id) {
                Ok(()) => Ok(id),
                Err(why) => Err(IdentityError::Damaged { path: path.display().to_string(), text: id, why }),
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let id = fresh()?;
            fs::create_dir_all(data_dir).and_then(|()| whole_file::write(&path, id.as_bytes())).map_err(io)?;
            Ok(id)
        }
        Err(error) => Err(io(error)),
    }
}

/// A random UUID (RFC 9562 §5.4).
fn fresh() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Ok(format_uuid(bytes))
}

fn check(id: &str) -> Result<(), &'static str> {
    if id.len() != 36 {
        return Err("uuid string is wrong length");
    }
    let good =
        id.char_indices().all(|(at, c)| if matches!(at, 8 | 13 | 18 | 23) { c == '-' } else { c.is_ascii_hexdigit() });
    if good { Ok(()) } else { Err("uuid is improperly formatted") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_lasts_and_a_damaged_one_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let first = node_id(None, Some(directory.path())).unwrap();
        assert_eq!(check(&first), Ok(()));
        assert_eq!(node_id(None, Some(directory.path())).unwrap(), first);
        fs::write(directory.path().join(FILE), "nonsense").unwrap();
        let error = node_id(None, Some(directory.path())).unwrap_err().to_string();
        assert!(error.contains("nonsense") && error.contains("delete the file"), "{error}");
        assert_eq!(fs::read_to_string(directory.path().join(FILE)).unwrap(), "nonsense");
        assert_ne!(node_id(None, None).unwrap(), node_id(None, None).unwrap());
    }

    #[test]
    fn configured_ids_are_checked_as_consul_does() {
        assert!(node_id(Some("abc"), None).unwrap_err().to_string().ends_with("uuid string is wrong length"));
        let id = "ADF4238A-882B-9DDC-4A9D-5B6758E4159E";
        assert_eq!(node_id(Some(id), None).unwrap(), id.to_ascii_lowercase());
    }
}
