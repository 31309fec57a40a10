//! Tests which readings a node has: when they are current, and which stay within the limits.

use std::collections::BTreeSet;

use agent_base::model::{ListingRequest, NodeInfo};
use agent_core::rand::Rng;
use serde_json::{Value, json};

use super::*;
use crate::{Finding, Health, ListingKind, ListingQuery, NodeView, Page, remote, tests::node};

/// A board with passing checks, each as its ID and output.
fn board(name: &str, checks: &[(&str, &str)]) -> NodeInfo {
    let checks: Vec<_> = checks.iter().map(|(id, output)| (*id, "", "passing", *output)).collect();
    node(name, json!({"board": "pico-w"}), &[], &checks)
}

/// Calls `read` with the readings of the node `a`.
fn with<T>(nodes: &[NodeInfo], findings: Vec<Finding>, read: impl FnOnce(Readings<'_>) -> T) -> T {
    let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
    let health = Health::new(&views, findings, false);
    read(health.items(ListingKind::Nodes).iter().find(|item| item.name == "a").unwrap().readings())
}

/// Returns the readings of the node `a` as one text.
fn shown(nodes: &[NodeInfo], findings: Vec<Finding>) -> String {
    with(nodes, findings, |readings| {
        let mut parts: Vec<_> = readings.titled().map(|(title, reading)| format!("{title} {reading}")).collect();
        parts.extend((readings.left_out > 0).then(|| format!("{} left out", readings.left_out)));
        parts.extend(readings.has_outdated.then(|| "outdated".to_owned()));
        parts.join(", ")
    })
}

#[test]
fn each_check_has_its_own_readings() {
    let checks = [
        ("temperature", "21.5 °C"),
        ("board", "reset=pin uptime=3h writes=2 rssi=-61 sent=500k heap=41000 stack=7100 battery=83"),
        ("in", "t=1 t=2"),
        ("out", "t=3"),
        ("_node_maintenance", "2 hours"),
    ];
    let expected =
        "rssi -61 dBm, heap 41000 B, stack 7100 B, battery 83 %, in/t 2, out/t 3, temperature 21.5 °C, writes 2";
    assert_eq!(shown(&[board("a", &checks)], Vec::new()), expected);
    let wanted = ["t", "out/t", "temperature", "temperature/value", "nope"];
    let found = with(&[board("a", &checks)], Vec::new(), |all| wanted.map(|name| Some(all.find(name)?.value)));
    assert_eq!(found, [Some(2.0), Some(3.0), Some(21.5), Some(21.5), None]);
    let machine = node("a", json!({"consul-network-segment": ""}), &[], &[("load", "", "passing", "load=3")]);
    assert_eq!(shown(&[machine], Vec::new()), "");
}

#[test]
fn a_board_has_no_reading_that_may_be_out_of_date() {
    let board = |liveness, pump| {
        let checks =
            [("serfHealth", "", liveness, ""), ("air", "", "critical", "t=45"), ("pump", "", "critical", pump)];
        [node("a", json!({"board": "pico-w"}), &[], &checks)]
    };
    let announced = |tag, value| Finding::announced("a", [(tag, value)].into_iter(), true);
    let expired = "TTL expired (last output before timeout follows): flow=3";
    for (nodes, findings, expected) in [
        (board("passing", "flow=3"), Vec::new(), "t 45, flow 3"),
        (board("critical", "flow=3"), Vec::new(), "outdated"),
        (board("warning", "flow=3"), Vec::new(), "outdated"),
        (board("passing", "flow=3"), announced("sync", "no-server"), "outdated"),
        (board("passing", "flow=3"), vec![remote::late("a")], "outdated"),
        (board("passing", "flow=3"), announced("acl_denied", "check:pump"), "t 45, outdated"),
        (board("passing", expired), Vec::new(), "t 45, outdated"),
        (board("passing", "Timed out (30s) running check"), Vec::new(), "t 45"),
    ] {
        assert_eq!(shown(&nodes, findings), expected);
    }
}

#[test]
fn a_device_has_readings_while_it_is_heard_in_time() {
    let late = "no report since 2027-01-15T08:00:00Z, promised within 60 s. Before: battery=7";
    for (gateway, status, output, expected) in [
        ("passing", "passing", "temp=21.5 battery=83%", "battery 83 %, temp 21.5"),
        ("passing", "warning", "battery=7", "battery 7"),
        ("passing", "critical", late, "outdated"),
        ("passing", "warning", &format!("unknown: {late}"), "outdated"),
        ("critical", "passing", "battery=83", "outdated"),
        ("critical", "warning", "battery=7", "outdated"),
    ] {
        let nodes = [
            node("a", json!({"device": "udp", "gateway": "g"}), &[], &[("device", "", status, output)]),
            node("g", json!({}), &["device-gateway"], &[("serfHealth", "", gateway, "")]),
        ];
        assert_eq!(shown(&nodes, Vec::new()), expected, "{gateway} {status} {output}");
    }
    for (status, output, expected) in
        [("warning", "3 of 5 entities are not available.", "power 9"), ("critical", "lwt: offline", "outdated")]
    {
        let checks = [("device", "", status, output), ("meter", "", "passing", "power=9")];
        let lamp = node("a", json!({"device": "mqtt", "broker": "mq:1883"}), &[], &checks);
        assert_eq!(shown(&[lamp], Vec::new()), expected);
    }
}

#[test]
fn noise_pushes_out_no_other_reading() {
    let noise: String = (0..1000).map(|at| format!("n{at}={at} ")).collect();
    let (long_name, long_id) = (format!("{}=1", "n".repeat(MAX_NAME + 1)), "c".repeat(MAX_CHECK + 1));
    let mut nodes = [board(
        "a",
        &[
            ("a-page", &noise),
            ("a-log", &noise),
            ("board", "writes=2 rssi=-61 heap=1 stack=2 battery=3"),
            ("long", &long_name),
            (&long_id, "t=1"),
            ("weather", "t=1 rain=2 wind=3"),
        ],
    )];
    nodes[0].checks.as_mut().unwrap()[0].kind = "http".into();
    let logged: String = (0..9).map(|at| format!("n{at} {at}, ")).collect();
    let expected =
        format!("rssi -61 dBm, heap 1 B, stack 2 B, battery 3 %, {logged}t 1, rain 2, wind 3, 1994 left out");
    assert_eq!(shown(&nodes, Vec::new()), expected);
}

#[test]
fn a_list_is_sorted_by_a_reading_and_boards_without_it_come_last() {
    let nodes = [("a", "t=-"), ("b", "t=9"), ("c", "t=-10.5 °C"), ("d", "t=10 rain=1")];
    let nodes = nodes.map(|(name, output)| board(name, &[("air", output)]));
    let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
    let health = Health::new(&views, Vec::new(), false);
    let request = |sort: &str, reading: &str| ListingRequest {
        list: "boards".into(),
        sort: sort.into(),
        reading: reading.into(),
        ..ListingRequest::default()
    };
    let page = |sort| json!(Page::new(&health, &ListingQuery::new(&request(sort, "t")).unwrap()));
    let names = |page: Value| page["Rows"].as_array().unwrap().iter().map(|row| row["Name"].clone()).collect::<Value>();
    assert_eq!(names(page("Reading")), json!(["c", "b", "d", "a"]));
    assert_eq!(names(page("Reading:desc")), json!(["d", "b", "c", "a"]));
    let by_name = page("Name");
    assert_eq!(by_name["Readings"], json!(["rain", "t"]));
    assert_eq!(by_name["Rows"][2]["Reading"], json!({"Check": "air", "Name": "t", "Value": -10.5, "Unit": "°C"}));
    assert!(ListingQuery::new(&request("Reading", "")).is_err());
}

#[test]
fn one_board_cannot_push_common_names_out_of_a_list() {
    let rare: Vec<String> = (0..100).map(|at| format!("a{at}")).collect();
    let names = rare.iter().map(String::as_str).chain(["zinc", "zinc"]);
    let reading = |name| Reading { check: "air", service: "", name, value: 1.0, unit: "" };
    let known = known_names(names.map(|name| Readings { current: vec![reading(name)], ..Readings::default() }));
    assert_eq!((known.len(), known.last().unwrap().as_ref()), (MAX_KNOWN, "zinc"));
}

fn rng(seed: u64) -> Rng {
    Rng::from_seed(&std::array::from_fn(|at| seed.to_le_bytes()[at % 8]))
}

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len())]
}

#[test]
fn written_numbers_are_read_back_among_other_words() {
    const OTHERS: [&str; 7] = ["ok", "up=3h", "ip=10.0.0.7", "http://a/?b=1&c=2", "v=1.2.3", "x=nan", "y=1,5"];
    agent_seeds::each(0..200u64, |seed| {
        let rng = &mut rng(seed);
        let (mut output, mut written) = ("state:".to_owned(), Vec::new());
        for at in 0..rng.below(MAX_READINGS + 1) {
            let value = (rng.below(2_000_000) as f64 - 1e6) / [1.0, 10.0, 1000.0][rng.below(3)];
            let (unit, end) = (pick(rng, &["", "%", "°C", " V"]), pick(rng, &["", ",", ";", "\n"]));
            output += &format!(" n{at}={value}{unit}{end} {}", pick(rng, &OTHERS));
            written.push((format!("n{at}"), value, unit.trim().to_owned()));
        }
        let owned = |it: &Reading<'_>| (it.name.to_owned(), it.value, it.unit.to_owned());
        let nodes = [board("a", &[("air", &output)])];
        let found = with(&nodes, Vec::new(), |all| all.current.iter().map(owned).collect::<Vec<_>>());
        assert_eq!(found, written, "{output}");
    });
}

#[test]
fn any_outputs_stay_within_the_limits_in_any_order_of_checks() {
    const PIECES: [&str; 24] = [
        " ",
        " ",
        " ",
        " a=",
        " b=",
        " value=",
        " rssi=",
        "=",
        "1",
        "1",
        "9999999999",
        "0",
        "-",
        ".",
        ",",
        "e+",
        "e",
        "inf",
        "°",
        "%",
        "é",
        "\"",
        "\n",
        " nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn",
    ];
    let mut has_left_out = false;
    agent_seeds::each(0..200u64, |seed| {
        let rng = &mut rng(seed);
        let checks = (0..rng.below(30)).map(|at| {
            let id = if at == 0 { "board".to_owned() } else { format!("{}{at}", "c".repeat(rng.below(140))) };
            (id, (0..rng.below(200)).map(|_| pick(rng, &PIECES)).collect::<String>())
        });
        let checks: Vec<_> = checks.collect();
        let mut checks: Vec<(&str, &str)> = checks.iter().map(|(id, output)| (&**id, &**output)).collect();
        let nodes = [board("a", &checks)];
        with(&nodes, Vec::new(), |Readings { current, left_out, .. }| {
            let series: BTreeSet<_> = current.iter().map(|it| (it.check, it.name)).collect();
            assert!(series.len() == current.len() && series.len() <= MAX_READINGS, "{current:?}");
            for reading in current {
                assert!(reading.name.len() <= MAX_NAME && reading.check.len() <= MAX_CHECK, "{reading:?}");
                assert!((reading.value as f32).is_finite() && reading.to_string().len() < 100, "{reading:?}");
            }
            has_left_out |= left_out > 0;
        });
        checks.reverse();
        assert_eq!(shown(&[board("a", &checks)], Vec::new()), shown(&nodes, Vec::new()));
    });
    assert!(has_left_out || agent_seeds::given::<u64>().is_some());
}
