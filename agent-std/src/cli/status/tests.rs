use super::{text::Shown, *};
use crate::cli::tests::run_with;

/// Returns the exit code and the first line of `-check`, and the text.
fn shown(has_leader: bool, problems: Value, hidden: Option<bool>, trouble: &str) -> (u8, String, String) {
    let mut overview = json!({
        "Nodes": { "passing": 2, "critical": 1 }, "Services": { "passing": 4 }, "Boards": {}, "Devices": { "passing": 1 },
        "ProblemCount": problems.as_array().unwrap().len(), "Problems": problems,
    });
    hidden.into_iter().for_each(|hidden| overview["Hidden"] = hidden.into());
    let member = |name: &str, server, trouble: &str| ServerRow {
        name: name.into(),
        alive: true,
        server,
        trouble: trouble.into(),
    };
    let found = json!([{ "Name": "s1", "Address": "10.0.0.1" }, { "Name": "s2", "Address": "10.0.0.2" }]);
    let shown = Shown {
        leader: &Leader { leader: has_leader, since: 1_766_433_600_000, servers: 3, failed: vec!["s3".into()] },
        leader_address: if has_leader { "10.0.0.2:8300" } else { "" },
        expected: Some(&read(&json!({ "Expected": if has_leader { 2 } else { 3 }, "Found": found })).unwrap()),
        members: &[member("s1", true, ""), member("s2", true, ""), member("web", false, trouble)],
        overview: &read(&overview).unwrap(),
        versions: &Versions::default(),
        is_current: hidden.is_some(),
    };
    let (code, line) = check::judge(&shown, None);
    (code, line, shown.text())
}

fn problem(kind: &str, status: &str, output: &str) -> Value {
    json!({ "Kind": kind, "Status": status, "Name": "disk", "Nodes": ["web"], "NodeCount": 1, "Output": output })
}

#[test]
fn a_healthy_cluster_takes_a_few_lines() {
    let (code, line, text) = shown(true, json!([]), Some(false), "");
    assert_eq!((code, line.as_str()), (0, "LICTOR OK - no problem | critical=0;;;0 warning=0;;;0"));
    assert_eq!(
        text,
        "Servers   2  s1, s2 (leader)\nNodes     3  2 passing, 1 critical\nServices  4  4 passing\nDevices   1  1 passing\n\n\
         No check fails."
    );
}

#[test]
fn mixed_versions_are_named_and_are_no_problem() {
    let member = |name: &str, role: &str, build: &str| json!({ "Name": name, "Status": 1, "Tags": { "role": role, "build": build } });
    let members = json!([
        member("s1", "consul", "1.8.7:lictor-0.2.0+later"),
        member("s2", "consul", "1.8.7:lictor-0.1.0+later"),
        member("oven", "node", "1.8.7"),
    ]);
    let overview = json!({
        "Nodes": { "passing": 9 }, "Services": {}, "Boards": {}, "ProblemCount": 0, "Problems": [],
        "RemoteBoardsByVersion": { "lictor 0.2.0": { "Count": 6, "Names": ["a", "b", "c", "d", "e"] } },
    });
    let overview: Overview<'_> = read(&overview).unwrap();
    let mut versions = versions_of(&read::<Vec<_>>(&members).unwrap());
    versions.nodes_by_version.merge(&overview.remote_boards_by_version);
    let shown = Shown {
        leader: &Leader { leader: true, ..Leader::default() },
        leader_address: "",
        expected: None,
        members: &[],
        overview: &overview,
        versions: &versions,
        is_current: true,
    };
    let expected = "
Versions  3  lictor 0.1.0 on s2
             lictor 0.2.0 on s1, a, b, c, d and 2 more
             unknown (board firmware) on oven

To use remote boards, these servers need Lictor 0.2.0: s2

To use the history and silences, these servers need Lictor 0.2.0: s2

To use device restart, identify and logs, these servers need Lictor 0.2.0: s2

To use sites, these servers need Lictor 0.3.0: s1, s2

To use the rule on_call, these servers need Lictor 0.3.0: s1, s2

To use watched hosts, these servers need Lictor 0.4.0: s1, s2

No check fails.";
    assert!(shown.text().ends_with(expected), "{}", shown.text());
    assert_eq!(check::judge(&shown, None).0, 0);
}

#[test]
fn a_missing_server_is_no_warning_while_a_silence_covers_it() {
    let code = |expected: usize, kind: &str, nodes: &[&str]| {
        let problem =
            json!({ "Kind": kind, "Status": "maintenance", "Silenced": 9, "Nodes": nodes, "NodeCount": nodes.len() });
        let overview = json!({ "Nodes": { "passing": 2 }, "Services": {}, "Boards": {}, "ProblemCount": 1, "Problems": [problem] });
        let servers = json!({ "Expected": expected, "Found": [{}, {}], "Missing": [{ "Name": "s3" }] });
        let shown = Shown {
            leader: &Leader { leader: true, ..Leader::default() },
            leader_address: "",
            expected: Some(&read(&servers).unwrap()),
            members: &[],
            overview: &read(&overview).unwrap(),
            versions: &Versions::default(),
            is_current: true,
        };
        check::judge(&shown, Some("a server is missing")).0
    };
    assert_eq!(code(3, "failed", &["s3"]), 0);
    assert_eq!(code(3, "servers", &[]), 0);
    assert_eq!(code(3, "failed", &["web"]), 1);
    assert_eq!(code(3, "servers", &["s1"]), 1);
    assert_eq!(code(4, "failed", &["s3"]), 1);
}

#[test]
fn what_is_hidden_or_out_of_date_is_not_green() {
    let (code, _, text) = shown(true, json!([]), Some(true), "");
    assert!(code == 3 && text.contains("\n\nACLs hide") && !text.contains("No check fails"), "{text}");
    let (code, _, text) = shown(true, json!([problem("check", "critical", "")]), Some(true), "");
    assert!(code == 2 && text.contains("\n\nACLs hide"), "{text}");
    let (code, _, text) = shown(false, json!([]), Some(false), "");
    assert!(text.starts_with("The cluster has no leader since 2025-12-22T20:00:00Z, so nothing"), "{text}");
    assert!(code == 2 && text.contains("Servers   2 of 3") && !text.contains("No check fails"), "{text}");
}

#[test]
fn advice_stands_once_above_the_table() {
    let why = "cannot register: no token. Provision it";
    let (code, _, text) = shown(true, json!([problem("registration", "warning", why)]), Some(false), why);
    assert!(code == 1 && text.ends_with("\nregistration  warning  web           cannot register: no token"), "{text}");
    assert_eq!(text.matches(&format!("\nweb: {why}\n")).count(), 1, "{text}");
    // An older agent does not have the problem in its overview.
    let (code, _, text) = shown(true, json!([]), None, why);
    assert!(code == 1 && text.ends_with(&format!("\nweb: {why}")), "{text}");
}

#[test]
fn failed_nodes_share_their_advice() {
    let mut problems = [(); 2].map(|()| problem("failed", "critical", "It cannot be probed. Use -remote"));
    problems[1]["Nodes"] = json!(["pump"]);
    let (_, _, text) = shown(true, json!(problems), Some(false), "");
    assert!(text.contains("\nweb, pump: It cannot be probed. Use -remote\n"), "{text}");
    assert_eq!(["-remote", "cannot be probed"].map(|part| text.matches(part).count()), [1, 3], "{text}");
}

#[test]
fn a_cause_keeps_its_end_and_cannot_control_a_terminal() {
    let mut hostile = problem("check", "warning", &format!("\n\u{1b}[2J{}\nconnection refused", "x".repeat(500)));
    hostile["Name"] = "a|b\u{9b}".into();
    let (code, line, text) = shown(true, json!([hostile, problem("maintenance", "maintenance", "")]), Some(false), "");
    assert_eq!(
        (code, line.as_str()),
        (1, "LICTOR WARNING - 0 critical, 1 warning: a¦b  on web | critical=0;;;0 warning=1;;;0")
    );
    assert!(
        text.contains("x…x") && text.contains("x connection refused\n") && !text.contains(['\u{1b}', '\u{9b}']),
        "{text}"
    );
    assert_eq!(shown(true, json!([problem("maintenance", "maintenance", "")]), Some(false), "").0, 0);
}

#[test]
fn every_error_of_a_check_is_unknown() {
    for (more, plain, checked) in
        [("-stale", 1, 3), ("-nope", 1, 3), ("-format=xml", 1, 3), ("-token-file=/no/file", 1, 3)]
    {
        let run = |args: &[&str]| {
            run_with(agent_base::product::Product::Lictor, args, &[("CONSUL_HTTP_ADDR", "127.0.0.1:1")], "")
        };
        assert_eq!((run(&["status", more]).code, run(&["status", "-check", more]).code), (plain, checked), "{more}");
    }
}
