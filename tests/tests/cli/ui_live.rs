//! The web UI while a cluster changes. Values are updated in place, and rows do not move while somebody uses them.

use std::time::Instant;

use agent_tests::{
    browser::{Browser, register, server, wait_for_history},
    clock::Clock,
    cluster::{Agent, Own, Role},
    keep_figures,
    ports::Network,
    subject::Program,
};
use serde_json::json;

#[test]
fn pages_change_with_the_cluster() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    register(http, "n1", "passing", "").unwrap();
    let browser = Browser::start_with_tabs().unwrap();
    browser.open(http, "/ui/dc1/overview").unwrap();
    browser.sees(&["All checks pass."]).unwrap();
    let mut times = Vec::new();
    for round in 0..3 {
        let output = format!("refused {round}");
        let began = Instant::now();
        register(http, "n1", "critical", &output).unwrap();
        browser.sees(&["0 of 1 healthy", &output]).unwrap();
        times.push(began.elapsed());
        register(http, "n1", "passing", "").unwrap();
        browser.sees(&["All checks pass."]).unwrap();
    }
    keep_figures("ui-live", &format!("web UI: a failing check is on the page after {times:.1?}\n")).unwrap();
    wait_for_history(http, "node=n1").unwrap();
    // The history contains the output that the check had then. So many changes take one row at first.
    browser.open(http, "/ui/dc1/nodes/n1").unwrap();
    browser.sees(&["unstable: 6 changes in"]).unwrap();
    browser.click("show all").unwrap();
    browser.sees(&["passing → ✖ critical", "refused 2"]).unwrap();

    // Browsers open at most six connections to one address. Seven windows must still load, although each of them waits
    // for changes.
    for window in 1..7 {
        let opened = browser.tell("window/new", &json!({"type": "window"})).unwrap();
        browser.tell("window", &json!({"handle": opened["handle"]})).unwrap();
        browser.open(http, "/ui/dc1/nodes").unwrap();
        browser.sees(&["n1", "2 nodes"]).unwrap_or_else(|error| panic!("window {window}: {error}"));
    }
    browser.ends_well(http, &[]).unwrap();
}

#[test]
fn rows_keep_their_places_while_somebody_is_among_them() {
    const ROWS: &str = "return [...document.querySelectorAll('tbody tr a')].map((one) => one.textContent)";
    const FOCUSED: &str = "return document.activeElement.textContent";
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    for node in ["n1", "n2", "n3"] {
        register(http, node, "passing", "").unwrap();
    }
    let browser = Browser::start().unwrap();
    browser.open(http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["4 nodes"]).unwrap();
    browser.run("[...document.querySelectorAll('tbody a')].find((one) => one.textContent === 'n2').focus()").unwrap();
    register(http, "n3", "critical", "refused").unwrap();
    browser.sees(&["4 changes: show"]).unwrap();
    assert_eq!(browser.run(ROWS).unwrap(), json!(["lictor-1", "n1", "n2", "n3"]));
    let last = browser.run("return [...document.querySelectorAll('tbody tr')].pop().innerText").unwrap();
    assert!(last.as_str().unwrap().contains("critical"), "{last}");
    browser.click("4 changes: show").unwrap();
    let moved = format!("{ROWS}.join() === 'n3,lictor-1,n1,n2'");
    browser.wait(&moved).unwrap();
    assert_eq!(browser.run(FOCUSED).unwrap(), json!("n2"));
    browser.ends_well(http, &[]).unwrap();
}

#[test]
fn back_leads_to_the_same_place() {
    const NODES: usize = 150;
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    for number in 0..NODES {
        register(http, &format!("n{number:03}"), "passing", "").unwrap();
    }
    let browser = Browser::start().unwrap();
    browser.resize(1000, 300).unwrap();
    browser.open(http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["151 nodes"]).unwrap();
    let steps = browser.run("return history.length").unwrap();
    browser.fill("main input[type=search]", "n").unwrap();
    browser.sees(&["150 of 151 nodes"]).unwrap();
    browser.click("Next").unwrap();
    browser.sees(&["2 of 2", "n120"]).unwrap();
    assert_eq!(browser.run("return history.length").unwrap(), steps, "no letter of a search is a step");
    browser.run("scrollTo(0, 400)").unwrap();
    wait_for_history(http, "node=n120").unwrap();
    browser.click("n120").unwrap();
    browser
        .wait(
            "return document.querySelector('h1').textContent === 'n120' && document.querySelector('#checks') !== null",
        )
        .unwrap();
    browser.run("scrollTo(0, 50)").unwrap();
    browser.click("Overview").unwrap();
    browser.sees(&["All checks pass."]).unwrap();
    // This page needs several answers. Until the last one arrives, it is too short to scroll to the old position.
    browser.run("history.back()").unwrap();
    browser.wait("return document.querySelector('h1').textContent === 'n120' && scrollY === 50").unwrap();
    browser.run("history.back()").unwrap();
    browser
        .wait("return document.querySelector('main input[type=search]')?.value === 'n' && scrollY === 400 && document.body.innerText.includes('n120')")
        .unwrap();
    browser.ends_well(http, &[]).unwrap();
}

/// The checks of some nodes have changed in the last 20 hours.
#[test]
fn a_day_is_seen_at_a_glance() {
    const SERVICES: [&str; 8] = ["api", "auth", "billing", "cache", "mail", "queue", "search", "web"];
    const HTTP: &str = "HTTP check";
    const DISK: &str = "Disk space";
    let own = Own { clock: Some(Clock::new().unwrap()), ..Own::default() };
    let settings = json!({"ui": true, "node_name": "s1"});
    let mut agent =
        Agent::start_by(own, Network::free().unwrap(), 1, Program::Lictor, Role::Server(1), &settings).unwrap();
    agent.ready().unwrap();
    let change = |number: usize, name: &str, status: &str, output: &str| {
        let service = SERVICES[number % SERVICES.len()];
        let of_service = if name == HTTP { service } else { "" };
        let node = format!("n{number:02}");
        let check = json!({"CheckID": name, "Name": name, "ServiceID": of_service, "Status": status, "Output": output});
        let body = json!({
            "Node": node, "Address": format!("10.0.0.{number}"), "Service": {"Service": service, "Port": 80}, "Check": check,
        });
        agent.http.put("/v1/catalog/register", &body.to_string()).unwrap();
    };
    let ok = "HTTP GET http://10.0.0.15:80/health: 200 OK Output: ok";
    let bad = "HTTP GET http://10.0.0.15:80/health: 503 Service Unavailable Output: database is not reachable";
    for number in 1..40 {
        change(number, HTTP, "passing", ok);
        change(number, DISK, "passing", "41 % of / used");
    }
    for (minute, number, name, status, output) in [
        (200, 15, HTTP, "critical", bad),
        (230, 15, HTTP, "passing", ok),
        (700, 15, HTTP, "critical", bad),
        (780, 15, HTTP, "passing", ok),
        (1080, 21, DISK, "critical", "99 % of / used\nno room for logs"),
        (1140, 13, DISK, "warning", "87 % of / used"),
        (1190, 15, HTTP, "critical", bad),
    ] {
        agent.set_clock(minute * 60_000).unwrap();
        change(number, name, status, output);
    }
    agent.set_clock(1200 * 60_000).unwrap();
    let browser = Browser::start().unwrap();
    browser.resize(1000, 620).unwrap();
    browser.open(&agent.http, "/ui/").unwrap();
    browser
        .sees(&["9 services", "40 nodes", "2 critical", "1 warning", "2 warning", "10 min", "2 h", "1 h", "1 server"])
        .unwrap();
    wait_for_history(&agent.http, "node=n15").unwrap();
    browser.open(&agent.http, "/ui/dc1/nodes/n15").unwrap();
    browser.sees(&["n15", "10 min", bad]).unwrap();
    // A bar has one segment for each period between two changes. The first one begins with the registration.
    assert_eq!(browser.run("return document.querySelectorAll('.bar rect').length").unwrap(), json!(6 + 1));
    browser.open(&agent.http, "/ui/dc1/nodes/n15").unwrap();
    browser.wait("return document.querySelector('.item[open] tbody tr') !== null").unwrap();
    browser.ends_well(&agent.http, &[]).unwrap();
}
