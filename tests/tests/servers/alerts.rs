//! Alerts: what servers send, also while leaders and receivers fail, and what real receivers make of it.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use agent_tests::{
    Result,
    clock::Clock,
    cluster::{Agent, Own, Role, SETTLE_TIMEOUT},
    http::{list, text},
    ports::Network,
    real_receivers::RealReceiver,
    receiver::{Receiver, Request},
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// An output with the markup of several formats.
const OUTPUT: &str = "<!channel> {{ .Labels }} **\"91 %\"** ä";

fn servers(count: u8, notify: &Value) -> Vec<Agent> {
    let (network, settings) = (Network::free().unwrap(), json!({"lictor": {"notify": notify}}));
    // On a busy machine, the first election takes longer than the tests' `after`, and would be an alert of its own.
    let mut patient = settings.clone();
    if let Some(after) = patient["lictor"]["notify"].get_mut("after") {
        *after = json!("1h");
    }
    let start = |host| Agent::start(network, host, Program::Lictor, Role::Server(count), &patient).unwrap();
    let mut servers: Vec<Agent> = (1..=count).map(start).collect();
    servers.iter_mut().for_each(|server| server.ready().unwrap());
    for server in &servers {
        server.set(&settings).unwrap();
        server.cli().run("reload").unwrap();
    }
    servers
}

/// Writes the check `disk` of a node without an agent.
fn set(agent: &Agent, node: &str, status: &str) {
    let check = json!({"CheckID": "disk", "Name": "disk", "Status": status, "Output": OUTPUT});
    let request = json!({"Node": node, "Address": "10.0.0.1", "Check": check}).to_string();
    wait::until("a write", SETTLE_TIMEOUT, || agent.http.put("/v1/catalog/register", &request)).unwrap();
}

fn until<T>(what: &str, look: impl FnMut() -> Result<T>) -> T {
    wait::until(what, SETTLE_TIMEOUT, look).unwrap()
}

/// Returns the first message with this status and an alert of this kind, when it has arrived.
fn message(receiver: &Receiver, status: &str, kind: &str) -> Value {
    message_after(receiver, 0, status, kind)
}

/// As [`message`], but without the first `seen` messages.
fn message_after(receiver: &Receiver, seen: usize, status: &str, kind: &str) -> Value {
    let is_it = |it: &Value| it["status"] == status && list(&it["alerts"]).iter().any(|alert| alert["kind"] == kind);
    until(&format!("{status} {kind}"), || {
        receiver
            .messages()
            .into_iter()
            .skip(seen)
            .find(is_it)
            .ok_or_else(|| format!("{:?}", receiver.messages()).into())
    })
}

fn prints(agent: &Agent, command: &str, part: &str) {
    until(part, || agent.cli().run(command).and_then(|shown| wait::check(shown.contains(part), || shown)));
}

/// Runs a command of two words. Returns its exit code and all its output.
fn run(agent: &Agent, words: [&str; 2], args: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(Program::Lictor.program().unwrap());
    let output = command.args(words).arg(format!("-http-addr={}", agent.http.address())).args(args).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Waits until these nodes have open alerts at a webhook that follows the manual.
fn has_open(receiver: &Receiver, nodes: &[&str]) {
    until("the open alerts", || {
        let mut open = BTreeSet::new();
        for message in receiver.messages() {
            open.retain(|_| message["reset"] != true);
            for node in list(&message["alerts"]).iter().map(|alert| text(alert, "node").to_owned()) {
                let _ = if message["status"] == "firing" { open.insert(node) } else { open.remove(&node) };
            }
        }
        wait::check(open.iter().eq(nodes), || format!("{open:?}"))
    });
}

#[test]
fn no_message_is_lost_with_the_leader_and_a_lost_quorum_is_reported() {
    let receiver = Receiver::start().unwrap();
    let notify = json!({"url": receiver.url("/xyzzy"), "heartbeat_url": receiver.url("/plugh"), "after": "2s"});
    let mut servers = servers(3, &notify);
    let beats = || receiver.requests().iter().filter(|request| request.head.starts_with("GET /plugh ")).count();
    until("a heartbeat", || wait::check(beats() > 0, String::new));

    // While the receiver is down, one problem begins and ends, and another one begins.
    receiver.set_down(true);
    set(&servers[0], "db", "critical");
    let is_about_db = |body: &Value| list(&body["alerts"]).iter().any(|alert| alert["node"] == "db");
    until("an attempt", || Ok(receiver.requests().into_iter().find(|it| is_about_db(&it.body)).ok_or("none")?));
    set(&servers[0], "db", "passing");
    set(&servers[0], "mail", "critical");
    prints(&servers[0], "status", "cannot deliver alerts: the answer has the HTTP status 503");
    let is_about_mail = |it: &Request| it.body["alerts"][0]["node"] == "mail";
    let refused = until("an attempt", || Ok(receiver.requests().into_iter().find(is_about_mail).ok_or("none")?));
    let is_leader = |server: &Agent| server.http.get("/v1/agent/self").unwrap()["Stats"]["consul"]["leader"] == "true";
    let leader = until("a leader", || Ok(servers.iter().position(is_leader).ok_or("none")?));
    servers.swap(0, leader);
    servers[0].kill().unwrap();
    receiver.set_down(false);
    let (began, ended) = (message(&receiver, "firing", "check"), message(&receiver, "resolved", "check"));
    assert_eq!((&began["id"], &began["alerts"][0]["output"]), (&refused.body["id"], &json!(OUTPUT)));
    assert_eq!(ended["alerts"][0]["missed"], true);
    assert_eq!(ended["alerts"][0]["output"], OUTPUT);
    assert_eq!(receiver.messages().into_iter().filter(is_about_db).collect::<Vec<_>>(), [ended]);
    assert_eq!(message(&receiver, "firing", "failed")["alerts"][0]["node"], servers[0].name);

    // The survivor also remembers across its restart that it owes the end. On a busy machine, the last election may
    // have been an alert of the same kind.
    let seen = receiver.messages().len();
    servers[1].kill().unwrap();
    let lost = message_after(&receiver, seen, "firing", "no-leader");
    assert!(text(&lost, "text").contains(&format!("Seen by {}", servers[2].name)), "{lost}");
    let before = beats();
    servers[2].kill().unwrap();
    let seen = receiver.messages().len();
    servers.iter_mut().for_each(|server| server.restart().unwrap());
    message_after(&receiver, seen, "resolved", "no-leader");
    until("a heartbeat of the new leader", || wait::check(beats() > before, String::new));
    for server in &servers {
        let shown = server.log() + &server.http.get("/v1/agent/self").unwrap().to_string();
        assert!(!shown.contains("xyzzy") && !shown.contains("plugh"), "{shown}");
    }
}

#[test]
fn many_failures_are_one_message_for_a_program_and_maintenance_is_none() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("messages");
    let servers = servers(1, &json!({"args": ["sh", "-c", "cat >> \"$0\"", file], "after": "6s"}));
    let service = json!({"Name": "web", "Check": {"TTL": "9m", "Status": "passing"}});
    servers[0].http.put("/v1/agent/service/register", &service.to_string()).unwrap();
    servers[0].cli().run("maint -enable -service=web").unwrap();
    servers[0].http.put("/v1/agent/check/fail/service:web", "").unwrap();
    let mut expected = Vec::new();
    for (check, status) in [("critical", "firing"), ("passing", "resolved")] {
        (0..200).for_each(|number| set(&servers[0], &format!("board-{number}"), check));
        expected.push((json!(status), 200));
        until(status, || {
            let messages: Vec<Value> =
                fs::read_to_string(&file)?.lines().map(serde_json::from_str).collect::<std::result::Result<_, _>>()?;
            let sizes: Vec<_> = messages.iter().map(|it| (it["status"].clone(), list(&it["alerts"]).len())).collect();
            wait::check(sizes == expected, || format!("{sizes:?}"))
        });
    }
}

#[test]
fn a_test_says_why_it_failed_and_a_server_without_receiver_is_reported() {
    let receiver = Receiver::start().unwrap();
    let mut servers = servers(1, &json!({"heartbeat_url": receiver.url("/plugh")}));
    let test = |server: &Agent| run(server, ["notify", "test"], &[]);
    assert!(matches!(test(&servers[0]), (Some(1), said) if said.contains("has no url or args")));

    let url = receiver.url("/xyzzy").replace("//", "//user:word@");
    let settings = json!({"lictor": {"notify": {"url": url, "after": "1s"}}, "bootstrap_expect": 0});
    servers.push(Agent::start(servers[0].network, 2, Program::Lictor, Role::Server(1), &settings).unwrap());
    assert_eq!(message(&receiver, "firing", "alerts")["alerts"][0]["node"], servers[0].name);
    prints(&servers[0], "status", "no alerts are sent while this server leads");
    let (code, said) = test(&servers[1]);
    assert!(
        code == Some(0) && said.contains("has delivered") && said.contains("Warning: lictor-1: no alerts"),
        "{said}"
    );
    let is_test = |it: &Request| it.body["status"] == "test" && it.head.contains("Basic dXNlcjp3b3Jk");
    assert!(receiver.requests().iter().any(is_test));

    receiver.set_down(true);
    let (code, said) = test(&servers[1]);
    assert_eq!(
        (code, said.trim()),
        (Some(1), "lictor-2 cannot deliver a message: the answer is 503 Service Unavailable: nobody serves /*")
    );
    receiver.set_down(false);
    servers[0].set(&json!({"lictor": settings["lictor"]})).unwrap();
    servers[0].cli().run("reload").unwrap();
    message(&receiver, "resolved", "alerts");
}

#[test]
fn a_receiver_with_a_size_limit_gets_a_large_outage_except_for_the_alert_that_it_refuses() {
    let receiver = Receiver::start().unwrap();
    receiver.refuse(|body| (body.len() > 4096 || body.contains("poison")).then_some("400 X"));
    let servers = servers(1, &json!({"url": receiver.url("/"), "after": "1s"}));
    let ids = (0..100).map(|number| number.to_string()).chain(["50-poison".to_owned()]);
    let output = "Get \"http://10.0.0.1/health?token=xyzzy\": EOF";
    let checks: Value =
        ids.map(|id| json!({"CheckID": id, "Name": id, "Status": "critical", "Output": output})).collect();
    let request = json!({"Node": "shop", "Address": "10.0.0.1", "Checks": checks}).to_string();
    until("a write", || servers[0].http.put("/v1/catalog/register", &request));
    until("all alerts", || {
        let messages = receiver.messages();
        let alerts: usize = messages.iter().map(|message| list(&message["alerts"]).len()).sum();
        let dropped: u64 = messages.iter().filter_map(|message| message["dropped"].as_u64()).sum();
        wait::check((alerts, dropped) == (100, 1), || format!("{alerts} alerts, {dropped} dropped"))
    });
    assert_eq!(receiver.messages()[0]["alerts"][0]["output"], "Get \"http://10.0.0.1/health?…\": EOF");
    assert!(!format!("{:?}", receiver.requests()).contains("xyzzy"));
}

#[test]
fn while_delivery_fails_the_heartbeat_stops_and_a_test_names_the_cause() {
    let receiver = Receiver::start().unwrap();
    receiver.refuse(|body| body.contains("firing").then_some("429 X\r\nRetry-After: 3"));
    let servers =
        servers(1, &json!({"url": receiver.url("/"), "heartbeat_url": receiver.url("/plugh"), "after": "1s"}));
    set(&servers[0], "db", "critical");
    prints(&servers[0], "status", "HTTP status 429");
    let attempts: Vec<Request> = receiver.requests().into_iter().filter(|it| !it.is_accepted).collect();
    assert!(attempts[1].time - attempts[0].time >= Duration::from_secs(3));
    let (code, said) = run(&servers[0], ["notify", "test"], &[]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("cannot deliver real alerts: the answer has the HTTP status 429"), "{said}");

    // A reload usually causes a heartbeat. Now the next one follows the next delivery.
    let before = receiver.requests().len();
    servers[0].cli().run("reload").unwrap();
    until("a retry", || wait::check(receiver.requests().len() > before, String::new));
    receiver.set_down(false);
    until("a heartbeat", || {
        let accepted = receiver.requests().into_iter().skip(before).filter(|it| it.is_accepted);
        let lines: Vec<String> = accepted.map(|it| it.head.split(" HTTP").take(1).collect()).collect();
        wait::check(lines == ["POST /", "GET /plugh"], || format!("{lines:?}"))
    });
}

#[test]
fn a_gossip_member_cannot_suppress_the_alert_about_a_lost_quorum() {
    let receiver = Receiver::start().unwrap();
    let notify = |after| json!({"lictor": {"notify": {"url": receiver.url("/"), "after": after}}});
    let network = Network::free().unwrap();
    let start = |host, settings| Agent::start(network, host, Program::Lictor, Role::Server(2), &settings).unwrap();
    let mut servers = [1, 2].map(|host| start(host, notify("1h")));
    servers.iter_mut().for_each(|server| server.ready().unwrap());
    servers[1].kill().unwrap();
    until("no leader", || wait::check(servers[0].http.get("/v1/status/leader")? == "", String::new));
    // It claims to be a server with a receiver, sorts first, and sends nothing.
    let mut forged = notify("1h");
    (forged["node_name"], forged["bootstrap_expect"]) = (json!("a"), json!(0));
    let _forged = start(3, forged);
    until("the forged member", || {
        let members = servers[0].http.get("/v1/agent/members")?;
        wait::check(list(&members).iter().any(|it| it["Name"] == "a" && it["Tags"]["notify"] == "1"), String::new)
    });
    servers[0].set(&notify("1s")).unwrap();
    servers[0].cli().run("reload").unwrap();
    assert!(text(&message(&receiver, "firing", "no-leader"), "text").contains("Seen by lictor-1"));
}

#[test]
fn a_service_that_restarts_with_new_ids_causes_an_alert() {
    let receiver = Receiver::start().unwrap();
    let servers = servers(1, &json!({"url": receiver.url("/"), "after": "3s"}));
    let mut number = 0;
    let alert = until("an alert", || {
        number += 1;
        let service = json!({"ID": format!("shop-{number}"), "Name": "shop", "Check": {"TTL": "9m"}});
        servers[0].http.put("/v1/agent/service/register", &service.to_string())?;
        servers[0].http.try_put(&format!("/v1/agent/service/deregister/shop-{}", number - 1), "")?;
        Ok(receiver.messages().pop().ok_or("none")?)
    });
    assert_eq!(alert["alerts"][0]["service"], "shop");
}

#[test]
#[ignore = "long"]
fn a_service_that_is_deregistered_as_critical_has_not_recovered() {
    let receiver = Receiver::start().unwrap();
    let servers = servers(1, &json!({"url": receiver.url("/"), "after": "1s"}));
    let register = |id: &str, check: Value| {
        let service = json!({"ID": id, "Name": "shop", "Check": check});
        servers[0].http.put("/v1/agent/service/register", &service.to_string()).unwrap();
    };
    let has = |expected: Value| {
        let shown = || {
            let all: Value =
                receiver.messages().iter().map(|it| json!([it["status"], it["alerts"][0]["removed"]])).collect();
            wait::check(all == expected, || all.to_string())
        };
        wait::until("the messages", 2 * SETTLE_TIMEOUT, shown).unwrap();
    };
    register("shop-1", json!({"TTL": "9m", "DeregisterCriticalServiceAfter": "1m"}));
    has(json!([["firing", false], ["firing", true]]));
    register("shop-2", json!({"TTL": "9m", "Status": "passing"}));
    has(json!([["firing", false], ["firing", true], ["resolved", false]]));
}

/// One alert begins before a snapshot, and one after it. Then the server loses its disk. `has_open` waits until the receiver
/// has the alerts of these nodes.
fn restore_onto_an_empty_disk(notify: &Value, has_open: impl Fn(&[&str])) {
    let (folder, old) = (tempfile::tempdir().unwrap(), servers(1, notify));
    let snapshot = folder.path().join("snapshot").display().to_string();
    set(&old[0], "before", "critical");
    has_open(&["before"]);
    assert_eq!(run(&old[0], ["snapshot", "save"], &[&snapshot]).0, Some(0));
    set(&old[0], "later", "critical");
    has_open(&["before", "later"]);
    drop(old);
    let new = servers(1, notify);
    assert_eq!(run(&new[0], ["snapshot", "restore"], &[&snapshot]).0, Some(0));
    has_open(&["before"]);
    set(&new[0], "before", "passing");
    has_open(&[]);
}

#[test]
fn a_restore_onto_an_empty_disk_leaves_no_alert_open() {
    let receiver = Receiver::start().unwrap();
    restore_onto_an_empty_disk(&json!({"url": receiver.url("/"), "after": "1s"}), |nodes| has_open(&receiver, nodes));
}

#[test]
fn a_snapshot_from_before_the_first_receiver_leaves_no_alert_open() {
    let (folder, receiver) = (tempfile::tempdir().unwrap(), Receiver::start().unwrap());
    let snapshot = folder.path().join("snapshot").display().to_string();
    let (without, with) =
        (json!({"heartbeat_url": receiver.url("/")}), json!({"url": receiver.url("/"), "after": "1s"}));
    let add_receiver = |server: &Agent| {
        server.set(&json!({"lictor": {"notify": with}})).unwrap();
        server.cli().run("reload").unwrap();
    };
    let old = servers(1, &without);
    assert_eq!(run(&old[0], ["snapshot", "save"], &[&snapshot]).0, Some(0));
    add_receiver(&old[0]);
    set(&old[0], "later", "critical");
    has_open(&receiver, &["later"]);
    drop(old);

    let new = servers(1, &without);
    assert_eq!(run(&new[0], ["snapshot", "restore"], &[&snapshot]).0, Some(0));
    add_receiver(&new[0]);
    has_open(&receiver, &[]);
}

#[test]
fn an_alert_that_only_the_snapshot_has_ends_without_a_duration() {
    let (folder, receiver) = (tempfile::tempdir().unwrap(), Receiver::start().unwrap());
    let mut server = servers(1, &json!({"url": receiver.url("/"), "after": "1s"})).remove(0);
    let snapshot = folder.path().join("snapshot").display().to_string();
    let ends_with_duration = |server: &Agent, node: &str| {
        let seen = receiver.messages().len();
        set(server, node, "passing");
        let ends = message_after(&receiver, seen, "resolved", "check");
        list(&ends["alerts"]).iter().find(|alert| alert["node"] == node).unwrap()["duration"].is_u64()
    };
    set(&server, "ended", "critical");
    set(&server, "open", "critical");
    has_open(&receiver, &["ended", "open"]);
    assert_eq!(run(&server, ["snapshot", "save"], &[&snapshot]).0, Some(0));
    assert!(ends_with_duration(&server, "ended"));

    assert_eq!(run(&server, ["snapshot", "restore"], &[&snapshot]).0, Some(0));
    has_open(&receiver, &["ended", "open"]);
    // The next leader must know which alert is from the snapshot.
    server.kill().unwrap();
    server.restart().unwrap();
    server.ready().unwrap();
    assert!(!ends_with_duration(&server, "ended"));
    assert!(ends_with_duration(&server, "open"));

    set(&server, "ended", "critical");
    has_open(&receiver, &["ended"]);
    assert!(ends_with_duration(&server, "ended"));
}

/// Servers that only probe one member after the other would need ten minutes to find them all.
#[test]
#[ignore = "long"]
fn two_hundred_members_that_fail_together_are_one_message() {
    let (receiver, network) = (Receiver::start().unwrap(), Network::free().unwrap());
    let settings = json!({"lictor": {"notify": {"url": receiver.url("/")}}});
    let start = |host, role, settings| Agent::start(network, host, Program::Lictor, role, settings).unwrap();
    let mut servers: Vec<Agent> = (1..=3).map(|host| start(host, Role::Server(3), &settings)).collect();
    servers.iter_mut().for_each(|server| server.ready().unwrap());
    let quiet = json!({"log_level": "warn"});
    let mut members: Vec<Agent> = (4..=203).map(|host| start(host, Role::Client(3), &quiet)).collect();
    let has = |status: &str, count: usize| {
        let checks = servers[0].http.get(&format!("/v1/health/state/{status}"))?;
        wait::check(list(&checks).len() == count, || format!("{} are {status}", list(&checks).len()))
    };
    wait::until("all members", 5 * SETTLE_TIMEOUT, || has("passing", 203)).unwrap();
    members.iter_mut().for_each(|member| member.kill().unwrap());
    let killed = std::time::Instant::now();
    wait::until("all failures", 2 * SETTLE_TIMEOUT, || has("critical", 200)).unwrap();
    let found = killed.elapsed();
    assert_eq!(list(&message(&receiver, "firing", "failed")["alerts"]).len(), 200);
    let figures = format!(
        "200 members were critical {found:.0?} after they failed, and reported after {:.0?}\n",
        killed.elapsed()
    );
    agent_tests::keep_figures("outage", &figures).unwrap();
}

#[test]
#[ignore = "long"]
fn alertmanager_gets_the_beginning_and_the_end_whatever_its_clock_shows() {
    let after_it = Receiver::start().unwrap();
    let alertmanager = RealReceiver::alertmanager(&after_it.url("/")).unwrap();
    let settings = json!({"lictor": {"notify": {"url": alertmanager.notify["url"], "after": "1s"}}});
    let own = Own { clock: Some(Clock::new().unwrap()), ..Own::default() };
    let mut server =
        Agent::start_by(own, Network::free().unwrap(), 1, Program::Lictor, Role::Server(1), &settings).unwrap();
    server.ready().unwrap();
    for ahead in [0, 5_000, 600_000, -600_000] {
        server.set_clock(ahead).unwrap();
        for status in ["warning", "critical", "passing"] {
            let node = format!("db{ahead}");
            set(&server, &node, status);
            until(status, || {
                let open = alertmanager.alerts("LictorProblem")?;
                let shown = |it: &Value| {
                    json!([it["labels"]["node"], it["labels"]["severity"], it["annotations"]["description"]])
                };
                let expected = (status != "passing").then(|| json!([node, status, OUTPUT]));
                wait::check(open.iter().map(shown).eq(expected), || format!("{ahead} ms ahead: {open:?}"))
            });
            let word = if status == "passing" { "resolved" } else { "firing" };
            until(word, || {
                wait::check(after_it.requests().last().is_some_and(|it| it.body["status"] == word), String::new)
            });
        }
    }
}

#[test]
#[ignore = "long"]
fn a_restore_onto_an_empty_disk_leaves_no_alert_open_in_alertmanager() {
    let after_it = Receiver::start().unwrap();
    let alertmanager = RealReceiver::alertmanager(&after_it.url("/")).unwrap();
    restore_onto_an_empty_disk(&json!({"url": alertmanager.notify["url"], "after": "1s"}), |nodes| {
        until("the open alerts", || {
            let alerts = alertmanager.alerts("LictorProblem")?;
            let open: BTreeSet<&str> = alerts.iter().map(|alert| text(&alert["labels"], "node")).collect();
            wait::check(open.iter().eq(nodes), || format!("{open:?}"))
        });
    });
}

#[test]
#[ignore = "long"]
fn ntfy_gets_the_beginning_and_the_end() {
    let ntfy = RealReceiver::ntfy().unwrap();
    let servers = servers(1, &json!({"url": ntfy.notify["url"], "format": "text", "after": "1s"}));
    for (count, status, title, priority, line) in [
        (1, "critical", "Lictor dc1: 1 problem", 4, format!("CRITICAL disk on db: {OUTPUT}\n")),
        (2, "passing", "Lictor dc1: 1 problem ended", 3, "RESOLVED disk on db after ".to_owned()),
    ] {
        set(&servers[0], "db", status);
        until(title, || wait::check(servers[0].log().matches("alert delivered").count() == count, String::new));
        let last = ntfy.messages().unwrap().pop().unwrap();
        assert_eq!(
            (last.get("content_type"), &last["title"], &last["priority"]),
            (None, &json!(title), &json!(priority))
        );
        assert!(text(&last, "message").starts_with(&line), "{last}");
    }
}

#[test]
#[ignore = "long"]
fn a_service_is_reported_as_lost_even_if_its_agent_restarts_before_the_server_returns() {
    /// `deregister_critical_service_after` is at least a minute.
    const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);
    let receiver = Receiver::start().unwrap();
    let network = Network::free().unwrap();
    let settings = json!({"lictor": {"notify": {"url": receiver.url("/"), "after": "3s"}}});
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &settings).unwrap();
    let mut client = Agent::start(network, 2, Program::Lictor, Role::Client(1), &json!({})).unwrap();
    client.ready().unwrap();
    let check = json!({"TTL": "1h", "Status": "passing", "DeregisterCriticalServiceAfter": "1m"});
    client.http.put("/v1/agent/service/register", &json!({"Name": "shop", "Check": check}).to_string()).unwrap();
    wait::until("the service", SETTLE_TIMEOUT, || server.shows_service(&client.name, "shop")).unwrap();

    server.kill().unwrap();
    client.http.put("/v1/agent/check/fail/service:shop", "").unwrap();
    let file = client.data("reaped-services.json");
    wait::until("the removal", REMOVAL_TIMEOUT, || wait::check(file.exists(), || "there is no file".into())).unwrap();
    // This write waits for the cleanup that has created the file.
    client.http.put("/v1/agent/service/register", r#"{"Name": "other"}"#).unwrap();
    client.kill().unwrap();
    client.restart().unwrap();
    server.restart().unwrap();

    wait::until("the alert", REMOVAL_TIMEOUT, || {
        let messages = receiver.messages();
        let mut alerts = messages.iter().flat_map(|message| list(&message["alerts"]));
        wait::check(alerts.any(|it| it["service"] == "shop" && it["removed"] == true), || format!("{messages:?}"))
    })
    .unwrap();
    let status: Value = serde_json::from_str(&server.cli().run("status -format=json").unwrap()).unwrap();
    assert_eq!(status["Overview"]["Services"]["critical"], 1, "{status}");
    let mut command = Command::new(Program::Lictor.program().unwrap());
    command.args(["services", "list", &format!("-http-addr={}", server.http.address())]);
    let listed = String::from_utf8(command.output().unwrap().stdout).unwrap();
    assert!(listed.lines().any(|line| line.contains("shop") && line.contains("critical")), "{listed}");
    wait::until("the cleanup", SETTLE_TIMEOUT, || wait::check(!file.exists(), || "the file exists".into())).unwrap();
}

#[test]
#[ignore = "long"]
fn a_server_that_keeps_crashing_reports_a_failure() {
    /// Less than a third of `after`, for which a new leader waits at first.
    const UPTIME: Duration = Duration::from_secs(2);
    let receiver = Receiver::start().unwrap();
    let mut server = servers(1, &json!({"url": receiver.url("/"), "after": "15s"})).remove(0);
    let smoke = json!({"Node": "smoke", "Address": "10.0.0.1", "Check": {"Name": "air", "Status": "critical"}});
    server.http.put("/v1/catalog/register", &smoke.to_string()).unwrap();
    wait::until("an alert between two crashes", SETTLE_TIMEOUT, || {
        server.kill()?;
        server.restart()?;
        server.ready()?;
        wait::until("the alert", UPTIME, || {
            let messages = receiver.messages();
            wait::check(messages.iter().any(|it| it["alerts"][0]["node"] == "smoke"), || format!("{messages:?}"))
        })
    })
    .unwrap();
}
