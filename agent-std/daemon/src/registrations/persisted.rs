//! Persists what was registered over HTTP. Services, checks and maintenance mode survive a restart of the agent, and so
//! does the last report for each TTL check, even if the check comes from a file.
//!
//! Each item has a file below `registered/` in the data directory, in our own format. The file's name contains a hash
//! of the ID, because an ID may contain any character.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_api::http::local::LocalError;
use agent_base::{os::DirBuilderExt as _, text::hex, time::unix_now, whole_file};
use agent_config::{
    Settings,
    definition::{Check, CheckKind, Protocol, Service, UnsupportedKind},
};
use agent_core::checks::Health;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

mod format_1;
mod writer;

use writer::{Change, Writer};

const FOLDER: &str = "registered";
/// The first value in every file: the format of the rest. [`format_1`] reads the format before.
const FORMAT: u8 = 2;
/// Maximum number of files that an error names.
const NAMED_FAILURES: usize = 8;

/// The kind of item in a file. Services are sorted before the checks that need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    Service,
    Check,
    Ttl,
}

/// Identifies a file by its kind and by the ID of the service or check.
pub(crate) type Key = (EntryKind, String);

/// The content of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "entries only live while they are read or written")]
pub(crate) enum Entry {
    /// A service without its checks. They have their own files, because they can be added and removed separately.
    Service(Service),
    Check(Check),
    Ttl(Report),
}

/// The last report that the owner of a TTL check has sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub id: String,
    pub output: String,
    status: String,
    /// Seconds since 1970. The report is invalid after this time.
    until: u64,
}

impl Entry {
    pub fn key(&self) -> Key {
        match self {
            Entry::Service(service) => (EntryKind::Service, service.id.clone()),
            Entry::Check(check) => (EntryKind::Check, check.id.clone()),
            Entry::Ttl(report) => (EntryKind::Ttl, report.id.clone()),
        }
    }
}

impl Report {
    pub fn new(id: String, health: Health, output: String, ttl: Duration) -> Self {
        // An expired report must stay expired if the clock is behind at the next start.
        let until = if ttl.is_zero() { 0 } else { (unix_now() + ttl).as_secs() };
        Report { id, output, status: health.as_str().to_owned(), until }
    }

    /// Whether the check had failed, by this report or by its expiry.
    pub fn is_critical(&self) -> bool {
        Health::from_catalog(&self.status) == Health::Critical
    }

    /// Returns the reported state, unless the TTL has expired.
    pub fn health(&self) -> Option<Health> {
        (unix_now().as_secs() < self.until).then(|| Health::from_catalog(&self.status))
    }
}

/// Whether anything was registered over HTTP in this data directory before.
pub(crate) fn exist(data_dir: &Path) -> bool {
    data_dir.join(FOLDER).exists()
}

/// Writes the first entries of a data directory that has none, either all or none of them.
pub(crate) fn begin_with(data_dir: &Path, entries: &[Entry]) -> io::Result<()> {
    let draft = data_dir.join(format!("{FOLDER}.new"));
    // An earlier start may have been interrupted.
    let _ = fs::remove_dir_all(&draft);
    DirBuilder::new().mode(0o700).create(&draft)?;
    for entry in entries {
        whole_file::write(&path(&draft, &entry.key()), &serde_json::to_vec(&(FORMAT, entry))?)?;
    }
    fs::rename(&draft, data_dir.join(FOLDER))?;
    whole_file::sync_directory(data_dir)
}

/// The persisted registrations.
#[derive(Debug)]
pub(crate) struct PersistedRegistrations {
    /// `None` if nothing is written to disk. Then only `known` is updated.
    writer: Option<Writer>,
    /// The changes for the next [`PersistedRegistrations::commit`]. `None` removes a file.
    staged: Vec<(Key, Option<Entry>)>,
    known: BTreeSet<Key>,
    /// Checks that have files, but are not registered, because the definition of their service is invalid.
    waiting: Vec<Entry>,
}

impl PersistedRegistrations {
    /// Creates the registrations of an agent with this configuration. With `-dev`, nothing is written to disk.
    pub fn new(config: &Settings) -> Self {
        let data_dir = config.data_dir.as_ref().filter(|_| !config.dev);
        PersistedRegistrations::in_folder(data_dir.map(|data_dir| data_dir.join(FOLDER)))
    }

    fn in_folder(folder: Option<PathBuf>) -> Self {
        PersistedRegistrations {
            writer: folder.map(Writer::new),
            staged: Vec::new(),
            known: BTreeSet::new(),
            waiting: Vec::new(),
        }
    }

    /// Reads all files, services first. Invalid files are logged and left in place.
    pub fn load(&mut self) -> Vec<Entry> {
        let Some(Writer { folder, .. }) = &self.writer else { return Vec::new() };
        let files = match fs::read_dir(folder) {
            Ok(files) => files,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    log::error!("{}: {error}; what came over HTTP must be registered again", folder.display());
                }
                return Vec::new();
            }
        };
        let mut entries = Vec::new();
        for path in files.flatten().map(|file| file.path()) {
            // Files that were not written completely have another extension.
            if path.extension().is_none_or(|ending| ending != "json") {
                continue;
            }
            match read(&path) {
                Ok(entry) => entries.push(entry),
                // A power failure can damage these files. Only a report is lost, and another one will follow.
                Err(Unreadable::Damaged(_)) if is_ttl(&path) => {
                    let _ = fs::remove_file(&path);
                }
                Err(Unreadable::Damaged(why) | Unreadable::Other(why)) => {
                    log::error!("{}: {why}; register again what is missing, or remove the file", path.display())
                }
            }
        }
        entries.sort_by_cached_key(Entry::key);
        self.known = entries.iter().map(Entry::key).collect();
        entries
    }

    /// Reads one file. `None` if nothing with this key is stored.
    pub fn read(&self, key: &Key) -> Result<Option<Entry>, LocalError> {
        let Some(Writer { folder, .. }) = &self.writer else { return Ok(None) };
        if !self.has(key) {
            return Ok(None);
        }
        read(&path(folder, key)).map(Some).map_err(|(Unreadable::Damaged(why) | Unreadable::Other(why))| {
            LocalError::Failed(format!("the file of {:?} cannot be read: {why}", key.1))
        })
    }

    /// Adds or replaces an entry. The next [`PersistedRegistrations::commit`] writes its file.
    pub fn put(&mut self, entry: Entry) {
        let key = entry.key();
        self.waiting.retain(|waiting| waiting.key() != key);
        self.known.insert(key.clone());
        self.staged.push((key, Some(entry)));
    }

    /// Removes an entry, unless it is set aside. The next [`PersistedRegistrations::commit`] removes its file.
    pub fn remove(&mut self, key: Key) {
        if self.known.remove(&key) {
            self.staged.push((key, None));
        }
    }

    /// Removes the file of an entry even if the entry is unknown, because an earlier removal may have failed.
    pub fn remove_again(&mut self, key: Key) {
        self.known.remove(&key);
        self.staged.push((key, None));
    }

    /// Removes all entries for which `stays` returns false.
    pub fn retain(&mut self, stays: impl Fn(&Key) -> bool) {
        self.staged.extend(self.known.extract_if(.., |key| !stays(key)).map(|key| (key, None)));
    }

    /// Begins to change the files. The result says when they are durable, and does not need the lock of `self`: slow
    /// disks must not stop other registrations, or gossip.
    ///
    /// # Errors
    /// A file could not be written or removed. The change is in effect, but a restart will undo it.
    pub fn commit(&mut self) -> impl Future<Output = Result<(), LocalError>> + use<> {
        let (mut changes, mut subjects) = (Vec::new(), Vec::new());
        let staged = std::mem::take(&mut self.staged);
        let request = self.writer.as_ref().filter(|_| !staged.is_empty()).map(|writer| {
            for (key, entry) in staged {
                let path = path(&writer.folder, &key);
                let bytes =
                    entry.map(|entry| serde_json::to_vec(&(FORMAT, entry)).expect("its maps have texts as keys"));
                subjects.push((path.clone(), key.clone(), bytes.is_some()));
                // Reports are repeated every few seconds, so a sync is not worth its cost.
                changes.push(Change { path, bytes, is_durable: key.0 != EntryKind::Ttl });
            }
            writer.request(changes)
        });
        async move {
            let Some(request) = request else { return Ok(()) };
            let failures = request.await.map_err(|_| LocalError::Failed("the agent stops".to_owned()))?;
            let mut texts = failures.into_iter().map(|(number, error)| {
                let (path, (kind, id), is_written) = &subjects[number];
                let effect = match (is_written, kind) {
                    (true, EntryKind::Ttl) => format!("the report for {id:?} is only valid until the agent stops"),
                    (true, _) => format!("{id:?} is registered, but only until the agent stops"),
                    (false, EntryKind::Ttl) => format!("the file still has an old report for {id:?}"),
                    (false, _) => format!("{id:?} is deregistered, but a restart brings it back until the agent, which keeps trying, has removed the file"),
                };
                format!("{}: {error}; {effect}", path.display())
            });
            let mut named: Vec<String> = texts.by_ref().take(NAMED_FAILURES).collect();
            named.extend(Some(texts.count()).filter(|more| *more > 0).map(|more| format!("{more} more files")));
            if named.is_empty() { Ok(()) } else { Err(LocalError::Failed(named.join(". "))) }
        }
    }

    /// The keys of all entries, except for those that are set aside.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.known.iter()
    }

    /// Sets checks aside until their service can be registered. Their files stay.
    pub fn set_aside(&mut self, checks: Vec<Entry>) {
        for check in &checks {
            self.known.remove(&check.key());
        }
        self.waiting.extend(checks);
    }

    /// Returns the checks that were set aside and for which `is_wanted` returns true, and the last reports for them.
    /// From now on, they are treated like all others.
    pub fn take_back(&mut self, is_wanted: impl Fn(&Check) -> bool) -> Vec<Entry> {
        let (taken, waiting) = with_reports(
            std::mem::take(&mut self.waiting),
            |entry| matches!(entry, Entry::Check(check) if is_wanted(check)),
        );
        self.waiting = waiting;
        self.known.extend(taken.iter().map(Entry::key));
        taken
    }

    /// Whether there is an entry for `key`.
    pub fn has(&self, key: &Key) -> bool {
        self.known.contains(key)
    }
}

/// Divides `entries` into the checks for which `is_taken` returns true, with the last reports for them, and the others.
pub fn with_reports(entries: Vec<Entry>, is_taken: impl Fn(&Entry) -> bool) -> (Vec<Entry>, Vec<Entry>) {
    let ids: BTreeSet<String> = entries.iter().filter(|entry| is_taken(entry)).map(|entry| entry.key().1).collect();
    let belongs = |entry: &Entry| is_taken(entry) || matches!(entry, Entry::Ttl(_)) && ids.contains(&entry.key().1);
    entries.into_iter().partition(belongs)
}

fn path(folder: &Path, (kind, id): &Key) -> PathBuf {
    let kind = match kind {
        EntryKind::Service => "service",
        EntryKind::Check => "check",
        EntryKind::Ttl => "ttl",
    };
    let hash = hex(&Sha256::digest(id.as_bytes()));
    folder.join(format!("{kind}-{hash}.json"))
}

/// Whether the file contains the last report of a TTL check.
fn is_ttl(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"ttl-"))
}

/// Why a file does not yield an entry.
#[derive(Debug)]
enum Unreadable {
    /// The content is not what was written.
    Damaged(String),
    /// It may be readable later, or for another version.
    Other(String),
}

fn read(path: &Path) -> Result<Entry, Unreadable> {
    let bytes = fs::read(path).map_err(|error| Unreadable::Other(error.to_string()))?;
    // An entry of a later format may have other fields, so read the format first.
    if let Ok((format, _)) = serde_json::from_slice::<(u8, serde::de::IgnoredAny)>(&bytes)
        && format > FORMAT
    {
        return Err(Unreadable::Other(format!("has format {format}, and this version knows none after {FORMAT}")));
    }
    let (format, entry) = serde_json::from_slice::<(u8, Entry)>(&bytes).map_err(|error| {
        // The parser's own message could quote a token.
        Unreadable::Damaged(format!("damaged at line {} column {}", error.line(), error.column()))
    })?;
    let Entry::Check(check) = entry else { return Ok(entry) };
    let mut check = if format < FORMAT { format_1::upgrade(check) } else { check };
    // Releases that could not run UDP checks have stored all that they need.
    if let CheckKind::Unsupported { kind: UnsupportedKind::Udp, target, interval, timeout } = check.kind {
        check.kind = CheckKind::Probe { protocol: Protocol::Udp, target, tls: None, interval, timeout };
    }
    Ok(Entry::Check(check))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use agent_config::definition::{RawCheck, RawService};

    use super::*;

    fn service(text: &str) -> Service {
        serde_json::from_str::<RawService>(text).unwrap().resolve().unwrap()
    }

    fn check(text: &str) -> Check {
        serde_json::from_str::<RawCheck>(text).unwrap().resolve(None, None).unwrap()
    }

    fn at(folder: &Path) -> PersistedRegistrations {
        PersistedRegistrations::in_folder(Some(folder.join(FOLDER)))
    }

    #[tokio::test]
    async fn entries_come_back_as_they_were_and_damaged_ones_do_not() {
        let folder = tempfile::tempdir().unwrap();
        let mut persisted = at(folder.path());
        let entries = [
            Entry::Service(service(
                r#"{"id":"../../web","name":"web","address":"10.0.0.1","tags":["a"],"meta":{"k":"v"},"token":"s3cr3t"}"#,
            )),
            Entry::Check(check(
                r#"{"name":"page","http":"http://x/","header":{"a":["1","2"]},"interval":"1s","token":"t"}"#,
            )),
            Entry::Check(check(r#"{"name":"script","args":["true"],"interval":"1500ms"}"#)),
            Entry::Ttl(Report::new("ttl".into(), Health::Warning, "hm".into(), Duration::from_secs(3600))),
        ];
        for entry in entries.iter().rev() {
            persisted.put(entry.clone());
        }
        persisted.commit().await.unwrap();
        let names = || fs::read_dir(folder.path().join(FOLDER)).unwrap().map(|file| file.unwrap().path());
        assert_eq!(names().count(), 4, "no id leaves the folder");
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(folder.path().join(FOLDER)), 0o700);
        let with_tokens = names().filter(|path| !path.to_string_lossy().contains("/ttl-"));
        assert_eq!(with_tokens.map(mode).collect::<Vec<_>>(), [0o600; 3]);

        fs::write(folder.path().join(FOLDER).join("service-x.json"), "[1, {\"Service\": ").unwrap();
        fs::write(folder.path().join(FOLDER).join("check-x.json.new"), "").unwrap();
        fs::write(folder.path().join(FOLDER).join("ttl-x.json"), "").unwrap();
        let mut again = at(folder.path());
        assert_eq!(again.load(), entries);
        again.retain(|(kind, _)| *kind == EntryKind::Ttl);
        again.commit().await.unwrap();
        assert_eq!(at(folder.path()).load(), entries[3..]);
        assert_eq!(names().count(), 3, "what was not understood is left to its owner");
    }

    /// Released versions have written these folders, so they are never changed.
    #[test]
    fn every_format_is_read() {
        let mut wanted =
            vec![Entry::Service(service(r#"{"id":"web-1","name":"web","port":80,"tags":["a"],"meta":{"k":"v"}}"#))];
        wanted.extend(
            [
                r#"{"name":"alias","alias_service":"web"}"#,
                r#"{"name":"docker","docker_container_id":"box","args":["test","-f","/up"],"interval":"1h"}"#,
                r#"{"name":"grpc","grpc":"127.0.0.1:1/web","grpc_use_tls":true,"tls_server_name":"web","interval":"1h"}"#,
                r#"{"name":"grpc-plain","grpc":"127.0.0.1:1","interval":"1h"}"#,
                r#"{"name":"h2","h2ping":"127.0.0.1:1","interval":"1h"}"#,
                r#"{"name":"page","http":"https://u:word@127.0.0.1:1/x","method":"POST","header":{"A":["1","2"]},"body":"b",
                    "tls_server_name":"web","tls_skip_verify":true,"disable_redirects":true,"interval":"10s","timeout":"3s"}"#,
                r#"{"name":"plain","http":"http://127.0.0.1:1/","interval":"1h"}"#,
                r#"{"name":"script","args":["true"],"interval":"1h"}"#,
                r#"{"name":"tcp","tcp":"127.0.0.1:1","interval":"1h"}"#,
                r#"{"name":"ttl","ttl":"1h"}"#,
                r#"{"name":"udp","udp":"127.0.0.1:1","interval":"1h"}"#,
                r#"{"name":"win","os_service":"spooler","interval":"1h"}"#,
            ]
            .map(|text| Entry::Check(check(text))),
        );
        // These releases did not store whether a ping uses TLS.
        let Entry::Check(Check { kind, .. }) = &mut wanted[5] else { panic!("no check") };
        let (target, (interval, timeout)) = ("127.0.0.1:1".to_owned(), kind.interval_and_timeout().unwrap());
        *kind = CheckKind::Unsupported { kind: UnsupportedKind::H2Ping, target, interval, timeout };
        for format in 1..=FORMAT {
            let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/registered-{format}"));
            let mut persisted = PersistedRegistrations::in_folder(Some(folder));
            assert_eq!(persisted.load(), wanted, "format {format}");
        }
    }

    /// A released version has written this folder, so it is never changed.
    #[test]
    fn the_fields_of_later_consul_versions_are_read() {
        let wanted = [
            Entry::Service(service(
                r#"{"name":"web","socket_path":"/run/web","ports":[{"name":"http","port":80}],"locality":{"zone":"a"}}"#,
            )),
            Entry::Check(check(r#"{"name":"h2","h2ping":"127.0.0.1:1","h2ping_use_tls":false,"interval":"1h"}"#)),
            Entry::Check(check(
                r#"{"name":"tls","tcp":"127.0.0.1:1","tcp_use_tls":true,"tls_server_name":"web","interval":"1h",
                    "failures_before_warning":2,"failures_before_critical":3}"#,
            )),
        ];
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/registered-2-probes");
        assert_eq!(PersistedRegistrations::in_folder(Some(folder)).load(), wanted);
    }

    /// A service returns to use at once only if its check is still passing.
    #[test]
    fn a_check_that_waits_keeps_its_last_report() {
        let ttl = |name: &str| Entry::Check(check(&format!(r#"{{"name":"{name}","ttl":"1h"}}"#)));
        let report = |name: &str| {
            Entry::Ttl(Report::new(name.into(), Health::Passing, String::new(), Duration::from_secs(3600)))
        };
        let entries = vec![ttl("late"), ttl("other"), report("late"), report("other")];
        let folder = tempfile::tempdir().unwrap();
        let mut persisted = at(folder.path());
        persisted.known = entries.iter().map(Entry::key).collect();
        let (waiting, rest) = with_reports(entries, |entry| entry.key() == ttl("late").key());
        assert_eq!(rest, [ttl("other"), report("other")]);
        persisted.set_aside(waiting);
        assert!(!persisted.has(&report("late").key()) && persisted.has(&report("other").key()));
        assert_eq!(persisted.take_back(|check| check.id == "other"), []);
        assert_eq!(persisted.take_back(|check| check.id == "late"), [ttl("late"), report("late")]);
        assert!(persisted.has(&report("late").key()));
    }

    #[test]
    fn a_report_holds_as_long_as_its_ttl() {
        let report = |ttl| Report::new("a".into(), Health::Passing, String::new(), Duration::from_secs(ttl));
        assert_eq!((report(3600).health(), report(0).health()), (Some(Health::Passing), None));
        assert_eq!(report(0).until, 0, "no clock makes it valid again");
    }
}
