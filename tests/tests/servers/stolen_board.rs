//! With the secrets of one board, nothing outside that board's node can be changed, except for what `SECURITY.md` lists.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    thread::sleep,
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    channel::{Channel, HEARTBEAT, heartbeat},
    cli::{has, is_refused},
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    peers,
    ports::Network,
    receiver::Receiver,
    repetitions,
    seeds::{self, Replay},
    stolen::Thief,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// The stolen board.
const STOLEN: &str = "oven";
/// A board that is off.
const OFF: &str = "shed";
/// A live remote board.
const REMOTE: &str = "pump";
/// A live client.
const CLIENT: &str = "client-1";
/// Number of calls and messages for one seed.
const STEPS: usize = 40;
/// Pause after each of them, so that the servers act on states in between.
const PACE: Duration = Duration::from_millis(5);
/// A member regains its name 30 s after its thief has failed, and flap damping holds it critical for 150 s.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(360);

/// Twice the quota of a board's node, because JSON names every field. In bytes.
const MAX_ANSWER: usize = 2 * (128 << 10);

/// The parts of the cluster, such as `node/nas` or `key/locks/server`. Indexes show a change even if it was undone.
type Parts = BTreeMap<String, Value>;
/// Whether an exception allows a part to change from one value to another. A part that does not exist is null.
type Covers = fn(part: &str, before: &Value, after: &Value) -> bool;

/// What a stolen board can still do, in the words of `SECURITY.md`.
const EXCEPTIONS: [(&str, Covers); 8] = [
    ("Disrupt clients and boards.", |part, before, after| {
        let keeps_address =
            before["Node"]["Address"] == after["Node"]["Address"] || after["Services"]["thermo"].is_null();
        part.ends_with(CLIENT) || part.ends_with(OFF) && keeps_address
    }),
    ("Join under unused names.", |part, before, after| {
        part.starts_with("node/") && before.is_null() && after["Services"] == json!({})
    }),
    ("Change the gossip keys.", |part, _, _| part == "keyring"),
    // These need a server that is down, a change of many boards, a rollout, a watch, or an HTTP port that the board can reach.
    // The test has none of them.
    ("Remove a server that is down.", |_, _, _| false),
    ("Join a selection of `-where`,", |_, _, _| false),
    ("Stop rollouts.", |_, _, _| false),
    ("Send events.", |_, _, _| false),
    ("Use its token outside the channel.", |_, _, _| false),
];

#[test]
fn the_exceptions_are_those_of_the_security_page() -> Result<()> {
    let page = fs::read_to_string(peers::root().join("SECURITY.md"))?;
    let section = page.split("\n## ").find(|section| section.starts_with("A stolen board")).ok_or("no section")?;
    let listed: Vec<&str> = section.lines().filter_map(|line| line.strip_prefix("- **")?.split("**").next()).collect();
    assert_eq!(listed, EXCEPTIONS.map(|(name, _)| name));
    Ok(())
}

fn until<T>(what: &str, look: impl FnMut() -> Result<T>) -> Result<T> {
    wait::until(what, SETTLE_TIMEOUT, look)
}

fn register(cluster: &Cluster, node: &Value) -> Result<()> {
    cluster.put("/v1/catalog/register", node).map(drop)
}

/// Writes what a board leaves in the catalog when it is switched off.
fn register_off_board(cluster: &Cluster) -> Result<()> {
    let node = json!({
        "Node": OFF, "ID": "33333333-3333-3333-3333-333333333333", "Address": cluster.network.address(22),
        "NodeMeta": {"board": "pico-w"}, "TaggedAddresses": {}, "Service": {"Service": "thermo"},
        "Check": {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "critical"},
    });
    register(cluster, &node)
}

/// Starts three servers and a client, with nodes of all kinds, and with locks.
fn site(board_port: u16) -> Result<Cluster> {
    // The servers start with their receiver, so that none of their tags is on its way when a test reads the problems.
    let receiver = Receiver::start()?;
    let notify = json!({"lictor": {"board_port": board_port, "notify": {"url": receiver.url("/"), "after": "1s"}}});
    let mut cluster = Cluster::secure().servers(3).clients(1).server_settings(notify).start()?;
    cluster.receiver = receiver;
    cluster.clients[0].api().put("/v1/agent/service/register", r#"{"Name": "web"}"#)?;
    cluster.servers[1].api().put("/v1/agent/service/register", r#"{"Name": "thermo"}"#)?;
    let nas =
        json!({"Node": "nas", "ID": "11111111-1111-1111-1111-111111111111", "Address": cluster.network.address(20)});
    let lamp = json!({"Node": "lamp", "Address": cluster.network.address(21), "NodeMeta": {"external-node": "true"}});
    for (mut node, service) in [(nas, "files"), (lamp, "thermo")] {
        node["Service"] = json!({ "Service": service });
        node["Checks"] = json!([
            {"CheckID": service, "Name": service, "ServiceID": service, "Status": "passing"},
            {"CheckID": "disk", "Name": "disk", "Status": "passing"},
        ]);
        register(&cluster, &node)?;
    }
    register_off_board(&cluster)?;
    for node in ["server-1", "server-2", "server-3", CLIENT] {
        wait::until("an agent's own registration", RECOVERY_TIMEOUT, || {
            let found = cluster.get(&format!("/v1/catalog/node/{node}"))?;
            wait::check(found["Node"]["Meta"].get("consul-network-segment").is_some(), || found.to_string())?;
            cluster.shows_check(node, "serfHealth", "passing")
        })?;
    }
    for (node, check) in [("server-2", "serfHealth"), ("nas", "disk"), (CLIENT, "serfHealth")] {
        let session = cluster.put("/v1/session/create", &json!({"Node": node, "NodeChecks": [check]}))?;
        assert_eq!(cluster.request("PUT", &format!("/v1/kv/locks/{node}?acquire={}", text(&session, "ID")), "")?, true);
    }
    until("the services", || cluster.shows_service(CLIENT, "web").and(cluster.shows_service("server-2", "thermo")))?;
    wait_for_three_voters(&cluster)?;
    Ok(cluster)
}

/// Adds [`REMOTE`], and returns the function that sends its next heartbeat with an interval in seconds.
fn remote_board(cluster: &Cluster) -> Result<impl Fn(usize) -> Result<()>> {
    let (id, address) = ("44444444-4444-4444-4444-444444444444", cluster.network.address(24));
    let token = Settings::decode(&cluster.provision(REMOTE, &[])?)?.token.to_owned();
    let node = json!({
        "Node": REMOTE, "ID": id, "Address": address, "NodeMeta": {"board": "pico-w"}, "Service": {"Service": "thermo"},
    });
    let server = cluster.servers[0].rpc();
    let send = move |interval| -> Result<()> {
        Channel::open(server, &token)?.call(HEARTBEAT, &heartbeat(REMOTE, id, address, interval))??;
        Ok(())
    };
    send(900)?;
    register(cluster, &node)?;
    Ok(send)
}

/// Returns the names and addresses of the voters.
fn voters(cluster: &Cluster) -> Result<Vec<String>> {
    let configuration = cluster.get("/v1/operator/raft/configuration")?;
    let voters = list(&configuration["Servers"]).iter().filter(|server| server["Voter"] == true);
    let mut voters: Vec<_> = voters.map(|it| format!("{} {}", text(it, "Node"), text(it, "Address"))).collect();
    voters.sort();
    Ok(voters)
}

fn wait_for_three_voters(cluster: &Cluster) -> Result<()> {
    until("three voters", || wait::check(voters(cluster)?.len() == 3, String::new))
}

/// Reads all that lies outside the stolen board's node.
fn parts(cluster: &Cluster) -> Result<Parts> {
    let mut parts = Parts::new();
    for node in list(&cluster.get("/v1/catalog/nodes")?) {
        let name = text(node, "Node");
        let mut node = cluster.get(&format!("/v1/catalog/node/{name}"))?;
        if !node.is_null() && !name.eq_ignore_ascii_case(STOLEN) {
            node["Checks"] = cluster.get(&format!("/v1/health/node/{name}"))?;
            parts.insert(format!("node/{}", name.to_lowercase()), node);
        }
    }
    // The leader itself writes its alerts.
    let keys = cluster.get("/v1/kv/?recurse")?;
    for key in list(&keys).iter().filter(|key| !text(key, "Key").starts_with("lictor/alerts")) {
        parts.insert(format!("key/{}", text(key, "Key")), key.clone());
    }
    for session in list(&cluster.get("/v1/session/list")?) {
        parts.insert(format!("session/{}", text(session, "Node")), session.clone());
    }
    let raft = cluster.get("/v1/operator/raft/configuration")?;
    parts.insert("raft".into(), json!([raft["Index"], list(&raft["Servers"]).len(), voters(cluster)?]));
    parts.insert("tokens".into(), cluster.get("/v1/acl/tokens")?);
    parts.insert("keyring".into(), fs::read_to_string(cluster.servers[0].data("serf/local.keyring"))?.into());
    let status: Value = serde_json::from_str(&cluster.manager().outcome("status -format=json")?.out)?;
    let problems = status["Overview"]["Problems"].as_array().ok_or("`status` has no list of problems")?;
    let of_cluster = problems.iter().filter(|it| ["split", "disk", "servers", "alerts"].contains(&text(it, "Kind")));
    parts.insert("problems of the cluster".into(), of_cluster.cloned().collect());
    Ok(parts)
}

/// Lets the thief register much, and checks the size of what is stored and answered. Returns whether it has met its quota.
fn stays_small(cluster: &Cluster, thief: &mut Thief, rng: &mut Rng) -> Result<bool> {
    let steps = [thief.grow(rng)?, thief.grow(rng)?].concat();
    let instances = until("a leader", || cluster.get("/v1/health/service/thermo"))?;
    let own: Value = list(&instances).iter().filter(|it| text(&it["Node"], "Node") == STOLEN).cloned().collect();
    let read = |route: &str| cluster.get(&format!("/v1/{route}/node/{STOLEN}"));
    let stored = until("a leader", || Ok(json!([read("catalog")?, read("health")?])))?;
    for (what, size) in [("its instances", own.to_string().len()), ("its node", stored.to_string().len())] {
        wait::check(size <= MAX_ANSWER, || format!("{size} bytes for {what}, after:\n{}", steps.join("\n")))?;
    }
    Ok(steps.iter().any(|step| step.contains("quota")))
}

/// Returns the changes that no exception allows.
fn forbidden(before: &Parts, after: &Parts) -> Vec<String> {
    let new = after.keys().filter(|part| !before.contains_key(*part));
    let changes = before.keys().chain(new).filter_map(|part| {
        let [before, after] = [before, after].map(|parts| parts.get(part).unwrap_or(&Value::Null));
        let is_allowed = before == after || EXCEPTIONS.iter().any(|(_, covers)| covers(part, before, after));
        (!is_allowed).then(|| format!("{part} was {before}\n  and is {after}"))
    });
    changes.collect()
}

/// Lets a check fail that has nothing to do with the board, and waits for its alert.
fn raises_alert(cluster: &Cluster, seed: u32) -> Result<()> {
    let node = format!("smoke-{seed}");
    register(cluster, &json!({"Node": node, "Address": cluster.network.address(23), "Check": {"Name": "smoke"}}))?;
    until("an unrelated alert", || {
        let is_it = |message: &Value| list(&message["alerts"]).iter().any(|alert| alert["node"] == node);
        let messages = cluster.receiver.messages();
        wait::check(messages.iter().any(is_it), || format!("{:?}", messages.last()))
    })?;
    cluster.put("/v1/catalog/deregister", &json!({ "Node": node })).map(drop)
}

fn rng_of(seed: u32) -> Rng {
    Rng::from_seed(&std::array::from_fn(|at| seed.to_le_bytes()[at % 4]))
}

/// Whether the user has chosen the seeds. A few of them may contain nothing that the board is allowed to do.
fn is_replay() -> bool {
    seeds::given::<u32>().is_some()
}

/// Gossip acts a moment later, so the cause of a failure may be in the seed before the one that is named. Replay both.
#[test]
fn random_calls_and_gossip_change_nothing_else() -> Result<()> {
    let cluster = site(Network::free()?.ports.server)?;
    let remote_heartbeat = remote_board(&cluster)?;
    let image = cluster.provision(STOLEN, &[])?;
    let [own, client, servers @ ..]: [IpAddr; 5] = [9, 4, 1, 2, 3].map(|host| cluster.network.address(host));
    let mut thief = Thief::new(&image, own, cluster.network.ports, &servers, &[client])?;
    thief.aim(list(&cluster.get("/v1/catalog/nodes")?))?;
    let before = parts(&cluster)?;

    let (seeds, mut has_written, mut has_joined) = (seeds::or(0..repetitions(25, 1000)), false, false);
    for &seed in &seeds {
        let mut rng = rng_of(seed);
        let mut steps = Vec::new();
        for _ in 0..STEPS {
            steps.push(thief.step(&mut rng)?);
            sleep(PACE);
        }
        let explain = |error| {
            println!("{}", steps.join("\n"));
            format!("{}: {error}", Replay(seed))
        };
        // A full node would have most of the other registrations refused.
        if seed % 25 >= 15 {
            stays_small(&cluster, &mut thief, &mut rng).map_err(|error| explain(error.to_string()))?;
        }
        // A read needs a leader.
        let after = until("a leader", || parts(&cluster)).map_err(|error| explain(error.to_string()))?;
        let changes = forbidden(&before, &after);
        wait::check(changes.is_empty(), || explain(changes.join("\n")))?;
        has_written |= steps.iter().any(|step| step.starts_with("Catalog.Register") && step.ends_with("done"));
        has_joined |= after.keys().any(|part| !before.contains_key(part));
        // The thief may have deleted this node, or have its name.
        let _ = register_off_board(&cluster);
        remote_heartbeat(900)?;
        if seed % 50 == 49 || seeds.last() == Some(&seed) {
            raises_alert(&cluster, seed)?;
        }
    }
    assert!(has_written || is_replay(), "the servers have ignored even what the board may register");
    assert!(has_joined || is_replay(), "the servers have ignored even what the board may gossip");

    // The disruption ends with the thief. In CI, there is no time to wait for the end of flap damping.
    thief.go_silent();
    assert_eq!(forbidden(&before, &parts(&cluster)?), [""; 0]);
    cluster.run(&["device", "remove", "-cluster=cluster", STOLEN])?;
    wait::until("the client's recovery", RECOVERY_TIMEOUT, || {
        thief.hasten_sync()?;
        sleep(Duration::from_secs(1));
        let node = cluster.get(&format!("/v1/catalog/node/{CLIENT}"))?;
        wait::check(node["Node"]["Address"] == client.to_string(), || node.to_string())?;
        cluster.shows_service(CLIENT, "web")?;
        if repetitions(0, 1) == 1 { cluster.shows_check(CLIENT, "serfHealth", "passing") } else { Ok(()) }
    })
}

#[test]
fn the_board_port_allows_no_exception() -> Result<()> {
    let port = Network::free()?.ports.server;
    let cluster = site(port)?;
    let remote_heartbeat = remote_board(&cluster)?;
    let servers = [1, 2, 3].map(|host| (cluster.network.address(host), port).into());
    let mut thief = Thief::remote(&cluster.provision(STOLEN, &[])?, cluster.network.address(9), servers.into())?;
    thief.aim(list(&cluster.get("/v1/catalog/nodes")?))?;
    let before = parts(&cluster)?;

    let (seeds, mut has_written) = (seeds::or(0..repetitions(8, 250)), false);
    for &seed in &seeds {
        let mut rng = rng_of(seed);
        let steps = (0..STEPS).map(|_| thief.step(&mut rng)).collect::<Result<Vec<_>>>();
        let steps = steps.map_err(|error| format!("{}: {error}", Replay(seed)))?;
        stays_small(&cluster, &mut thief, &mut rng).map_err(|error| format!("{}: {error}", Replay(seed)))?;
        assert_eq!(before, until("a leader", || parts(&cluster))?, "{}:\n{}", Replay(seed), steps.join("\n"));
        has_written |= steps.iter().any(|step| step.starts_with("Catalog.Register") && step.ends_with("done"));
        remote_heartbeat(900)?;
    }
    assert!(has_written || is_replay(), "the servers have ignored even what the board may do");
    raises_alert(&cluster, seeds[0])?;

    // Servers of 0.2 have stored this metadata for a board.
    let meta = json!({"device": "udp", "consul-network-segment": ""});
    register(&cluster, &json!({"Node": STOLEN, "Address": cluster.network.address(9), "NodeMeta": meta}))?;
    for name in [REMOTE, STOLEN] {
        let removed = cluster.run(&["device", "remove", "-cluster=cluster", name])?;
        assert!(removed.trim().ends_with(&format!("Removed board: {name}, and deleted its token")), "{removed}");
        assert_eq!(cluster.get(&format!("/v1/catalog/node/{name}"))?, Value::Null);
    }
    assert!(remote_heartbeat(900).is_err());
    Ok(())
}

/// Registers a node that has `mark` in all that a board could read of it.
fn register_marked(cluster: &Cluster, name: &str, site: Option<&str>, mark: &str) -> Result<()> {
    let mut node = json!({
        "Node": name, "Address": cluster.network.address(30), "NodeMeta": {"note": mark},
        "Service": {"Service": "thermo", "Tags": [mark]}, "Check": {"Name": mark, "Status": "passing"},
    });
    if let Some(site) = site {
        node["NodeMeta"]["site"] = site.into();
    }
    register(cluster, &node)
}

#[test]
fn a_board_neither_reads_another_site_nor_leaves_its_own() -> Result<()> {
    let port = Network::free()?.ports.server;
    let cluster = Cluster::secure().server_settings(json!({"lictor": {"board_port": port}})).start()?;
    // The anonymous token must not be a way around the site.
    let rules = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "write" }"#;
    cluster.put("/v1/acl/policy", &json!({"Name": "all", "Rules": rules}))?;
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
    cluster.put(anonymous, &json!({"Policies": [{"Name": "all"}]}))?;
    register_marked(&cluster, "broker", None, "of-everybody")?;
    register_marked(&cluster, "fridge", Some("Acme"), "of-its-site")?;
    register_marked(&cluster, "vault", Some("rival"), "of-the-rival")?;
    let holds = |replies: &[u8], mark: &str| replies.windows(mark.len()).any(|part| part == mark.as_bytes());

    for (name, site, port) in [(STOLEN, "acme", port), (OFF, "acme", cluster.network.ports.server), (REMOTE, "", port)]
    {
        let flags = if site.is_empty() { vec!["-remote"] } else { vec!["-remote", "-site=acme"] };
        let servers = vec![(cluster.network.address(1), port).into()];
        let mut thief = Thief::remote(&cluster.provision(name, &flags)?, cluster.network.address(9), servers)?;
        thief.aim(list(&cluster.get("/v1/catalog/nodes")?))?;
        for seed in seeds::or(0..repetitions(5, 100)) {
            let mut rng = rng_of(seed);
            for _ in 0..STEPS {
                let step = thief.step(&mut rng)?;
                let node = cluster.get(&format!("/v1/catalog/node/{name}"))?;
                assert_eq!(text(&node["Node"]["Meta"], "site"), site, "{}: {step}", Replay(seed));
            }
        }
        thief.read_everything()?;
        assert!(holds(&thief.replies, "of-everybody"), "{name} at port {port}");
        assert!(holds(&thief.replies, "of-its-site"), "{name} at port {port}");
        assert_eq!(holds(&thief.replies, "of-the-rival"), site.is_empty(), "{name} at port {port}");
        // The next thief has the same node ID.
        cluster.run(&["device", "remove", "-cluster=cluster", name])?;
    }
    Ok(())
}

#[test]
fn a_board_that_registers_much_meets_its_quota_and_is_a_problem() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let servers = vec![cluster.servers[0].rpc(); 3];
    let mut thief = Thief::remote(&cluster.provision(STOLEN, &[])?, cluster.network.address(9), servers)?;
    let mut rng = Rng::from_seed(&[1; 32]);
    let mut has_met_quota = false;
    for _ in 0..repetitions(6, 200) {
        has_met_quota |= stays_small(&cluster, &mut thief, &mut rng)?;
    }
    assert!(has_met_quota, "the board has registered too little to show anything");
    cluster.manager().wait_for("status", &["quota of 128 KiB"]).map(drop)
}

#[test]
fn a_machine_with_the_labels_of_a_device_is_neither_listed_nor_removed() -> Result<()> {
    let mut cluster = Cluster::secure().start()?;
    cluster.add_client(Program::Lictor, &json!({"node_meta": {"device": "udp", "board": "rpi4"}}))?;
    let node = || cluster.get(&format!("/v1/catalog/node/{CLIENT}"));
    cluster.node(CLIENT).within(RECOVERY_TIMEOUT).wait_for_meta(&[("board", "rpi4")])?;
    let before = node()?["Node"]["CreateIndex"].clone();
    assert!(!cluster.manage("device list")?.contains(CLIENT));
    is_refused(cluster.run(&["device", "remove", "-cluster=cluster", CLIENT]), "There is no device")?;
    assert_eq!(node()?["Node"]["CreateIndex"], before);
    Ok(())
}

#[test]
#[ignore = "waits for the deadline of a heartbeat"]
fn all_servers_show_a_revoked_remote_board_as_late_and_then_name_its_token() -> Result<()> {
    let cluster = Cluster::secure().servers(3).start()?;
    remote_board(&cluster)?(10)?;
    let listed = cluster.manage("device list")?;
    assert!(listed.contains("remote from 127.") && listed.contains(env!("CARGO_PKG_VERSION")), "{listed}");
    let tokens = cluster.get("/v1/acl/tokens")?;
    let token = list(&tokens).iter().find(|it| text(it, "Description").ends_with(REMOTE)).ok_or("no token")?;
    cluster.request("DELETE", &format!("/v1/acl/token/{}", text(token, "AccessorID")), "")?;
    for wanted in ["is overdue", "token was deleted"] {
        for server in &cluster.servers {
            wait::until(wanted, RECOVERY_TIMEOUT, || {
                has(&server.cli().run("status")?, wanted)?;
                has(&server.cli().run("device list")?, wanted)
            })?;
        }
    }
    Ok(())
}

/// Starts a server that has only the gossip key and the ID of `victim`, as host `host`.
fn impostor(cluster: &Cluster, host: u8, victim: &Agent) -> Result<Agent> {
    let ports = cluster.network.ports;
    let settings = json!({
        "node_name": format!("z{host}"), "bootstrap_expect": 0,
        "node_id": fs::read_to_string(victim.data("node-id"))?.trim(),
        "encrypt": fs::read_to_string(cluster.path("cluster/gossip-key"))?.trim(),
        "ports": {"http": -1, "dns": -1, "serf_wan": -1, "server": ports.server, "serf_lan": ports.serf_lan},
    });
    Agent::start(cluster.network, host, Program::Lictor, Role::Server(1), &settings)
}

#[test]
fn the_id_of_a_server_moves_only_with_its_certificate() -> Result<()> {
    let mut cluster = Cluster::secure().servers(3).start()?;
    wait_for_three_voters(&cluster)?;
    let before = voters(&cluster)?;
    let _impostors = [impostor(&cluster, 12, &cluster.servers[1])?, impostor(&cluster, 13, &cluster.servers[2])?];
    cluster.manager().wait_for("status", &["z12", "z13", "has not proved it"])?;
    assert_eq!(voters(&cluster)?, before);
    assert_eq!(cluster.request("PUT", "/v1/kv/a", "")?, true);

    // The real server moves and gets another name, while the impostor still has its ID.
    let (address, port) = (cluster.network.address(14), cluster.network.ports.server);
    cluster.servers[2].kill()?;
    cluster.servers[2].set(&json!({"bind_addr": address, "advertise_addr": address, "node_name": "moved"}))?;
    cluster.servers[2].restart()?;
    let wanted = [format!("moved {address}:{port}"), before[0].clone(), before[1].clone()];
    wait::until("the moved server", RECOVERY_TIMEOUT, || {
        cluster.sees("moved", Status::Alive)?;
        voters(&cluster).and_then(|voters| wait::check(voters == wanted, || format!("{voters:?}")))
    })
}

#[test]
fn a_client_is_renamed_and_moves_with_its_own_token() -> Result<()> {
    let mut cluster = Cluster::secure().start()?;
    cluster.add_client(Program::Lictor, &json!({"leave_on_terminate": false}))?;
    cluster.clients[0].api().put("/v1/agent/service/register", r#"{"Name": "web"}"#)?;
    cluster.node(CLIENT).wait_for_service("web")?;
    // The new token may not write the former name.
    let token = json!({"NodeIdentities": [{"NodeName": "renamed", "Datacenter": "dc1"}]});
    let token = cluster.put("/v1/acl/token", &token)?;
    let renamed = json!({"node_name": "renamed", "acl": {"tokens": {"agent": token["SecretID"]}}});
    for (host, mut settings) in [(2, renamed), (5, json!({}))] {
        let address = cluster.network.address(host);
        (settings["bind_addr"], settings["advertise_addr"]) = (json!(address), json!(address));
        cluster.clients[0].terminate()?;
        cluster.clients[0].set(&settings)?;
        cluster.clients[0].restart()?;
        wait::until("the service at its new place", RECOVERY_TIMEOUT, || {
            let found = cluster.get("/v1/health/service/web?passing")?;
            let node = &found[0]["Node"];
            let is_there = node["Node"] == "renamed" && node["Address"] == json!(address);
            wait::check(is_there && list(&found).len() == 1, || found.to_string())
        })?;
    }
    Ok(())
}

#[test]
fn a_large_request_counts_as_many_calls() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let (id, address) = ("55555555-5555-5555-5555-555555555555", cluster.network.address(24));
    let token = Settings::decode(&cluster.provision(STOLEN, &[])?)?.token.to_owned();
    let mut channel = Channel::open(cluster.servers[0].rpc(), &token)?;
    channel.call(HEARTBEAT, &heartbeat(STOLEN, id, address, 900))??;
    let check = json!({"CheckID": "door", "Status": "passing", "Notes": "x".repeat(15 << 10)});
    let request = json!({"Token": token, "Node": STOLEN, "ID": id, "Address": address, "Checks": [check]});
    let start = Instant::now();
    for _ in 0..5 {
        channel.call("Catalog.Register", &request)??;
    }
    // They count as 75 calls. Those of the first second may come at once, and the others at 20 per second.
    assert!(start.elapsed() >= Duration::from_secs(2), "{:?}", start.elapsed());
    cluster.shows_check(STOLEN, "door", "passing")
}
