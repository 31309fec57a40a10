//! Members that are alive, but cannot register their node, services and checks.
//!
//! Such a member cannot write to the catalog, so it publishes the reason in the gossip tag [`TAG`]. The leader then
//! sets the node's check `serfHealth` to `warning`, with the text of [`reported_problem`] as its output. This check has that
//! status for no other reason.

use agent_base::{
    listed::{CheckView, NodeView},
    model::{SERF_HEALTH, WARNING},
};
use agent_embedded::core::agent::SyncProblem;

/// The gossip tag in which a member says why it cannot register.
pub const TAG: &str = SyncProblem::TAG;

/// Node metadata of a board that has not registered anything yet. The leader writes it, and the board's first
/// registration replaces it.
pub const UNREGISTERED: &str = "lictor-unregistered";

/// The problem of a board that has never registered anything, and has no [`TAG`].
pub const UNKNOWN_PROBLEM: &str = "cannot register: the reason is unknown, because its firmware reports none. Check that \
    it has an ACL token, that it reaches the servers' RPC port, and that they do not require TLS, or install firmware with Lictor 0.2 or later";

/// Longest unknown value of [`TAG`] that is shown, in bytes. Known values have less than half of this.
const MAX_VALUE: usize = 32;

/// Explains the value of a member's [`TAG`]: one sentence with the reason, then what to do. `None`: there is no problem.
pub fn reported_problem(tag: Option<&str>) -> Option<String> {
    let value = tag.filter(|value| !value.is_empty())?;
    let text = match SyncProblem::parse(value) {
        Some(SyncProblem::NoServer) => {
            "no server is reachable. Check that it can connect to the servers' RPC port (8300 by default)"
        }
        Some(SyncProblem::TlsRequired) => {
            "the servers require TLS. On Lictor's servers, enable `board_channel` and provision it with `lictor device \
             provision -cluster=DIR`. Consul's servers need a board with a TLS certificate"
        }
        Some(SyncProblem::NoToken) => "it has no ACL token. `lictor device replace` gives it one",
        Some(SyncProblem::TokenRefused) => {
            "the servers refuse its ACL token. The token was deleted, has expired, or lacks the role lictor-board. \
             `lictor device admit` adds the role, and `lictor device replace` makes a new token"
        }
        Some(SyncProblem::Denied) => {
            "its ACL token lacks a permission. Grant it node:write for its node and service:write for its services: \
             run `lictor device set NAME` with a -service for each, or see `lictor device policy -h`"
        }
        Some(SyncProblem::NoChannel) => {
            "no server offers the encrypted channel that it requires. Upgrade the servers, and enable ACLs and \
             `board_channel` on them"
        }
        Some(SyncProblem::Rejected) => {
            "the servers reject its registration. Its log has their error. Another node may have its name or ID: see \
             `lictor device remove -h`"
        }
        Some(SyncProblem::Incomplete) => {
            "its firmware has refused a service or check. The definition is invalid, there is no room for it, or a feature \
             is missing. Its log has the reason: correct its firmware or settings, and restart it"
        }
        _ => {
            // The value comes from a peer, and the text is printed on terminals.
            let is_plain = value.len() <= MAX_VALUE && value.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-');
            let value = if is_plain { format!(" ({value})") } else { String::new() };
            return Some(format!(
                "cannot register: it reports a reason that this version does not know{value}. Upgrade Lictor to see it"
            ));
        }
    };
    Some(format!("cannot register: {text}"))
}

/// Whether a check with this ID and status says that its node cannot register.
pub fn is_problem(check_id: &str, status: &str) -> bool {
    check_id == SERF_HEALTH && status == WARNING
}

/// Returns the check that says that this node cannot register.
pub(super) fn problem_check<'a>(node: &NodeView<'a>) -> Option<CheckView<'a>> {
    node.checks.iter().copied().find(|check| is_problem(check.id(), check.status()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use agent_base::model::{CRITICAL, HealthCheck, ListingRequest, NodeInfo, PASSING};
    use serde_json::{Value, json};

    use super::*;
    use crate::{Health, ListingQuery, Overview, Page};

    #[test]
    fn each_reason_has_its_own_text() {
        let texts: BTreeSet<String> =
            SyncProblem::ALL.iter().filter_map(|problem| reported_problem(Some(problem.as_str()))).collect();
        assert_eq!(texts.len(), SyncProblem::ALL.len());
        assert!(texts.iter().all(|text| text.contains(". ") && !text.contains("does not know")), "{texts:?}");
        assert_eq!([reported_problem(None), reported_problem(Some(""))], [None, None]);
    }

    #[test]
    fn an_unknown_reason_is_a_problem_and_only_shown_if_it_is_plain() {
        assert!(reported_problem(Some("clock-wrong")).unwrap().contains("does not know (clock-wrong)."));
        for value in ["\u{1b}[2J", "<b>", &"x".repeat(MAX_VALUE + 1)] {
            assert!(reported_problem(Some(value)).unwrap().contains("does not know. "), "{value}");
        }
    }

    fn node(name: &str, meta: &str, status: &str, output: &str) -> NodeInfo {
        let check = HealthCheck {
            node: name.into(),
            check_id: SERF_HEALTH.into(),
            status: status.into(),
            output: output.into(),
            ..HealthCheck::default()
        };
        let meta = [(meta.to_owned(), "x".to_owned())].into();
        NodeInfo { node: name.into(), meta: Some(meta), checks: Some(vec![check]), ..NodeInfo::default() }
    }

    #[test]
    fn nodes_are_grouped_by_reason_and_listed_as_boards() {
        let nodes = [
            node("dead", UNREGISTERED, CRITICAL, ""),
            node("joining", UNREGISTERED, PASSING, ""),
            node("new-1", UNREGISTERED, WARNING, "no token"),
            node("new-2", UNREGISTERED, WARNING, "no token"),
            node("old", "board", WARNING, "refused"),
        ];
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        let health = Health::new(&views, Vec::new(), false);
        let overview = serde_json::to_value(Overview::new(&health, &ListingRequest::default())).unwrap();
        assert_eq!(overview["Boards"], json!({"passing": 0, "warning": 3, "critical": 1}));
        let pick = |rows: &Value, keys: [&str; 3]| -> Value {
            rows.as_array().unwrap().iter().map(|row| json!(keys.map(|key| &row[key]))).collect()
        };
        assert_eq!(
            pick(&overview["Problems"], ["Kind", "Nodes", "Output"]),
            json!([
                ["failed", ["dead"], ""],
                ["registration", ["new-1", "new-2"], "no token"],
                ["registration", ["old"], "refused"]
            ])
        );
        let request = ListingRequest { list: "boards".into(), ..ListingRequest::default() };
        let page = serde_json::to_value(Page::new(&health, &ListingQuery::new(&request).unwrap())).unwrap();
        assert_eq!(
            pick(&page["Rows"], ["Name", "Status", "Problem"]),
            json!([
                ["dead", "critical", null],
                ["new-1", "warning", "no token"],
                ["new-2", "warning", "no token"],
                ["old", "warning", "refused"]
            ])
        );
    }
}
