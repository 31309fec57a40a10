//! The history, silences and boards that are awaited, through the commands in a secure cluster.

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::{Cluster, SETTLE_TIMEOUT},
    dns,
    http::{list, text},
    wait,
};
use serde_json::{Value, json};

/// Runs `status -check`, which must end with this exit code. Returns its output.
fn status(cluster: &Cluster, code: i32) -> Result<String> {
    let outcome = cluster.manager().outcome("status -check")?;
    assert_eq!(outcome.code, code, "{outcome:?}");
    Ok(outcome.out)
}

/// Checks that `status -check` does not name `part`, whatever its exit code.
fn status_lacks(cluster: &Cluster, part: &str) -> Result<()> {
    let shown = cluster.manager().outcome("status -check")?.out;
    wait::check(!shown.contains(part), || shown)
}

/// Writes a node without an agent, as soon as a leader takes it.
fn register(cluster: &Cluster, node: &Value) -> Result<()> {
    wait::until("a write", SETTLE_TIMEOUT, || cluster.put("/v1/catalog/register", node)).map(drop)
}

/// Writes the check of a node without an agent.
fn set(cluster: &Cluster, node: &str, status: &str) -> Result<()> {
    let check = json!({"CheckID": "fuse", "Name": "fuse", "Status": status, "Output": "blown"});
    register(cluster, &json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": node}, "Check": check}))
}

#[test]
fn a_silence_needs_an_operator_survives_a_restart_and_ends_in_an_alert() -> Result<()> {
    let mut cluster = Cluster::secure().alerts("2s").start()?;
    set(&cluster, "lamp", "critical")?;
    cluster.receiver.wait_for_alerts("lamp", &["firing"])?;

    let silence = ["silence", "lamp", "-until=3d", "-reason=waits for a fuse"];
    let image = cluster.provision("oven", &[])?;
    let board = format!("-token={}", Settings::decode(&image)?.token);
    for node in ["lamp", "oven"] {
        is_refused(cluster.run(&[&["silence", node, &board], &silence[2..]].concat()), "Permission denied")?;
    }
    is_refused(cluster.manage("silence lanp -until=1h -reason=x"), "there is no node \"lanp\"")?;
    is_refused(cluster.manage(&[&silence[..], &["-service="]].concat()), "-service is empty")?;
    assert!(cluster.manage(&silence)?.starts_with("Silenced lamp until "));
    cluster.manage(&["silence", "-problem=never-joined", "-until=1h", "-reason=in the drawer"])?;
    let shown = status(&cluster, 0)?;
    assert!(shown.contains("2 silenced") && shown.contains("waits for a fuse"), "{shown}");
    dns::resolves(cluster.server().dns(), "lamp.service.consul", &[])?;
    let token = cluster.request("PUT", "/v1/acl/token", "{}")?;
    let stranger = format!("-token={}", text(&token, "SecretID"));
    assert!(!cluster.run(&["silence", &stranger])?.contains("fuse"), "a reason needs the right to read its node");

    // The alert of another node shows that the leader has had the time for one.
    cluster.restart()?;
    set(&cluster, "fan", "critical")?;
    cluster.receiver.wait_for_alerts("fan", &["firing"])?;
    cluster.receiver.wait_for_alerts("lamp", &["firing"])?;
    cluster.manage(&["silence", "lamp", "-until=2s", "-reason=almost done"])?;
    cluster.receiver.wait_for_alerts("lamp", &["firing", "firing"])?;
    set(&cluster, "lamp", "passing")?;
    let end = cluster.receiver.wait_for_alerts("lamp", &["firing", "firing", "resolved"])?;
    assert!(text(&end, "text").starts_with("RESOLVED fuse on lamp after "), "{end}");
    is_refused(cluster.manage("silence lamp -end"), "no silence")?;
    cluster.manage("silence -problem=never-joined -end")?;
    assert_eq!(cluster.get("/v1/operator/silences")?, json!([]));

    // The restart has left a gap, which is neither up nor down.
    let history = wait::until("the end in the history", SETTLE_TIMEOUT, || {
        let history = cluster.get("/v1/health/history?node=lamp")?;
        wait::check(list(&history["Entries"]).iter().all(|it| it["End"] != 0), || history.to_string()).map(|()| history)
    })?;
    let [gap, problem] = [0, 1].map(|at| &history["Entries"][at]);
    assert_eq!([text(gap, "Type"), text(problem, "Cause")], ["unknown", "blown"], "{history}");
    let lasted = |entry: &Value| entry["End"].as_u64().unwrap() - entry["Start"].as_u64().unwrap();
    let down = history["Availability"][0]["Down"].as_u64().unwrap();
    assert!(lasted(gap) > 0 && (1..lasted(problem)).contains(&down), "{history}");
    has(&cluster.manager().wait_for("history lamp -since=1h", &["blown"])?, "30 days")?;
    is_refused(cluster.run(&["history", "lamp", &stranger]), "may not read it")
}

#[test]
fn a_board_is_awaited_without_an_alert_and_its_replacement_keeps_the_alert() -> Result<()> {
    let cluster = Cluster::secure().alerts("2s").start()?;
    cluster.provision("drawer", &["-node-meta=room:attic"])?;
    has(&status(&cluster, 1)?, "never joined on drawer")?;
    assert_eq!(cluster.get("/v1/catalog/node/drawer")?["Node"]["Meta"]["room"], "attic");
    dns::resolves(cluster.server().dns(), "drawer.node.consul", &[])?;

    // This is how `keep_dead_boards` leaves a board.
    cluster.provision("oven", &[])?;
    let check = json!({"CheckID": "serfHealth", "Status": "critical", "Output": "Agent not live or unreachable"});
    let dead = json!({"Node": "oven", "Address": "10.0.0.2", "NodeMeta": {"board": "pico-w"}, "Check": check});
    cluster.put("/v1/catalog/register", &dead)?;
    cluster.receiver.wait_for_alerts("oven", &["firing"])?;
    cluster.provision("oven", &["-replace"])?;
    // The command does this if the former board is still a member.
    cluster.request("PUT", "/v1/agent/force-leave/oven?prune", "").unwrap_err();
    cluster.provision("drawer", &["-replace"])?;
    set(&cluster, "fan", "critical")?;
    cluster.receiver.wait_for_alerts("fan", &["firing"])?;
    cluster.receiver.wait_for_alerts("oven", &["firing"])?;
    cluster.receiver.wait_for_alerts("drawer", &[])?;
    cluster.manager().wait_for("status", &["the spare has not joined yet"])?;
    cluster.manager().wait_for("history oven", &["ongoing"])?;

    cluster.manage("device remove drawer")?;
    status_lacks(&cluster, "drawer")
}

#[test]
fn silences_take_printed_names_and_hide_the_checks_of_hidden_services() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let check = json!({"CheckID": "payroll", "ServiceID": "job", "Status": "critical"});
    let checks = json!([check, {"CheckID": "load", "Status": "passing"}]);
    let node = json!({"Node": "pi", "Address": "10.0.0.1", "Service": {"Service": "job"}, "Checks": checks});
    register(&cluster, &node)?;
    let silence = |args: &[&str]| cluster.run(&[&["silence", "-cluster=cluster"], args].concat());
    let create = |args: &[&str]| silence(&[args, &["-until=150m", "-reason=repair"]].concat());
    for problem in ["-problem=payroll", "-problem=load", "-problem=failed", "-problem=no answer"] {
        let said = create(&["pi", problem])?;
        assert!(said.trim().ends_with(", for 2 h 30 min"), "{said}");
    }
    assert_eq!(silence(&["list"])?.matches("no answer on pi").count(), 1);

    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "deny" }"#;
    let token = cluster.create_token("nodes", rules)?;
    for command in ["silence", "status"] {
        let shown = cluster.run(&[command, &format!("-token={token}")])?;
        assert!(shown.contains("load on pi"), "{shown}");
        assert!(!shown.contains("payroll"), "{shown}");
    }
    silence(&["pi", "-problem=no answer", "-end"])?;
    assert!(!silence(&[])?.contains("no answer"));

    // The alert of a service that is removed while it fails stays open.
    cluster.manager().wait_for("history pi", &["payroll"])?;
    cluster.request("PUT", "/v1/catalog/deregister", r#"{"Node": "pi", "ServiceID": "job"}"#)?;
    create(&["-service=job"])?;
    create(&["pi", "-problem=job: payroll"])?;
    create(&["pi", "-problem=job: payrol"]).unwrap_err();
    create(&["-service=jobs"]).unwrap_err();
    Ok(())
}

#[test]
fn a_sleeping_device_has_never_joined_until_its_first_report() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    cluster.manage("device add smoke")?;
    cluster.manager().wait_for("history smoke", &["never joined"])?;
    has(&status(&cluster, 1)?, "never joined on smoke")?;
    cluster.manager().wait_for("device list", &["  never joined  "])?;
    cluster.manage(&["silence", "smoke", "-until=1h", "-reason=in its box"])?;
    status(&cluster, 0)?;

    // A gateway writes the node at the first report, and removes it if the device signs off.
    let node = json!({"Node": "smoke", "Address": "10.0.0.9", "NodeMeta": {"device": "udp"}});
    cluster.put("/v1/catalog/register", &node)?;
    wait::until("the end in the history", SETTLE_TIMEOUT, || {
        let shown = cluster.manage("history smoke")?;
        wait::check(!shown.contains("ongoing"), || shown)
    })?;
    cluster.request("PUT", "/v1/catalog/deregister", r#"{"Node": "smoke"}"#)?;
    status_lacks(&cluster, "never joined")?;
    cluster.manager().wait_for("history smoke", &["not in the catalog"])?;
    status_lacks(&cluster, "never joined")?;

    cluster.manage("device remove smoke")?;
    cluster.manage("device add smoke")?;
    cluster.manager().wait_for("status", &["never joined"]).map(drop)
}

#[test]
fn a_leader_whose_clock_is_a_year_ahead_is_a_warning_and_costs_the_history_nothing() -> Result<()> {
    const YEAR: i64 = 365 * 86_400_000;
    let cluster = Cluster::plain().servers(3).clocks().start()?;
    let leader = &cluster.servers[cluster.leader()?];
    // Returns the history of the node when it has this many outages, all of them over.
    let outage = |count: usize| -> Result<Value> {
        let mut history = Value::Null;
        for (status, open) in [("critical", 1), ("passing", 0)] {
            let check = json!({"CheckID": "fuse", "Status": status});
            register(&cluster, &json!({"Node": "oven", "Address": "10.0.0.1", "Check": check}))?;
            wait::until("the outage", SETTLE_TIMEOUT, || {
                history = leader.http.get("/v1/health/history?node=oven")?;
                let problems = || list(&history["Entries"]).iter().filter(|entry| entry["Type"] == "problem");
                let numbers = (problems().count(), problems().filter(|entry| entry["End"] == 0).count());
                wait::check(numbers == (count, open), || history.to_string())
            })?;
        }
        Ok(history)
    };
    let warned = |expected: &[&str]| {
        wait::until("the warnings", SETTLE_TIMEOUT, || {
            let findings = leader.http.get("/v1/internal/ui/list/findings")?;
            let clocks = list(&findings["Findings"]).iter().filter(|finding| finding["Kind"] == "clock");
            let nodes = clocks.map(|finding| text(finding, "Node"));
            wait::check(nodes.eq(expected.iter().copied()), || findings.to_string())
        })
    };
    let down = |history: &Value| history["Availability"][0]["Down"].as_u64().unwrap();

    let first = outage(1)?;
    leader.set_clock(YEAR)?;
    warned(&[&leader.name])?;
    leader.set_clock(0)?;
    warned(&[])?;
    let second = outage(2)?;
    assert!(down(&second) > down(&first), "{first} {second}");
    let now = second["Now"].as_u64().unwrap();
    assert!(list(&second["Entries"]).iter().all(|entry| entry["End"].as_u64().unwrap() <= now), "{second}");
    Ok(())
}
