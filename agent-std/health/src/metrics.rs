//! The problems of a datacenter and the readings of its boards and devices, in the text format of Prometheus.

use std::{collections::BTreeMap, fmt::Write as _};

use agent_base::name_case::fold;
use agent_embedded::report::{BOARD, FIRMWARE};

use crate::{
    Health, Item, ListingKind, ProblemKind, Severity,
    kinds::NodeKind,
    readings::{BATTERY, Reading, SIGNAL},
    reported_value,
    restarts::Start,
};

/// The name by which a request for a list asks for these metrics instead.
pub const LIST: &str = "metrics";

/// Maximum length in bytes of a label that a board chooses.
const MAX_LABEL: usize = 128;

/// Returns a value of a board or device, or `None` if it is unknown.
type Value = fn(&Item<'_>) -> Option<f64>;

/// The name, type, help text and value of each metric that has a series per board or device.
const OF_BOARDS: [(&str, &str, &str, Value); 5] = [
    ("lictor_board_up", "gauge", "1 while it answers or reports in time, else 0.", up),
    ("lictor_board_uptime_seconds", "gauge", "Time since its start, rounded down by the board.", uptime),
    ("lictor_board_restarts_total", "counter", "Its starts after the first one, as counted in its flash.", restarts),
    ("lictor_board_wifi_signal_dbm", "gauge", "Strength of its Wi-Fi signal.", |item| {
        Some(reported(item, SIGNAL)?.value)
    }),
    ("lictor_board_battery_percent", "gauge", "Charge of its battery.", battery),
];

/// Returns the page of a server that is not the leader. It has no other series, so that nothing is counted twice.
pub fn of_follower() -> String {
    complete(false)
}

/// Returns the page of the leader. Its cost is O(n log n) in the number of checks.
pub fn of_leader(health: &Health<'_>) -> String {
    let mut page = complete(!health.is_partial);
    problems(&mut page, health);
    let nodes = health.items(ListingKind::Nodes);
    let embedded =
        nodes.iter().filter_map(|item| Some((item, NodeKind::of_item(item).filter(|kind| kind.is_embedded())?)));
    let embedded: Vec<_> = embedded.collect();
    header(&mut page, "lictor_board_info", "gauge", "Always 1. Its labels describe a board or device.");
    for (item, kind) in &embedded {
        let label = |text: Option<&str>| text.map_or(String::new(), label_value);
        let site = site_label(item.node.map_or("", |node| node.site()));
        let (node, kind) = (escaped(item.name), <&str>::from(*kind));
        let (model, firmware) = (label(item.meta(BOARD).or(item.meta("model"))), label(item.meta(FIRMWARE)));
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            page,
            r#"lictor_board_info{{node="{node}",kind="{kind}",model="{model}",firmware="{firmware}"{site}}} 1"#
        );
    }
    for (name, kind, help, read) in OF_BOARDS {
        header(&mut page, name, kind, help);
        for (item, value) in embedded.iter().filter_map(|(item, _)| Some((item, read(item)?))) {
            let site = site_label(item.node.map_or("", |node| node.site()));
            let _ = writeln!(page, r#"{name}{{node="{}"{site}}} {value}"#, escaped(item.name));
        }
    }
    header(&mut page, "lictor_reading", "gauge", "A number in the output of a check of a board or device.");
    for (item, _) in &embedded {
        let (node, site) = (escaped(item.name), site_label(item.node.map_or("", |node| node.site())));
        for Reading { check, name, value, .. } in item.readings().current {
            let (check, name) = (escaped(check), escaped(name));
            let _ = writeln!(page, r#"lictor_reading{{node="{node}",check="{check}",name="{name}"{site}}} {value}"#);
        }
    }
    page
}

/// Escapes the value of a label, which is between quotes.
pub fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Escapes a value that a board may have chosen, and limits its length.
fn label_value(text: &str) -> String {
    escaped(&text[..text.floor_char_boundary(MAX_LABEL)])
}

/// Returns the label `site` with a comma in front, or nothing without a site.
fn site_label(site: &str) -> String {
    if site.is_empty() { String::new() } else { format!(r#",site="{}""#, label_value(&fold(site))) }
}

fn header(page: &mut String, name: &str, kind: &str, help: &str) {
    let _ = writeln!(page, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

fn complete(is_complete: bool) -> String {
    let mut page = String::new();
    header(&mut page, "lictor_health_complete", "gauge", "1 on the leader, if the token may read everything, else 0.");
    let _ = writeln!(page, "lictor_health_complete {}", u8::from(is_complete));
    page
}

fn problems(page: &mut String, health: &Health<'_>) {
    let mut counts: BTreeMap<(ProblemKind, &str, String), usize> = BTreeMap::new();
    // Zero would be a guess while ACLs hide something. Only a leader reports, so it never counts a missing one.
    for kind in ProblemKind::all()
        .filter(|kind| !health.is_partial && !matches!(kind, ProblemKind::NoLeader | ProblemKind::Maintenance))
    {
        counts.extend(
            [Severity::Warning, Severity::Critical].map(|severity| ((kind, severity.as_str(), String::new()), 0)),
        );
    }
    for symptom in health.symptoms() {
        let severity = if symptom.silenced_until > 0 { "silenced" } else { symptom.status.as_str() };
        *counts.entry((symptom.kind, severity, site_label(symptom.site))).or_default() += 1;
    }
    header(page, "lictor_problems", "gauge", "Problems now. Each node, and each failing check, counts by itself.");
    for ((kind, severity, site), count) in counts {
        let _ = writeln!(page, r#"lictor_problems{{kind="{}",severity="{severity}"{site}}} {count}"#, kind.name());
    }
}

fn up(item: &Item<'_>) -> Option<f64> {
    item.is_up().map(f64::from)
}

/// Returns a reading of the last report.
fn reported<'a>(item: &Item<'a>, name: &str) -> Option<Reading<'a>> {
    item.readings().current.into_iter().find(|reading| reading.is_reported(name))
}

fn uptime(item: &Item<'_>) -> Option<f64> {
    let text = reported_value(item.current_report()?, "uptime")?;
    let units = [('s', 1.0), ('m', 60.0), ('h', 3600.0), ('d', 86_400.0)];
    let seconds =
        |(unit, seconds): (char, f64)| Some(f64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * seconds);
    units.into_iter().find_map(seconds)
}

/// A board that saves nothing sends a random word instead of a number.
fn restarts(item: &Item<'_>) -> Option<f64> {
    let starts: u32 = Start::of(item.node?)?.id.parse().ok()?;
    Some(starts.checked_sub(1)?.into())
}

fn battery(item: &Item<'_>) -> Option<f64> {
    let Reading { value, unit, .. } = reported(item, BATTERY)?;
    (["", "%"].contains(&unit) && (0.0..=100.0).contains(&value)).then_some(value)
}

#[cfg(test)]
mod tests {
    use agent_base::model::NodeInfo;
    use serde_json::json;

    use super::*;
    use crate::{NodeView, tests::node};

    fn series(nodes: &[NodeInfo], is_partial: bool) -> Vec<String> {
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        let page = of_leader(&Health::new(&views, Vec::new(), is_partial));
        page.lines().filter(|line| !line.starts_with('#')).map(|line| line["lictor_".len()..].to_owned()).collect()
    }

    fn board(name: &str, start: &str, status: &str, report: &str) -> NodeInfo {
        let meta = json!({"board": "pico-w", "firmware": "1.2", "lictor-start": start});
        node(name, meta, &[], &[("serfHealth", "", status, ""), ("board", "", "passing", report)])
    }

    #[test]
    fn only_current_and_valid_readings_are_shown() {
        let door = |name, status, output| node(name, json!({"device": "udp"}), &[], &[("device", "", status, output)]);
        let nodes = [
            board("a", "8 brown-out", "passing", "reset=brown-out uptime=3h rssi=-61"),
            board("dead", "1", "critical", "uptime=9d rssi=-70"),
            board("odd", "r7f", "passing", "uptime=soon rssi=NaN battery=3700"),
            board("stuck", "r1", "passing", "TTL expired (last output before timeout follows): uptime=1d rssi=-50"),
            door("cell", "passing", "battery=3.7V"),
            door("door", "passing", "battery=90 battery=83%"),
            door("late", "critical", "no report since 2027-01-15T08:00:00Z, promised within 60 s. Before: battery=7"),
            door("unheard", "warning", "unknown: its gateway was down"),
            node("machine", json!({}), &[], &[("serfHealth", "", "passing", "")]),
        ];
        let mut found = series(&nodes, false);
        found.retain(|line| {
            (line.starts_with("board_") || line.starts_with("reading")) && !line.starts_with("board_info")
        });
        let expected = r#"board_up{node="a"} 1
            board_up{node="cell"} 1
            board_up{node="dead"} 0
            board_up{node="door"} 1
            board_up{node="late"} 0
            board_up{node="odd"} 1
            board_up{node="stuck"} 1
            board_uptime_seconds{node="a"} 10800
            board_restarts_total{node="a"} 7
            board_restarts_total{node="dead"} 0
            board_wifi_signal_dbm{node="a"} -61
            board_battery_percent{node="door"} 83
            reading{node="a",check="board",name="rssi"} -61
            reading{node="cell",check="device",name="battery"} 3.7
            reading{node="door",check="device",name="battery"} 83
            reading{node="odd",check="board",name="battery"} 3700"#;
        assert_eq!(found, expected.lines().map(str::trim).collect::<Vec<_>>());
    }

    #[test]
    fn no_problems_are_only_claimed_if_nothing_is_hidden() {
        let nodes = [board("a", "1", "critical", ""), board("b", "1", "critical", "")];
        let (failed, all) = (r#"problems{kind="failed",severity="critical"} 2"#, series(&nodes, false));
        for line in ["health_complete 1", failed, r#"problems{kind="crash-loop",severity="warning"} 0"#] {
            assert!(all.iter().any(|it| it == line), "{line}: {all:?}");
        }
        assert!(all.contains(&r#"problems{kind="check",severity="critical"} 0"#.to_owned()));
        let mut partial = series(&nodes, true);
        partial.retain(|line| !line.starts_with("board_"));
        assert_eq!(partial, ["health_complete 0", failed]);
    }

    #[test]
    fn a_site_is_a_label() {
        let meta = json!({"board": "pico-w", "site": "Acme"});
        let expected = [
            "health_complete 0",
            r#"problems{kind="failed",severity="critical",site="acme"} 1"#,
            r#"board_info{node="a",kind="board",model="pico-w",firmware="",site="acme"} 1"#,
            r#"board_up{node="a",site="acme"} 0"#,
        ];
        assert_eq!(series(&[node("a", meta, &[], &[("serfHealth", "", "critical", "")])], true), expected);
    }

    #[test]
    fn a_reading_has_its_check_and_site_as_labels() {
        let board =
            node("a", json!({"board": "pico-w", "site": "Acme"}), &[], &[("x\"} 1\n", "", "passing", "21.5 °C")]);
        let expected = r#"reading{node="a",check="x\"} 1\n",name="value",site="acme"} 21.5"#;
        assert_eq!(series(&[board], true).last().unwrap(), expected);
    }

    #[test]
    fn texts_of_boards_stay_inside_their_labels() {
        let meta = json!({"board": "x\"} 1\nup 0", "firmware": "ä".repeat(100)});
        let expected =
            format!(r#"board_info{{node="a\\",kind="board",model="x\"}} 1\nup 0",firmware="{}"}} 1"#, "ä".repeat(64));
        assert_eq!(series(&[node("a\\", meta, &[], &[])], true)[1], expected);
    }
}
