//! The web UI while its agent or the cluster fails, or contains hostile texts. Each state has a message of its own.

use std::{fs, net::TcpStream, thread, time::Duration};

use agent_tests::{
    browser::{Browser, register, server, wait_for_history},
    cluster::{Agent, Role, START_TIMEOUT},
    ports::Network,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Chromium logs this for each request that fails, or that gets an error.
const FAILED: &[&str] = &["Failed to load resource"];
const NOTHING: Vec<String> = Vec::new();

#[test]
fn a_page_outlives_its_agent() {
    let mut agent = server(&json!({})).unwrap();
    register(&agent.http, "n1", "critical", "what it last said").unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/ui/dc1/nodes/n1").unwrap();
    browser.sees(&["what it last said"]).unwrap();
    agent.kill().unwrap();
    browser.sees(&["connection lost", "The agent is not responding.", "Last updated", "what it last said"]).unwrap();
    assert_eq!(browser.accessibility_problems().unwrap(), NOTHING);
    agent.restart().unwrap();
    browser.sees(&["● live", "what it last said"]).unwrap();
    browser.wait("return !document.body.innerText.includes('not responding')").unwrap();
    browser.ends_well(&agent.http, FAILED).unwrap();
}

#[test]
fn a_slow_agent_is_waited_for() {
    let mut agent = server(&json!({})).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["1 node"]).unwrap();
    agent.pause().unwrap();
    browser.click("Overview").unwrap();
    browser.wait("return document.querySelector('.outline') !== null").unwrap();
    browser.sees(&["Still waiting for Overview", "Cancel"]).unwrap();
    assert_eq!(browser.accessibility_problems().unwrap(), NOTHING);
    browser.click("Cancel").unwrap();
    browser.wait("return location.pathname.endsWith('/nodes')").unwrap();
    agent.resume().unwrap();
    browser.sees(&["1 node", "lictor-1"]).unwrap();
    browser.ends_well(&agent.http, &[]).unwrap();
}

#[test]
fn a_slow_answer_does_not_hold_back_the_next_change() {
    /// Ten times this is longer than [`Browser::sees`] waits.
    const SLOW: Duration = Duration::from_secs(5);
    let mut agent = server(&json!({})).unwrap();
    register(&agent.http, "n1", "passing", "").unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["2 nodes"]).unwrap();
    agent.pause().unwrap();
    browser.click("Overview").unwrap();
    thread::sleep(SLOW);
    agent.resume().unwrap();
    browser.sees(&["All checks pass."]).unwrap();
    register(&agent.http, "n1", "critical", "refused").unwrap();
    browser.sees(&["0 of 1 healthy", "refused"]).unwrap();
    browser.ends_well(&agent.http, &[]).unwrap();
}

#[test]
fn a_tab_that_was_hidden_is_out_of_date_until_its_agent_answers() {
    /// Hides the tab, and notes when it ends its request. The headless browser has no tabs of its own.
    const HIDE: &str = "const { abort } = AbortController.prototype;
        AbortController.prototype.abort = function () { window.ended = true; abort.call(this); };
        Object.defineProperty(document, 'hidden', { value: true, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'))";
    const SHOW_AN_HOUR_LATER: &str = "const { now } = Date;
        Date.now = () => now() + 3600_000;
        delete document.hidden;
        document.dispatchEvent(new Event('visibilitychange'))";
    let mut agent = server(&json!({})).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["● live", "1 node"]).unwrap();
    browser.run(HIDE).unwrap();
    browser.wait("return window.ended").unwrap();
    agent.pause().unwrap();
    browser.run(SHOW_AN_HOUR_LATER).unwrap();
    browser.sees(&["out of date", "Last updated 1 h"]).unwrap();
    agent.resume().unwrap();
    browser.sees(&["● live"]).unwrap();
    browser.wait("return !document.body.innerText.includes('Last updated')").unwrap();

    // A search keeps the old content until its own answer arrives.
    agent.pause().unwrap();
    browser.run(SHOW_AN_HOUR_LATER).unwrap();
    browser.fill("main input[type=search]", "lictor").unwrap();
    browser.wait("return location.search.includes('lictor')").unwrap();
    browser.sees(&["out of date", "Last updated 1 h"]).unwrap();
    agent.resume().unwrap();
    browser.sees(&["● live"]).unwrap();
    browser.ends_well(&agent.http, &[]).unwrap();
}

/// A machine that hangs or loses its power does not close its connections.
#[test]
#[ignore = "it waits for more than a minute"]
fn a_page_is_not_live_for_ever_if_its_agent_is_silent() {
    /// The limit of a request in `api.js`, and time for a busy machine.
    const LIMIT: Duration = Duration::from_secs(70 + 30);
    let mut agent = server(&json!({})).unwrap();
    register(&agent.http, "n1", "passing", "").unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/ui/dc1/overview").unwrap();
    browser.sees(&["● live", "All checks pass."]).unwrap();
    agent.pause().unwrap();
    wait::until("the page to give up", LIMIT, || browser.sees(&["connection lost", "Last updated"])).unwrap();
    agent.resume().unwrap();
    browser.sees(&["● live"]).unwrap();
    register(&agent.http, "n1", "critical", "refused").unwrap();
    browser.sees(&["0 of 1 healthy", "refused"]).unwrap();
    browser.ends_well(&agent.http, FAILED).unwrap();
}

#[test]
#[ignore = "it takes half a minute or more"]
fn too_many_connections_are_named() {
    const MOST: usize = 12;
    let mut agent = server(&json!({"limits": {"http_max_conns_per_client": MOST}})).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&agent.http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["1 node", "live"]).unwrap();
    let connect = |is_on: bool| {
        let conditions = json!({"offline": !is_on, "latency": 0, "downloadThroughput": -1, "uploadThroughput": -1});
        browser.develop("Network.emulateNetworkConditions", &conditions).unwrap();
    };
    browser.develop("Network.enable", &json!({})).unwrap();
    // While the page is offline, other clients take all connections.
    connect(false);
    agent.kill().unwrap();
    agent.restart().unwrap();
    agent.ready().unwrap();
    let held: Vec<TcpStream> = (0..MOST).map(|_| TcpStream::connect(agent.http.address()).unwrap()).collect();
    connect(true);
    browser.sees(&["http_max_conns_per_client", "lictor-1"]).unwrap();
    assert_eq!(browser.accessibility_problems().unwrap(), NOTHING);
    drop(held);
    // The page tries again after half a minute.
    wait::until("the connection", START_TIMEOUT, || {
        let page = browser.text()?;
        wait::check(page.contains("● live"), || page)
    })
    .unwrap();
    browser.ends_well(&agent.http, FAILED).unwrap();
}

#[test]
fn without_a_leader_pages_only_show() {
    let network = Network::free().unwrap();
    let start = |host| Agent::start(network, host, Program::Lictor, Role::Server(3), &json!({"ui": true})).unwrap();
    let mut agents = [1, 2, 3].map(start);
    agents.iter_mut().for_each(|agent| agent.ready().unwrap());
    let http = agents[0].http.clone();
    register(&http, "n1", "critical", "what it last said").unwrap();
    http.put("/v1/kv/a", "1").unwrap();
    agents[1..].iter_mut().for_each(|agent| agent.kill().unwrap());
    wait::until("the end of the leader", START_TIMEOUT, || {
        let leader = http.get("/v1/status/leader")?;
        wait::check(leader == json!(""), || leader.to_string())
    })
    .unwrap();
    let browser = Browser::start().unwrap();
    for (path, texts, button) in
        [("nodes/n1", &["what it last said"][..], "Deregister"), ("kv", &["1 byte"], "Import…")]
    {
        browser.open(&http, &format!("/ui/dc1/{path}")).unwrap();
        browser
            .sees(&["No leader since", "No answer: lictor-2, lictor-3.", "How to recover", "Last updated"])
            .unwrap_or_else(|error| panic!("{path}: {error}"));
        browser.sees(texts).unwrap_or_else(|error| panic!("{path}: {error}"));
        let disabled = format!(
            "return [...document.querySelectorAll('button')].find((one) => one.textContent === '{button}')?.disabled"
        );
        browser.wait(&disabled).unwrap();
    }
    assert_eq!(browser.accessibility_problems().unwrap(), NOTHING);
    browser.open(&http, "/ui/dc1/overview").unwrap();
    browser.sees(&["No leader since", "what it last said", "no answer"]).unwrap();
    agents[1..].iter_mut().for_each(|agent| agent.restart().unwrap());
    agents[0].ready().unwrap();
    browser.open(&http, "/ui/dc1/nodes").unwrap();
    browser.sees(&["★ leader", "● live"]).unwrap();
    browser.wait("return !document.body.innerText.includes('No leader')").unwrap();
    browser.ends_well(&http, FAILED).unwrap();
}

#[test]
fn without_servers_members_are_shown() {
    let network = Network::free().unwrap();
    let browser = Browser::start().unwrap();
    // A client whose servers have not started, and a pool that never has any.
    for (settings, host) in [(json!({}), 3), (json!({"serf_only": true}), 1)] {
        let settings = json!({"ui": true, "lictor": settings});
        let start = |host| Agent::start(network, host, Program::Lictor, Role::Client(1), &settings).unwrap();
        let agents = [host, 2].map(start);
        let http = &agents[0].http;
        wait::until("the agent", START_TIMEOUT, || http.get("/v1/agent/members")).unwrap();
        browser.open(http, "/ui/dc1/nodes").unwrap();
        browser.sees(&["knows no servers", &agents[0].name, "alive"]).unwrap();
        if host == 1 {
            browser.sees(&["lictor-2"]).unwrap();
        }
        assert_eq!(browser.accessibility_problems().unwrap(), NOTHING);
        browser.ends_well(http, FAILED).unwrap();
    }
}

#[test]
fn behind_consuls_servers_only_the_history_is_missing() {
    let network = Network::free().unwrap();
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({})).unwrap();
    server.ready().unwrap();
    let mut agent = Agent::start(network, 2, Program::Lictor, Role::Client(1), &json!({"ui": true})).unwrap();
    agent.ready().unwrap();
    register(&agent.http, "n1", "critical", "refused").unwrap();
    let browser = Browser::start().unwrap();
    for (path, texts) in [
        ("overview", &["HTTP check", "refused", "history is not available"][..]),
        ("services", &["web", "0 of 1 healthy", "history is not available"]),
        ("nodes", &["n1", "consul-1", "lictor-2", "leader"]),
        ("nodes/n1", &["HTTP check", "refused", "history is not available"]),
        ("services/web", &["web-1", "refused", "history is not available"]),
        ("boards", &["There are no boards"]),
        ("kv", &["There are no keys"]),
        ("search?filter=web", &["web", "0 of 1 healthy"]),
    ] {
        browser.open(&agent.http, &format!("/ui/dc1/{path}")).unwrap();
        browser.sees(texts).unwrap_or_else(|error| panic!("{path}: {error}"));
    }
    // Changes also go through Consul's servers.
    browser.open(&agent.http, "/ui/dc1/nodes/n1").unwrap();
    browser.confirm("Deregister").unwrap();
    browser.sees(&["n1 is not in the catalog"]).unwrap();
    browser.ends_well(&agent.http, FAILED).unwrap();
}

/// Hostile texts: markup, the end of an attribute, a reversal of the writing direction, and a text that is too long.
#[test]
fn texts_of_others_stay_texts() {
    let agent = server(&json!({})).unwrap();
    let http = &agent.http;
    let long = "w".repeat(4096);
    let hostile =
        ["<script>alert(1)</script>", "\" onmouseover=\"alert(1)", "javascript:alert(1)", "a\u{202e}b\u{7}c", &*long];
    for (number, text) in hostile.iter().enumerate() {
        // Not every text is a valid name.
        let name = if text.contains("alert") { format!("s{number} {text}") } else { format!("s{number}") };
        let service = json!({"ID": format!("i{number}"), "Service": name, "Tags": [text]});
        let check = json!({
            "CheckID": format!("c{number}"), "Name": name, "Notes": text, "ServiceID": format!("i{number}"),
            "Status": "critical", "Output": text,
        });
        let body = json!({"Node": "n1", "Address": "10.0.0.1", "Service": service, "Check": check});
        http.put("/v1/catalog/register", &body.to_string()).unwrap();
        let operation = json!([{"KV": {"Verb": "set", "Key": format!("k{number} {text}"), "Value": ""}}]);
        http.put("/v1/txn", &operation.to_string()).unwrap();
    }
    wait_for_history(http, "service=s4").unwrap();
    let browser = Browser::start().unwrap();
    browser.resize(320, 900).unwrap();
    for path in [
        "overview",
        "services",
        "nodes/n1",
        "services/s0%20%3Cscript%3Ealert(1)%3C%2Fscript%3E",
        "kv",
        "search?filter=alert",
    ] {
        browser.open(http, &format!("/ui/dc1/{path}")).unwrap();
        browser.sees(&["alert(1)"]).unwrap_or_else(|error| panic!("{path}: {error}"));
        let page = browser.text().unwrap();
        assert!(!page.contains(['\u{202e}', '\u{7}']), "{path}");
        // The page does not scroll sideways, and no text has added elements to it.
        let odd = "return [document.documentElement.scrollWidth > innerWidth, document.querySelectorAll('body script, img, iframe, [onmouseover], [href^=javascript]').length]";
        assert_eq!(browser.run(odd).unwrap(), json!([false, 0]), "{path}");
    }
    browser.ends_well(http, &[]).unwrap();
}

/// Scripts of another site must not change anything, even if the browser can reach the agent.
#[test]
fn other_sites_change_nothing() {
    let agent = server(&json!({})).unwrap();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("index.html"), "<title>another site</title>").unwrap();
    let site = server(&json!({"ui_dir": folder.path()})).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&site.http, "/ui/").unwrap();
    assert_eq!(browser.run("return document.title").unwrap(), json!("another site"));
    let script = format!(
        "const done = arguments[0];
         const ask = (path, options) => fetch('http://{}/v1/' + path, options).then(({{ type }}) => type, () => 'refused');
         Promise.all([
           ask('query', {{ method: 'POST', mode: 'no-cors', body: '{{\"Name\": \"x\", \"Service\": {{\"Service\": \"web\"}}}}' }}),
           ask('query', {{ method: 'POST', headers: {{ 'Content-Type': 'application/json' }}, body: '{{\"Name\": \"y\", \"Service\": {{\"Service\": \"web\"}}}}' }}),
           ask('kv/a', {{ method: 'PUT', body: '1' }}),
           ask('kv/?keys', {{}}),
         ]).then(done)",
        agent.http.address()
    );
    // The browser sends the first request, but does not let the site read the answer. It refuses the others, which need
    // the agent's permission.
    assert_eq!(browser.run_async(&script).unwrap(), json!(["opaque", "refused", "refused", "refused"]));
    assert_eq!(agent.http.get("/v1/query").unwrap(), Value::Array(Vec::new()));
    assert_eq!(agent.http.ask("/v1/kv/a").unwrap().status, 404);
}
