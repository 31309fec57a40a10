//! The history, silences and boards that are awaited, through the commands in a secure cluster.

use std::fs;

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    clock::Clock,
    cluster::Cluster,
    cluster::{Agent, Own, Role, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    http::{list, text},
    ports::Network,
    receiver::Receiver,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

fn until<T>(what: &str, look: impl FnMut() -> Result<T>) -> T {
    wait::until(what, SETTLE_TIMEOUT, look).unwrap()
}

fn start(receiver: &Receiver) -> Cluster {
    let mut cluster = Cluster::secure().start().unwrap();
    let notify = json!({"lictor": {"notify": {"url": receiver.url("/"), "after": "2s"}}});
    fs::write(cluster.servers[0].path("notify.json"), notify.to_string()).unwrap();
    cluster.restart().unwrap();
    cluster
}

/// Returns the exit code and the output of `status -check`.
fn status(cluster: &Cluster) -> (Option<i32>, String) {
    let output = cluster.command(&["status", "-check"]).env("CONSUL_HTTP_TOKEN", &cluster.token).output();
    let output = output.unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

/// Writes the check of a node without an agent.
fn set(cluster: &Cluster, node: &str, status: &str) {
    let check = json!({"CheckID": "fuse", "Name": "fuse", "Status": status, "Output": "blown"});
    let request = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": node}, "Check": check});
    until("a write", || cluster.request("PUT", "/v1/catalog/register", &request.to_string()));
}

/// Waits until the alerts about a node have had these statuses. Returns the last one.
fn has_got(receiver: &Receiver, node: &str, statuses: &[&str]) -> Value {
    until("the alerts", || {
        let mut own = receiver.messages();
        own.retain(|message| list(&message["alerts"]).iter().any(|alert| alert["node"] == node));
        wait::check(own.iter().map(|it| text(it, "status")).eq(statuses.iter().copied()), || format!("{own:?}"))?;
        Ok(own.pop().unwrap_or_default())
    })
}

fn prints(cluster: &Cluster, args: &[&str], part: &str) -> String {
    until(part, || {
        cluster.manage(args).and_then(|shown| wait::check(shown.contains(part), || shown.clone()).map(|()| shown))
    })
}

#[test]
fn a_silence_needs_an_operator_survives_a_restart_and_ends_in_an_alert() {
    let receiver = Receiver::start().unwrap();
    let mut cluster = start(&receiver);
    set(&cluster, "lamp", "critical");
    has_got(&receiver, "lamp", &["firing"]);

    let silence = ["silence", "lamp", "-until=3d", "-reason=waits for a fuse"];
    let image = cluster.provision("oven", &[]).unwrap();
    let board = format!("-token={}", Settings::decode(&image).unwrap().token);
    for node in ["lamp", "oven"] {
        let refused = cluster.run(&[&["silence", node, &board], &silence[2..]].concat()).unwrap_err().to_string();
        assert!(refused.contains("Permission denied"), "{refused}");
    }
    let typo = cluster.manage(&["silence", "lanp", "-until=1h", "-reason=x"]).unwrap_err().to_string();
    assert!(typo.contains("there is no node \"lanp\""), "{typo}");
    let unset = cluster.manage(&[&silence[..], &["-service="]].concat()).unwrap_err().to_string();
    assert!(unset.contains("-service is empty"), "{unset}");
    assert!(cluster.manage(&silence).unwrap().starts_with("Silenced lamp until "));
    cluster.manage(&["silence", "-problem=never-joined", "-until=1h", "-reason=in the drawer"]).unwrap();
    let (code, shown) = status(&cluster);
    assert!(code == Some(0) && shown.contains("2 silenced") && shown.contains("waits for a fuse"), "{shown}");
    assert!(dns::ask(cluster.servers[0].dns(), "lamp.service.consul", RecordType::A).unwrap().records.is_empty());
    let token = cluster.request("PUT", "/v1/acl/token", "{}").unwrap();
    let stranger = format!("-token={}", text(&token, "SecretID"));
    assert!(
        !cluster.run(&["silence", &stranger]).unwrap().contains("fuse"),
        "a reason needs the right to read its node"
    );

    // The alert of another node shows that the leader has had the time for one.
    cluster.restart().unwrap();
    set(&cluster, "fan", "critical");
    has_got(&receiver, "fan", &["firing"]);
    has_got(&receiver, "lamp", &["firing"]);
    cluster.manage(&["silence", "lamp", "-until=2s", "-reason=almost done"]).unwrap();
    has_got(&receiver, "lamp", &["firing", "firing"]);
    set(&cluster, "lamp", "passing");
    let end = has_got(&receiver, "lamp", &["firing", "firing", "resolved"]);
    assert!(text(&end, "text").starts_with("RESOLVED fuse on lamp after "), "{end}");
    assert!(cluster.manage(&["silence", "lamp", "-end"]).unwrap_err().to_string().contains("no silence"));
    cluster.manage(&["silence", "-problem=never-joined", "-end"]).unwrap();
    assert_eq!(cluster.get("/v1/operator/silences").unwrap(), json!([]));

    // The restart has left a gap, which is neither up nor down.
    let history = until("the end in the history", || {
        let history = cluster.get("/v1/health/history?node=lamp")?;
        wait::check(list(&history["Entries"]).iter().all(|it| it["End"] != 0), || history.to_string()).map(|()| history)
    });
    let [gap, problem] = [0, 1].map(|at| &history["Entries"][at]);
    assert_eq!([text(gap, "Type"), text(problem, "Cause")], ["unknown", "blown"], "{history}");
    let lasted = |entry: &Value| entry["End"].as_u64().unwrap() - entry["Start"].as_u64().unwrap();
    let down = history["Availability"][0]["Down"].as_u64().unwrap();
    assert!(lasted(gap) > 0 && (1..lasted(problem)).contains(&down), "{history}");
    assert!(prints(&cluster, &["history", "lamp", "-since=1h"], "blown").contains("30 days"));
    assert!(cluster.run(&["history", "lamp", &stranger]).unwrap_err().to_string().contains("may not read it"));
}

#[test]
fn a_board_is_awaited_without_an_alert_and_its_replacement_keeps_the_alert() {
    let receiver = Receiver::start().unwrap();
    let cluster = start(&receiver);
    cluster.provision("drawer", &["-node-meta=room:attic"]).unwrap();
    let (code, shown) = status(&cluster);
    assert!(code == Some(1) && shown.contains("never joined on drawer"), "{shown}");
    assert_eq!(cluster.get("/v1/catalog/node/drawer").unwrap()["Node"]["Meta"]["room"], "attic");
    assert!(dns::ask(cluster.servers[0].dns(), "drawer.node.consul", RecordType::A).unwrap().records.is_empty());

    // This is how `keep_dead_boards` leaves a board.
    cluster.provision("oven", &[]).unwrap();
    let check = json!({"CheckID": "serfHealth", "Status": "critical", "Output": "Agent not live or unreachable"});
    let dead = json!({"Node": "oven", "Address": "10.0.0.2", "NodeMeta": {"board": "pico-w"}, "Check": check});
    cluster.request("PUT", "/v1/catalog/register", &dead.to_string()).unwrap();
    has_got(&receiver, "oven", &["firing"]);
    cluster.provision("oven", &["-replace"]).unwrap();
    // The command does this if the former board is still a member.
    cluster.request("PUT", "/v1/agent/force-leave/oven?prune", "").unwrap_err();
    cluster.provision("drawer", &["-replace"]).unwrap();
    set(&cluster, "fan", "critical");
    has_got(&receiver, "fan", &["firing"]);
    has_got(&receiver, "oven", &["firing"]);
    has_got(&receiver, "drawer", &[]);
    prints(&cluster, &["status"], "the spare has not joined yet");
    prints(&cluster, &["history", "oven"], "ongoing");

    cluster.manage(&["device", "remove", "drawer"]).unwrap();
    assert!(!status(&cluster).1.contains("drawer"));
}

#[test]
fn silences_take_printed_names_and_hide_the_checks_of_hidden_services() {
    let cluster = Cluster::secure().start().unwrap();
    let check = json!({"CheckID": "payroll", "ServiceID": "job", "Status": "critical"});
    let checks = json!([check, {"CheckID": "load", "Status": "passing"}]);
    let node = json!({"Node": "pi", "Address": "10.0.0.1", "Service": {"Service": "job"}, "Checks": checks});
    until("a write", || cluster.request("PUT", "/v1/catalog/register", &node.to_string()));
    let silence = |args: &[&str]| cluster.run(&[&["silence", "-cluster=cluster"], args].concat());
    let create = |args: &[&str]| silence(&[args, &["-until=150m", "-reason=repair"]].concat());
    for problem in ["-problem=payroll", "-problem=load", "-problem=failed", "-problem=no answer"] {
        let said = create(&["pi", problem]).unwrap();
        assert!(said.trim().ends_with(", for 2 h 30 min"), "{said}");
    }
    assert_eq!(silence(&["list"]).unwrap().matches("no answer on pi").count(), 1);

    let policy = json!({"Name": "nodes", "Rules": r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "deny" }"#});
    cluster.request("PUT", "/v1/acl/policy", &policy.to_string()).unwrap();
    let token = cluster.request("PUT", "/v1/acl/token", r#"{"Policies": [{"Name": "nodes"}]}"#).unwrap();
    for command in ["silence", "status"] {
        let shown = cluster.run(&[command, &format!("-token={}", text(&token, "SecretID"))]).unwrap();
        assert!(shown.contains("load on pi"), "{shown}");
        assert!(!shown.contains("payroll"), "{shown}");
    }
    silence(&["pi", "-problem=no answer", "-end"]).unwrap();
    assert!(!silence(&[]).unwrap().contains("no answer"));

    // The alert of a service that is removed while it fails stays open.
    prints(&cluster, &["history", "pi"], "payroll");
    cluster.request("PUT", "/v1/catalog/deregister", r#"{"Node": "pi", "ServiceID": "job"}"#).unwrap();
    create(&["-service=job"]).unwrap();
    create(&["pi", "-problem=job: payroll"]).unwrap();
    create(&["pi", "-problem=job: payrol"]).unwrap_err();
    create(&["-service=jobs"]).unwrap_err();
}

#[test]
fn a_sleeping_device_has_never_joined_until_its_first_report() {
    let cluster = Cluster::secure().start().unwrap();
    cluster.manage(&["device", "add", "smoke"]).unwrap();
    prints(&cluster, &["history", "smoke"], "never joined");
    let (code, shown) = status(&cluster);
    assert_eq!(code, Some(1), "{shown}");
    assert!(shown.contains("never joined on smoke"), "{shown}");
    prints(&cluster, &["device", "list"], "  never joined  ");
    cluster.manage(&["silence", "smoke", "-until=1h", "-reason=in its box"]).unwrap();
    assert_eq!(status(&cluster).0, Some(0));

    // A gateway writes the node at the first report, and removes it if the device signs off.
    let node = json!({"Node": "smoke", "Address": "10.0.0.9", "NodeMeta": {"device": "udp"}});
    cluster.request("PUT", "/v1/catalog/register", &node.to_string()).unwrap();
    until("the end in the history", || {
        let shown = cluster.manage(&["history", "smoke"])?;
        wait::check(!shown.contains("ongoing"), || shown)
    });
    cluster.request("PUT", "/v1/catalog/deregister", r#"{"Node": "smoke"}"#).unwrap();
    assert!(!status(&cluster).1.contains("never joined"));
    prints(&cluster, &["history", "smoke"], "not in the catalog");
    assert!(!status(&cluster).1.contains("never joined"));

    cluster.manage(&["device", "remove", "smoke"]).unwrap();
    cluster.manage(&["device", "add", "smoke"]).unwrap();
    prints(&cluster, &["status"], "never joined");
}

#[test]
fn a_leader_whose_clock_is_a_year_ahead_is_a_warning_and_costs_the_history_nothing() {
    const YEAR: i64 = 365 * 86_400_000;
    let network = Network::free().unwrap();
    let start = |host| {
        let own = Own { clock: Some(Clock::new().unwrap()), ..Own::default() };
        Agent::start_by(own, network, host, Program::Lictor, Role::Server(3), &json!({})).unwrap()
    };
    let mut servers = [1, 2, 3].map(start);
    servers.iter_mut().for_each(|server| server.ready().unwrap());
    let address = servers[0].http.get("/v1/status/leader").unwrap();
    let leads = |server: &&Agent| address == format!("{}:{}", server.gossip().ip(), network.ports.server);
    let leader = servers.iter().find(leads).unwrap();
    // Returns the history of the node when it has this many outages, all of them over.
    let outage = |count: usize| {
        let mut history = Value::Null;
        for (status, open) in [("critical", 1), ("passing", 0)] {
            let request =
                json!({"Node": "oven", "Address": "10.0.0.1", "Check": {"CheckID": "fuse", "Status": status}});
            until("a write", || leader.http.put("/v1/catalog/register", &request.to_string()));
            history = until("the outage", || {
                let history = leader.http.get("/v1/health/history?node=oven")?;
                let problems = || list(&history["Entries"]).iter().filter(|entry| entry["Type"] == "problem");
                let numbers = (problems().count(), problems().filter(|entry| entry["End"] == 0).count());
                wait::check(numbers == (count, open), || history.to_string())?;
                Ok(history)
            });
        }
        history
    };
    let warned = |expected: &[&str]| {
        until("the warnings", || {
            let findings = leader.http.get("/v1/internal/ui/list/findings")?;
            let clocks = list(&findings["Findings"]).iter().filter(|finding| finding["Kind"] == "clock");
            wait::check(clocks.map(|finding| text(finding, "Node")).eq(expected.iter().copied()), || {
                findings.to_string()
            })
        });
    };
    let down = |history: &Value| history["Availability"][0]["Down"].as_u64().unwrap();

    let first = outage(1);
    leader.set_clock(YEAR).unwrap();
    warned(&[text(&leader.http.get("/v1/agent/self").unwrap()["Config"], "NodeName")]);
    leader.set_clock(0).unwrap();
    warned(&[]);
    let second = outage(2);
    assert!(down(&second) > down(&first), "{first} {second}");
    let now = second["Now"].as_u64().unwrap();
    assert!(list(&second["Entries"]).iter().all(|entry| entry["End"].as_u64().unwrap() <= now), "{second}");
}
