//! The one source of findings for `status`, the web UI, silences, alerts and the history.

use std::{collections::BTreeMap, time::Duration};

use agent_base::{clock::UnixTime, model::GoTime, sync::lock};
use agent_health::{Finding, ProblemKind, backups, restarts, updates::WantedReleases};
use agent_store::state::{NodeKey, Nodes, State};

use crate::{
    endpoint::history::open_since,
    server::{Server, Shared},
};

/// The boards that lag behind their wanted release. Only nodes that have changed are read again.
#[derive(Default)]
pub(crate) struct Lagging {
    wanted: WantedReleases,
    nodes: Nodes,
    found: BTreeMap<NodeKey, Finding>,
}

impl Server {
    /// Returns the problems that no check shows, for alerts and the history.
    pub fn findings(&self, now: UnixTime) -> Vec<Finding> {
        self.shared.verified_findings(now.0)
    }
}

impl Shared {
    /// Like [`Server::findings`], for lists. It adds the refused boards, whose number anybody on the internet can raise. That
    /// must cause neither an alert nor a write.
    pub(crate) fn findings(&self, unix_millis: u64) -> Vec<Finding> {
        let mut found = self.verified_findings(unix_millis);
        found.extend(self.refused_boards());
        found
    }

    fn verified_findings(&self, unix_millis: u64) -> Vec<Finding> {
        let mut found = (self.config.findings)();
        let state = self.config.store.state();
        found.extend(restarting(&state, unix_millis));
        found.extend(lock(&self.lagging).find(&state));
        found.extend(root_certificate(&state, GoTime::from_unix(Duration::from_millis(unix_millis))));
        found.extend(failed_backups(&state, UnixTime(unix_millis), self.started.elapsed()));
        found.extend(self.late_boards(&state));
        found.extend(self.unchecked_hosts());
        found
    }
}

impl Lagging {
    fn find(&mut self, state: &State) -> Vec<Finding> {
        let (_, keys) = state.kv_tree(&WantedReleases::prefix());
        let wanted = WantedReleases::read(keys.iter().filter_map(|it| Some((&*it.key, &it.value.as_ref()?.0[..]))));
        if wanted != self.wanted {
            *self = Lagging { wanted, ..Lagging::default() };
        }
        if self.wanted == WantedReleases::default() {
            return Vec::new();
        }
        for (key, entry) in self.nodes.advance(state) {
            match self.wanted.lagging(entry.as_deref().map(Into::into).into_iter()).pop() {
                Some(finding) => self.found.insert(key, finding),
                None => self.found.remove(&key),
            };
        }
        self.found.values().cloned().collect()
    }
}

fn root_certificate(state: &State, now: GoTime) -> Option<Finding> {
    let end = state.authorities().first()?.ends;
    let mut finding = Finding::certificate(ProblemKind::Root, "", "the root", end, now)?;
    finding.text += ". `lictor connect ca set-config` replaces it";
    Some(finding)
}

fn failed_backups(state: &State, now: UnixTime, uptime: Duration) -> Vec<Finding> {
    let (_, reports) = state.kv_tree(backups::KEYS);
    let found = reports.iter().filter_map(|report| {
        let node = report.key.strip_prefix(backups::KEYS)?;
        let is_open = open_since(state, node, ProblemKind::Backup).is_some();
        backups::finding(node, &report.value.as_ref()?.0, backups::Situation { now, uptime, is_open })
    });
    found.collect()
}

/// Returns a finding for each board that keeps restarting. `now` is in Unix milliseconds.
fn restarting(state: &State, now: u64) -> Vec<Finding> {
    let table = state.history();
    let found = table.restarted_boards().filter_map(|record| {
        let marks = record.board.as_deref()?;
        let times: Vec<u64> = marks.restarts.iter().map(|time| table.timeline().shown(*time).0).collect();
        let mut finding = restarts::finding(&times, &marks.reason, now)?;
        finding.node.clone_from(&state.node(&record.name)?.node.node);
        Some(finding)
    });
    found.collect()
}
