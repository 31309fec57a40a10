//! Tests of the model as a whole: statuses, problems and symptoms of the same nodes.

use agent_base::model::{ListingRequest, NodeInfo};
use serde_json::{Value, json};

use super::*;

mod cost;

/// A node with services, and with checks as `(ID, service, status, output)`.
pub(crate) fn node(name: &str, meta: Value, services: &[&str], checks: &[(&str, &str, &str, &str)]) -> NodeInfo {
    let check = |(id, service, status, output): &(&str, &str, &str, &str)| json!({"Node": name, "CheckID": id, "ServiceID": service, "ServiceName": service, "Status": status, "Output": output});
    let services: Value = services.iter().map(|name| json!({"ID": name, "Service": name})).collect();
    let checks: Value = checks.iter().map(check).collect();
    serde_json::from_value(json!({"Node": name, "Meta": meta, "Services": services, "Checks": checks})).unwrap()
}

/// Returns the nodes and services that are not passing, and the problems.
fn shown(nodes: &[NodeInfo], findings: Vec<Finding>, is_partial: bool) -> (Vec<String>, Vec<String>) {
    let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
    let health = Health::new(&views, findings, is_partial);
    let items = [ListingKind::Nodes, ListingKind::Services].into_iter().flat_map(|kind| health.items(kind));
    let items = items
        .filter(|item| item.status() != Severity::Passing)
        .map(|item| format!("{} {}", item.name, item.status().as_str()));
    let overview = Overview::new(&health, &ListingRequest::default());
    let problem = |it: &Problem<'_>| format!("{} {} {}", it.kind.title(), it.status.as_str(), it.nodes.join(","));
    let mut problems: Vec<String> = overview.problems.iter().map(problem).collect();
    problems.sort();
    (items.collect(), problems)
}

#[test]
fn a_board_has_one_status_and_only_equal_outputs_are_joined() {
    let board = |name, status, output| node(name, json!({}), &["thermo"], &[("t", "thermo", status, output)]);
    let nodes = [
        board("a", "critical", "45.2"),
        board("b", "critical", "45.2"),
        board("c", "critical", "no sensor"),
        board("d", "passing", ""),
    ];
    let (items, problems) = shown(&nodes, Vec::new(), false);
    assert_eq!(items, ["a critical", "b critical", "c critical", "thermo warning"]);
    assert_eq!(problems, ["check critical a,b", "check critical c"]);
}

#[test]
fn what_cannot_be_updated_is_not_healthy() {
    let nodes = [node("n", json!({}), &["db", "mail", "web"], &[("c", "db", "passing", "")])];
    let refused = |names| shown(&nodes, Finding::announced("n", [("acl_denied", names)].into_iter(), true), false);
    assert_eq!(refused("service:web,check:c").0, ["n warning", "db warning", "web warning"]);
    assert_eq!(refused("service:web and 9 more").0.len(), 4);
    assert_eq!(refused("service:web").1, ["token refused warning n"]);
    let (items, _) = shown(&nodes, Finding::announced("n", [("bad_config", "a.hcl")].into_iter(), true), false);
    assert_eq!(items, ["n warning"], "its services are still known");
}

#[test]
fn a_device_is_unknown_if_no_gateway_works() {
    let door = || node("door", json!({"device": "udp", "gateway": "a"}), &[], &[("device", "", "passing", "")]);
    let gateway = |name, status| node(name, json!({}), &["device-gateway"], &[("serfHealth", "", status, "")]);
    let is_unknown = |nodes: &[NodeInfo], findings, is_partial| {
        shown(nodes, findings, is_partial).0.contains(&"door warning".to_owned())
    };
    assert!(is_unknown(&[door(), gateway("a", "critical")], Vec::new(), false));
    assert!(!is_unknown(&[door(), gateway("a", "critical"), gateway("b", "passing")], Vec::new(), false));
    let powerless = Finding::announced("a", [("acl_denied", "device-gateway")].into_iter(), true);
    assert!(is_unknown(&[door(), gateway("a", "passing")], powerless, false));
    // It has left, or ACLs hide it.
    assert_eq!([false, true].map(|is_partial| is_unknown(&[door()], Vec::new(), is_partial)), [true, false]);
}

#[test]
fn a_maintenance_covers_the_sidecar_and_a_reboot() {
    let checks = [("_service_maintenance:web", "web", "critical", ""), ("alias", "web-sidecar-proxy", "critical", "")];
    let nodes = [
        node("a", json!({}), &["web", "web-sidecar-proxy"], &checks),
        node("b", json!({}), &[], &[("_node_maintenance", "", "critical", ""), ("serfHealth", "", "critical", "")]),
        node("c", json!({}), &[], &[("disk", "", "passing", "")]),
    ];
    let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
    let health = Health::new(&views, Vec::new(), false);
    let symptoms: Vec<_> = health.symptoms().iter().map(|it| (it.kind, it.is_planned())).collect();
    assert_eq!(symptoms, [(ProblemKind::Maintenance, true), (ProblemKind::Failed, true)]);
    let absence = health.absence();
    assert_eq!([absence("a", "alias"), absence("b", "")], [Absence::Unknown; 2]);
    assert_eq!([absence("c", "gone"), absence("gone", "")], [Absence::Removed; 2]);
    assert_eq!([absence("c", "disk"), absence("", "")], [Absence::Recovered; 2]);
}

#[test]
fn a_failed_node_shows_its_cause_if_the_leader_knows_one() {
    for (output, cause) in [("Agent not live or unreachable", ""), ("Agent is flapping", "Agent is flapping")] {
        let nodes = [node("a", json!({}), &[], &[("serfHealth", "", "critical", output)])];
        assert_eq!(overview(&nodes)["Problems"][0]["Output"], cause);
    }
}

/// Returns the overview as the web UI requests it.
fn overview(nodes: &[NodeInfo]) -> Value {
    let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
    let request = ListingRequest { by: Some("auto".into()), ..ListingRequest::default() };
    serde_json::to_value(Overview::new(&Health::new(&views, Vec::new(), false), &request)).unwrap()
}

#[test]
fn each_node_has_one_kind() {
    let agent = json!({"consul-network-segment": "", "board": "raspberry-pi"});
    let found = overview(&[
        node("a", agent.clone(), &["consul"], &[]),
        node("b", agent, &[], &[]),
        node("c", json!({}), &[], &[("serfHealth", "", "passing", "")]),
        node("d", json!({"board": "pico-w"}), &[], &[]),
        node("e", json!({"lictor-unregistered": "1"}), &[], &[]),
        node("f", json!({"device": "udp"}), &[], &[]),
        node("g", json!({"device": "mqtt"}), &[], &[]),
        node("h", json!({}), &[], &[]),
    ]);
    let kinds = json!({
        "a": "server", "b": "client", "c": "client", "d": "board", "e": "board", "f": "sleeping", "g": "mqtt", "h": "external",
    });
    assert_eq!(found["Kinds"]["Nodes"], kinds);
    assert_eq!(found["Kinds"]["Counts"]["board"]["passing"], 2);
    assert_eq!(found["Map"]["By"], "node kind");
}

#[test]
fn a_rollout_only_counts_live_boards_with_the_confirmed_release_as_updated() {
    let board = |model: &str, mut meta: Value, status: &str| {
        meta["board"] = json!(model);
        node(&format!("{meta}{status}"), meta, &[], &[("serfHealth", "", status, "")])
    };
    let found = overview(&[
        board("a", json!({"release": "17"}), "passing"),
        board("a", json!({"release": "17"}), "critical"),
        board("a", json!({"release": "17", "update": "17 trial"}), "passing"),
        board("a", json!({"release": "17", "crashes": "2"}), "passing"),
        board("a", json!({"release": "16", "update": "17 loading"}), "passing"),
        board("a", json!({"release": "16", "update": "17 refused: too long"}), "passing"),
        board("a", json!({"release": "16", "crash_loop": "17"}), "passing"),
        board("a", json!({"release": "15", "update": "16 returned"}), "passing"),
        // This rollout has reached all boards that it can reach.
        board("b", json!({"release": "3"}), "passing"),
        board("b", json!({"release": "2"}), "critical"),
    ]);
    let progress = json!({
        "Board": "a", "Release": 17, "Updated": 1, "Trial": 1, "Downloading": 1, "Failed": 3, "Unreachable": 1, "Pending": 1,
    });
    assert_eq!(found["Rollouts"], json!([progress]));
}
