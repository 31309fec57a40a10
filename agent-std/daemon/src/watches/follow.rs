//! Follows one watch: repeats its request, and returns the changes.

use std::{fmt, future::Future, time::Duration};

use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::{
    handler_input,
    plan::{Plan, View},
};

/// Wait after the first error. After n errors in a row it is n² times as long. Both are as in Consul.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Maximum wait after an error.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(180);
/// Shortest time between two requests that return nothing new. It keeps the load low if a server does not block, or
/// if a table changes all the time.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// An agent's answer: the index, and the JSON of its HTTP API. `None` instead of the JSON means that there is no such
/// key.
pub type IndexedJson = (u64, Option<Vec<u8>>);

/// Answers the questions of watches.
pub trait Source: Sync {
    /// Returns what `plan` looks at, as soon as its index differs from `index`, or after some minutes. If `index` is
    /// 0, it returns at once.
    fn ask(&self, plan: &Plan, index: u64) -> impl Future<Output = Result<IndexedJson, String>> + Send;
}

/// A change, for a handler.
#[derive(Clone, PartialEq, Eq)]
pub struct Change {
    /// Index of the answer: `CONSUL_INDEX`.
    pub index: u64,
    /// Compact JSON without a line feed.
    pub json: String,
    /// Whether the JSON has a private key. A handler may repeat its input, so its output is not logged then.
    pub is_secret: bool,
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let json = if self.is_secret { "hidden" } else { &self.json };
        f.debug_struct("Change").field("index", &self.index).field("json", &json).finish()
    }
}

/// A watch and what it has seen.
pub struct Follower {
    plan: Plan,
    /// Reports errors.
    report: fn(&str),
    index: u64,
    /// Digest of the last change. The change itself can be megabytes long.
    seen: Option<[u8; 32]>,
    /// Index of the last event that was seen.
    last_event: u64,
    failures: u32,
}

impl Follower {
    /// A watch that has seen nothing. `report` gets a line for every error.
    pub fn new(plan: Plan, report: fn(&str)) -> Self {
        Follower { plan, report, index: 0, seen: None, last_event: 0, failures: 0 }
    }

    /// Waits for the next change. The first one is the current state. After an error, the error is reported and the
    /// request is repeated.
    pub async fn next(&mut self, source: &impl Source) -> Change {
        loop {
            let asked = Instant::now();
            let answer = source.ask(&self.plan, self.index).await;
            match answer.and_then(|answer| self.changed(answer).map_err(|error| error.to_string())) {
                Ok(Some(change)) => {
                    self.failures = 0;
                    return change;
                }
                Ok(None) => {
                    self.failures = 0;
                    tokio::time::sleep_until(asked + MIN_REQUEST_INTERVAL).await;
                }
                Err(error) => {
                    self.failures = self.failures.saturating_add(1);
                    // The next server that answers may have other indexes.
                    self.index = 0;
                    let retry = (FIRST_RETRY_PAUSE * self.failures.saturating_mul(self.failures).min(1000))
                        .min(MAX_RETRY_PAUSE);
                    let retry_text = agent_base::go_duration::format_duration(retry.into());
                    (self.report)(&format!(
                        "Watch errored: type={} error={error:?} retry={retry_text}",
                        self.plan.kind
                    ));
                    tokio::time::sleep(retry).await;
                }
            }
        }
    }

    /// Returns what is new in an answer.
    fn changed(&mut self, (index, body): IndexedJson) -> Result<Option<Change>, serde_json::Error> {
        let first = self.seen.is_none();
        // A request with index 0 returns at once. Avoid that, or it would repeat again and again.
        let index = index.max(1);
        let json = match (&self.plan.view, &body) {
            (View::Event(_), Some(body)) => {
                let (count, json) = handler_input::events_after(self.last_event, body)?;
                // These indexes are computed from the ids of events, so a smaller one has no special meaning. The index
                // of an empty list belongs to no event.
                self.index = index;
                if count > 0 {
                    self.last_event = index;
                } else if !first {
                    return Ok(None);
                }
                json
            }
            (view, body) => {
                let json = handler_input::shown(view, body.as_deref())?;
                // If the index has fallen, start again from 0.
                self.index = if index < self.index { 0 } else { index };
                json
            }
        };
        let digest: [u8; 32] = Sha256::digest(&json).into();
        if self.seen.replace(digest) == Some(digest) {
            return Ok(None);
        }
        Ok(Some(Change { index, json, is_secret: matches!(self.plan.view, View::ConnectLeaf(_)) }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use serde_json::{Value, json};

    use super::*;

    /// Gives these answers one after the other, and then none. Records the indexes of the requests.
    #[derive(Default)]
    struct Script {
        answers: Mutex<Vec<Result<IndexedJson, String>>>,
        asked: Mutex<Vec<u64>>,
    }

    impl Script {
        fn new(answers: Vec<Result<IndexedJson, String>>) -> Self {
            Script { answers: answers.into_iter().rev().collect::<Vec<_>>().into(), ..Script::default() }
        }
    }

    impl Source for Script {
        async fn ask(&self, _: &Plan, index: u64) -> Result<IndexedJson, String> {
            self.asked.lock().unwrap().push(index);
            let next = self.answers.lock().unwrap().pop();
            match next {
                Some(answer) => answer,
                None => std::future::pending().await,
            }
        }
    }

    fn follower(params: Value) -> Follower {
        let Value::Object(params) = params else { panic!("a map") };
        Follower::new(Plan::read(params).unwrap(), |_| {})
    }

    fn key(index: u64, value: &str) -> Result<IndexedJson, String> {
        Ok((index, Some(json!([{"Key": "a", "Value": value}]).to_string().into_bytes())))
    }

    /// All changes that there are.
    async fn changes(follower: &mut Follower, source: &Script) -> Vec<Change> {
        let mut changes = Vec::new();
        // The clock is paused, so this ends as soon as nothing else happens.
        while let Ok(change) = tokio::time::timeout(Duration::from_secs(3600), follower.next(source)).await {
            changes.push(change);
        }
        changes
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_answer_and_every_change_are_told() {
        let source = Script::new(vec![
            Ok((1, None)),
            key(7, "x"),
            key(7, "x"), // nothing for some minutes
            key(9, "x"), // another index, the same content
            key(3, "x"), // restored from a snapshot
            key(3, "y"),
        ]);
        let changes = changes(&mut follower(json!({"type": "key", "key": "a"})), &source).await;
        let seen: Vec<(u64, bool)> = changes.iter().map(|change| (change.index, change.json == "null")).collect();
        assert_eq!(seen, [(1, true), (7, false), (3, false)]);
        assert_eq!(*source.asked.lock().unwrap(), [0, 1, 7, 7, 9, 0, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_after_errors_grow() {
        let failed = || Err("No cluster leader".to_owned());
        let source = Script::new(vec![key(5, "x"), failed(), failed(), failed(), key(5, "x"), key(6, "y")]);
        let mut follower = follower(json!({"type": "key", "key": "a"}));
        follower.next(&source).await;
        let begun = Instant::now();
        assert_eq!(follower.next(&source).await.index, 6, "what has not changed is not told again");
        let waited = begun.elapsed().as_secs();
        assert_eq!(waited, 5 + 20 + 45);
        assert_eq!(*source.asked.lock().unwrap(), [0, 5, 0, 0, 0, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn every_event_is_told_once() {
        let (one, two) = ("ca5c73a3-b745-b212-ab23-4428ac6aa8cc", "144943ca-f392-17e3-21e4-36a4fe07db2e");
        let list = |ids: &[&str]| {
            let events: Vec<Value> = ids.iter().map(|id| json!({"ID": id, "Name": "deploy"})).collect();
            Ok((
                ids.last().map_or(1, |id| handler_input::index_of_event(id)),
                Some(json!(events).to_string().into_bytes()),
            ))
        };
        let lost = Err("EOF".to_owned());
        let source =
            Script::new(vec![list(&[]), list(&[one]), lost, list(&[one]), list(&[one, two]), list(&[one, two])]);
        let changes = changes(&mut follower(json!({"type": "event", "name": "deploy"})), &source).await;
        assert_eq!(changes.len(), 3);
        assert_eq!(changes[0], Change { index: 1, json: "[]".into(), is_secret: false });
        assert!(changes[1].json.contains(one) && changes[2].json.contains(two) && !changes[2].json.contains(one));
    }
}
