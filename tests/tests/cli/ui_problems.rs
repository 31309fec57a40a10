//! The web UI when a node dies, when the cluster loses its leader, and when a member cannot register. This test also
//! takes screenshots for `docs/ui.md`.

use std::time::Instant;

use agent_tests::{
    Result,
    browser::Browser,
    cli::has,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    keep_figures,
    serf::Serf,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

const SERVERS: u8 = 3;
const CLIENTS: u8 = 7;

/// The settings of a node. Each one after the servers has an instance of `api` and of `web`, and one that no other node
/// has.
fn settings(host: u8) -> Value {
    if host <= SERVERS {
        return json!({"node_name": format!("server-{host}"), "ui": true});
    }
    let own = format!("jobs-{host}");
    let services = ["api", "web", &own].map(|name| {
        let check = json!({"name": "HTTP /health", "ttl": "1h", "status": "passing"});
        json!({"name": name, "port": 8080, "checks": [check]})
    });
    json!({"node_name": format!("app-{host}"), "services": services})
}

#[test]
fn causes_are_shown_at_once() -> Result<()> {
    let mut cluster =
        Cluster::plain().servers(SERVERS).clients(CLIENTS).settings_of(|_, host| settings(host)).start()?;
    let http = cluster.servers[0].http.clone();
    let browser = Browser::start()?;
    browser.resize(1000, 560)?;
    browser.sees_at(&http, "/ui/", &["10 nodes", "10 services", "All checks pass.", "server-3"])?;

    cluster.clients[3].kill()?;
    browser.sees(&["3 services affected, 1 of them down", "jobs-7 0 of 1 healthy", "api 6 of 7 healthy"])?;
    browser.sees(&["2 warning", "1 critical", "The other members do not reach it."])?;
    browser.sees_at(&http, "/ui/dc1/nodes/app-7", &["no answer", "passing, last known"])?;

    // Every page says this, also one without data of the cluster.
    browser.sees_at(&http, "/ui/settings", &["Theme"])?;
    cluster.servers[1..].iter_mut().try_for_each(Agent::kill)?;
    let killed = Instant::now();
    browser.sees(&["No leader since"])?;
    let noticed = killed.elapsed();
    browser.sees(&["No answer: server-2, server-3."])?;
    let named = killed.elapsed();
    let line =
        format!("web UI: a lost leader is on the page after {noticed:.1?}, the failed servers after {named:.1?}\n");
    keep_figures("ui-leader", &line)?;
    browser.click("Overview")?;
    browser.sees(&["✖ no leader", "How to recover", "jobs-7 0 of 1 healthy", "Last contact"])?;
    browser.keep_picture("no-leader")?;

    cluster.servers[1..].iter_mut().try_for_each(Agent::restart)?;
    browser
        .wait("return !document.body.innerText.includes('No leader') && document.body.innerText.includes('● live')")?;
    browser.ends_well(&http, &["Failed to load resource"])
}

/// Waits until the output of `status -check` has all of `texts`, whatever its exit code. Returns that output.
fn check_prints(agent: &Agent, texts: &[&str]) -> Result<String> {
    wait::until("the status", SETTLE_TIMEOUT, || {
        let shown = agent.cli().outcome("status -check")?.out;
        texts.iter().try_for_each(|text| has(&shown, text)).map(|()| shown)
    })
}

/// Starts a `server`, a Lictor client with the web UI, and the Serf agent `serf-3`, which has not joined.
fn start(server: Program) -> Result<(Cluster, Serf)> {
    let mut cluster = Cluster::plain().program(server).start()?;
    cluster.add_client(Program::Lictor, &json!({"ui": true}))?;
    let serf = Serf::start(cluster.network, cluster.next_host(), "serf", None)?;
    Ok((cluster, serf))
}

/// A Serf agent has the tags of a board that cannot register. A Lictor client of a `server` must show that everywhere.
fn cannot_register(server: Program, browser: &Browser) -> Result<()> {
    const REASON: &str = "cannot register: it has no ACL token";
    let (cluster, board) = start(server)?;
    let client = &cluster.clients[0];
    board.call(&["tags", "-set=role=node", "-set=dc=dc1", "-set=build=1.8.7", "-set=sync=no-token"])?;
    board.call(&["join", &cluster.server().gossip().to_string()])?;

    let advice = format!("serf-3: {REASON}. `lictor device replace`");
    let status =
        client.cli().wait_for("status", &[&advice, "1 warning, 2 passing", "registration  warning  serf-3"])?;
    wait::check(status.matches(&advice).count() == 1 && !status.contains("No check fails"), || status.clone())?;
    client.cli().wait_for("status -format=json", &[r#""Kind": "registration""#, REASON])?;
    client.cli().wait_for("members", &[&advice])?;
    client.cli().wait_for("device list", &[&advice, "warning"])?;
    browser.sees_at(&client.http, "/ui/", &["1 board", "▲ cannot register", REASON])?;
    browser.sees_at(&client.http, "/ui/dc1/boards", &["▲ cannot register", &advice.replace('`', "")])?;
    browser.open(&client.http, "/ui/dc1/nodes/serf-3")?;
    browser.sees(&["▲ cannot register", REASON, "may be missing or out of date"])?;

    let node = json!({"Node": "serf-3", "Address": cluster.network.address(3), "NodeMeta": {"board": "pico-w"}});
    cluster.put("/v1/catalog/register", &node)?;
    board.call(&["tags", "-delete=sync"])?;
    client.cli().wait_for("status", &["3 passing", "No check fails"])?;
    browser.sees_at(&client.http, "/ui/", &["All checks pass.", "unknown (board firmware) on serf-3"])?;

    board.call(&["tags", "-set=lictor=9.8.7"])?;
    client.cli().wait_for("status", &["lictor 9.8.7 on serf-3"])?;
    client.cli().wait_for("device list", &["9.8.7"])?;
    browser.sees_at(&client.http, "/ui/dc1/nodes/serf-3", &["lictor 9.8.7"])?;
    browser.ends_well(&client.http, &["Failed to load resource"])
}

#[test]
fn a_member_that_cannot_register_is_a_problem() -> Result<()> {
    cannot_register(Program::Lictor, &Browser::start()?)?;
    cannot_register(Program::Consul, &Browser::start()?)
}

#[test]
fn a_member_without_a_vote_raises_only_its_own_problems() -> Result<()> {
    let (cluster, stranger) = start(Program::Lictor)?;
    let client = &cluster.clients[0];
    let tags = "dc=dc1 role=node split=1 disk_full=1 no_leader=1 notify=failing no_heartbeat=1 mesh_off=ca_provider";
    let set = |tags: &str| tags.split(' ').try_for_each(|tag| stranger.call(&["tags", "-set", tag]).map(drop));
    set(tags)?;
    set("acl_denied=service:web")?;
    stranger.call(&["join", &cluster.server().gossip().to_string()])?;
    for agent in cluster.agents() {
        check_prints(agent, &["WARNING - 0 critical, 1 warning: token refused on serf-3 |"])?;
    }

    // The command and the web UI both know that the state of this instance may be outdated.
    let address = cluster.network.address(3);
    let web = json!({"Node": "serf-3", "Address": address, "SkipNodeUpdate": true, "Service": {"Service": "web"}});
    cluster.put("/v1/catalog/register", &web)?;
    client.cli().wait_for("services list", &["0 of 1 healthy, 1 unknown"])?;
    let browser = Browser::start()?;
    browser.open(&client.http, "/ui/dc1/services/web")?;
    browser.sees(&["serf-3: the ACL tokens of its registrations may not write service:web"])?;

    set("expect=5 port=1 raft_vsn=3 vsn=2 id=5f1d7b0e-8c3a-4a7e-9d52-1c6f0a9b3e11 role=consul")?;
    for agent in cluster.agents() {
        let status = check_prints(agent, &["WARNING - 0 critical", "gossip on serf-3", "lictor-1 (leader)\n"])?;
        assert!(!status.contains("expected servers"), "{status}");
    }
    Ok(())
}
