//! The web UI while a cluster changes. Values are updated in place, and rows do not move while somebody uses them.

use std::time::Instant;

use agent_tests::{
    Result,
    browser::{Browser, register, wait_for_history, with_ui},
    keep_figures,
};
use serde_json::json;

#[test]
fn pages_change_with_the_cluster() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    register(http, "n1", "passing", "")?;
    let browser = Browser::start_with_tabs()?;
    browser.sees_at(http, "/ui/dc1/overview", &["All checks pass."])?;
    let mut times = Vec::new();
    for round in 0..3 {
        let output = format!("refused {round}");
        let began = Instant::now();
        register(http, "n1", "critical", &output)?;
        browser.sees(&["0 of 1 healthy", &output])?;
        times.push(began.elapsed());
        register(http, "n1", "passing", "")?;
        browser.sees(&["All checks pass."])?;
    }
    keep_figures("ui-live", &format!("web UI: a failing check is on the page after {times:.1?}\n"))?;
    wait_for_history(http, "node=n1")?;
    // The history contains the output that the check had then. So many changes take one row at first.
    browser.sees_at(http, "/ui/dc1/nodes/n1", &["unstable: 6 changes in"])?;
    browser.click("show all")?;
    browser.sees(&["passing → ✖ critical", "refused 2"])?;

    // Browsers open at most six connections to one address. Seven windows must still load, although each of them waits
    // for changes.
    for window in 1..7 {
        let opened = browser.tell("window/new", &json!({"type": "window"}))?;
        browser.tell("window", &json!({"handle": opened["handle"]}))?;
        browser
            .sees_at(http, "/ui/dc1/nodes", &["n1", "2 nodes"])
            .map_err(|error| format!("window {window}: {error}"))?;
    }
    browser.ends_well(http, &[])
}

#[test]
fn rows_keep_their_places_while_somebody_is_among_them() -> Result<()> {
    const ROWS: &str = "return [...document.querySelectorAll('tbody tr a')].map((one) => one.textContent)";
    const FOCUSED: &str = "return document.activeElement.textContent";
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    for node in ["n1", "n2", "n3"] {
        register(http, node, "passing", "")?;
    }
    let browser = Browser::start()?;
    browser.sees_at(http, "/ui/dc1/nodes", &["4 nodes"])?;
    browser.run("[...document.querySelectorAll('tbody a')].find((one) => one.textContent === 'n2').focus()")?;
    register(http, "n3", "critical", "refused")?;
    browser.sees(&["4 changes: show"])?;
    assert_eq!(browser.run(ROWS)?, json!(["lictor-1", "n1", "n2", "n3"]));
    let last = browser.run("return [...document.querySelectorAll('tbody tr')].pop().innerText")?;
    assert!(last.as_str().unwrap().contains("critical"), "{last}");
    browser.click("4 changes: show")?;
    let moved = format!("{ROWS}.join() === 'n3,lictor-1,n1,n2'");
    browser.wait(&moved)?;
    assert_eq!(browser.run(FOCUSED)?, json!("n2"));
    browser.ends_well(http, &[])
}

#[test]
fn back_leads_to_the_same_place() -> Result<()> {
    const NODES: usize = 150;
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    for number in 0..NODES {
        register(http, &format!("n{number:03}"), "passing", "")?;
    }
    let browser = Browser::start()?;
    browser.resize(1000, 300)?;
    browser.sees_at(http, "/ui/dc1/nodes", &["151 nodes"])?;
    let steps = browser.run("return history.length")?;
    browser.fill("main input[type=search]", "n")?;
    browser.sees(&["150 of 151 nodes"])?;
    browser.click("Next")?;
    browser.sees(&["2 of 2", "n120"])?;
    assert_eq!(browser.run("return history.length")?, steps, "no letter of a search is a step");
    browser.run("scrollTo(0, 400)")?;
    wait_for_history(http, "node=n120")?;
    browser.click("n120")?;
    browser.wait(
        "return document.querySelector('h1').textContent === 'n120' && document.querySelector('#checks') !== null",
    )?;
    browser.run("scrollTo(0, 50)")?;
    browser.click("Overview")?;
    browser.sees(&["All checks pass."])?;
    // This page needs several answers. Until the last one arrives, it is too short to scroll to the old position.
    browser.run("history.back()")?;
    browser.wait("return document.querySelector('h1').textContent === 'n120' && scrollY === 50")?;
    browser.run("history.back()")?;
    browser
        .wait("return document.querySelector('main input[type=search]')?.value === 'n' && scrollY === 400 && document.body.innerText.includes('n120')")?;
    browser.ends_well(http, &[])
}

/// The checks of some nodes have changed in the last 20 hours.
#[test]
fn a_day_is_seen_at_a_glance() -> Result<()> {
    const SERVICES: [&str; 8] = ["api", "auth", "billing", "cache", "mail", "queue", "search", "web"];
    const HTTP: &str = "HTTP check";
    const DISK: &str = "Disk space";
    let agent = with_ui().clocks().settings(json!({"node_name": "s1"})).start_server()?;
    let change = |number: usize, name: &str, status: &str, output: &str| {
        let service = SERVICES[number % SERVICES.len()];
        let of_service = if name == HTTP { service } else { "" };
        let node = format!("n{number:02}");
        let check = json!({"CheckID": name, "Name": name, "ServiceID": of_service, "Status": status, "Output": output});
        let body = json!({
            "Node": node, "Address": format!("10.0.0.{number}"), "Service": {"Service": service, "Port": 80}, "Check": check,
        });
        agent.http.put("/v1/catalog/register", &body.to_string())
    };
    let ok = "HTTP GET http://10.0.0.15:80/health: 200 OK Output: ok";
    let bad = "HTTP GET http://10.0.0.15:80/health: 503 Service Unavailable Output: database is not reachable";
    for number in 1..40 {
        change(number, HTTP, "passing", ok)?;
        change(number, DISK, "passing", "41 % of / used")?;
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
        agent.set_clock(minute * 60_000)?;
        change(number, name, status, output)?;
    }
    agent.set_clock(1200 * 60_000)?;
    let browser = Browser::start()?;
    browser.resize(1000, 620)?;
    let texts = ["9 services", "40 nodes", "2 critical", "1 warning", "2 warning", "10 min", "2 h", "1 h", "1 server"];
    browser.sees_at(&agent.http, "/ui/", &texts)?;
    wait_for_history(&agent.http, "node=n15")?;
    browser.sees_at(&agent.http, "/ui/dc1/nodes/n15", &["n15", "10 min", bad])?;
    // A bar has one segment for each period between two changes. The first one begins with the registration.
    assert_eq!(browser.run("return document.querySelectorAll('.bar rect').length")?, json!(6 + 1));
    browser.open(&agent.http, "/ui/dc1/nodes/n15")?;
    browser.wait("return document.querySelector('.item[open] tbody tr') !== null")?;
    browser.ends_well(&agent.http, &[])
}
