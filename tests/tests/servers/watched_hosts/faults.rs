//! A watched host outlasts its server, and does not pass while nobody checks it.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    thread,
};

use agent_tests::{cluster::Role, subject::Program};
use serde_json::json;

use super::*;

fn lists(cluster: &Cluster, words: &str) -> Result<()> {
    wait::until(words, SETTLE_TIMEOUT, || {
        let listed = cluster.manage("services list")?;
        wait::check(listed.lines().any(|line| line.starts_with("nas ") && line.contains(words)), || listed)
    })
}

#[test]
fn another_server_takes_over_and_without_a_leader_the_host_is_unknown() -> Result<()> {
    let (mut cluster, page) = (Cluster::secure().servers(3).start()?, Receiver::start()?);
    let leader = cluster.leader()?;
    cluster.servers.swap(2, leader);
    cluster.servers[2].cli().run(&register("nas", &page))?;
    wait::until("the name", SETTLE_TIMEOUT, || resolves(&cluster.servers[0], "nas.service.consul"))?;

    cluster.servers[2].kill()?;
    let before = page.requests().len();
    wait::until("the next leader's checks", SETTLE_TIMEOUT, || {
        resolves(&cluster.servers[0], "nas.service.consul").unwrap();
        wait::check(page.requests().len() > before + 3, String::new)
    })?;
    let history = cluster.get("/v1/health/history?node=nas")?;
    assert!(list(&history["Entries"]).iter().all(|entry| entry["Type"] != "problem"), "{history}");
    for (is_down, status) in [(true, "critical"), (false, "passing")] {
        page.set_down(is_down);
        cluster.node("nas").wait_for_check(CHECK, status)?;
    }

    cluster.servers[1].kill()?;
    lists(&cluster, "1 unknown")?;
    resolves(&cluster.servers[0], "nas.service.consul")?;
    cluster.servers[1].restart()?;
    lists(&cluster, "1 of 1 healthy")
}

/// Replaces a page by a port that accepts connections, and never answers.
fn silence(page: Receiver) -> Result<TcpListener> {
    let address = page.url("").replace("http://", "");
    drop(page);
    wait::until("the port", SETTLE_TIMEOUT, || Ok(TcpListener::bind(&address)?))
}

#[test]
fn a_restored_host_is_unknown_until_its_first_result() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    cluster.manage(&(register("nas", &page) + " -timeout=1m"))?;
    cluster.manage("snapshot save backup")?;
    cluster.manage("services deregister -id=nas")?;
    let silent = silence(page)?;

    cluster.manage("snapshot restore backup")?;
    has(&cluster.manage("services list")?, "1 unknown")?;
    has(&cluster.manage("status")?, "not checked")?;
    drop(silent);
    cluster.node("nas").wait_for_check(CHECK, "critical")
}

/// Reads an HTTP request, and answers it with this status.
fn answer(mut stream: TcpStream, status: u16) -> Result<()> {
    stream.set_read_timeout(Some(SETTLE_TIMEOUT))?;
    for line in BufReader::new(&stream).lines() {
        if line?.is_empty() {
            break;
        }
    }
    Ok(write!(stream, "HTTP/1.1 {status} Status\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?)
}

#[test]
fn a_slow_trial_does_not_replace_a_newer_result() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, TcpListener::bind("127.0.0.1:0")?);
    page.set_nonblocking(true)?;
    let next_request = || wait::until("a request", SETTLE_TIMEOUT, || Ok(page.accept()?.0));
    let port = page.local_addr()?.port();
    let line = format!("services register -name=nas -address=127.0.0.1 -port={port} -http=/ -interval=1s -timeout=1m");
    let register_with_passing_trial = |meanwhile: &dyn Fn() -> Result<()>| {
        thread::scope(|scope| {
            scope.spawn(|| cluster.manage(&line).unwrap());
            let trial = next_request()?;
            meanwhile()?;
            answer(trial, 200)
        })
    };
    register_with_passing_trial(&|| Ok(()))?;

    let regular_run = next_request()?;
    register_with_passing_trial(&|| {
        answer(regular_run.try_clone()?, 503)?;
        wait::until("the outage", SETTLE_TIMEOUT, || {
            // A busy leader repeats a failed run.
            if let Ok((repeated, _)) = page.accept() {
                answer(repeated, 503)?;
            }
            cluster.shows_check("nas", CHECK, "critical")
        })
    })?;
    cluster.shows_check("nas", CHECK, "critical")?;

    let _unanswered_run = next_request()?;
    register_with_passing_trial(&|| Ok(()))?;
    cluster.shows_check("nas", CHECK, "passing")
}

#[test]
fn a_restore_only_repeats_the_alerts_of_hosts_that_still_fail() -> Result<()> {
    restore_two_failures(|cluster| cluster.manage("snapshot restore backup").map(drop))
}

#[test]
fn a_leader_that_takes_over_after_a_restore_repeats_the_same_alerts() -> Result<()> {
    restore_two_failures(|cluster| {
        // A leader that gets a receiver takes the alerts over, as it does after an election.
        fs::write(cluster.servers[0].path("notify.json"), "{}")?;
        cluster.manage("reload")?;
        cluster.manage("snapshot restore backup")?;
        cluster.node("nas").wait_for_check(CHECK, "passing")?;
        cluster.enable_alerts("6s")
    })
}

/// Saves the snapshot `backup` with the alerts of two hosts. Only one of them still fails when `restore` is called.
fn restore_two_failures(restore: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster::secure().alerts("6s").start()?;
    let (nas, printer) = (Receiver::start()?, Receiver::start()?);
    for (host, page) in [("nas", &nas), ("printer", &printer)] {
        page.set_down(true);
        cluster.manage(&register(host, page))?;
    }
    wait::until("two confirmed alerts", SETTLE_TIMEOUT, || {
        let record = cluster.get("/v1/kv/lictor/alerts?raw")?;
        let of_hosts = list(&record["open"]).iter().filter(|alert| alert["check"] == CHECK).count();
        wait::check(of_hosts == 2 && list(&record["queue"]).is_empty(), || record.to_string())
    })?;
    cluster.manage("snapshot save backup")?;
    nas.set_down(false);
    cluster.manage("services deregister -id=printer")?;
    cluster.receiver.wait_for_alerts("nas", &["firing", "resolved"])?;
    cluster.receiver.wait_for_alerts("printer", &["firing", "resolved"])?;

    restore(&cluster)?;
    cluster.receiver.wait_for_alerts("printer", &["firing", "resolved", "firing"])?;
    printer.set_down(false);
    cluster.receiver.wait_for_alerts("printer", &["firing", "resolved", "firing", "resolved"])?;
    let messages = cluster.receiver.messages();
    let end = messages.iter().flat_map(|message| list(&message["alerts"])).rfind(|alert| alert["node"] == "printer");
    assert!(end.unwrap()["duration"].is_null(), "{messages:?}");
    cluster.node("nas").wait_for_check(CHECK, "passing")?;
    cluster.receiver.wait_for_alerts("nas", &["firing", "resolved"]).map(drop)
}

#[test]
fn a_restored_failure_has_no_alert_before_its_first_result() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let (nas, printer) = (Receiver::start()?, Receiver::start()?);
    for (host, page) in [("nas", &nas), ("printer", &printer)] {
        page.set_down(true);
        cluster.manage(&(register(host, page) + " -timeout=1m"))?;
    }
    cluster.manage("snapshot save backup")?;
    cluster.enable_alerts("2s")?;
    for host in ["nas", "printer"] {
        cluster.receiver.wait_for_alerts(host, &["firing"])?;
        cluster.manage(&format!("services deregister -id={host}"))?;
        cluster.receiver.wait_for_alerts(host, &["firing", "resolved"])?;
    }
    let silent = silence(nas)?;

    cluster.manage("snapshot restore backup")?;
    cluster.receiver.wait_for_alerts("printer", &["firing", "resolved", "firing"])?;
    cluster.receiver.wait_for_alerts("nas", &["firing", "resolved"])?;
    drop(silent);
    cluster.receiver.wait_for_alerts("nas", &["firing", "resolved", "firing"])?;
    Ok(())
}

#[test]
fn an_outage_is_that_of_the_host_and_its_removal_ends_the_alert() -> Result<()> {
    let (cluster, page) = (Cluster::secure().alerts("1s").start()?, Receiver::start()?);
    cluster.manage(&register("nas", &page))?;
    let index = || cluster.get("/v1/health/checks/nas").map(|checks| checks[0]["ModifyIndex"].clone());
    let registered = index()?;
    wait::until("some runs", SETTLE_TIMEOUT, || wait::check(page.requests().len() > 3, String::new))?;
    assert_eq!(index()?, registered);

    page.set_down(true);
    cluster.receiver.wait_for_alerts("nas", &["firing"])?;
    assert_eq!(cluster.get("/v1/internal/ui/list/nodes?status=critical")?["Matched"], 1);
    cluster.manage("services deregister -id=nas")?;
    cluster.receiver.wait_for_alerts("nas", &["firing", "resolved"])?;
    has(&cluster.manage("status")?, "No check fails")
}

#[test]
fn an_agent_with_its_name_does_not_end_the_watch() -> Result<()> {
    let (cluster, page) = (Cluster::plain().start()?, Receiver::start()?);
    let nas = json!({"Name": "nas", "Address": "127.0.0.1", "Check": {"HTTP": page.url("/"), "Interval": "1s"}});
    cluster.server().http.put("/v1/agent/service/register?checked-by=servers", &nas.to_string())?;
    let client = cluster.start_agent(Program::Lictor, Role::Client(1), &json!({"node_name": "nas"}))?;
    client.wait_for_log("reserved")?;
    cluster.cli().wait_for("status", &["name of a watched host"])?;
    page.set_down(true);
    cluster.node("nas").wait_for_check(CHECK, "critical")?;

    cluster.server().http.put("/v1/agent/service/deregister/nas", "")?;
    cluster.node("nas").wait_for_check("serfHealth", "passing")
}
