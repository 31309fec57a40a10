//! The overview of the web UI with a realistic cluster of 300 nodes, and with a site that has boards and devices: problems,
//! the map of all nodes, rollouts and the search.

use agent_tests::{
    Result,
    browser::{Browser, DOWN, ENTER, wait_for_history, with_ui},
    clock::Clock,
    cluster::{Agent, Cluster, Own, Role},
    ports::Network,
    sample,
    subject::Program,
};
use serde_json::{Value, json};

const NODES: usize = 300;
/// Returns whether the page scrolls sideways.
const IS_WIDE: &str = "return document.documentElement.scrollWidth > innerWidth";

/// One server with the sample cluster. Its clock is already behind when it starts, so that its history begins then.
fn sample_server() -> Result<Agent> {
    let clock = Clock::new()?;
    clock.set(-31 * 3_600_000)?;
    let own = Own { clock: Some(clock), ..Own::default() };
    let settings = json!({"ui": true, "node_name": "control-1", "node_meta": {"rack": "fra1"}});
    let mut agent = Agent::start_by(own, Network::free()?, 1, Program::Lictor, Role::Server(1), &settings)?;
    agent.ready()?;
    sample::fill(&agent, NODES)?;
    Ok(agent)
}

#[test]
fn three_hundred_nodes_are_seen_at_a_glance() -> Result<()> {
    let agent = sample_server()?;
    let http = &agent.http;
    let browser = Browser::start()?;
    for (width, height) in [(390, 844), (1280, 800)] {
        browser.resize(width, height)?;
        let texts = ["301 nodes", "Nodes by rack", "fra1 101 nodes", "fra3 100 nodes", "Problems in the last 24 hours"];
        browser.sees_at(http, "/ui/", &texts)?;
        // Equal outputs are one problem, also if they are those of different services.
        browser.sees(&["9 nodes", "/ 91 % used", "no report yet", "since registration, 4 min"])?;
        browser.sees(&["Peak at"])?;
        assert_eq!(browser.run(IS_WIDE)?, json!(false), "{width}");
        assert_eq!(browser.run("return document.querySelectorAll('.squares').length")?, json!(3));
    }
    browser.is_accessible()?;
    browser.resize(1280, 800)?;

    // A time shows its entries of the history. The steps of this cluster's clock have made most others gaps.
    browser.run(
        "const time = document.querySelector('.day input');
             time.value = time.max;
             time.dispatchEvent(new Event('input', { bubbles: true }))",
    )?;
    browser.wait("return document.querySelector('.history')?.innerText.includes('so far')")?;
    browser.wait("return Boolean(document.querySelector('a[href*=\"history?from=\"]'))")?;
    browser.click("Close")?;

    // A square leads to its node, and the name of a rack to all of its nodes, the worst first.
    browser.run(
        "const squares = document.querySelector('.squares');
             const { left, top } = squares.getBoundingClientRect();
             squares.dispatchEvent(new PointerEvent('click', { bubbles: true, clientX: left + 5, clientY: top + 5 }))",
    )?;
    browser.wait("return document.querySelector('h1').textContent.endsWith('.fra1')")?;
    browser.click("Overview")?;
    browser.sees(&["Nodes by rack"])?;
    browser.run("document.querySelectorAll('.group')[1].click()")?;
    browser.sees(&["100 of 301 nodes"])?;

    // The nodes can be grouped by any metadata that divides them.
    browser.click("Overview")?;
    browser.fill("[aria-labelledby=map] select", "os")?;
    browser.sees(&["Nodes by os", "debian-13"])?;
    browser.ends_well(http, &[])
}

#[test]
fn one_node_needs_no_map() -> Result<()> {
    let agent = with_ui().start_server()?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/", &["1 node", "All checks pass.", "No check has failed."])?;
    assert_eq!(browser.run("return document.querySelectorAll('.tile').length")?, json!(1));
    browser.ends_well(&agent.http, &[])
}

#[test]
fn the_search_answers_while_one_types() -> Result<()> {
    let agent = with_ui().start_server()?;
    let http = &agent.http;
    for name in ["payment-api-1030", "pi-2", "nas"] {
        let body = json!({"Node": name, "Address": "10.0.0.1", "Service": {"Service": format!("api-{name}")}});
        http.put("/v1/catalog/register", &body.to_string())?;
    }
    http.put("/v1/kv/pi-settings/a", "1")?;
    wait_for_history(http, "node=pi-2")?;
    let browser = Browser::start()?;
    browser.sees_at(http, "/ui/dc1/nodes", &["4 nodes"])?;
    browser.run("document.querySelector('header input').focus()")?;
    browser.press("pi-")?;
    browser.wait("return document.querySelectorAll('#results li').length === 6")?;
    let found =
        browser.run("return [...document.querySelectorAll('#results li')].map((one) => one.textContent.trim())")?;
    let found = found.to_string();
    assert!(found.contains("pi-2") && found.find("pi-2") < found.find("payment"), "{found}");
    browser.is_accessible()?;
    browser.press(&format!("{DOWN}{ENTER}"))?;
    browser.wait("return document.querySelector('h1').textContent === 'pi-2'")?;
    assert_eq!(browser.run("return document.querySelector('#results')")?, json!(null));
    browser.ends_well(http, &[])
}

/// Text that would add an element if it were interpreted as markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>";

/// Registers a node with one check, as boards and gateways do.
fn register(cluster: &Cluster, node: &str, meta: &Value, check: &str, status: &str, output: &str) {
    let check = json!({"CheckID": check, "Name": check, "Status": status, "Output": output});
    let body = json!({"Node": node, "Address": "10.0.2.7", "NodeMeta": meta, "Check": check});
    cluster.put("/v1/catalog/register", &body).unwrap();
}

/// Registers a board that runs `release`.
fn board(cluster: &Cluster, node: &str, release: &str, update: &str) {
    let meta = json!({"board": "pico-w", "firmware": format!("1.{release}"), "release": release, "update": update});
    register(cluster, node, &meta, "board", "passing", "reset=panic udp.rs:212 uptime=3h rssi=-83");
}

/// A secure cluster with a service, five boards in a rollout, devices of both kinds and an external node.
fn site() -> Cluster {
    let cluster = Cluster::secure().settings(json!({"ui": true})).start().unwrap();
    for (node, release, update) in [
        ("boiler", "17", ""),
        ("garage", "17", ""),
        ("pump", "17", "17 trial"),
        ("workshop", "16", "17 loading"),
        ("attic", "16", ""),
    ] {
        board(&cluster, node, release, update);
    }
    let lamp = json!({
        "device": "mqtt", "broker": "mq:1883",
        "display_name": "Desk Lamp", "manufacturer": "IKEA", "model": "TRADFRI E27", "area": MARKUP,
    });
    register(&cluster, "lamp", &lamp, "device", "passing", "online");
    let sleeper = json!({"device": "udp", "gateway": "server-1", "within": "300"});
    let late = "no report since 2026-12-22T02:35:12Z, promised within 300 s. Before: battery=7";
    register(&cluster, "door", &sleeper, "device", "critical", late);
    register(&cluster, "mailbox", &sleeper, "device", "passing", "battery=83");
    register(&cluster, "printer", &json!({}), "ping", "passing", "");
    let service = json!({"Name": "web", "Port": 80, "Check": {"Name": "HTTP /health", "TTL": "1h"}});
    cluster.put("/v1/agent/service/register", &service).unwrap();
    cluster
}

#[test]
fn a_site_shows_its_boards_and_devices() -> Result<()> {
    const MENU: &str = "return document.querySelector('header nav').textContent.includes('BoardsDevices')";
    let cluster = site();
    let http = &cluster.servers[0].http;
    let browser = Browser::start()?;
    let open = |path: &str| browser.open(http, &format!("/ui/dc1/{path}"));
    let texts = |selector: &str| {
        let script =
            format!("return [...document.querySelectorAll('{selector}')].map((one) => one.textContent.trim())");
        browser.run(&script)
    };

    // The menu gets its entries with the login, also on a page that has no nodes.
    open("kv")?;
    browser.enter_token(&cluster.token)?;
    browser.wait(MENU)?;

    // Problems come first, and each node counts once.
    browser.resize(1280, 985)?;
    open("overview")?;
    let version = concat!(env!("CARGO_PKG_VERSION"), " on ");
    browser.sees(&["10 nodes", "HTTP /health", "battery=7", "Problems since", version])?;
    assert!(!browser.text()?.contains("Server quorum"), "it is the only server");
    assert_eq!(browser.run("return document.querySelector('main h2').id")?, json!("problems"));
    let kinds = json!(["1 server", "5 boards", "2 sleeping devices", "1 MQTT device", "1 external node"]);
    assert_eq!(texts(".group")?, kinds);
    let icons =
        "return new Set([...document.querySelectorAll('.tile .icon path')].map((one) => one.getAttribute('d'))).size";
    assert_eq!(browser.run(icons)?, json!(5));
    browser.sees(&["pico-w → release 17", "2 of 5 boards updated", "1 on trial", "1 downloading", "1 pending"])?;
    browser.is_accessible()?;
    board(&cluster, "pump", "16", "17 returned");
    board(&cluster, "workshop", "17", "");
    browser.sees(&["3 of 5 boards updated, none updating now", "1 failed"])?;
    browser.click("2 sleeping devices")?;
    browser.sees(&["2 of 10 nodes", "mailbox"])?;

    open("nodes/pump")?;
    browser.sees(&["pump.node.consul", "▲ release 17 rolled back"])?;
    let facts = texts(".profile dd")?;
    let first = json!(["pico-w", "1.16release 16", "3 h", "▲ panic udp.rs:212", "▲ -83 dBm"]);
    assert_eq!(facts.as_array().unwrap()[..5], first.as_array().unwrap()[..]);
    browser.run("document.querySelector('.profile button').click()")?;
    assert_eq!(browser.run("return getSelection().toString()")?, json!("pump.node.consul"));
    browser.is_accessible()?;

    // A board is removed with its token, and its timeline shows its outages.
    assert_eq!(texts(".actions button")?, json!(["Silence", "Identify", "Restart", "Remove"]));
    assert!(!browser.text()?.contains("Deregister"));
    for status in ["critical", "passing", "critical", "passing"] {
        let meta = json!({"board": "pico-w", "release": "16", "lictor-start": "21 brown-out"});
        register(&cluster, "attic", &meta, "board", status, "uptime=0m rssi=-91");
    }
    open("boards?sort=Signal:asc")?;
    browser.sees(&["20 restarts"])?;
    browser.wait("return Boolean(document.querySelector('.boards tbody tr:first-child .timeline .broken'))")?;
    assert_eq!(texts(".boards .name a")?[0], "attic");

    open("nodes/lamp")?;
    browser.sees(&["MQTT device", "Desk Lamp", "IKEA", "TRADFRI E27", MARKUP, "lamp.node.consul"])?;
    assert_eq!(texts("main h2")?, json!(["Checks 1", "History", "Metadata", "Remove this device"]));
    assert!(!browser.text()?.contains("Deregister"));
    open("nodes/door")?;
    browser.sees(&["sleeping device", "▲ 7 %", "overdue", "last known"])?;

    open("services/web")?;
    browser.sees(&["0 of 1 healthy"])?;
    assert_eq!(texts("main code")?[0], "web.service.consul");

    // A phone leaves out what is empty, and shows the reason.
    browser.resize(390, 844)?;
    for (path, shown) in [
        ("boards", &["3 of 5 boards updated", "up 3 h", "release 17 rolled back"][..]),
        ("devices", &["no report since", "battery 83 %", MARKUP]),
        ("devices?filter=ikea", &["1 of 3 devices"]),
    ] {
        open(path)?;
        browser.sees(shown)?;
        assert!(!browser.text()?.contains('–'), "{path}");
        assert_eq!(browser.run(IS_WIDE)?, json!(false), "{path}");
        assert_eq!(browser.run("return document.images.length")?, json!(0), "{path}");
    }
    browser.is_accessible()?;
    browser.ends_well(http, &["Failed to load resource"])
}
