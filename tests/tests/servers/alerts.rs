//! Alerts: what servers send, also while leaders and receivers fail, and what real receivers make of it.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    cli::has,
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT},
    http::{list, text},
    real_receivers::RealReceiver,
    receiver::{Receiver, Request},
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// An output with the markup of several formats.
const OUTPUT: &str = "<!channel> {{ .Labels }} **\"91 %\"** ä";

/// Starts one server, and gives it this block `notify`.
fn with_notify(notify: &Value) -> Result<Cluster> {
    let cluster = Cluster::plain().start()?;
    cluster.set_notify(notify)?;
    Ok(cluster)
}

/// Writes the check `disk` of a node without an agent.
fn set(cluster: &Cluster, node: &str, status: &str) -> Result<()> {
    let check = json!({"CheckID": "disk", "Name": "disk", "Status": status, "Output": OUTPUT});
    let request = json!({"Node": node, "Address": "10.0.0.1", "Check": check});
    until("a write", || cluster.put("/v1/catalog/register", &request)).map(drop)
}

fn until<T>(what: &str, look: impl FnMut() -> Result<T>) -> Result<T> {
    wait::until(what, SETTLE_TIMEOUT, look)
}

/// Returns the first message with this status and an alert of this kind, when it has arrived.
fn message(receiver: &Receiver, status: &str, kind: &str) -> Result<Value> {
    message_after(receiver, 0, status, kind)
}

/// As [`message`], but without the first `seen` messages.
fn message_after(receiver: &Receiver, seen: usize, status: &str, kind: &str) -> Result<Value> {
    let is_it = |it: &Value| it["status"] == status && list(&it["alerts"]).iter().any(|alert| alert["kind"] == kind);
    until(&format!("{status} {kind}"), || {
        let found = receiver.messages().into_iter().skip(seen).find(is_it);
        found.ok_or_else(|| format!("{:?}", receiver.messages()).into())
    })
}

/// Runs `notify test`, which must end with this exit code. Returns all its output.
fn notify_test(server: &Agent, code: i32) -> Result<String> {
    let outcome = server.cli().outcome("notify test")?;
    assert_eq!(outcome.code, code, "{outcome:?}");
    Ok(outcome.text())
}

/// Waits until these nodes have open alerts at a webhook that follows the manual.
fn has_open(receiver: &Receiver, nodes: &[&str]) -> Result<()> {
    until("the open alerts", || {
        let mut open = BTreeSet::new();
        for message in receiver.messages() {
            open.retain(|_| message["reset"] != true);
            for node in list(&message["alerts"]).iter().map(|alert| text(alert, "node").to_owned()) {
                let _ = if message["status"] == "firing" { open.insert(node) } else { open.remove(&node) };
            }
        }
        wait::check(open.iter().eq(nodes), || format!("{open:?}"))
    })
}

#[test]
fn no_message_is_lost_with_the_leader_and_a_lost_quorum_is_reported() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    let receiver = &cluster.receiver;
    let notify = json!({"url": receiver.url("/xyzzy"), "heartbeat_url": receiver.url("/plugh"), "after": "2s"});
    cluster.set_notify(&notify)?;
    let beats = || receiver.requests().iter().filter(|request| request.head.starts_with("GET /plugh ")).count();
    until("a heartbeat", || wait::check(beats() > 0, String::new))?;

    // While the receiver is down, one problem begins and ends, and another one begins.
    receiver.set_down(true);
    set(&cluster, "db", "critical")?;
    let is_about_db = |body: &Value| list(&body["alerts"]).iter().any(|alert| alert["node"] == "db");
    until("an attempt", || Ok(receiver.requests().into_iter().find(|it| is_about_db(&it.body)).ok_or("none")?))?;
    set(&cluster, "db", "passing")?;
    set(&cluster, "mail", "critical")?;
    cluster.cli().wait_for("status", &["cannot deliver alerts: the answer has the HTTP status 503"])?;
    let is_about_mail = |it: &Request| it.body["alerts"][0]["node"] == "mail";
    let refused = until("an attempt", || Ok(receiver.requests().into_iter().find(is_about_mail).ok_or("none")?))?;
    let leader = cluster.leader()?;
    cluster.servers.swap(0, leader);
    cluster.servers[0].kill()?;
    receiver.set_down(false);
    let (began, ended) = (message(receiver, "firing", "check")?, message(receiver, "resolved", "check")?);
    assert_eq!((&began["id"], &began["alerts"][0]["output"]), (&refused.body["id"], &json!(OUTPUT)));
    assert_eq!(ended["alerts"][0]["missed"], true);
    assert_eq!(ended["alerts"][0]["output"], OUTPUT);
    assert_eq!(receiver.messages().into_iter().filter(is_about_db).collect::<Vec<_>>(), [ended]);
    assert_eq!(message(receiver, "firing", "failed")?["alerts"][0]["node"], cluster.servers[0].name);

    // The survivor also remembers across its restart that it owes the end. On a busy machine, the last election may
    // have been an alert of the same kind.
    let seen = receiver.messages().len();
    cluster.servers[1].kill()?;
    let lost = message_after(receiver, seen, "firing", "no-leader")?;
    has(text(&lost, "text"), &format!("Seen by {}", cluster.servers[2].name))?;
    let before = beats();
    cluster.servers[2].kill()?;
    let seen = receiver.messages().len();
    cluster.servers.iter_mut().try_for_each(Agent::restart)?;
    message_after(receiver, seen, "resolved", "no-leader")?;
    until("a heartbeat of the new leader", || wait::check(beats() > before, String::new))?;
    for server in &cluster.servers {
        let shown = server.log() + &server.http.get("/v1/agent/self")?.to_string();
        assert!(!shown.contains("xyzzy") && !shown.contains("plugh"), "{shown}");
    }
    Ok(())
}

#[test]
fn many_failures_are_one_message_for_a_program_and_maintenance_is_none() -> Result<()> {
    let cluster = Cluster::plain().start()?;
    let file = cluster.path("messages");
    cluster.set_notify(&json!({"args": ["sh", "-c", "cat >> \"$0\"", file], "after": "6s"}))?;
    cluster.put("/v1/agent/service/register", &json!({"Name": "web", "Check": {"TTL": "9m", "Status": "passing"}}))?;
    cluster.run("maint -enable -service=web")?;
    cluster.request("PUT", "/v1/agent/check/fail/service:web", "")?;
    let mut expected = Vec::new();
    for (check, status) in [("critical", "firing"), ("passing", "resolved")] {
        (0..200).try_for_each(|number| set(&cluster, &format!("board-{number}"), check))?;
        expected.push((json!(status), 200));
        until(status, || {
            let messages: Vec<Value> =
                fs::read_to_string(&file)?.lines().map(serde_json::from_str).collect::<std::result::Result<_, _>>()?;
            let sizes: Vec<_> = messages.iter().map(|it| (it["status"].clone(), list(&it["alerts"]).len())).collect();
            wait::check(sizes == expected, || format!("{sizes:?}"))
        })?;
    }
    Ok(())
}

#[test]
fn a_test_says_why_it_failed_and_a_server_without_receiver_is_reported() -> Result<()> {
    let cluster = Cluster::plain().start()?;
    let receiver = &cluster.receiver;
    cluster.set_notify(&json!({"heartbeat_url": receiver.url("/plugh")}))?;
    has(&notify_test(cluster.server(), 1)?, "has no url or args")?;

    let notify = json!({"url": receiver.url("/xyzzy").replace("//", "//user:word@"), "after": "1s"});
    let settings = json!({"lictor": {"notify": notify}, "bootstrap_expect": 0});
    let second = cluster.start_agent(Program::Lictor, Role::Server(1), &settings)?;
    assert_eq!(message(receiver, "firing", "alerts")?["alerts"][0]["node"], cluster.server().name);
    cluster.cli().wait_for("status", &["no alerts are sent while this server leads"])?;
    has(&notify_test(&second, 1)?, "lictor-1 sends no alerts")?;
    second.http.put("/v1/agent/notify/test", "")?;
    let is_test = |it: &Request| it.body["status"] == "test" && it.head.contains("Basic dXNlcjp3b3Jk");
    assert!(receiver.requests().iter().any(is_test));

    cluster.set_notify(&notify)?;
    message(receiver, "resolved", "alerts")?;
    receiver.set_down(true);
    let why = "lictor-1 cannot deliver a message: the answer is 503 Service Unavailable: nobody serves /*";
    has(&notify_test(&second, 1)?, why)
}

#[test]
fn a_receiver_with_a_size_limit_gets_a_large_outage_except_for_the_alert_that_it_refuses() -> Result<()> {
    let cluster = Cluster::plain().alerts("1s").start()?;
    cluster.receiver.refuse(|body| (body.len() > 4096 || body.contains("poison")).then_some("400 X"));
    let ids = (0..100).map(|number| number.to_string()).chain(["50-poison".to_owned()]);
    let output = "Get \"http://10.0.0.1/health?token=xyzzy\": EOF";
    let checks: Value =
        ids.map(|id| json!({"CheckID": id, "Name": id, "Status": "critical", "Output": output})).collect();
    let request = json!({"Node": "shop", "Address": "10.0.0.1", "Checks": checks});
    until("a write", || cluster.put("/v1/catalog/register", &request))?;
    until("all alerts", || {
        let messages = cluster.receiver.messages();
        let alerts: usize = messages.iter().map(|message| list(&message["alerts"]).len()).sum();
        let dropped: u64 = messages.iter().filter_map(|message| message["dropped"].as_u64()).sum();
        wait::check((alerts, dropped) == (100, 1), || format!("{alerts} alerts, {dropped} dropped"))
    })?;
    assert_eq!(cluster.receiver.messages()[0]["alerts"][0]["output"], "Get \"http://10.0.0.1/health?…\": EOF");
    assert!(!format!("{:?}", cluster.receiver.requests()).contains("xyzzy"));
    Ok(())
}

#[test]
fn while_delivery_fails_the_heartbeat_stops_and_a_test_names_the_cause() -> Result<()> {
    let cluster = Cluster::plain().start()?;
    let receiver = &cluster.receiver;
    receiver.refuse(|body| body.contains("firing").then_some("429 X\r\nRetry-After: 3"));
    cluster.set_notify(&json!({"url": receiver.url("/"), "heartbeat_url": receiver.url("/plugh"), "after": "1s"}))?;
    set(&cluster, "db", "critical")?;
    cluster.cli().wait_for("status", &["HTTP status 429"])?;
    let attempts: Vec<Request> = receiver.requests().into_iter().filter(|it| !it.is_accepted).collect();
    assert!(attempts[1].time - attempts[0].time >= Duration::from_secs(3));
    has(&notify_test(cluster.server(), 1)?, "cannot deliver real alerts: the answer has the HTTP status 429")?;

    // A reload usually causes a heartbeat. Now the next one follows the next delivery.
    let before = receiver.requests().len();
    cluster.run("reload")?;
    until("a retry", || wait::check(receiver.requests().len() > before, String::new))?;
    receiver.set_down(false);
    until("a heartbeat", || {
        let accepted = receiver.requests().into_iter().skip(before).filter(|it| it.is_accepted);
        let lines: Vec<String> = accepted.map(|it| it.head.split(" HTTP").take(1).collect()).collect();
        wait::check(lines == ["POST /", "GET /plugh"], || format!("{lines:?}"))
    })
}

#[test]
fn a_gossip_member_cannot_suppress_the_alert_about_a_lost_quorum() -> Result<()> {
    let receiver = Receiver::start()?;
    let notify = |after| json!({"lictor": {"notify": {"url": receiver.url("/"), "after": after}}});
    let mut cluster = Cluster::plain().servers(2).server_settings(notify("1h")).start()?;
    cluster.servers[1].kill()?;
    until("no leader", || wait::check(cluster.get("/v1/status/leader")? == "", String::new))?;
    // It claims to be a server with a receiver, sorts first, and sends nothing.
    let forged = json!({"node_name": "a", "bootstrap_expect": 0});
    let _forged = cluster.start_agent(Program::Lictor, Role::Server(2), &forged)?;
    until("the forged member", || {
        let members = cluster.get("/v1/agent/members")?;
        wait::check(list(&members).iter().any(|it| it["Name"] == "a" && it["Tags"]["notify"] == "1"), String::new)
    })?;
    cluster.server().set(&notify("1s"))?;
    cluster.run("reload")?;
    has(text(&message(&receiver, "firing", "no-leader")?, "text"), "Seen by lictor-1")
}

#[test]
fn a_service_that_restarts_with_new_ids_causes_an_alert() -> Result<()> {
    let cluster = Cluster::plain().alerts("3s").start()?;
    let mut number = 0;
    let alert = until("an alert", || {
        number += 1;
        let service = json!({"ID": format!("shop-{number}"), "Name": "shop", "Check": {"TTL": "9m"}});
        cluster.put("/v1/agent/service/register", &service)?;
        cluster.server().http.try_put(&format!("/v1/agent/service/deregister/shop-{}", number - 1), "")?;
        Ok(cluster.receiver.messages().pop().ok_or("none")?)
    })?;
    assert_eq!(alert["alerts"][0]["service"], "shop");
    Ok(())
}

#[test]
#[ignore = "long"]
fn a_service_that_is_deregistered_as_critical_has_not_recovered() -> Result<()> {
    let cluster = Cluster::plain().alerts("1s").start()?;
    let register = |id: &str, check: Value| {
        cluster.put("/v1/agent/service/register", &json!({"ID": id, "Name": "shop", "Check": check}))
    };
    let receives = |expected: Value| {
        wait::until("the messages", 2 * SETTLE_TIMEOUT, || {
            let messages = cluster.receiver.messages();
            let all: Value = messages.iter().map(|it| json!([it["status"], it["alerts"][0]["removed"]])).collect();
            wait::check(all == expected, || all.to_string())
        })
    };
    register("shop-1", json!({"TTL": "9m", "DeregisterCriticalServiceAfter": "1m"}))?;
    receives(json!([["firing", false], ["firing", true]]))?;
    register("shop-2", json!({"TTL": "9m", "Status": "passing"}))?;
    receives(json!([["firing", false], ["firing", true], ["resolved", false]]))
}

/// Ends a cluster, and restores its snapshot `backup` on a new server that has this block `notify`.
fn replace_disk(old: Cluster, notify: &Value) -> Result<Cluster> {
    let snapshot = fs::read(old.path("backup"))?;
    drop(old);
    let new = with_notify(notify)?;
    fs::write(new.path("backup"), snapshot)?;
    new.run("snapshot restore backup")?;
    Ok(new)
}

/// One alert begins before a snapshot, and one after it. Then the server loses its disk. `has_open` waits until the receiver
/// has the alerts of these nodes.
fn restore_onto_an_empty_disk(notify: &Value, has_open: impl Fn(&[&str]) -> Result<()>) -> Result<()> {
    let old = with_notify(notify)?;
    set(&old, "before", "critical")?;
    has_open(&["before"])?;
    old.run("snapshot save backup")?;
    set(&old, "later", "critical")?;
    has_open(&["before", "later"])?;
    let new = replace_disk(old, notify)?;
    has_open(&["before"])?;
    set(&new, "before", "passing")?;
    has_open(&[])
}

#[test]
fn a_restore_onto_an_empty_disk_leaves_no_alert_open() -> Result<()> {
    let receiver = Receiver::start()?;
    restore_onto_an_empty_disk(&json!({"url": receiver.url("/"), "after": "1s"}), |nodes| has_open(&receiver, nodes))
}

#[test]
fn a_snapshot_from_before_the_first_receiver_leaves_no_alert_open() -> Result<()> {
    let receiver = Receiver::start()?;
    let without = json!({"heartbeat_url": receiver.url("/")});
    let with = json!({"url": receiver.url("/"), "after": "1s"});
    let old = with_notify(&without)?;
    old.run("snapshot save backup")?;
    old.set_notify(&with)?;
    set(&old, "later", "critical")?;
    has_open(&receiver, &["later"])?;

    let new = replace_disk(old, &without)?;
    new.set_notify(&with)?;
    has_open(&receiver, &[])
}

#[test]
fn a_problem_from_before_a_restore_ends_without_a_duration() -> Result<()> {
    let mut cluster = Cluster::plain().alerts("1s").start()?;
    let ends_with_duration = |cluster: &Cluster, node: &str| -> Result<bool> {
        let seen = cluster.receiver.messages().len();
        set(cluster, node, "passing")?;
        let ends = message_after(&cluster.receiver, seen, "resolved", "check")?;
        Ok(list(&ends["alerts"]).iter().find(|alert| alert["node"] == node).unwrap()["duration"].is_u64())
    };
    set(&cluster, "ended", "critical")?;
    set(&cluster, "open", "critical")?;
    has_open(&cluster.receiver, &["ended", "open"])?;
    cluster.run("snapshot save backup")?;
    assert!(ends_with_duration(&cluster, "ended")?);

    cluster.run("snapshot restore backup")?;
    has_open(&cluster.receiver, &["ended", "open"])?;
    // The next leader must know of the restore.
    cluster.servers[0].kill()?;
    cluster.servers[0].restart()?;
    cluster.ready()?;
    assert!(!ends_with_duration(&cluster, "ended")?);
    assert!(!ends_with_duration(&cluster, "open")?);

    set(&cluster, "ended", "critical")?;
    has_open(&cluster.receiver, &["ended"])?;
    assert!(ends_with_duration(&cluster, "ended")?);
    Ok(())
}

/// Servers that only probe one member after the other would need ten minutes to find them all.
#[test]
#[ignore = "long"]
fn two_hundred_members_that_fail_together_are_one_message() -> Result<()> {
    let cluster = Cluster::plain().servers(3).start()?;
    cluster.set_notify(&json!({"url": cluster.receiver.url("/")}))?;
    let start = |_| cluster.start_agent(Program::Lictor, Role::Client(3), &json!({"log_level": "warn"}));
    let mut members = (0..200).map(start).collect::<Result<Vec<_>>>()?;
    let counts = |status: &str, count: usize| {
        let checks = cluster.get(&format!("/v1/health/state/{status}"))?;
        wait::check(list(&checks).len() == count, || format!("{} are {status}", list(&checks).len()))
    };
    wait::until("all members", 5 * SETTLE_TIMEOUT, || counts("passing", 203))?;
    members.iter_mut().try_for_each(Agent::kill)?;
    let killed = Instant::now();
    wait::until("all failures", 2 * SETTLE_TIMEOUT, || counts("critical", 200))?;
    let found = killed.elapsed();
    assert_eq!(list(&message(&cluster.receiver, "firing", "failed")?["alerts"]).len(), 200);
    let sent = killed.elapsed();
    let figures = format!("200 members were critical {found:.0?} after they failed, and reported after {sent:.0?}\n");
    agent_tests::keep_figures("outage", &figures)
}

#[test]
#[ignore = "long"]
fn alertmanager_gets_the_beginning_and_the_end_whatever_its_clock_shows() -> Result<()> {
    let after_it = Receiver::start()?;
    let alertmanager = RealReceiver::alertmanager(&after_it.url("/"))?;
    let cluster = Cluster::plain().clocks().start()?;
    cluster.set_notify(&json!({"url": alertmanager.notify["url"], "after": "1s"}))?;
    let shown = |it: &Value| json!([it["labels"]["node"], it["labels"]["severity"], it["annotations"]["description"]]);
    for ahead in [0, 5_000, 600_000, -600_000] {
        cluster.server().set_clock(ahead)?;
        for (status, word) in [("warning", "firing"), ("critical", "firing"), ("passing", "resolved")] {
            let node = format!("db{ahead}");
            set(&cluster, &node, status)?;
            until(status, || {
                let open = alertmanager.alerts("LictorProblem")?;
                let expected = (status != "passing").then(|| json!([node, status, OUTPUT]));
                wait::check(open.iter().map(shown).eq(expected), || format!("{ahead} ms ahead: {open:?}"))
            })?;
            until(word, || {
                wait::check(after_it.requests().last().is_some_and(|it| it.body["status"] == word), String::new)
            })?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn a_restore_onto_an_empty_disk_leaves_no_alert_open_in_alertmanager() -> Result<()> {
    let after_it = Receiver::start()?;
    let alertmanager = RealReceiver::alertmanager(&after_it.url("/"))?;
    restore_onto_an_empty_disk(&json!({"url": alertmanager.notify["url"], "after": "1s"}), |nodes| {
        until("the open alerts", || {
            let alerts = alertmanager.alerts("LictorProblem")?;
            let open: BTreeSet<&str> = alerts.iter().map(|alert| text(&alert["labels"], "node")).collect();
            wait::check(open.iter().eq(nodes), || format!("{open:?}"))
        })
    })
}

#[test]
#[ignore = "long"]
fn ntfy_gets_the_beginning_and_the_end() -> Result<()> {
    let ntfy = RealReceiver::ntfy()?;
    let cluster = with_notify(&json!({"url": ntfy.notify["url"], "format": "text", "after": "1s"}))?;
    for (count, status, title, priority, line) in [
        (1, "critical", "Lictor dc1: 1 problem", 4, format!("CRITICAL disk on db: {OUTPUT}\n")),
        (2, "passing", "Lictor dc1: 1 problem ended", 3, "RESOLVED disk on db after ".to_owned()),
    ] {
        set(&cluster, "db", status)?;
        until(title, || wait::check(cluster.server().log().matches("alert delivered").count() == count, String::new))?;
        let last = ntfy.messages()?.pop().unwrap();
        assert_eq!(last.get("content_type"), None);
        assert_eq!(last["title"], title);
        assert_eq!(last["priority"], priority);
        assert!(text(&last, "message").starts_with(&line), "{last}");
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn a_service_is_reported_as_lost_even_if_its_agent_restarts_before_the_server_returns() -> Result<()> {
    /// `deregister_critical_service_after` is at least a minute.
    const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);
    let mut cluster = Cluster::plain().clients(1).alerts("3s").start()?;
    let (server, client) = (&mut cluster.servers[0], &mut cluster.clients[0]);
    let check = json!({"TTL": "1h", "Status": "passing", "DeregisterCriticalServiceAfter": "1m"});
    client.http.put("/v1/agent/service/register", &json!({"Name": "shop", "Check": check}).to_string())?;
    server.node(&client.name).wait_for_service("shop")?;

    server.kill()?;
    client.http.put("/v1/agent/check/fail/service:shop", "")?;
    let file = client.data("reaped-services.json");
    wait::until("the removal", REMOVAL_TIMEOUT, || wait::check(file.exists(), || "there is no file".into()))?;
    // This write waits for the cleanup that has created the file.
    client.http.put("/v1/agent/service/register", r#"{"Name": "other"}"#)?;
    client.kill()?;
    client.restart()?;
    server.restart()?;

    wait::until("the alert", REMOVAL_TIMEOUT, || {
        let messages = cluster.receiver.messages();
        let mut alerts = messages.iter().flat_map(|message| list(&message["alerts"]));
        wait::check(alerts.any(|it| it["service"] == "shop" && it["removed"] == true), || format!("{messages:?}"))
    })?;
    let status = cluster.cli().json("status -format=json")?;
    assert_eq!(status["Overview"]["Services"]["critical"], 1, "{status}");
    let listed = cluster.cli().outcome("services list")?.out;
    assert!(listed.lines().any(|line| line.contains("shop") && line.contains("critical")), "{listed}");
    until("the cleanup", || wait::check(!file.exists(), || "the file exists".into()))
}

#[test]
#[ignore = "long"]
fn a_server_that_keeps_crashing_reports_a_failure() -> Result<()> {
    /// Less than a third of `after`, for which a new leader waits at first.
    const UPTIME: Duration = Duration::from_secs(2);
    let mut cluster = Cluster::plain().alerts("15s").start()?;
    let smoke = json!({"Node": "smoke", "Address": "10.0.0.1", "Check": {"Name": "air", "Status": "critical"}});
    cluster.put("/v1/catalog/register", &smoke)?;
    until("an alert between two crashes", || {
        cluster.servers[0].kill()?;
        cluster.servers[0].restart()?;
        cluster.ready()?;
        wait::until("the alert", UPTIME, || {
            let messages = cluster.receiver.messages();
            wait::check(messages.iter().any(|it| it["alerts"][0]["node"] == "smoke"), || format!("{messages:?}"))
        })
    })
}
