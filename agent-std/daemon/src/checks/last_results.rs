//! Keeps the results of checks over a short restart. Otherwise, each service would be critical until its check has run
//! again, and would be missing in DNS so long. Consul has this gap.
//!
//! A result is valid for one interval of its check after the agent has stopped, and the check runs again within that
//! time. It is not used if the machine has started anew, or if the check has changed. TTL checks have
//! [`Report`](crate::registrations::persisted::Report)s instead.

use std::{
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Mutex,
    time::Duration,
};

use agent_base::{sync::lock, text::hex, time::unix_millis, whole_file};
use agent_config::{
    Settings,
    definition::{Check, CheckKind},
};
use agent_core::checks::Health;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    driver::{AgentKind, Handle},
    local::ALIAS_INTERVAL,
};

/// The file in the data directory. It exists only while the agent is stopped.
const FILE: &str = "check-results.json";
/// The first value in the file: the format of the rest.
const FORMAT: u8 = 1;

/// The result of a check before the agent stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    id: String,
    /// See [`fingerprint`].
    definition: String,
    status: String,
    output: String,
    /// Milliseconds since 1970. The check has run at this time or later.
    at: u64,
}

/// A result that is still valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastResult {
    pub health: Health,
    pub output: String,
    /// Time for which it is valid.
    pub left: Duration,
}

/// The results of checks before and after a restart.
#[derive(Debug, Default)]
pub(crate) struct LastResults {
    /// The results from before the restart, by the ID of the check.
    before: Mutex<HashMap<String, Saved>>,
    /// Fingerprint and interval of each check that runs now.
    running: Mutex<HashMap<String, (String, Duration)>>,
}

impl LastResults {
    /// Reads the results from before the restart. The file is removed, because it is valid only once.
    pub fn load(&self, config: &Settings) {
        let Some(path) = path(config) else { return };
        let Ok(bytes) = fs::read(&path) else { return };
        let _ = fs::remove_file(&path);
        // Results in another format are not worth a message: the checks run again anyway.
        if let Ok((FORMAT, boot, saved)) = serde_json::from_slice::<(u8, String, Vec<Saved>)>(&bytes)
            && boot == boot_id()
        {
            let saved = saved.into_iter().map(|saved| (saved.id.clone(), saved));
            *lock(&self.before) = saved.collect();
        }
    }

    /// Notes that `check` is registered. If it is the first time since the start, returns its result from before the
    /// restart, unless that is too old.
    pub fn begin(&self, check: &Check) -> Option<LastResult> {
        let interval = interval(check)?;
        let definition = fingerprint(check);
        let mut running = lock(&self.running);
        if running.insert(check.id.clone(), (definition.clone(), interval)).is_some() {
            return None;
        }
        let mut before = lock(&self.before);
        let saved = before.get(&check.id).filter(|saved| saved.definition == definition).cloned();
        let result = saved.and_then(|saved| {
            let left = interval.checked_sub(age(saved.at)?).filter(|left| !left.is_zero())?;
            Some(LastResult { health: Health::from_catalog(&saved.status), output: saved.output, left })
        });
        if result.is_none() {
            before.remove(&check.id);
        }
        result
    }

    /// Whether a check with this ID runs with another definition, so that its result says nothing about `check`.
    pub fn is_changed(&self, check: &Check) -> bool {
        let running = lock(&self.running);
        running.get(&check.id).is_some_and(|(definition, _)| *definition != fingerprint(check))
    }

    /// The IDs of the checks of which anything is known.
    pub fn ids(&self) -> Vec<String> {
        let mut ids: Vec<String> = lock(&self.before).keys().cloned().collect();
        ids.extend(lock(&self.running).keys().cloned());
        ids
    }

    /// Forgets a check.
    pub fn forget(&self, id: &str) {
        lock(&self.before).remove(id);
        lock(&self.running).remove(id);
    }

    /// Writes the current results for the next start.
    pub async fn save(&self, config: &Settings, handle: &Handle<AgentKind>) {
        let Some(path) = path(config) else { return };
        let all = handle.with(|agent, _| {
            let checks = agent.local().checks();
            checks.map(|check| (check.id().to_owned(), check.health(), check.output().to_owned())).collect::<Vec<_>>()
        });
        let Ok(all) = all.await else { return };
        let results = self.at(unix_millis(), all);
        if results.is_empty() {
            return;
        }
        let write =
            move || -> io::Result<()> { whole_file::write(&path, &serde_json::to_vec(&(FORMAT, boot_id(), results))?) };
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        if let Err(error) = written {
            log::warn!("the results of checks are not saved for the next start: {error}");
        }
    }

    /// Returns the results to save at the time `now`, in milliseconds since 1970.
    fn at(&self, now: u64, all: Vec<(String, Health, String)>) -> Vec<Saved> {
        let running = lock(&self.running);
        let before = lock(&self.before);
        let saved = all.into_iter().filter_map(|(id, health, output)| {
            let (definition, interval) = running.get(&id)?.clone();
            // After several restarts in a row, the check may not have run again yet.
            let restored = before.get(&id).map(|saved| saved.at);
            let is_young = |at: &u64| u128::from(now.saturating_sub(*at)) < interval.as_millis();
            let at = restored.filter(is_young).unwrap_or(now);
            Some(Saved { id, definition, status: health.as_str().to_owned(), output, at })
        });
        saved.collect()
    }
}

fn path(config: &Settings) -> Option<PathBuf> {
    config.data_dir.as_deref().filter(|_| !config.dev).map(|folder: &Path| folder.join(FILE))
}

/// The time between two runs of a check. `None` if it does not run by itself.
fn interval(check: &Check) -> Option<Duration> {
    match &check.kind {
        CheckKind::Alias { .. } => Some(ALIAS_INTERVAL),
        kind => kind.interval_and_timeout().map(|(interval, _)| interval),
    }
}

/// Identifies the definition of a check without its token.
fn fingerprint(check: &Check) -> String {
    let public = Check { token: <_>::default(), ..check.clone() };
    let hash = Sha256::digest(serde_json::to_vec(&public).unwrap_or_default());
    hex(&hash[..16])
}

/// The time since `at`. `None` if that is in the future, because the clock was changed.
fn age(at: u64) -> Option<Duration> {
    unix_millis().checked_sub(at).map(Duration::from_millis)
}

/// Changes whenever the machine starts. Empty on systems that do not have it.
fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use agent_config::definition::RawCheck;

    use super::*;

    fn check(text: &str) -> Check {
        serde_json::from_str::<RawCheck>(text).unwrap().resolve(None, None).unwrap()
    }

    #[test]
    fn a_result_is_valid_for_one_interval_even_after_several_restarts() {
        let http = check(r#"{"name":"page","http":"http://x/","interval":"60s","token":"s3cr3t"}"#);
        let all = || vec![("page".to_owned(), Health::Passing, "fine".to_owned())];
        let first = LastResults::default();
        assert_eq!(first.begin(&http), None);
        let (now, minute) = (unix_millis(), 60_000);
        let saved = first.at(now - minute / 2, all());
        assert!(!format!("{saved:?}").contains("s3cr3t"));
        let second =
            LastResults { before: Mutex::new([("page".to_owned(), saved[0].clone())].into()), ..<_>::default() };
        let result = second.begin(&http).unwrap();
        assert_eq!((result.health, result.output.as_str()), (Health::Passing, "fine"));
        assert!(result.left <= Duration::from_secs(30), "{:?}", result.left);
        assert_eq!(second.at(now, all())[0].at, saved[0].at, "it may not have run again");
        assert_eq!(second.at(now + minute, all())[0].at, now + minute, "it has run again");
        for (changed, at) in [("http://y/", now), ("http://x/", now - minute), ("http://x/", now + minute)] {
            let saved = Saved { at, ..saved[0].clone() };
            let third = LastResults { before: Mutex::new([("page".to_owned(), saved)].into()), ..<_>::default() };
            let text = format!(r#"{{"name":"page","http":"{changed}","interval":"60s"}}"#);
            assert_eq!(third.begin(&check(&text)), None, "{changed} {at}");
        }
    }
}
