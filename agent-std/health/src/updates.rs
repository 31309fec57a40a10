//! Findings about OTA updates, from the metadata of boards: crash loops, missing rights, and boards that lag.

use std::collections::BTreeMap;

use agent_base::listed::NodeView;
use agent_embedded::{
    report::BOARD,
    update::{Metadata, Status},
};
use agent_rollout::{DENIED, Wanted, abandoned, panic_note};

use crate::{Finding, NodeKind, ProblemKind, node::has_failed};

/// So many crashes, with less than a day between them, are a problem. A single one only shows in `device list`.
pub(crate) const CRASHES: u8 = 2;

/// Returns what a board says about its updates. `None`: the node takes none.
pub fn metadata(node: &NodeView<'_>) -> Option<Metadata> {
    let meta = node.meta.filter(|meta| meta.contains_key(BOARD) && NodeKind::of(node) == NodeKind::Board)?;
    Metadata::parse(|key| meta.get(key).map(String::as_str))
}

/// Returns the problems that a board reports itself.
pub(crate) fn findings(node: &NodeView<'_>) -> Vec<Finding> {
    let Some(metadata) = metadata(node).filter(|_| !has_failed(node)) else { return Vec::new() };
    let Metadata { release, crashes, crash_loop, status, panic, is_denied, .. } = metadata;
    let crashing = (crashes >= CRASHES)
        .then(|| (ProblemKind::CrashLoop, format!("release {release} crashes again and again{}", panic_note(panic))));
    let rolled_back = abandoned(&metadata).map(|(bad, why)| {
        let kind = if crash_loop.is_some() { ProblemKind::CrashLoop } else { ProblemKind::Update };
        (kind, format!("release {bad} {why}, and was rolled back to {release}"))
    });
    let obstacle = match status {
        _ if is_denied => Some(DENIED),
        Status::Unreadable => Some("it cannot read its orders for updates, and does not report why"),
        Status::Unwritable => Some("it cannot write its flash, which updates need: `lictor device logs` says why"),
        _ => None,
    };
    let all = [crashing, rolled_back, obstacle.map(|text| (ProblemKind::Update, text.to_owned()))];
    all.into_iter().flatten().map(|(kind, text)| Finding::new(kind, node.name, text)).collect()
}

/// The release that each kind of board should run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WantedReleases(BTreeMap<String, u32>);

impl WantedReleases {
    /// The prefix of their keys.
    pub fn prefix() -> String {
        Wanted::prefix()
    }

    /// Reads the keys and values below that prefix.
    pub fn read<'a>(pairs: impl Iterator<Item = (&'a str, &'a [u8])>) -> Self {
        let prefix = Self::prefix();
        let read =
            |(key, value): (&str, &[u8])| Some((key.strip_prefix(&prefix)?.to_owned(), Wanted::read(value)?.release));
        WantedReleases(pairs.filter_map(read).collect())
    }

    /// Returns a finding for each live board with an older release, unless it reports why.
    pub fn lagging<'a>(&self, nodes: impl Iterator<Item = NodeView<'a>>) -> Vec<Finding> {
        let lags = |node: NodeView<'_>| {
            let (wanted, metadata) = (*self.0.get(node.meta?.get(BOARD)?)?, metadata(&node)?);
            let cannot_read = metadata.status == Status::Unreadable || metadata.is_denied;
            let has_reason = has_failed(&node) || metadata.abandoned() == Some(wanted) || cannot_read;
            let release = metadata.release;
            (release < wanted && !has_reason).then(|| {
                let text =
                    format!("it runs release {release}, and {wanted} is wanted. Run `lictor device update -follow`");
                Finding::new(ProblemKind::Update, node.name, text)
            })
        };
        if self.0.is_empty() { Vec::new() } else { nodes.filter_map(lags).collect() }
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::NodeInfo;
    use serde_json::json;

    use super::*;

    #[test]
    fn live_boards_that_lag_or_crash_are_findings() {
        let node = |name: &str, mut meta: serde_json::Value, status: &str| -> NodeInfo {
            meta["board"] = json!(if name == "other" { "door" } else { "pico-w" });
            let checks = json!([{"Node": name, "CheckID": "serfHealth", "Status": status}]);
            serde_json::from_value(json!({"Node": name, "Meta": meta, "Checks": checks})).unwrap()
        };
        let nodes = [
            node("current", json!({"release": "17", "crashes": "1"}), "passing"),
            node("ahead", json!({"release": "18", "crashes": "2", "panic": "main.rs:9"}), "passing"),
            node("old", json!({"release": "16"}), "passing"),
            node("off", json!({"release": "16", "crashes": "9"}), "critical"),
            node("other", json!({"release": "1"}), "passing"),
            node("looped", json!({"release": "16", "crash_loop": "17"}), "passing"),
            node("lost", json!({"release": "16", "lost_servers": "17"}), "passing"),
            node("unread", json!({"release": "16", "update": "cannot read its order"}), "passing"),
            node("denied", json!({"release": "16", "reads": "denied"}), "passing"),
        ];
        let record = br#"{"release": 17, "manifest": "", "ignored": []}"#;
        let wanted = WantedReleases::read([("lictor/updates/.wanted/pico-w", &record[..])].into_iter());
        let mut found = wanted.lagging(nodes.iter().map(Into::into));
        found.extend(nodes.iter().flat_map(|node| findings(&node.into())));
        let texts: Vec<_> = found.iter().map(|finding| finding.text.as_str()).collect();
        assert_eq!(texts[1], "release 18 crashes again and again (panic at main.rs:9)");
        assert_eq!(texts[3], "release 17 lost all servers, and was rolled back to 16");
        assert_eq!([4, 5].map(|at| texts[at].contains("token")), [false, true]);
        let found: Vec<_> = found.iter().map(|finding| (finding.node.as_str(), finding.kind)).collect();
        let (update, crash) = (ProblemKind::Update, ProblemKind::CrashLoop);
        assert_eq!(
            found,
            [
                ("old", update),
                ("ahead", crash),
                ("looped", crash),
                ("lost", update),
                ("unread", update),
                ("denied", update)
            ]
        );
    }
}
