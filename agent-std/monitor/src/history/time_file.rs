//! The file `history-time`: how far the history was recorded when this server last knew.
//!
//! It has the three numbers of [`Recorded`]. It needs no sync, because an older or damaged file only makes more time unknown.

use std::path::{Path, PathBuf};

use agent_base::{clock::StoredTime, model::Recorded, time::unix_millis};
use agent_server::server::Server;

const NAME: &str = "history-time";

/// Writes the file once more when it is dropped.
pub(super) struct TimeFile {
    path: PathBuf,
    server: Server,
}

impl TimeFile {
    /// Passes what is stored in `data_dir` to the server.
    pub fn open(data_dir: &Path, server: Server) -> Self {
        let path = data_dir.join(NAME);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        match text.split_whitespace().map(str::parse).collect::<Result<Vec<u64>, _>>().as_deref() {
            Ok(&[term, restored, until]) => server.note_recorded(Recorded { term, restored, until: StoredTime(until) }),
            // 0.2.0 has only stored its clock. A time in the future is from a wrong one.
            Ok(&[until]) if until <= unix_millis() => {
                server.note_recorded(Recorded { until: StoredTime(until), ..<_>::default() })
            }
            _ => {}
        }
        TimeFile { path, server }
    }

    /// Writes it on another thread.
    pub fn save(&self) {
        let path = self.path.clone();
        let text = self.text();
        tokio::task::spawn_blocking(move || std::fs::write(path, text));
    }

    fn text(&self) -> String {
        let Recorded { term, restored, until } = self.server.recorded();
        format!("{term} {restored} {}\n", until.0)
    }
}

impl Drop for TimeFile {
    fn drop(&mut self) {
        let _ = std::fs::write(&self.path, self.text());
    }
}
