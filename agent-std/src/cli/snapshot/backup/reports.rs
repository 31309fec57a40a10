//! The results of backups in the cluster. A snapshot has the result of the backup before it, which a restore must not bring back.

use std::time::Duration;

use agent_base::{clock::UnixTime, model::DirEntry, url::escape_path};
use agent_health::backups::{KEYS, Report};

use crate::cli::{client::Client, context::Context};

/// Timeout of a report. An agent waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The results that the cluster had before a restore.
pub(in crate::cli) struct Reports(Vec<DirEntry>);

impl Reports {
    /// Reads those that the token can read.
    pub fn read(client: &Client) -> Self {
        Reports(client.list(&format!("/v1/kv/{KEYS}"), &[("recurse", "")]).unwrap_or_default())
    }

    /// Writes them again, in place of the snapshot's.
    pub fn put_back(self, context: &mut Context<'_>, client: &Client) {
        for DirEntry { key, value, .. } in self.0 {
            let Some(value) = value else { continue };
            if let Err(error) = client.put(&format!("/v1/kv/{}", escape_path(&key)), &[], value.0) {
                context.complain(&format!("Warning: {key} has an old result until the next backup: {error}"));
            }
        }
    }
}

/// Writes the result of a node's backup.
///
/// # Errors
/// The text names the key.
pub(in crate::cli) fn write(client: Client, node: &str, time: UnixTime, error: Option<String>) -> Result<(), String> {
    let value = serde_json::to_vec(&Report { time, error }).map_err(|error| error.to_string())?;
    let written = client.with_timeout(TIMEOUT).put(&format!("/v1/kv/{KEYS}{node}"), &[], value);
    written.map(drop).map_err(|error| format!("Error writing the result to the key {KEYS}{node}: {error}"))
}
