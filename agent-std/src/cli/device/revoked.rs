//! The tokens of boards that were deleted on purpose. Their images look like those of boards that a restore has lost, and
//! must not bring them back.
//!
//! Each has a key in the store, which snapshots contain. It also has a line `KEY_ID NAME` in a file of the cluster directory,
//! which a restore does not undo. Both are stored formats. A key ID is no secret (channel.md §1).

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::Path,
};

use agent_base::{
    os::open_private,
    text::{hex, io_error_text},
    whole_file,
};
use agent_core::wire::channel::Keys;
use agent_health::remote::{REVOKED_KEYS, revoked_key};
use hyper::Method;
use serde_json::Value;

use super::cluster::board_acls::token_path;
use crate::cli::{
    client::{Client, ClientError, text},
    context::Context,
};

/// The file in the cluster directory.
const FILE: &str = "revoked-boards";

/// All records of a cluster.
pub struct Revoked {
    key_ids: BTreeSet<String>,
    /// The boards in the file. Only their tokens can be valid again.
    pub boards: BTreeSet<String>,
}

impl Revoked {
    /// Reads the keys, and the file in the cluster directory.
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn read(client: &Client, folder: &Path) -> Result<Self, String> {
        let keys: Vec<String> = match client.list(&format!("/v1/kv/{REVOKED_KEYS}"), &[("keys", "")]) {
            // A token that only manages ACLs may not list keys.
            Err(ClientError::Status { status: 403 | 404, .. }) => Vec::new(),
            keys => keys.map_err(|error| format!("Error reading {REVOKED_KEYS}: {error}"))?,
        };
        let mut revoked = Revoked::parse(&read_file(folder)?);
        revoked.key_ids.extend(keys.iter().filter_map(|key| key.strip_prefix(REVOKED_KEYS)).map(str::to_owned));
        Ok(revoked)
    }

    /// Whether the token with this secret was deleted on purpose.
    pub fn has(&self, secret: &str) -> bool {
        self.key_ids.contains(&key_id(secret))
    }

    fn parse(file: &str) -> Self {
        let lines = file.lines().filter_map(|line| line.split_once(' '));
        let (key_ids, boards) = lines.map(|(id, board)| (id.to_owned(), board.to_ascii_lowercase())).unzip();
        Revoked { key_ids, boards }
    }
}

/// Returns the key ID of a token in hexadecimal digits.
pub fn key_id(secret: &str) -> String {
    hex(&Keys::of(secret).id())
}

/// Records that a board's token is revoked, and deletes it.
///
/// # Errors
/// The token may still be valid.
pub fn revoke(
    context: &mut Context<'_>,
    client: &Client,
    folder: Option<&Path>,
    board: &str,
    token: &Value,
) -> Result<(), ClientError> {
    record(context, client, folder, board, text(token, "SecretID"));
    client.delete(&token_path(text(token, "AccessorID")), &[]).map(drop)
}

/// Records a token that is about to be deleted. A record that cannot be written must not save the token, so that is only a
/// warning.
pub fn record(context: &mut Context<'_>, client: &Client, folder: Option<&Path>, board: &str, secret: &str) {
    let key = revoked_key(&Keys::of(secret).id());
    let mut warn = |place: &str, why: String| {
        context.complain(&format!(
            "Warning: {place} cannot be written: {why}. Delete the old image of {board}, so that `device restore` does not \
             bring its token back"
        ));
    };
    if let Some(path) = folder.map(|folder| folder.join(FILE))
        && let Err(error) = append(&path, &format!("{} {board}\n", key_id(secret)))
    {
        warn(&path.display().to_string(), io_error_text(&error));
    }
    if let Err(error) = client.ask(Method::PUT, &format!("/v1/kv/{key}"), &[], board.to_owned()) {
        warn(&key, error.to_string());
    }
}

/// Deletes both records of a token that is wanted again.
///
/// # Errors
/// One of them may remain.
pub fn forget(client: &Client, folder: &Path, secret: &str) -> Result<(), String> {
    let key = revoked_key(&Keys::of(secret).id());
    client.delete(&format!("/v1/kv/{key}"), &[]).map_err(|error| format!("Error deleting {key}: {error}"))?;
    let (before, id) = (read_file(folder)?, key_id(secret));
    let after: String = before.split_inclusive('\n').filter(|line| !line.starts_with(&id)).collect();
    if after == before {
        return Ok(());
    }
    let path = folder.join(FILE);
    whole_file::write(&path, after.as_bytes())
        .map_err(|error| format!("Error writing {}: {}", path.display(), io_error_text(&error)))
}

fn read_file(folder: &Path) -> Result<String, String> {
    let path = folder.join(FILE);
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| format!("Error reading {}: {}", path.display(), io_error_text(&error))),
    }
}

fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file = open_private(OpenOptions::new().append(true).create(true), path)?;
    file.write_all(line.as_bytes())?;
    file.sync_all()?;
    whole_file::sync_directory(path.parent().unwrap_or(Path::new("")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As version 0.3.0 stores it for the secret `secret`. Never change this text.
    const STORED: &str = "8ae524dfaa99c62929d36823d1288b48 Pump 1\n";

    #[test]
    fn the_stored_records_are_read() {
        let revoked = Revoked::parse(STORED);
        assert!(revoked.has("secret"));
        assert!(!revoked.has("other"));
        assert_eq!(revoked.boards, ["pump 1".to_owned()].into());
        assert_eq!(revoked_key(&Keys::of("secret").id()), format!("lictor/revoked-boards/{}", &STORED[..32]));
    }
}
