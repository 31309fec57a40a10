//! Boards in the cluster of `cluster create`, whose servers demand certificates. They call through the encrypted channel.

use std::time::{Duration, Instant};

use agent_embedded::provision::{MAX_IMAGE, MoreSettings, NodeMeta, Settings};
use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::{SETTLE_TIMEOUT, Status},
    dns::{self, Record, RecordType},
    ether::Switch,
    gateway::Gateway,
    http::{list, text},
    qemu::{self, Board, LM3S6965EVB, MODELS, Model},
    wait, watch_time,
};
use serde_json::json;

/// After a failed call, a board waits up to half a minute. This allows for several such waits on a busy machine.
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);
/// Parts of the calls that every board makes, and of their replies.
const CALLS: [&str; 3] = ["ServiceMethod", "Catalog.", "celsius"];

/// The cluster, and a network for boards whose frames are recorded.
struct Site {
    cluster: Cluster,
    switch: Switch,
    gateway: Gateway,
}

impl Site {
    fn new(cluster: Cluster) -> Result<Self> {
        let switch = Switch::new(3);
        switch.start_recording();
        Ok(Site { gateway: Gateway::new(&switch, &cluster.network)?, cluster, switch })
    }

    fn start(&self, model: &'static Model, number: u8, image: &[u8]) -> Result<Board> {
        Ok(Board::start_with_page(model, number, qemu::Network::Cable(self.switch.plug()?.1), image))
    }

    fn shows_check(&self, node: &str, status: &str) -> Result<()> {
        wait::until(&format!("the check of {node}"), RETRY_TIMEOUT, || {
            self.cluster.shows_check(node, "temperature", status)
        })
    }

    /// Waits until the board's gossip tag `sync` has this value. An empty one stands for no tag.
    fn has_problem(&self, node: &str, problem: &str) -> Result<()> {
        wait::until(&format!("the tag of {node}"), RETRY_TIMEOUT, || {
            let members = self.cluster.get("/v1/agent/members")?;
            let member = list(&members).iter().find(|member| text(member, "Name") == node).ok_or("it is no member")?;
            wait::check(text(&member["Tags"], "sync") == problem, || member.to_string())
        })
    }

    /// Replaces the roles of the token with this secret.
    fn set_roles(&self, secret: &str, roles: &[&str]) -> Result<()> {
        let mut token = self.cluster.servers[0].http.send("GET", "/v1/acl/token/self", secret, "")?;
        let mut token: serde_json::Value = serde_json::from_str(&token.body_mut().read_to_string()?)?;
        token["Roles"] = roles.iter().map(|name| json!({ "Name": name })).collect();
        self.cluster
            .request("PUT", &format!("/v1/acl/token/{}", text(&token, "AccessorID")), &token.to_string())
            .map(drop)
    }

    fn has_revealed(&self, image: &[u8]) -> Result<bool> {
        Ok(CALLS.into_iter().chain([token_of(image)?]).any(|text| self.switch.has_carried(text.as_bytes())))
    }
}

fn token_of(image: &[u8]) -> Result<&str> {
    Ok(Settings::decode(image)?.token)
}

/// The same settings in a format of firmware without the channel, and with this token.
fn older(image: &[u8], token: &str) -> Result<Vec<u8>> {
    let (mut more, mut page) = (MoreSettings::decode(image)?, [0; MAX_IMAGE]);
    more.require_channel = false;
    let len = Settings { token, ..Settings::decode(image)? }.encode_with(&more, &mut page)?;
    wait::check(page[8] <= 6, || format!("format {}", page[8]))?;
    Ok(page[..len].to_vec())
}

fn registers() -> Result<()> {
    let site = Site::new(Cluster::secure().start()?)?;
    let note = "x".repeat(NodeMeta::MAX_TEXT - "roomKüchenote".len());
    let (mut boards, longest) = (Vec::new(), format!("-node-meta=note:{note}"));
    for (number, model) in (1..).zip(MODELS) {
        let image = site.cluster.provision(model.name, &["-node-meta=room:Küche", &longest])?;
        boards.push((site.start(model, number, &image)?, image));
    }
    for model in MODELS {
        site.shows_check(model.name, "passing")?;
        let meta = &site.cluster.get(&format!("/v1/catalog/node/{}", model.name))?["Node"]["Meta"];
        wait::check(meta["room"] == "Küche" && meta["note"] == *note && meta["board"] == model.name, || {
            meta.to_string()
        })?;
    }
    // The smallest board finds the others, through the channel, and so do the servers.
    for dns in [site.cluster.servers[0].dns(), (site.gateway.address_of(1), 8600).into()] {
        wait::until("the service in DNS", SETTLE_TIMEOUT, || {
            let answer = dns::ask(dns, "thermo.service.consul", RecordType::A)?;
            let has = |number| answer.records.contains(&Record::A(site.gateway.address_of(number)));
            wait::check((1..=3).all(has), || format!("{dns}: {answer:?}"))
        })?;
    }
    boards[0].0.set_sensor(345);
    site.shows_check(LM3S6965EVB.name, "warning")?;

    // Without the role, the token is no key any more. The board says so, and never tries plain text.
    let token = token_of(&boards[0].1)?;
    site.set_roles(token, &[])?;
    site.has_problem(LM3S6965EVB.name, "token-refused")?;
    site.set_roles(token, &["lictor-board"])?;
    site.has_problem(LM3S6965EVB.name, "")?;
    for (board, image) in &boards {
        wait::check(!site.has_revealed(image)?, || "the traffic has a token or a call".into())?;
        board.note_stack()?;
    }
    Ok(())
}

#[test]
fn boards_register_and_their_traffic_has_no_token_and_no_call() {
    registers().unwrap();
}

fn keeps_older_settings() -> Result<()> {
    let mut cluster =
        Cluster::secure().settings(json!({ "verify_incoming": false, "verify_incoming_rpc": false })).start()?;
    let mut site = Site::new(cluster)?;
    let image = site.cluster.provision("oven", &[])?;
    let token = token_of(&image)?;
    site.set_roles(token, &[])?;
    let mut board = site.start(&LM3S6965EVB, 1, &older(&image, token)?)?;
    site.shows_check("oven", "passing")?;
    wait::check(site.switch.has_carried(token.as_bytes()), || "the recording misses plain text".into())?;

    site.set_roles(token, &["lictor-board"])?;
    // Each change of the check is a call.
    let mut changes = [(345, "warning"), (200, "passing")].into_iter().cycle();
    let mut call = |site: &Site| {
        let (tenths, status) = changes.next().ok_or("it is a cycle")?;
        site.switch.start_recording();
        board.set_sensor(tenths);
        site.shows_check("oven", status)?;
        wait::check(!site.has_revealed(&image)?, || "it calls in plain text".into())
    };
    wait::until("calls through the channel", RETRY_TIMEOUT, || call(&site))?;

    // Now the servers can demand certificates. A board without a token says what it lacks.
    site.cluster.servers[0].set(&json!({ "verify_incoming_rpc": true }))?;
    site.cluster.restart()?;
    call(&site)?;
    let _bare = site.start(&LM3S6965EVB, 2, &older(&site.cluster.provision("bare", &[])?, "")?)?;
    site.has_problem("bare", "no-token")
}

#[test]
fn older_settings_work_as_before_and_get_the_channel_with_the_role() {
    keeps_older_settings().unwrap();
}

fn reconnect(count: u8) -> Result<()> {
    let mut site = Site::new(Cluster::secure().servers(3).start()?)?;
    let names: Vec<String> = (1..=count).map(|number| format!("board-{number}")).collect();
    let start = |(number, name): (u8, &String)| site.cluster.add_board(&LM3S6965EVB, name);
    let mut boards = (4..).zip(&names).map(start).collect::<Result<Vec<_>>>()?;
    names.iter().try_for_each(|name| site.shows_check(name, "passing"))?;

    site.cluster.servers.iter_mut().try_for_each(|server| server.terminate().map(drop))?;
    boards.iter_mut().for_each(|board| board.set_sensor(345));
    site.cluster.servers.iter_mut().try_for_each(|server| server.restart())?;
    site.cluster.ready()?;
    let restarted = Instant::now();
    names.iter().try_for_each(|name| site.shows_check(name, "warning"))?;
    let seconds = restarted.elapsed().as_secs_f64();
    for name in &names {
        wait::until("the member", SETTLE_TIMEOUT, || site.cluster.sees(name, Status::Alive))?;
        site.has_problem(name, "")?;
        // Neither a server nor a board has ever declared it failed.
        let by_board = boards.iter().any(|board| board.has_logged(&format!("member {name} failed")));
        wait::check(!by_board, || format!("a board has missed {name}"))?;
    }
    for server in &site.cluster.servers {
        let log = server.log();
        wait::check(log.contains("EventMemberJoin: board-") && !log.contains("EventMemberFailed: board-"), || {
            log.clone()
        })?;
    }
    let figure = format!("{count} boards had called through new channels {seconds:.1} s after all servers' restart\n");
    agent_tests::keep_figures("secure-boards", &figure)
}

/// With `LICTOR_LONG`, there are 24 boards.
#[test]
fn boards_reconnect_together_after_all_servers_have_restarted() {
    reconnect(if agent_tests::is_long() { 24 } else { 2 }).unwrap();
}

fn keeps_dead_boards() -> Result<()> {
    let mut site = Site::new(Cluster::secure().start()?)?;
    let names = ["live", "oven", "fridge"];
    let start = |(number, name)| site.cluster.add_board(&LM3S6965EVB, name);
    let mut boards = (2..).zip(names).map(start).collect::<Result<Vec<_>>>()?;
    names.iter().try_for_each(|name| site.shows_check(name, "passing"))?;

    site.cluster.servers[0].terminate()?;
    boards.truncate(1);
    site.cluster.servers[0].restart()?;
    site.cluster.ready()?;
    let statuses = || -> Result<String> {
        let listed: serde_json::Value =
            serde_json::from_str(&site.cluster.manage(&["device", "list", "-format=json"])?)?;
        Ok(list(&listed).iter().map(|board| format!("{}={} ", text(board, "Node"), text(board, "Status"))).collect())
    };
    let shows = |wanted: &str| statuses().and_then(|found| wait::check(found == wanted, || found));
    let dead = "fridge=missing live=passing oven=missing ";
    wait::until("the dead boards", SETTLE_TIMEOUT, || shows(dead))?;
    // Other nodes that gossip does not know are removed a minute after the start.
    wait::holds("the dead boards", watch_time(Duration::ZERO, Duration::from_secs(130)), || shows(dead))?;
    let changes = site.cluster.get("/v1/health/transitions?check=serfHealth")?;
    let has_failed = |change: &serde_json::Value| change["Node"] == "live" && change["To"] == "critical";
    wait::check(!list(&changes).iter().any(has_failed), || changes.to_string())?;

    site.cluster.manage(&["force-leave", "oven"])?;
    site.cluster.run(&["device", "remove", "-cluster=cluster", "fridge"])?;
    shows("live=passing ")
}

#[test]
fn boards_that_are_off_during_a_restart_are_missing_until_they_are_removed() {
    keeps_dead_boards().unwrap();
}

/// The firmware of the 64 KB board finds a service, another instance after a failure, and the last one without a server.
fn find_broker() -> Result<()> {
    let mut site = Site::new(Cluster::secure().start()?)?;
    let board = site.start(&qemu::WITH_DOOR, 1, &site.cluster.provision("oven", &[])?)?;
    site.shows_check("oven", "passing")?;
    let finds = |wanted: &str| {
        wait::until(wanted, RETRY_TIMEOUT, || {
            let lines = board.lines();
            board.say("find");
            let line = board.wait_for_new(lines, "mqtt is ", SETTLE_TIMEOUT);
            wait::check(line.contains(wanted), || line.clone())
        })
    };
    finds("not found: the service has no healthy instance")?;
    for (first, second, wanted) in
        [("passing", "critical", "at 10.1.1.1:1883"), ("critical", "passing", "at 10.1.1.2:1883")]
    {
        for (number, status) in [(1, first), (2, second)] {
            let node = json!({"Node": format!("broker-{number}"), "Address": format!("10.1.1.{number}"),
                "Service": {"Service": "mqtt", "Port": 1883}, "Check": {"Name": "up", "ServiceID": "mqtt", "Status": status}});
            site.cluster.request("PUT", "/v1/catalog/register", &node.to_string())?;
        }
        finds(&format!("{wanted}, stale: false"))?;
    }
    // The board has memory for one look-up, which this query takes.
    dns::ask((site.gateway.address_of(1), 8600).into(), "consul.service.consul", RecordType::A)?;
    site.cluster.servers[0].kill()?;
    finds("at 10.1.1.2:1883, stale: true")?;
    let (used, room) = (board.stack_high_water(), board.stack_room());
    wait::check(used < room, || format!("the stack has {room} bytes, and {used} were used"))
}

#[test]
fn firmware_finds_a_service_also_without_a_server() {
    find_broker().unwrap();
}

/// The steps of "If a board is lost" in `SECURITY.md`.
#[test]
fn a_lost_board_is_locked_out_and_commands_warn_while_it_is_connected() -> Result<()> {
    let site = Site::new(Cluster::secure().start()?)?;
    let cluster = &site.cluster;
    let (mut lost, mut kept) = (cluster.add_board(&LM3S6965EVB, "oven")?, cluster.add_board(&LM3S6965EVB, "hall")?);
    ["oven", "hall"].iter().try_for_each(|name| site.shows_check(name, "passing"))?;
    let remove = || cluster.run(&["device", "remove", "-cluster=cluster", "oven"]);
    let keyring = |action: &str, key: &str| cluster.manage(&["keyring", &format!("-{action}={}", key.trim())]);
    let warns = |output: String| wait::check(output.contains("Warning") && output.contains("oven"), || output);

    warns(remove()?)?;
    warns(remove()?)?;
    // Somebody rotates the key too early.
    lost.set_sensor(345);
    site.has_problem("oven", "token-refused")?;
    let leaked = cluster.run(&["keygen"])?;
    warns(keyring("install", &leaked)?)?;

    drop(lost);
    wait::until("the end of the warning", SETTLE_TIMEOUT, || match remove() {
        Ok(output) => wait::check(!output.contains("live member"), || output),
        Err(error) => wait::check(error.to_string().contains("There is no device"), || error.to_string()),
    })?;
    let (old, new) = (std::fs::read_to_string(cluster.path("cluster/gossip-key"))?, cluster.run(&["keygen"])?);
    for (action, key) in [("install", &new), ("use", &new), ("remove", &old), ("remove", &leaked)] {
        let output = keyring(action, key)?;
        assert!(!output.contains("Warning"), "{output}");
    }

    // The board returns with the secrets in its flash, and the other one still works.
    let (image, forward) = (std::fs::read(cluster.path("oven.img"))?, qemu::Forward::new(&cluster.network, 2));
    let _thief = Board::start_with_page(&LM3S6965EVB, 2, qemu::Network::Forward(forward), &image);
    wait::until("the refusal", SETTLE_TIMEOUT, || {
        let log = cluster.servers[0].log();
        wait::check(log.contains("cannot be decrypted"), || log)
    })?;
    assert!(cluster.sees("oven", Status::Alive).is_err());
    kept.set_sensor(345);
    site.shows_check("hall", "warning")
}

#[test]
fn a_board_with_a_new_address_returns_to_dns() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    for host in [2, 3] {
        let _board = cluster.add_board(&LM3S6965EVB, "oven")?;
        wait::until("the board at its address", RETRY_TIMEOUT, || {
            let found = cluster.get("/v1/health/service/thermo?passing")?;
            wait::check(found[0]["Node"]["Address"] == json!(cluster.network.address(host)), || found.to_string())
        })?;
    }
    Ok(())
}

/// Three servers, and the smallest board with its default and its tiny firmware.
fn idles() -> Result<()> {
    const SPAN: Duration = Duration::from_secs(120);
    let site = Site::new(Cluster::secure().servers(3).start()?)?;
    site.gateway.set_lease(Duration::from_secs(3600));
    let tiny = site.start(&qemu::TINY, 1, &site.cluster.provision("tiny", &[])?)?;
    let default = site.start(&LM3S6965EVB, 2, &site.cluster.provision("default", &[])?)?;
    wait::until("both services in the tiny board's DNS", RETRY_TIMEOUT, || {
        let answer = dns::ask((site.gateway.address_of(1), 8600).into(), "thermo.service.consul", RecordType::A)?;
        wait::check(answer.records.len() == 2, || format!("{answer:?}"))
    })?;
    let is_alive = |name| site.cluster.shows_check(name, "serfHealth", "passing");
    let count =
        default.count_interrupts(|| wait::holds("both boards", SPAN, || is_alive("tiny").and(is_alive("default"))))?;
    let rate = count as f64 / SPAN.as_secs_f64();
    agent_tests::keep_figures("idle-board", &format!("an idle lm3s6965evb: {rate:.1} wake-ups per second\n"))?;
    wait::check((1.0..=6.0).contains(&rate), || format!("{rate} wake-ups per second"))?;
    tiny.note_stack()
}

#[test]
#[ignore = "it builds another firmware, and takes minutes"]
fn an_idle_board_sleeps_and_a_tiny_one_is_a_member() {
    idles().unwrap();
}
