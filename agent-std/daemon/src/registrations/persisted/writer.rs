//! Changes the files of registrations on another thread, in the order of the requests. Requests that arrive while the
//! disk is busy share its next syncs (group commit).

use std::{
    collections::{HashMap, HashSet},
    fs::{self, DirBuilder},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::{
    os::DirBuilderExt as _,
    sync::lock,
    whole_file::{self, Draft},
};
use tokio::sync::oneshot;

/// Maximum number of drafts that are open at the same time.
const DRAFTS: usize = 64;
/// Time until the removal of a file is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A change of one file.
#[derive(Debug)]
pub(super) struct Change {
    pub path: PathBuf,
    /// The new content. `None` removes the file.
    pub bytes: Option<Vec<u8>>,
    /// Whether the change must survive a power failure.
    pub is_durable: bool,
}

/// The changes that have failed: the number of each in its request, and the system's error.
pub(super) type Failures = Vec<(usize, String)>;

/// Writes to one folder.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    pub folder: PathBuf,
    queue: Arc<Mutex<Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    requests: Vec<(Vec<Change>, oneshot::Sender<Failures>)>,
    /// Whether a thread works on the queue.
    is_busy: bool,
    /// Files that could not be removed. That is tried again until it works, or until they are written again.
    leftovers: HashSet<PathBuf>,
    /// Whether a task waits to do so.
    is_retry_due: bool,
}

impl Writer {
    pub fn new(folder: PathBuf) -> Self {
        Writer { folder, queue: Arc::default() }
    }

    /// Makes `changes` after all earlier ones, even if nobody waits for the result.
    pub fn request(&self, changes: Vec<Change>) -> oneshot::Receiver<Failures> {
        let (done, result) = oneshot::channel();
        let mut queue = lock(&self.queue);
        queue.requests.push((changes, done));
        if !std::mem::replace(&mut queue.is_busy, true) {
            let writer = self.clone();
            tokio::task::spawn_blocking(move || writer.work());
        }
        result
    }

    fn work(&self) {
        loop {
            let requests = {
                let mut queue = lock(&self.queue);
                queue.is_busy = !queue.requests.is_empty();
                std::mem::take(&mut queue.requests)
            };
            if requests.is_empty() {
                return;
            }
            // Only the last change of each file counts.
            let mut seen = HashSet::new();
            let leftovers = std::mem::take(&mut lock(&self.queue).leftovers);
            let again: Vec<Change> =
                leftovers.into_iter().map(|path| Change { path, bytes: None, is_durable: true }).collect();
            let all = again.iter().chain(requests.iter().flat_map(|(changes, _)| changes));
            let mut last: Vec<&Change> = all.rev().filter(|change| seen.insert(&change.path)).collect();
            last.reverse();
            let errors = self.apply(&last);
            let left = last.iter().filter(|change| change.bytes.is_none() && errors.contains_key(&change.path));
            self.retry(left.map(|change| change.path.clone()).collect());
            for (changes, done) in requests {
                let error = |(number, change): (usize, &Change)| Some((number, errors.get(&change.path)?.clone()));
                let _ = done.send(changes.iter().enumerate().filter_map(error).collect());
            }
        }
    }

    /// Removes these files with the next request, or after [`RETRY_INTERVAL`]. Otherwise a restart would bring back what
    /// was deregistered.
    fn retry(&self, leftovers: HashSet<PathBuf>) {
        let mut queue = lock(&self.queue);
        queue.leftovers = leftovers;
        if !queue.leftovers.is_empty() && !std::mem::replace(&mut queue.is_retry_due, true) {
            let writer = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(RETRY_INTERVAL).await;
                lock(&writer.queue).is_retry_due = false;
                writer.request(Vec::new());
            });
        }
    }

    /// Returns the errors by the paths of their files.
    fn apply(&self, changes: &[&Change]) -> HashMap<PathBuf, String> {
        let mut errors = HashMap::new();
        for changes in changes.chunks(DRAFTS) {
            let begun: Vec<_> = changes.iter().map(|change| self.begin(change)).collect();
            for (change, begun) in changes.iter().zip(begun) {
                if let Err(error) = begun.and_then(|draft| draft.map_or(Ok(()), Draft::replace)) {
                    errors.insert(change.path.clone(), error.to_string());
                }
            }
        }
        let durable = || changes.iter().filter(|change| change.is_durable);
        if durable().next().is_some()
            && let Err(error) = whole_file::sync_directory(&self.folder).or_else(unless_missing)
        {
            for change in durable() {
                errors.entry(change.path.clone()).or_insert_with(|| error.to_string());
            }
        }
        errors
    }

    /// Makes a change, except for the syncs. Returns the draft of a file that must be durable.
    fn begin(&self, Change { path, bytes, is_durable }: &Change) -> io::Result<Option<Draft>> {
        let Some(bytes) = bytes else {
            // A read-only disk also refuses to remove a file that does not exist.
            let is_missing = || fs::exists(path).is_ok_and(|exists| !exists);
            return fs::remove_file(path)
                .or_else(|error| if is_missing() { Ok(()) } else { Err(error) })
                .map(|()| None);
        };
        let write =
            || if *is_durable { Draft::write(path, bytes).map(Some) } else { fs::write(path, bytes).map(|()| None) };
        write().or_else(|error| {
            unless_missing(error)?;
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
            whole_file::sync_directory(self.folder.parent().unwrap_or(Path::new("")))?;
            write()
        })
    }
}

fn unless_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_keep_their_order_and_each_request_gets_its_own_errors() {
        let top = tempfile::tempdir().unwrap();
        let writer = Writer::new(top.path().join("new"));
        let change = |name: &str, text: Option<String>| Change {
            path: writer.folder.join(name),
            bytes: text.map(String::into_bytes),
            is_durable: true,
        };
        let mut results = Vec::new();
        for round in 0..100 {
            let text = || Some(round.to_string());
            results.push(writer.request(vec![change("kept", text()), change("gone", text())]));
            results.push(writer.request(vec![change("gone", None)]));
        }
        let failing =
            writer.request(vec![change("fine", Some(String::new())), change("kept/below", Some(String::new()))]);
        for result in results {
            assert_eq!(result.await.unwrap(), []);
        }
        assert_eq!(failing.await.unwrap().iter().map(|failure| failure.0).collect::<Vec<_>>(), [1]);
        assert_eq!(fs::read_to_string(writer.folder.join("kept")).unwrap(), "99");
        assert_eq!(fs::read_dir(&writer.folder).unwrap().count(), 2, "only `kept` and `fine`");
    }

    #[tokio::test]
    async fn a_removal_that_has_failed_is_tried_again() {
        let top = tempfile::tempdir().unwrap();
        let (writer, path) = (Writer::new(top.path().to_owned()), top.path().join("service"));
        // Even root cannot remove a directory as a file.
        fs::create_dir(&path).unwrap();
        let removal = Change { path: path.clone(), bytes: None, is_durable: true };
        assert_eq!(writer.request(vec![removal]).await.unwrap().len(), 1);
        fs::remove_dir(&path).and_then(|()| fs::write(&path, "")).unwrap();
        let removed = async {
            while path.exists() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(30 * RETRY_INTERVAL, removed).await.unwrap();
    }
}
