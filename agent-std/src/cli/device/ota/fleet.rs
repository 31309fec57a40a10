//! What the catalog says about boards, as a rollout needs it.

use agent_base::model::{Map, NodeInfo, SERF_HEALTH};
use agent_embedded::report::{CHECK, Reset};
use agent_health::{Finding, ProblemKind, Severity, reported, restarts::Start, updates};
use agent_rollout::{Board, Check, Health};

use crate::cli::health::Snapshot;

/// The service that all servers have.
const SERVERS: &str = "consul";

/// Checks that the token sees what boards have. A service that it cannot see could fail unnoticed.
///
/// # Errors
/// ACLs hide something.
pub fn check_rights(snapshot: &Snapshot) -> Result<(), String> {
    // Consul's servers do not say that they have hidden something.
    let sees_servers =
        snapshot.nodes.iter().flat_map(|node| node.services.iter().flatten()).any(|it| it.service == SERVERS);
    if snapshot.is_partial || !sees_servers {
        return Err(
            "ACLs hide nodes or services from this token, so it cannot tell whether boards are healthy. Use a token \
                    with node:read and service:read for all names: see -token and -token-file"
                .to_owned(),
        );
    }
    Ok(())
}

/// Returns the value of a node's metadata.
pub fn meta<'a>(node: &'a NodeInfo, key: &str) -> Option<&'a str> {
    node.meta.as_ref().and_then(|meta: &Map<String>| meta.get(key)).map(String::as_str)
}

/// Whether a board gives a panic as the reason of its latest start.
pub fn has_panicked(node: &NodeInfo) -> bool {
    Start::of(&node.into()).is_some_and(|start| start.reason.starts_with("panic"))
}

/// Returns how a board is. `findings` are its own.
pub fn board(node: &NodeInfo, findings: &[Finding]) -> Board {
    let services = node.services.iter().flatten().map(|service| service.id.clone()).collect();
    let health = Health { services, ..Health::default() };
    let mut board = Board { metadata: updates::metadata(&node.into()), health, ..Board::default() };
    for check in node.checks.iter().flatten() {
        let severity = Severity::parse(&check.status);
        if check.check_id == SERF_HEALTH {
            board.is_member = severity != Severity::Critical;
            // The leader warns of a member that cannot register.
            board.problem = (severity == Severity::Warning).then(|| check.output.clone());
            continue;
        }
        let (service, output) = (check.service_id.clone(), check.output.clone());
        board.health.checks.insert(check.check_id.clone(), Check { severity, service, output });
        // Firmware that does not count its crashes may still say why it has started.
        if let Some(metadata) = board.metadata.as_mut().filter(|it| it.reset.is_none() && check.check_id == CHECK) {
            let is_crash = |cause: &str| cause.starts_with("panic") || cause == Reset::Watchdog.as_str();
            metadata.crashes = reported(&check.output).any(|(name, value)| name == "reset" && is_crash(value)).into();
        }
    }
    let is_cause = |it: &&Finding| matches!(it.kind, ProblemKind::Registration | ProblemKind::Refused);
    board.problem = findings.iter().find(is_cause).map(|finding| finding.text.clone()).or(board.problem);
    board
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refused_token_and_a_crash_are_seen() {
        let checks = json!([
            {"CheckID": "serfHealth", "Status": "passing"},
            {"CheckID": "board", "Status": "passing", "ServiceID": "thermo", "Output": "reset=panic udp.rs:2 uptime=0m"},
        ]);
        let node = json!({"Node": "a", "Meta": {"board": "pico-w", "release": "3"}, "Checks": checks});
        let node: NodeInfo = serde_json::from_value(node).unwrap();
        let findings = Finding::announced("a", [("sync", "denied")].into_iter(), true);
        let seen = board(&node, &[]);
        assert_eq!((seen.is_member, seen.problem, seen.metadata.unwrap().crashes), (true, None, 1));
        assert_eq!(Vec::from_iter(seen.health.checks.keys()), ["board"]);
        assert!(board(&node, &findings).problem.unwrap().contains("cannot register"));
    }
}
