//! Alerts: what servers send, also while leaders and receivers fail, and what real receivers make of it.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{fs, net::SocketAddr, path::PathBuf, process::Command};

use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    http::{Client, list, text},
    peers,
    ports::{self, Network},
    process::Process,
    receiver::Receiver,
    skip,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// An output with the markup of several formats.
const OUTPUT: &str = "<!channel> {{ .Labels }} **\"91 %\"** ä";

fn servers(count: u8, notify: &Value) -> Vec<Agent> {
    let (network, settings) = (Network::free(count).unwrap(), json!({"lictor": {"notify": notify}}));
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
        server.command("reload", &[]).unwrap();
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
    let is_it = |it: &Value| it["status"] == status && list(&it["alerts"]).iter().any(|alert| alert["kind"] == kind);
    until(&format!("{status} {kind}"), || {
        receiver.messages().into_iter().find(is_it).ok_or_else(|| format!("{:?}", receiver.messages()).into())
    })
}

fn prints(agent: &Agent, command: &str, part: &str) {
    until(part, || agent.command(command, &[]).and_then(|shown| wait::check(shown.contains(part), || shown)));
}

#[test]
fn no_message_is_lost_with_the_leader_and_a_lost_quorum_is_reported() {
    let receiver = Receiver::start().unwrap();
    let notify = json!({"url": receiver.url("/xyzzy"), "heartbeat_url": receiver.url("/plugh"), "after": "2s"});
    let mut servers = servers(3, &notify);
    let beats = || receiver.requests().iter().filter(|request| request.head.starts_with("GET /plugh ")).count();
    until("a heartbeat", || wait::check(beats() > 0, String::new));

    // A problem begins and ends while the receiver is down.
    receiver.set_down(true);
    set(&servers[0], "db", "critical");
    let is_about_db = |body: &Value| list(&body["alerts"]).iter().any(|alert| alert["node"] == "db");
    let refused =
        until("an attempt", || Ok(receiver.requests().into_iter().find(|it| is_about_db(&it.body)).ok_or("none")?));
    set(&servers[0], "db", "passing");
    prints(&servers[0], "status", "cannot deliver alerts");
    until("the end in the queue", || {
        let stored = servers[0].http.get("/v1/kv/lictor/alerts?raw")?;
        wait::check(list(&stored["queue"]).iter().any(|it| it["status"] == "resolved" && is_about_db(it)), || {
            stored.to_string()
        })
    });
    let is_leader = |server: &Agent| server.http.get("/v1/agent/self").unwrap()["Stats"]["consul"]["leader"] == "true";
    let leader = servers.iter().position(is_leader).unwrap();
    servers.swap(0, leader);
    servers[0].kill().unwrap();
    receiver.set_down(false);
    let (began, ended) = (message(&receiver, "firing", "check"), message(&receiver, "resolved", "check"));
    assert_eq!((&began["id"], &began["alerts"][0]["output"]), (&refused.body["id"], &json!(OUTPUT)));
    assert_eq!(receiver.messages().into_iter().filter(is_about_db).collect::<Vec<_>>(), [began, ended]);
    assert_eq!(message(&receiver, "firing", "failed")["alerts"][0]["node"], servers[0].name);

    // The survivor also remembers across its restart that it owes the end.
    servers[1].kill().unwrap();
    let lost = message(&receiver, "firing", "no-leader");
    assert!(text(&lost, "text").contains(&format!("Seen by {}", servers[2].name)), "{lost}");
    let before = beats();
    servers[2].kill().unwrap();
    servers.iter_mut().for_each(|server| server.restart().unwrap());
    message(&receiver, "resolved", "no-leader");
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
    servers[0].command("maint", &["-enable", "-service=web"]).unwrap();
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
    let test = |server: &Agent| {
        let mut command = Command::new(Program::Lictor.program().unwrap());
        let output =
            command.args(["notify", "test", &format!("-http-addr={}", server.http.address())]).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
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
    let is_test =
        |it: &agent_tests::receiver::Request| it.body["status"] == "test" && it.head.contains("Basic dXNlcjp3b3Jk");
    assert!(receiver.requests().iter().any(is_test));

    receiver.set_down(true);
    let (code, said) = test(&servers[1]);
    assert_eq!(
        (code, said.trim()),
        (Some(1), "lictor-2 cannot deliver a message: the answer is 503 Service Unavailable: nobody serves /*")
    );
    receiver.set_down(false);
    servers[0].set(&json!({"lictor": settings["lictor"]})).unwrap();
    servers[0].command("reload", &[]).unwrap();
    message(&receiver, "resolved", "alerts");
}

/// Servers that only probe one member after the other would need ten minutes to find them all.
#[test]
#[ignore = "long"]
fn two_hundred_members_that_fail_together_are_one_message() {
    let (receiver, network) = (Receiver::start().unwrap(), Network::free(203).unwrap());
    let settings = json!({"lictor": {"notify": {"url": receiver.url("/")}}, "performance": {"raft_multiplier": 5}});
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

/// Starts a receiver on loopback, and waits until it answers at `path`.
fn start(
    name: &str,
    folder: &tempfile::TempDir,
    path: &str,
    command: impl Fn(SocketAddr) -> Command,
) -> (Process, Client) {
    let address = SocketAddr::new(Network::free(1).unwrap().address(1), ports::spare().unwrap());
    let (process, http) =
        (Process::start(name, command(address), &folder.path().join("log")).unwrap(), Client::new(address));
    until(name, || http.get(path));
    (process, http)
}

#[test]
#[ignore = "long"]
fn alertmanager_gets_the_beginning_and_the_end() {
    let (folder, after_it) = (tempfile::tempdir().unwrap(), Receiver::start().unwrap());
    let route = json!({"receiver": "hook", "group_wait": "0s", "group_interval": "1s"});
    let config =
        json!({"route": route, "receivers": [{"name": "hook", "webhook_configs": [{"url": after_it.url("/")}]}]});
    fs::write(folder.path().join("config.yml"), config.to_string()).unwrap();
    let (_process, http) = start("alertmanager", &folder, "/api/v2/status", |address| {
        let mut command = Command::new("prometheus-alertmanager");
        command.current_dir(folder.path()).arg(format!("--web.listen-address={address}"));
        command.args(["--config.file=config.yml", "--storage.path=data", "--cluster.listen-address="]);
        command
    });
    let servers = servers(1, &json!({"url": format!("http://{}/api/v2/alerts", http.address()), "after": "1s"}));
    for status in ["warning", "critical", "passing"] {
        set(&servers[0], "db", status);
        until(status, || {
            let open = http.get("/api/v2/alerts")?;
            let shown =
                |it: &Value| json!([it["labels"]["node"], it["labels"]["severity"], it["annotations"]["description"]]);
            let expected: Vec<Value> =
                (status != "passing").then(|| json!(["db", status, OUTPUT])).into_iter().collect();
            wait::check(list(&open).iter().map(shown).collect::<Vec<_>>() == expected, || open.to_string())
        });
        let word = if status == "passing" { "resolved" } else { "firing" };
        until(word, || {
            wait::check(after_it.requests().last().is_some_and(|it| it.body["status"] == word), String::new)
        });
    }
}

/// Returns ntfy, after it was installed from conda-forge if necessary.
fn ntfy() -> PathBuf {
    let folder = peers::root().join("target/tools/ntfy");
    let program = folder.join("bin/ntfy");
    let mut install = Command::new("micromamba");
    install.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]).arg(&folder).arg("ntfy");
    if !program.exists() && !install.status().is_ok_and(|status| status.success()) {
        skip::test("micromamba cannot install ntfy from conda-forge");
    }
    program
}

#[test]
#[ignore = "long"]
fn ntfy_gets_the_beginning_and_the_end() {
    let (folder, program) = (tempfile::tempdir().unwrap(), ntfy());
    let (_process, http) = start("ntfy", &folder, "/v1/health", |address| {
        let mut command = Command::new(&program);
        command.args(["serve", &format!("--listen-http={address}")]);
        command
    });
    let servers =
        servers(1, &json!({"url": format!("http://{}/site", http.address()), "format": "text", "after": "1s"}));
    for (status, title, priority, line) in [
        ("critical", "Lictor dc1: 1 problem", 4, format!("CRITICAL disk on db: {OUTPUT}\n")),
        ("passing", "Lictor dc1: 1 problem ended", 3, "RESOLVED disk on db\n".to_owned()),
    ] {
        set(&servers[0], "db", status);
        until(title, || {
            let all = String::from_utf8(http.get_bytes("/site/json?poll=1")?)?;
            let last: Value = serde_json::from_str(all.lines().last().unwrap_or_default())?;
            let is_text = last.get("content_type").is_none() && text(&last, "message").starts_with(&line);
            wait::check(is_text && last["title"] == title && last["priority"] == priority, || all)
        });
    }
}
