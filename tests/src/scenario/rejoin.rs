//! Joins that reach no other agent, and members that find their pool again by themselves.

use std::time::{Duration, Instant};

use agent_embedded::provision::Settings;
use serde_json::json;

use crate::{
    Result,
    cluster::{Agent, Cluster, Own, Role, SETTLE_TIMEOUT, Status},
    names::Name,
    ports::Network,
    qemu::LM3S6965EVB,
    serf::Serf,
    subject::Program,
    wait,
};

/// Longest wait for a member to be found again. Every 30 s, an agent may contact a failed member. It always does if all
/// other members have failed (gossip.md §9.8).
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(90);

/// A client whose only seed is itself logs a warning and continues to run. This holds for `retry_join` and for
/// `start_join`.
pub fn warns_of_itself() -> Result<()> {
    for setting in ["retry_join", "start_join"] {
        let network = Network::free()?;
        let own = format!("{}:{}", network.address(1), network.ports.serf_lan);
        let mut settings = json!({ "retry_join": [] });
        settings[setting] = json!([own]);
        let agent = Agent::start(network, 1, Program::Lictor, Role::Client(1), &settings)?;
        agent.wait_for_log("joining reached nobody but this agent itself")?;
        agent.node(&agent.name).wait_for_status(Status::Alive)?;
    }
    Ok(())
}

/// A real member has failed and starts again without a seed. Our agent, which has no seed either, finds it.
pub fn reconnects() -> Result<()> {
    let network = Network::free()?;
    let settings = json!({ "lictor": { "serf_only": true }, "retry_join": [] });
    let agent = Agent::start(network, 1, Program::Lictor, Role::Client(1), &settings)?;
    let mut serf = Serf::start(network, 2, "serf", None)?;
    wait::until("the real member to join", SETTLE_TIMEOUT, || serf.call(&["join", &agent.gossip().to_string()]))?;
    agent.node(&serf.name).wait_for_status(Status::Alive)?;
    serf.kill()?;
    agent.node(&serf.name).wait_for_status(Status::Failed)?;
    let name = serf.name.clone();
    drop(serf);
    let serf = Serf::start(network, 2, "serf", None)?;
    wait::until("its return", RECONNECT_TIMEOUT, || {
        agent.sees(&name, Status::Alive)?;
        serf.sees(&agent.name, "alive").map(drop)
    })
}

/// The host name of the servers. Clients know nothing else about them.
const SERVERS: &str = "servers.test";
/// Longest time until clients and boards have found a new server at another address.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// A server is lost with all its data, and the servers' host name then resolves to another server. Clients and a board,
/// which run all the time, find the new server and appear in its catalog.
pub fn servers_are_others() -> Result<()> {
    let mut cluster = Cluster::plain().program(Program::Consul).router().start()?;
    let seed = format!("{SERVERS}:{}", cluster.network.ports.serf_lan);
    let name = Name::new(SERVERS, cluster.server().address())?;
    let start = || {
        let own = Own { name: Some(name.clone()), ..Own::default() };
        let settings = json!({ "retry_join": [seed] });
        Agent::start_by(own, cluster.network, cluster.next_host(), Program::Lictor, Role::Client(1), &settings)
    };
    let clients = [start()?, start()?];
    cluster.router().gateway.set_name(SERVERS, cluster.server().address());
    let mut settings = Settings { node_name: "board-moved", ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
    let board = cluster.add_board_with_settings(&LM3S6965EVB, settings)?;
    let all_there = |server: &Agent| {
        for member in [&clients[0].name, &clients[1].name, "board-moved"] {
            server.sees(member, Status::Alive)?;
            server.shows_check(member, "serfHealth", "passing")?;
        }
        clients.iter().try_for_each(|client| client.sees(&server.name, Status::Alive))
    };
    wait::until("everybody at the first server", SETTLE_TIMEOUT, || all_there(cluster.server()))?;

    cluster.servers[0].kill()?;
    let mut second = cluster.start_agent(Program::Consul, Role::Server(1), &json!({ "retry_join": [] }))?;
    name.set(second.address())?;
    cluster.router().gateway.set_name(SERVERS, second.address());
    second.ready()?;
    let since = Instant::now();
    wait::until("everybody at the second server", RECOVERY_TIME, || all_there(&second))?;
    println!("the other server was found by all after {:.1} s", since.elapsed().as_secs_f32());
    wait::check(!board.has_logged("panic at"), || board.log())
}
