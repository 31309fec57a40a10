//! The web UI when a node dies, when the cluster loses its leader, and when a member cannot register. This test also
//! takes screenshots for `docs/ui.md`.

use std::{process::Command, time::Instant};

use agent_tests::{
    Result,
    browser::Browser,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    keep_figures,
    ports::Network,
    serf::Serf,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

const SERVERS: u8 = 3;
const NODES: u8 = 10;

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
fn causes_are_shown_at_once() {
    let network = Network::free().unwrap();
    let start = |host| {
        let role = if host <= SERVERS { Role::Server(SERVERS) } else { Role::Client(SERVERS) };
        Agent::start(network, host, Program::Lictor, role, &settings(host)).unwrap()
    };
    let mut agents: Vec<Agent> = (1..=NODES).map(start).collect();
    agents.iter_mut().for_each(|agent| agent.ready().unwrap());
    let http = agents[0].http.clone();
    let browser = Browser::start().unwrap();
    browser.resize(1000, 560).unwrap();
    browser.open(&http, "/ui/").unwrap();
    browser.sees(&["10 nodes", "10 services", "All checks pass.", "server-3"]).unwrap();

    agents[6].kill().unwrap();
    browser.sees(&["3 services affected, 1 of them down", "jobs-7 0 of 1 healthy", "api 6 of 7 healthy"]).unwrap();
    browser.sees(&["2 warning", "1 critical", "The other members do not reach it."]).unwrap();
    browser.open(&http, "/ui/dc1/nodes/app-7").unwrap();
    browser.sees(&["no answer", "passing, last known"]).unwrap();

    // Every page says this, also one without data of the cluster.
    browser.open(&http, "/ui/settings").unwrap();
    browser.sees(&["Theme"]).unwrap();
    agents[1..3].iter_mut().for_each(|agent| agent.kill().unwrap());
    let killed = Instant::now();
    browser.sees(&["No leader since"]).unwrap();
    let noticed = killed.elapsed();
    browser.sees(&["No answer: server-2, server-3."]).unwrap();
    let named = killed.elapsed();
    keep_figures(
        "ui-leader",
        &format!("web UI: a lost leader is on the page after {noticed:.1?}, the failed servers after {named:.1?}\n"),
    )
    .unwrap();
    browser.click("Overview").unwrap();
    browser.sees(&["✖ no leader", "How to recover", "jobs-7 0 of 1 healthy", "Last contact"]).unwrap();
    browser.keep_picture("no-leader").unwrap();

    agents[1..3].iter_mut().for_each(|agent| agent.restart().unwrap());
    browser
        .wait("return !document.body.innerText.includes('No leader') && document.body.innerText.includes('● live')")
        .unwrap();
    browser.ends_well(&http, &["Failed to load resource"]).unwrap();
}

/// Waits until the output of a command has all of `texts`, and returns it.
fn prints(agent: &Agent, args: &[&str], texts: &[&str]) -> Result<String> {
    wait::until(&format!("{texts:?} from {args:?}"), SETTLE_TIMEOUT, || {
        let address = format!("{}:{}", agent.network.address(agent.host), agent.network.ports.http);
        let output = Command::new(Program::Lictor.program()?).args(args).env("CONSUL_HTTP_ADDR", address).output()?;
        let shown = String::from_utf8(output.stdout)?;
        wait::check(texts.iter().all(|text| shown.contains(text)), || shown.clone()).map(|()| shown)
    })
}

/// A Serf agent has the tags of a board that cannot register. A Lictor client of a `server` must show that everywhere.
fn cannot_register(server: Program, browser: &Browser) -> Result<()> {
    const REASON: &str = "cannot register: it has no ACL token";
    let network = Network::free()?;
    let mut server = Agent::start(network, 1, server, Role::Server(1), &json!({}))?;
    let mut client = Agent::start(network, 2, Program::Lictor, Role::Client(1), &json!({"ui": true}))?;
    server.ready()?;
    client.ready()?;
    let board = Serf::start(network, 3, "serf", None)?;
    board.call(&["tags", "-set=role=node", "-set=dc=dc1", "-set=build=1.8.7", "-set=sync=no-token"])?;
    board.call(&["join", &server.gossip().to_string()])?;

    let advice = format!("serf-3: {REASON}. `lictor device replace`");
    let status = prints(&client, &["status"], &[&advice, "1 warning, 2 passing", "registration  warning  serf-3"])?;
    wait::check(status.matches(&advice).count() == 1 && !status.contains("No check fails"), || status.clone())?;
    prints(&client, &["status", "-format=json"], &[r#""Kind": "registration""#, REASON])?;
    prints(&client, &["members"], &[&advice])?;
    prints(&client, &["device", "list"], &[&advice, "warning"])?;
    browser.open(&client.http, "/ui/")?;
    browser.sees(&["1 board", "▲ cannot register", REASON])?;
    browser.open(&client.http, "/ui/dc1/boards")?;
    browser.sees(&["▲ cannot register", &advice.replace('`', "")])?;
    browser.open(&client.http, "/ui/dc1/nodes/serf-3")?;
    browser.sees(&["▲ cannot register", REASON, "may be missing or out of date"])?;

    let node = json!({"Node": "serf-3", "Address": network.address(3), "NodeMeta": {"board": "pico-w"}});
    server.http.put("/v1/catalog/register", &node.to_string())?;
    board.call(&["tags", "-delete=sync"])?;
    prints(&client, &["status"], &["3 passing", "No check fails"])?;
    browser.open(&client.http, "/ui/")?;
    browser.sees(&["All checks pass.", "unknown (board firmware) on serf-3"])?;

    board.call(&["tags", "-set=lictor=9.8.7"])?;
    prints(&client, &["status"], &["lictor 9.8.7 on serf-3"])?;
    prints(&client, &["device", "list"], &["9.8.7"])?;
    browser.open(&client.http, "/ui/dc1/nodes/serf-3")?;
    browser.sees(&["lictor 9.8.7"])?;
    browser.ends_well(&client.http, &["Failed to load resource"])
}

#[test]
fn a_member_that_cannot_register_is_a_problem() {
    for server in [Program::Lictor, Program::Consul] {
        cannot_register(server, &Browser::start().unwrap()).unwrap();
    }
}

#[test]
fn a_member_without_a_vote_raises_only_its_own_problems() {
    let network = Network::free().unwrap();
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({})).unwrap();
    let mut client = Agent::start(network, 2, Program::Lictor, Role::Client(1), &json!({"ui": true})).unwrap();
    server.ready().unwrap();
    client.ready().unwrap();
    let stranger = Serf::start(network, 3, "serf", None).unwrap();
    let tags = "dc=dc1 role=node split=1 disk_full=1 no_leader=1 notify=failing no_heartbeat=1 mesh_off=ca_provider";
    let set = |tags: &str| tags.split(' ').for_each(|tag| drop(stranger.call(&["tags", "-set", tag]).unwrap()));
    set(tags);
    set("acl_denied=service:web");
    stranger.call(&["join", &server.gossip().to_string()]).unwrap();
    for agent in [&server, &client] {
        prints(agent, &["status", "-check"], &["WARNING - 0 critical, 1 warning: token refused on serf-3 |"]).unwrap();
    }

    // The command and the web UI both know that the state of this instance may be outdated.
    let web =
        json!({"Node": "serf-3", "Address": network.address(3), "SkipNodeUpdate": true, "Service": {"Service": "web"}});
    server.http.put("/v1/catalog/register", &web.to_string()).unwrap();
    prints(&client, &["services", "list"], &["0 of 1 healthy, 1 unknown"]).unwrap();
    let browser = Browser::start().unwrap();
    browser.open(&client.http, "/ui/dc1/services/web").unwrap();
    browser.sees(&["serf-3: the ACL tokens of its registrations may not write service:web"]).unwrap();

    set("expect=5 port=1 raft_vsn=3 vsn=2 id=5f1d7b0e-8c3a-4a7e-9d52-1c6f0a9b3e11 role=consul");
    for agent in [&server, &client] {
        let status =
            prints(agent, &["status", "-check"], &["WARNING - 0 critical", "gossip on serf-3", "lictor-1 (leader)\n"])
                .unwrap();
        assert!(!status.contains("expected servers"), "{status}");
    }
}
