//! Compares the servers' history with what the test has done.

use std::{
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};

use serde_json::Value;

use super::{
    BOARDS, Fault, Site, Step,
    truth::{Truth, Wrong},
};
use crate::{
    Result,
    http::{list, text},
    wait,
};

/// How much later than `status` the leader may notice a change, in milliseconds.
const DELAY: u64 = 10_000;
/// Timeout for the leader to record something.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What has been wrong. All times are Unix milliseconds.
pub(super) struct Episodes {
    since: u64,
    all: Vec<Episode>,
    /// What may have been wrong in addition.
    possible: Vec<Wrong>,
    /// The boards that were switched on again, with the times of those steps.
    restarts: Vec<(&'static str, RangeInclusive<u64>)>,
}

/// One thing that was wrong, with the times of the steps that caused and ended it.
#[derive(Debug)]
struct Episode {
    wrong: Wrong,
    start: RangeInclusive<u64>,
    end: Option<RangeInclusive<u64>>,
}

pub(super) fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

impl Episodes {
    pub fn begin() -> Self {
        Episodes { since: now(), all: Vec::new(), possible: Vec::new(), restarts: Vec::new() }
    }

    /// Notes a step that has taken from `began` until now.
    pub fn note(&mut self, step: Step, began: u64, truth: &Truth) {
        // A gap begins at the last contact with a leader, which is before the step.
        let time = began - DELAY..=now() + DELAY;
        for open in self.all.iter_mut().filter(|it| it.end.is_none() && !truth.wrong.contains(&it.wrong)) {
            open.end = Some(time.clone());
        }
        for &wrong in &truth.wrong {
            if !self.all.iter().any(|it| it.end.is_none() && it.wrong == wrong) {
                self.all.push(Episode { wrong, start: time.clone(), end: None });
            }
        }
        self.possible.extend(&truth.possible);
        if let Step::Repair(Fault::BoardOff(at)) = step {
            self.restarts.push((BOARDS[at], time));
        }
    }

    /// Checks that each episode and each restart has an entry, and that no other entry says that a node was down.
    fn compare(&self, entries: &[Value]) -> Result<()> {
        let time = |entry: &Value, field: &str| entry[field].as_u64().unwrap_or_default();
        let is = |entry: &Value, wrong: &Wrong| match wrong.kind {
            "no-leader" => entry["Type"] == "unknown",
            _ => {
                let names = ["Kind", "Node", "Service", "Status"].map(|field| text(entry, field));
                names == [wrong.kind, wrong.node, wrong.service, wrong.status]
            }
        };
        let shows = |entry: &Value, Episode { wrong, start, end }: &Episode| {
            is(entry, wrong)
                && start.contains(&time(entry, "Start"))
                && end.as_ref().is_some_and(|end| end.contains(&time(entry, "End")))
        };
        for episode in &self.all {
            let has_cause = |entry: &Value| text(entry, "Cause").contains(episode.wrong.cause);
            let is_there = entries.iter().any(|entry| shows(entry, episode) && has_cause(entry));
            wait::check(is_there, || format!("{episode:?} is not in {:#}", Value::from(without_outlets(entries))))?;
        }
        let new = || entries.iter().filter(|entry| time(entry, "Start") > self.since);
        for entry in new().filter(|entry| entry["Effect"] == "down" && entry["Kind"] != "more") {
            let is_true = self.all.iter().any(|it| shows(entry, it)) || self.possible.iter().any(|it| is(entry, it));
            wait::check(is_true, || format!("this has not happened: {entry}"))?;
        }
        let restarts: Vec<&Value> = new().filter(|entry| entry["Type"] == "restart").rev().collect();
        let mut pairs = restarts.iter().zip(&self.restarts);
        let is_same = pairs.all(|(entry, (node, when))| entry["Node"] == *node && when.contains(&time(entry, "Start")));
        wait::check(is_same && restarts.len() == self.restarts.len(), || {
            format!("the restarts are {restarts:?} instead of {:?}", self.restarts)
        })
    }
}

fn without_outlets(entries: &[Value]) -> Vec<Value> {
    entries.iter().filter(|entry| !text(entry, "Name").starts_with("outlet")).cloned().collect()
}

impl Site {
    /// Checks that the history equals the steps that were taken, all of whose faults must be repaired. It does so again
    /// with another leader, and after a backup and its restore.
    ///
    /// # Errors
    /// What differs.
    pub fn check_history(&self) -> Result<()> {
        let compare = |gap: &str, since: u64| {
            wait::until("the history", TIMEOUT, || {
                let shown = self.client().cli().json("history -format=json -limit=5000")?;
                let entries = list(&shown["Entries"]);
                let is_gap = |it: &Value| text(it, "Cause").contains(gap) && it["End"].as_u64() > Some(since);
                wait::check(entries.iter().any(is_gap), || format!("no entry says {gap:?}"))?;
                self.episodes.compare(entries)
            })
        };
        compare("", 0)?;
        let since = now();
        wait::until("another leader", TIMEOUT, || self.cluster.manage("operator raft transfer-leader"))?;
        compare("no leader", since)?;
        self.cluster.manage("snapshot save history.snap")?;
        self.cluster.manage("snapshot restore history.snap")?;
        compare("restored", since)
    }
}
