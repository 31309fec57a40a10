//! Boards in the cluster of `cluster create`, whose servers demand certificates. They call through the encrypted channel.

use std::{
    fs,
    time::{Duration, Instant},
};

use agent_embedded::provision::{MAX_IMAGE, MoreSettings, NodeMeta, Settings};
use agent_tests::{
    Result,
    cli::has,
    cluster::{Cluster, SETTLE_TIMEOUT, Status},
    dns::{self, RecordType},
    http::{list, text},
    qemu::{self, Board, LM3S6965EVB, MODELS, Model},
    wait, watch_time,
};
use serde_json::json;

/// After a failed call, a board waits up to half a minute. This allows for several such waits on a busy machine.
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);
/// Parts of the calls that every board makes, and of their replies.
const CALLS: [&str; 3] = ["ServiceMethod", "Catalog.", "celsius"];

/// Waits until the board's check `temperature` has this status.
fn wait_for_sensor(cluster: &Cluster, node: &str, status: &str) -> Result<()> {
    cluster.node(node).within(RETRY_TIMEOUT).wait_for_check("temperature", status)
}

/// Waits until the board's gossip tag `sync` has this value. An empty one stands for no tag.
fn has_problem(cluster: &Cluster, node: &str, problem: &str) -> Result<()> {
    wait::until(&format!("the tag of {node}"), RETRY_TIMEOUT, || {
        let members = cluster.get("/v1/agent/members")?;
        let member = list(&members).iter().find(|member| text(member, "Name") == node).ok_or("it is no member")?;
        wait::check(text(&member["Tags"], "sync") == problem, || member.to_string())
    })
}

/// Whether a recorded frame has a call or this token.
fn has_revealed(cluster: &Cluster, token: &str) -> bool {
    CALLS.into_iter().chain([token]).any(|text| cluster.router().switch.has_carried(text.as_bytes()))
}

/// The token with which the board `name` was provisioned.
fn token_of(cluster: &Cluster, name: &str) -> Result<String> {
    Ok(Settings::decode(&fs::read(cluster.path(&format!("{name}.img")))?)?.token.to_owned())
}

/// The same settings in a format of firmware without the channel, and with this token.
fn older(image: &[u8], token: &str) -> Result<Vec<u8>> {
    let (mut more, mut page) = (MoreSettings::decode(image)?, [0; MAX_IMAGE]);
    more.require_channel = false;
    let len = Settings { token, ..Settings::decode(image)? }.encode_with(&more, &mut page)?;
    wait::check(page[8] <= 6, || format!("format {}", page[8]))?;
    Ok(page[..len].to_vec())
}

#[test]
fn boards_register_and_their_traffic_has_no_token_and_no_call() -> Result<()> {
    let cluster = Cluster::secure().router().start()?;
    cluster.router().switch.start_recording();
    let note = "x".repeat(NodeMeta::MAX_TEXT - "roomKüchenote".len());
    let flags = ["-node-meta=room:Küche", &format!("-node-meta=note:{note}")];
    let start = |model: &'static Model| cluster.add_board_with_flags(model, model.name, &flags);
    let mut boards = MODELS.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    for model in MODELS {
        wait_for_sensor(&cluster, model.name, "passing")?;
        for (key, value) in [("room", "Küche"), ("note", &note), ("board", model.name)] {
            assert_eq!(cluster.node(model.name).meta(key)?, value);
        }
    }
    // The smallest board finds the others, through the channel, and so do the servers.
    let addresses: Vec<_> = boards.iter().map(|board| cluster.address_of(board)).collect();
    for dns in [cluster.server().dns(), cluster.dns_of(&boards[0])] {
        wait::until("the service in DNS", SETTLE_TIMEOUT, || dns::resolves(dns, "thermo.service.consul", &addresses))?;
    }
    boards[0].set_sensor(345);
    wait_for_sensor(&cluster, LM3S6965EVB.name, "warning")?;

    // Without the role, the token is no key any more. The board says so, and never tries plain text.
    let token = token_of(&cluster, LM3S6965EVB.name)?;
    cluster.set_roles(&token, &[])?;
    has_problem(&cluster, LM3S6965EVB.name, "token-refused")?;
    cluster.set_roles(&token, &["lictor-board"])?;
    has_problem(&cluster, LM3S6965EVB.name, "")?;
    for (board, model) in boards.iter().zip(MODELS) {
        assert!(!has_revealed(&cluster, &token_of(&cluster, model.name)?), "the traffic has a token or a call");
        board.note_stack()?;
    }
    Ok(())
}

#[test]
fn older_settings_work_as_before_and_get_the_channel_with_the_role() -> Result<()> {
    let settings = json!({ "verify_incoming": false, "verify_incoming_rpc": false });
    let mut cluster = Cluster::secure().settings(settings).router().start()?;
    cluster.router().switch.start_recording();
    let image = cluster.provision("oven", &[])?;
    let token = Settings::decode(&image)?.token;
    cluster.set_roles(token, &[])?;
    let mut board = cluster.router().start_board(&LM3S6965EVB, 1, &older(&image, token)?)?;
    wait_for_sensor(&cluster, "oven", "passing")?;
    assert!(cluster.router().switch.has_carried(token.as_bytes()), "the recording misses plain text");

    cluster.set_roles(token, &["lictor-board"])?;
    // Each change of the check is a call.
    let mut changes = [(345, "warning"), (200, "passing")].into_iter().cycle();
    let mut call = |cluster: &Cluster| {
        let (tenths, status) = changes.next().ok_or("it is a cycle")?;
        cluster.router().switch.start_recording();
        board.set_sensor(tenths);
        wait_for_sensor(cluster, "oven", status)?;
        wait::check(!has_revealed(cluster, token), || "it calls in plain text".into())
    };
    wait::until("calls through the channel", RETRY_TIMEOUT, || call(&cluster))?;

    // Now the servers can demand certificates. A board without a token says what it lacks.
    cluster.server().set(&json!({ "verify_incoming_rpc": true }))?;
    cluster.restart()?;
    call(&cluster)?;
    let _bare = cluster.router().start_board(&LM3S6965EVB, 2, &older(&cluster.provision("bare", &[])?, "")?)?;
    has_problem(&cluster, "bare", "no-token")
}

/// With `LICTOR_LONG`, there are 24 boards.
#[test]
fn boards_reconnect_together_after_all_servers_have_restarted() -> Result<()> {
    let count = if agent_tests::is_long() { 24 } else { 2 };
    let mut cluster = Cluster::secure().servers(3).start()?;
    let names: Vec<String> = (1..=count).map(|number| format!("board-{number}")).collect();
    let mut boards = names.iter().map(|name| cluster.add_board(&LM3S6965EVB, name)).collect::<Result<Vec<_>>>()?;
    names.iter().try_for_each(|name| wait_for_sensor(&cluster, name, "passing"))?;

    cluster.servers.iter_mut().try_for_each(|server| server.terminate().map(drop))?;
    boards.iter_mut().for_each(|board| board.set_sensor(345));
    cluster.servers.iter_mut().try_for_each(|server| server.restart())?;
    cluster.ready()?;
    let restarted = Instant::now();
    names.iter().try_for_each(|name| wait_for_sensor(&cluster, name, "warning"))?;
    let seconds = restarted.elapsed().as_secs_f64();
    for name in &names {
        cluster.node(name).wait_for_status(Status::Alive)?;
        has_problem(&cluster, name, "")?;
        // Neither a server nor a board has ever declared it failed.
        let by_board = boards.iter().any(|board| board.has_logged(&format!("member {name} failed")));
        wait::check(!by_board, || format!("a board has missed {name}"))?;
    }
    for server in &cluster.servers {
        let log = server.log();
        assert!(log.contains("EventMemberJoin: board-") && !log.contains("EventMemberFailed: board-"), "{log}");
    }
    let figure = format!("{count} boards had called through new channels {seconds:.1} s after all servers' restart\n");
    agent_tests::keep_figures("secure-boards", &figure)
}

#[test]
fn boards_that_are_off_during_a_restart_are_missing_until_they_are_removed() -> Result<()> {
    let mut cluster = Cluster::secure().start()?;
    let names = ["live", "oven", "fridge"];
    let mut boards = names.iter().map(|name| cluster.add_board(&LM3S6965EVB, name)).collect::<Result<Vec<_>>>()?;
    names.iter().try_for_each(|name| wait_for_sensor(&cluster, name, "passing"))?;

    cluster.servers[0].terminate()?;
    boards.truncate(1);
    cluster.servers[0].restart()?;
    cluster.ready()?;
    let statuses = || -> Result<String> {
        let listed = cluster.manager().json("device list -format=json")?;
        Ok(list(&listed).iter().map(|board| format!("{}={} ", text(board, "Node"), text(board, "Status"))).collect())
    };
    let shows = |wanted: &str| statuses().and_then(|found| wait::check(found == wanted, || found));
    let dead = "fridge=missing live=passing oven=missing ";
    wait::until("the dead boards", SETTLE_TIMEOUT, || shows(dead))?;
    // Other nodes that gossip does not know are removed a minute after the start.
    wait::holds("the dead boards", watch_time(Duration::ZERO, Duration::from_secs(130)), || shows(dead))?;
    let changes = cluster.get("/v1/health/transitions?check=serfHealth")?;
    let has_failed = |change: &serde_json::Value| change["Node"] == "live" && change["To"] == "critical";
    wait::check(!list(&changes).iter().any(has_failed), || changes.to_string())?;

    cluster.manage("force-leave oven")?;
    cluster.run("device remove -cluster=cluster fridge")?;
    shows("live=passing ")
}

/// The firmware of the 64 KB board finds a service, another instance after a failure, and the last one without a server.
#[test]
fn firmware_finds_a_service_also_without_a_server() -> Result<()> {
    let mut cluster = Cluster::secure().router().start()?;
    let board = cluster.add_board(&qemu::WITH_DOOR, "oven")?;
    wait_for_sensor(&cluster, "oven", "passing")?;
    let finds = |wanted: &str| {
        wait::until(wanted, RETRY_TIMEOUT, || {
            let lines = board.lines();
            board.say("find");
            has(&board.wait_for_new(lines, "mqtt is ", SETTLE_TIMEOUT), wanted)
        })
    };
    finds("not found: the service has no healthy instance")?;
    for (first, second, wanted) in
        [("passing", "critical", "at 10.1.1.1:1883"), ("critical", "passing", "at 10.1.1.2:1883")]
    {
        for (number, status) in [(1, first), (2, second)] {
            let node = json!({"Node": format!("broker-{number}"), "Address": format!("10.1.1.{number}"),
                "Service": {"Service": "mqtt", "Port": 1883}, "Check": {"Name": "up", "ServiceID": "mqtt", "Status": status}});
            cluster.put("/v1/catalog/register", &node)?;
        }
        finds(&format!("{wanted}, stale: false"))?;
    }
    // The board has memory for one look-up, which this query takes.
    dns::ask(cluster.dns_of(&board), "consul.service.consul", RecordType::A)?;
    cluster.servers[0].kill()?;
    finds("at 10.1.1.2:1883, stale: true")?;
    let (used, room) = (board.stack_high_water(), board.stack_room());
    wait::check(used < room, || format!("the stack has {room} bytes, and {used} were used"))
}

/// The steps of "If a board is lost" in `SECURITY.md`.
#[test]
fn a_lost_board_is_locked_out_and_commands_warn_while_it_is_connected() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let (mut lost, mut kept) = (cluster.add_board(&LM3S6965EVB, "oven")?, cluster.add_board(&LM3S6965EVB, "hall")?);
    ["oven", "hall"].iter().try_for_each(|name| wait_for_sensor(&cluster, name, "passing"))?;
    let remove = || cluster.run("device remove -cluster=cluster oven");
    let keyring = |action: &str, key: &str| cluster.manage(&["keyring", &format!("-{action}={}", key.trim())]);
    let warns = |output: String| wait::check(output.contains("Warning") && output.contains("oven"), || output);

    warns(remove()?)?;
    warns(remove()?)?;
    // Somebody rotates the key too early.
    lost.set_sensor(345);
    has_problem(&cluster, "oven", "token-refused")?;
    let leaked = cluster.run("keygen")?;
    warns(keyring("install", &leaked)?)?;

    drop(lost);
    wait::until("the end of the warning", SETTLE_TIMEOUT, || match remove() {
        Ok(output) => wait::check(!output.contains("live member"), || output),
        Err(error) => has(&error.to_string(), "There is no device"),
    })?;
    let (old, new) = (fs::read_to_string(cluster.path("cluster/gossip-key"))?, cluster.run("keygen")?);
    for (action, key) in [("install", &new), ("use", &new), ("remove", &old), ("remove", &leaked)] {
        let output = keyring(action, key)?;
        assert!(!output.contains("Warning"), "{output}");
    }

    // The board returns with the secrets in its flash, and the other one still works.
    let (image, forward) = (fs::read(cluster.path("oven.img"))?, qemu::Forward::new(&cluster.network, 2));
    let _thief = Board::start_with_page(&LM3S6965EVB, 2, qemu::Network::Forward(forward), &image);
    cluster.server().wait_for_log("cannot be decrypted")?;
    assert!(cluster.sees("oven", Status::Alive).is_err());
    kept.set_sensor(345);
    wait_for_sensor(&cluster, "hall", "warning")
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
#[test]
#[ignore = "it builds another firmware, and takes minutes"]
fn an_idle_board_sleeps_and_a_tiny_one_is_a_member() -> Result<()> {
    const SPAN: Duration = Duration::from_secs(120);
    let cluster = Cluster::secure().servers(3).router().start()?;
    cluster.router().gateway.set_lease(Duration::from_secs(3600));
    let tiny = cluster.add_board(&qemu::TINY, "tiny")?;
    let default = cluster.add_board(&LM3S6965EVB, "default")?;
    wait::until("both services in the tiny board's DNS", RETRY_TIMEOUT, || {
        let answer = dns::ask(cluster.dns_of(&tiny), "thermo.service.consul", RecordType::A)?;
        wait::check(answer.records.len() == 2, || format!("{answer:?}"))
    })?;
    let is_alive = |name| cluster.shows_check(name, "serfHealth", "passing");
    let count =
        default.count_interrupts(|| wait::holds("both boards", SPAN, || is_alive("tiny").and(is_alive("default"))))?;
    let rate = count as f64 / SPAN.as_secs_f64();
    agent_tests::keep_figures("idle-board", &format!("an idle lm3s6965evb: {rate:.1} wake-ups per second\n"))?;
    wait::check((1.0..=6.0).contains(&rate), || format!("{rate} wake-ups per second"))?;
    tiny.note_stack()
}
