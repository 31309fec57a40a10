//! The web UI while its agent or the cluster fails, or contains hostile texts. Each state has a message of its own.

use std::{fs, net::TcpStream, thread, time::Duration};

use agent_tests::{
    Result,
    browser::{Browser, register, wait_for_history, with_ui},
    cli::has,
    cluster::{Agent, Cluster, Role, START_TIMEOUT},
    ports::Network,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Chromium logs this for each request that fails, or that gets an error.
const FAILED: &[&str] = &["Failed to load resource"];

#[test]
fn a_page_outlives_its_agent() -> Result<()> {
    let mut agent = with_ui().start_server()?;
    register(&agent.http, "n1", "critical", "what it last said")?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/dc1/nodes/n1", &["what it last said"])?;
    agent.kill()?;
    browser.sees(&["connection lost", "The agent is not responding.", "Last updated", "what it last said"])?;
    browser.is_accessible()?;
    agent.restart()?;
    browser.sees(&["● live", "what it last said"])?;
    browser.wait("return !document.body.innerText.includes('not responding')")?;
    browser.ends_well(&agent.http, FAILED)
}

#[test]
fn a_slow_agent_is_waited_for() -> Result<()> {
    let mut agent = with_ui().start_server()?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/dc1/nodes", &["1 node"])?;
    agent.pause()?;
    browser.click("Overview")?;
    browser.wait("return document.querySelector('.outline') !== null")?;
    browser.sees(&["Still waiting for Overview", "Cancel"])?;
    browser.is_accessible()?;
    browser.click("Cancel")?;
    browser.wait("return location.pathname.endsWith('/nodes')")?;
    agent.resume()?;
    browser.sees(&["1 node", "lictor-1"])?;
    browser.ends_well(&agent.http, &[])
}

#[test]
fn a_slow_answer_does_not_hold_back_the_next_change() -> Result<()> {
    /// Ten times this is longer than [`Browser::sees`] waits.
    const SLOW: Duration = Duration::from_secs(5);
    let mut agent = with_ui().start_server()?;
    register(&agent.http, "n1", "passing", "")?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/dc1/nodes", &["2 nodes"])?;
    agent.pause()?;
    browser.click("Overview")?;
    thread::sleep(SLOW);
    agent.resume()?;
    browser.sees(&["All checks pass."])?;
    register(&agent.http, "n1", "critical", "refused")?;
    browser.sees(&["0 of 1 healthy", "refused"])?;
    browser.ends_well(&agent.http, &[])
}

#[test]
fn a_tab_that_was_hidden_is_out_of_date_until_its_agent_answers() -> Result<()> {
    /// Hides the tab, and notes when it ends its request. The headless browser has no tabs of its own.
    const HIDE: &str = "const { abort } = AbortController.prototype;
        AbortController.prototype.abort = function () { window.ended = true; abort.call(this); };
        Object.defineProperty(document, 'hidden', { value: true, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'))";
    const SHOW_AN_HOUR_LATER: &str = "const { now } = Date;
        Date.now = () => now() + 3600_000;
        delete document.hidden;
        document.dispatchEvent(new Event('visibilitychange'))";
    let mut agent = with_ui().start_server()?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/dc1/nodes", &["● live", "1 node"])?;
    browser.run(HIDE)?;
    browser.wait("return window.ended")?;
    agent.pause()?;
    browser.run(SHOW_AN_HOUR_LATER)?;
    browser.sees(&["out of date", "Last updated 1 h"])?;
    agent.resume()?;
    browser.sees(&["● live"])?;
    browser.wait("return !document.body.innerText.includes('Last updated')")?;

    // A search keeps the old content until its own answer arrives.
    agent.pause()?;
    browser.run(SHOW_AN_HOUR_LATER)?;
    browser.fill("main input[type=search]", "lictor")?;
    browser.wait("return location.search.includes('lictor')")?;
    browser.sees(&["out of date", "Last updated 1 h"])?;
    agent.resume()?;
    browser.sees(&["● live"])?;
    browser.ends_well(&agent.http, &[])
}

/// A machine that hangs or loses its power does not close its connections.
#[test]
#[ignore = "it waits for more than a minute"]
fn a_page_is_not_live_for_ever_if_its_agent_is_silent() -> Result<()> {
    /// The limit of a request in `api.js`, and time for a busy machine.
    const LIMIT: Duration = Duration::from_secs(70 + 30);
    let mut agent = with_ui().start_server()?;
    register(&agent.http, "n1", "passing", "")?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/dc1/overview", &["● live", "All checks pass."])?;
    agent.pause()?;
    wait::until("the page to give up", LIMIT, || browser.sees(&["connection lost", "Last updated"]))?;
    agent.resume()?;
    browser.sees(&["● live"])?;
    register(&agent.http, "n1", "critical", "refused")?;
    browser.sees(&["0 of 1 healthy", "refused"])?;
    browser.ends_well(&agent.http, FAILED)
}

#[test]
fn too_many_connections_are_named() -> Result<()> {
    const MOST: usize = 12;
    let mut agent = with_ui().settings(json!({"limits": {"http_max_conns_per_client": MOST}})).start_server()?;
    let browser = Browser::start()?;
    browser.sees_at(&agent.http, "/ui/dc1/nodes", &["1 node", "live"])?;
    let connect = |is_on: bool| {
        let conditions = json!({"offline": !is_on, "latency": 0, "downloadThroughput": -1, "uploadThroughput": -1});
        browser.develop("Network.emulateNetworkConditions", &conditions)
    };
    browser.develop("Network.enable", &json!({}))?;
    // While the page is offline, other clients take all connections.
    connect(false)?;
    agent.kill()?;
    agent.restart()?;
    agent.ready()?;
    let held: Vec<TcpStream> = (0..MOST).map(|_| TcpStream::connect(agent.http.address()).unwrap()).collect();
    connect(true)?;
    browser.sees(&["http_max_conns_per_client", "lictor-1"])?;
    browser.is_accessible()?;
    drop(held);
    // The page tries again after half a minute.
    wait::until("the connection", START_TIMEOUT, || has(&browser.text()?, "● live"))?;
    browser.ends_well(&agent.http, FAILED)
}

#[test]
fn without_a_leader_pages_only_show() -> Result<()> {
    let mut cluster = with_ui().servers(3).start()?;
    let http = cluster.servers[0].http.clone();
    register(&http, "n1", "critical", "what it last said")?;
    http.put("/v1/kv/a", "1")?;
    cluster.servers[1..].iter_mut().try_for_each(Agent::kill)?;
    wait::until("the end of the leader", START_TIMEOUT, || {
        let leader = http.get("/v1/status/leader")?;
        wait::check(leader == json!(""), || leader.to_string())
    })?;
    let browser = Browser::start()?;
    for (path, texts, button) in
        [("nodes/n1", &["what it last said"][..], "Deregister"), ("kv", &["1 byte"], "Import…")]
    {
        let everywhere = ["No leader since", "No answer: lictor-2, lictor-3.", "How to recover", "Last updated"];
        browser.sees_at(&http, &format!("/ui/dc1/{path}"), &everywhere)?;
        browser.sees(texts).unwrap_or_else(|error| panic!("{path}: {error}"));
        let disabled = format!(
            "return [...document.querySelectorAll('button')].find((one) => one.textContent === '{button}')?.disabled"
        );
        browser.wait(&disabled)?;
    }
    browser.is_accessible()?;
    browser.sees_at(&http, "/ui/dc1/overview", &["No leader since", "what it last said", "no answer"])?;
    cluster.servers[1..].iter_mut().try_for_each(Agent::restart)?;
    cluster.servers[0].ready()?;
    browser.sees_at(&http, "/ui/dc1/nodes", &["★ leader", "● live"])?;
    browser.wait("return !document.body.innerText.includes('No leader')")?;
    browser.ends_well(&http, FAILED)
}

#[test]
fn without_servers_members_are_shown() -> Result<()> {
    let network = Network::free()?;
    let browser = Browser::start()?;
    // A client whose servers have not started, and a pool that never has any.
    for (settings, host) in [(json!({}), 3), (json!({"serf_only": true}), 1)] {
        let settings = json!({"ui": true, "lictor": settings});
        let start = |host| Agent::start(network, host, Program::Lictor, Role::Client(1), &settings);
        let agents = [start(host)?, start(2)?];
        let http = &agents[0].http;
        wait::until("the agent", START_TIMEOUT, || http.get("/v1/agent/members"))?;
        browser.sees_at(http, "/ui/dc1/nodes", &["knows no servers", &agents[0].name, "alive"])?;
        if host == 1 {
            browser.sees(&["lictor-2"])?;
        }
        browser.is_accessible()?;
        browser.ends_well(http, FAILED)?;
    }
    Ok(())
}

#[test]
fn behind_consuls_servers_only_the_history_is_missing() -> Result<()> {
    let mut cluster = Cluster::plain().program(Program::Consul).start()?;
    let http = &cluster.add_client(Program::Lictor, &json!({"ui": true}))?.http;
    register(http, "n1", "critical", "refused")?;
    let browser = Browser::start()?;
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
        browser.sees_at(http, &format!("/ui/dc1/{path}"), texts)?;
    }
    // Changes also go through Consul's servers.
    browser.open(http, "/ui/dc1/nodes/n1")?;
    browser.confirm("Deregister")?;
    browser.sees(&["n1 is not in the catalog"])?;
    browser.ends_well(http, FAILED)
}

/// Hostile texts: markup, the end of an attribute, a reversal of the writing direction, and a text that is too long.
#[test]
fn texts_of_others_stay_texts() -> Result<()> {
    let agent = with_ui().start_server()?;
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
        http.put("/v1/catalog/register", &body.to_string())?;
        let operation = json!([{"KV": {"Verb": "set", "Key": format!("k{number} {text}"), "Value": ""}}]);
        http.put("/v1/txn", &operation.to_string())?;
    }
    wait_for_history(http, "service=s4")?;
    let browser = Browser::start()?;
    browser.resize(320, 900)?;
    for path in [
        "overview",
        "services",
        "nodes/n1",
        "services/s0%20%3Cscript%3Ealert(1)%3C%2Fscript%3E",
        "kv",
        "search?filter=alert",
    ] {
        browser.sees_at(http, &format!("/ui/dc1/{path}"), &["alert(1)"])?;
        let page = browser.text()?;
        assert!(!page.contains(['\u{202e}', '\u{7}']), "{path}");
        // The page does not scroll sideways, and no text has added elements to it.
        let odd = "return [document.documentElement.scrollWidth > innerWidth, document.querySelectorAll('body script, img, iframe, [onmouseover], [href^=javascript]').length]";
        assert_eq!(browser.run(odd)?, json!([false, 0]), "{path}");
    }
    browser.ends_well(http, &[])
}

/// Scripts of another site must not change anything, even if the browser can reach the agent.
#[test]
fn other_sites_change_nothing() -> Result<()> {
    let agent = with_ui().start_server()?;
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("index.html"), "<title>another site</title>")?;
    let site = with_ui().settings(json!({"ui_dir": folder.path()})).start_server()?;
    let browser = Browser::start()?;
    browser.open(&site.http, "/ui/")?;
    assert_eq!(browser.run("return document.title")?, json!("another site"));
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
    assert_eq!(browser.run_async(&script)?, json!(["opaque", "refused", "refused", "refused"]));
    assert_eq!(agent.http.get("/v1/query")?, Value::Array(Vec::new()));
    assert_eq!(agent.http.ask("/v1/kv/a")?.status, 404);
    Ok(())
}
