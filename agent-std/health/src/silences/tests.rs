use agent_base::{listed::NodeView, model::NodeInfo};
use serde_json::{Value, json};

use super::*;
use crate::{Finding, Health, Overview};

/// A failed board, and a machine with failing checks. One of them has the name of a kind.
fn site() -> Value {
    json!([
        {"Node": "oven", "Services": [{"ID": "web", "Service": "web"}], "Checks": [{"CheckID": "serfHealth", "Status": "critical"}]},
        {"Node": "pi", "Services": [{"ID": "web", "Service": "web"}], "Checks": [
            {"CheckID": "http", "Name": "Front page", "Status": "critical", "ServiceID": "web", "ServiceName": "web"},
            {"CheckID": "disk", "Status": "warning"},
            {"CheckID": "load", "Status": "passing"}]},
    ])
}

/// Runs `test` with these nodes, in a cluster without a leader in which the disk of `pi` is full.
fn with<T>(nodes: &Value, silences: &[Silence], test: impl FnOnce(&Health<'_>) -> T) -> T {
    let nodes: Vec<NodeInfo> = serde_json::from_value(nodes.clone()).unwrap();
    let nodes: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
    let findings = vec![Finding::no_leader(), Finding::new(ProblemKind::Disk, "pi", "full")];
    test(&Health::new(&nodes, findings, false).with_silences(Silences::new(silences.to_vec())))
}

fn silence([node, service, problem]: [&str; 3]) -> Silence {
    let [node, service, problem, reason] = [node, service, problem, "repair"].map(str::to_owned);
    Silence { node, service, problem, reason, until: 9, since: 0 }
}

/// Returns the names of the symptoms that the stored `silences` cover.
fn covered(nodes: &Value, silences: &[Silence]) -> Vec<String> {
    with(nodes, silences, |health| {
        health.symptoms().iter().filter(|it| it.silenced_until == 9).map(|it| it.name.to_owned()).collect()
    })
}

fn accept(stored: &[Silence], asked: Silence) -> Result<Silence, String> {
    with(&site(), stored, |health| health.accept_silence(asked, 1, |it| it.service == "job"))
}

#[test]
fn a_stored_silence_covers_what_matches_all_its_names() {
    for (target, names) in [
        (["OVEN", "", ""], &["no answer"][..]),
        (["pi", "", ""], &["Front page", "disk", "disk full"]),
        (["", "web", ""], &["Front page"]),
        (["pi", "", "http"], &["Front page"]),
        (["", "", "front page"], &["Front page"]),
        (["", "", "failed"], &["no answer"]),
        (["", "", "serfHealth"], &["no answer"]),
        (["", "", "check"], &["Front page", "disk"]),
        (["oven", "", "no answer"], &["no answer"]),
        (["pi", "", "disk"], &["disk", "disk full"]),
        (["pi", "", "check:disk"], &["disk"]),
        (["pi", "", "kind:disk"], &["disk full"]),
        (["pi", "", "check:disk full"], &[]),
        (["pi", "", "failed"], &[]),
        (["", "", "no-leader"], &[]),
    ] {
        assert_eq!(covered(&site(), &[silence(target)]), names, "{target:?}");
    }
}

#[test]
fn the_latest_end_counts_also_for_a_removed_check() {
    let until = |target, until| Silence { until, ..silence(target) };
    let all = Silences::new(vec![until(["", "job", ""], 5), until(["pi", "", "Done"], 7), until(["pi", "db", ""], 9)]);
    assert_eq!(all.until_of_removed("PI", "", "job", "id", "done"), 7);
    assert_eq!(all.until_of_removed("oven", "", "job", "id", "done"), 5);
    assert_eq!(all.until_of_removed("oven", "", "job-sidecar-proxy", "id", "done"), 5);
    assert_eq!(all.until_of_removed("oven", "", "db", "id", "done"), 0);
}

#[test]
fn printed_names_are_accepted_and_stored_without_ambiguity() {
    for (asked, stored, printed) in [
        (["pi", "", "web: Front page"], ["pi", "web", "Front page"], "Front page of the service web on pi"),
        (["", "web", "web: http"], ["", "web", "http"], "http of the service web"),
        (["pi", "", "keeps restarting"], ["pi", "", "keeps restarting"], "keeps restarting on pi"),
        (["pi", "", "failed"], ["pi", "", "failed"], "no answer on pi"),
        (["pi", "", "kind:failed"], ["pi", "", "failed"], "no answer on pi"),
        (["pi", "", "load"], ["pi", "", "load"], "load on pi"),
        (["pi", "", "disk"], ["pi", "", "check:disk"], "disk on pi"),
        (["pi", "", "disk full"], ["pi", "", "disk full"], "disk full on pi"),
        (["pi", "", "kind:disk"], ["pi", "", "kind:disk"], "disk full on pi"),
        (["oven", "", "disk"], ["oven", "", "disk"], "disk full on oven"),
        (["oven", "web", ""], ["oven", "web", ""], "the service web on oven"),
        (["", "", "job: done"], ["", "job", "done"], "done of the service job"),
    ] {
        let accepted = accept(&[], silence(asked)).unwrap();
        assert_eq!(accepted, silence(stored));
        assert_eq!(describe(&accepted), printed);
        let all = Silences::new(vec![silence(["pi", "", ""]), accepted.clone()]);
        assert_eq!(all.find(&silence(asked)), Some(&accepted), "{asked:?}");
    }
}

#[test]
fn another_spelling_changes_or_ends_the_same_silence() {
    for [stored, typed] in [["failed", "No answer"], ["no answer", "failed"], ["check:disk", "disk"], ["gone", "gone"]]
    {
        let stored = [silence(["pi", "", stored])];
        let typed = silence(["pi", "", typed]);
        assert_eq!(Silences::new(stored.to_vec()).find(&typed), Some(&stored[0]));
        assert_eq!(accept(&stored, typed).as_ref(), Ok(&stored[0]));
    }
    let all = Silences::new(vec![silence(["pi", "web", "http"])]);
    for other in [["pi", "", ""], ["pi", "web", ""], ["", "web", "http"], ["pi", "db", "web: http"]] {
        assert_eq!(all.find(&silence(other)), None, "{other:?}");
    }
}

#[test]
fn a_silence_that_could_never_cover_anything_is_refused() {
    let pi = || silence(["pi", "", ""]);
    for (silence, cause) in [
        (silence(["", "", ""]), "name a node"),
        (silence(["web", "", ""]), "no node \"web\", but a service"),
        (silence(["pi", "db", ""]), "no service \"db\" on \"pi\""),
        (silence(["pi", "", "dsk"]), "of [\"Front page\", \"disk\", \"disk full\", \"http\", \"load\"]"),
        (silence(["", "web", "failed"]), "no kind of problem there"),
        (silence(["pi", "", "web: "]), "no kind of problem there"),
        (silence(["pi", "", "web: disk"]), "no kind of problem there"),
        (silence(["pi", "", "check:"]), "no kind of problem there"),
        (silence(["", "", "no-leader"]), "cannot be silenced"),
        (silence(["", "", "no leader"]), "cannot be silenced"),
        (Silence { reason: "a\u{1b}[2J".into(), ..pi() }, "one line"),
        (Silence { until: 1, ..pi() }, "in the past"),
        (Silence { until: u64::MAX, ..pi() }, "a year"),
    ] {
        let why = accept(&[], silence).unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn a_sidecar_is_covered_as_far_as_its_service_is() {
    let nodes = |[http, queue, load]: [&str; 3]| {
        let check = |id: &str, status: &str, suffix: &str| json!({"CheckID": id, "Type": id, "Status": status, "ServiceID": format!("web1{suffix}"), "ServiceName": format!("web{suffix}")});
        let sidecar = ["alias", "tcp"].map(|id| check(id, "critical", SIDECAR));
        let of_node = json!({"CheckID": "load", "Status": load});
        json!([{"Node": "n", "Checks": [check("http", http, ""), check("queue", queue, ""), of_node, sidecar[0], sidecar[1]]}])
    };
    let (up, down) = ("passing", "critical");
    for (statuses, target, names) in [
        ([down, up, up], ["", "web", ""], &["http", "alias", "tcp"][..]),
        ([down, up, up], ["other", "web", ""], &[]),
        ([down, up, up], ["", "web-sidecar-proxy", ""], &["alias", "tcp"]),
        ([down, up, up], ["n", "web", "http"], &["http", "alias"]),
        ([down, down, up], ["n", "web", "http"], &["http"]),
        ([up, down, up], ["n", "web", "http"], &[]),
        ([up, up, up], ["n", "web", "http"], &["alias"]),
        ([up, up, down], ["n", "", "load"], &["load", "alias"]),
    ] {
        assert_eq!(covered(&nodes(statuses), &[silence(target)]), names, "{statuses:?} {target:?}");
    }
}

#[test]
fn a_silenced_gateway_covers_that_its_devices_are_unknown_but_not_their_failures() {
    let device = |name: &str, gateway: &str, status: &str| json!({"Node": name, "Meta": {"device": "udp", "gateway": gateway}, "Checks": [{"CheckID": "device", "Status": status}]});
    let nodes = json!([
        {"Node": "gw", "Checks": [{"CheckID": "serfHealth", "Status": "critical"}]},
        device("door", "gw", "passing"),
        device("smoke", "gw", "critical"),
        device("cellar", "other", "passing"),
    ]);
    for problem in ["", "failed", "no answer"] {
        assert_eq!(covered(&nodes, &[silence(["gw", "", problem])]), ["no answer", "no gateway"]);
    }
    assert_eq!(covered(&nodes, &[silence(["gw", "", "config"])]), [""; 0]);
}

#[test]
fn the_targets_of_each_problem_cover_it_and_no_other() {
    let check = |id: &str, name: &str, service: &str, output: &str| json!({"CheckID": id, "Name": name, "ServiceID": service, "ServiceName": service, "Status": "critical", "Output": output});
    let lamp = |name: String, output| json!({"Node": name, "Checks": [check("device", "Device", "", output)]});
    let mut nodes: Vec<Value> = (0..7).map(|number| lamp(format!("lamp-{number}"), "no power")).collect();
    nodes.push(lamp("smoke".into(), "battery=1"));
    nodes.push(json!({"Node": "pi", "Checks": [
        check("disk", "", "", "91 %"), check("own", "ping", "", "slow"), check("a", "ping", "web", "lost"),
        check("b", "http", "db", "lost"), check("c", "http", "db", "500"),
    ]}));
    let nodes = json!(nodes);
    let problems = |silences: &[Silence]| {
        let overview = with(&nodes, silences, |health| json!(Overview::new(health, &<_>::default())));
        let all = overview["Problems"].as_array().unwrap().iter();
        Vec::from_iter(all.filter(|problem| problem["Kind"] != "no-leader").cloned())
    };
    assert_eq!(problems(&[]).len(), 7);
    for problem in problems(&[]) {
        let stored = problem["Targets"].as_array().unwrap().iter().map(|target| {
            let asked = silence(["Node", "Service", "Problem"].map(|field| target[field].as_str().unwrap()));
            with(&nodes, &[], |health| health.accept_silence(asked, 1, |_| false)).unwrap()
        });
        for after in problems(&stored.collect::<Vec<_>>()) {
            assert_eq!(after["Silenced"] == 9, after["Output"] == problem["Output"], "{problem} {after}");
        }
    }
}
