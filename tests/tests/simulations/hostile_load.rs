//! Hostile messages are sent to a server, a client, a member of an encrypted pool and a board, all at the same time.

use std::time::{Duration, Instant};

use agent_core::wire::crypt::Key;
use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    bench::proc::Usage,
    cluster::{Agent, Cluster, KEY, KEY_BYTES, Role, SETTLE_TIMEOUT, Status},
    faults::side_by_side,
    hostile::{Attacker, Report, Siege, Victim},
    http::list,
    qemu::LM3S6965EVB,
    repetitions, seeds,
    subject::Program,
    wait,
};
use serde_json::json;

/// The datacenter of the agents. Captured messages have another one, so their members are not accepted.
const DATACENTER: &str = "dc9";
const BOARD: &str = "board-load";
/// Connections from other programs. An agent's gossip has room for 256.
const STRANGERS: usize = 200;
/// Anonymous memory in MiB that an agent may keep after the attack. The pages of the program come and go by themselves.
const KEPT: f64 = 4.0;

#[test]
fn a_million_hostile_messages_harm_nobody() -> Result<()> {
    let cluster = Cluster::plain().settings(json!({ "datacenter": DATACENTER })).clients(1).start()?;
    let (server, client) = (cluster.server(), &cluster.clients[0]);
    let alone = json!({ "lictor": { "serf_only": true }, "encrypt": KEY, "retry_join": [] });
    let keyed = Agent::start(cluster.network, cluster.next_host(), Program::Lictor, Role::Client(1), &alone)?;
    let settings = Settings { datacenter: DATACENTER, ..cluster.board_settings(BOARD) };
    let board = cluster.add_board_with_settings(&LM3S6965EVB, settings)?;
    let well = || {
        for name in [&client.name, BOARD] {
            server.sees(name, Status::Alive)?;
            server.shows_check(name, "serfHealth", "passing")?;
        }
        client.sees(BOARD, Status::Alive)?;
        keyed.sees(&keyed.name, Status::Alive)
    };
    wait::until("the cluster", SETTLE_TIMEOUT, well)?;

    let agents = [server, client, &keyed];
    let before = agents.map(|agent| Usage::of(agent.id()).map(|usage| usage.anonymous));
    let start = Instant::now();
    let victim = |agent: &Agent, key| Victim {
        name: agent.name.clone(),
        door: agent.gossip(),
        key,
        burst: 64,
        datacenter: DATACENTER,
    };
    let mut victims = vec![victim(server, None), victim(client, None), victim(&keyed, Key::new(&KEY_BYTES))];
    let door = (cluster.address_of(&board), cluster.network.ports.serf_lan).into();
    victims.push(Victim { name: BOARD.into(), door, key: None, burst: 8, datacenter: DATACENTER });
    let (for_agents, for_board) = (repetitions(20_000, 300_000) as usize, repetitions(6_000, 100_000) as usize);
    // The host of the attackers, which no agent shares. Invented members have random ports on the agents' addresses. If one had
    // the address of an innocent socket, it would be correct to send gossip there.
    let attacker = cluster.network.address(cluster.next_host());
    let first_seed: u8 = seeds::one(1);
    let attacks = Vec::from_iter((0..).map(|number| first_seed.wrapping_add(number)).zip(&victims));
    let reports = side_by_side(&attacks, attacks.len(), |&(seed, victim)| {
        let count = if victim.name == BOARD { for_board } else { for_agents };
        Ok((victim, Attacker::new(seed, attacker, DATACENTER)?.attack(victim, count)?))
    })?;

    println!("the attack took {} s", start.elapsed().as_secs());
    for (victim, report) in &reports {
        println!("{}: {report:?}", victim.name);
        // The machine may also be compiling, so one ping in a hundred may be late.
        let (late, pings) = (report.late, report.pings);
        wait::check(late * 100 <= pings, || format!("{}: {late} of {pings} answers were late", victim.name))?;
        // Some messages claim to come from an address that is not a member. That address may only get plain answers,
        // and no more bytes than these messages have.
        let Report { reflected, in_its_name, rich, .. } = *report;
        wait::check(reflected > 0 && reflected <= in_its_name && rich == 0, || {
            let name = &victim.name;
            format!("{name} sent an innocent {reflected} bytes for {in_its_name}, and {rich} times more than an answer")
        })?;
    }
    for (at, agent) in agents.into_iter().enumerate() {
        // A debug build only loses the task that has panicked.
        wait::check(!agent.log().contains("panicked at"), || format!("{} has panicked", agent.name))?;
        let was = before[at].as_ref().map_err(ToString::to_string)?;
        wait::until("the memory to be given back", Duration::from_secs(90), || {
            let now = Usage::of(agent.id())?.anonymous;
            println!("{}: {was:.1} MiB before, {now:.1} MiB now", agent.name);
            wait::check(now <= was + KEPT, || format!("{} has {now:.1} MiB, before {was:.1} MiB", agent.name))
        })?;
    }
    wait::until("the cluster after the attack", SETTLE_TIMEOUT, well)?;
    wait::check(board.count_logged("settings:") <= 1 && !board.has_logged("panic at"), || "the board fell".into())?;
    board.note_stack()?;

    joins_among_strangers(client, server)?;
    // This is logged once a minute, however many messages there are.
    let (foreign, minutes) =
        (keyed.log().matches("cannot be decrypted with our keys").count(), start.elapsed().as_secs() / 60);
    wait::check((1..=minutes as usize + 1).contains(&foreign), || format!("foreign keys were logged {foreign} times"))?;
    client.http.put("/v1/event/fire/after", "")?;
    wait::until("an event after the last one", SETTLE_TIMEOUT, || {
        let events = server.http.get("/v1/event/list?name=after")?;
        wait::check(list(&events).len() == 1, || format!("the server has {events}"))
    })
}

/// Does a push/pull while other programs hold most of the connections that both sides have room for.
fn joins_among_strangers(client: &Agent, server: &Agent) -> Result<()> {
    let _sieges = [client, server].map(|agent| Siege::start(agent.gossip(), STRANGERS));
    wait::until("a join among strangers", SETTLE_TIMEOUT, || client.cli().run(&["join", &server.gossip().to_string()]))
        .map(drop)
}
