//! The crash reports that boards have sent to the leader, until its next pass writes them to the history (channel.md §12).
//!
//! A board repeats its report until the reply says that the history has it. So a report that is lost here comes again.

use std::{collections::BTreeMap, sync::Mutex};

use agent_base::{name_case::fold, sync::lock};
use agent_core::crash::Crash;
use agent_health::NodeKind;
use agent_store::state::{
    State,
    history::{Scope, crashes},
};

use crate::server::Server;

/// One report for each board, by its name in lower case.
#[derive(Default)]
pub(crate) struct CrashReports(Mutex<BTreeMap<String, Crash>>);

impl CrashReports {
    /// Returns whether the history has this report. If not, it waits for the next pass, unless `node` is no board in the catalog.
    pub fn submit(&self, state: &State, node: &str, crash: Crash) -> bool {
        if is_stored(state, node, &crash) {
            return true;
        }
        if state.node(node).is_some_and(|entry| NodeKind::of(&entry.into()) == NodeKind::Board) {
            lock(&self.0).insert(fold(node).into_owned(), crash);
        }
        false
    }
}

impl Server {
    /// Takes the reports that wait, each with the name of its board.
    pub fn take_crash_reports(&self) -> BTreeMap<String, Crash> {
        std::mem::take(&mut lock(&self.shared.crash_reports.0))
    }
}

/// Whether the history of `node` has this report, with at least its count.
pub fn is_stored(state: &State, node: &str, crash: &Crash) -> bool {
    let Some(record) = state.history().record(Scope::Node, node) else { return false };
    let mut stored = record.entries().filter_map(|entry| Crash::parse(&crashes::report_of(&entry)?));
    stored.any(|stored| {
        stored.id() == crash.id() && stored.count() >= crash.count() && stored.content_bytes() == crash.content_bytes()
    })
}
