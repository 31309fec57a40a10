//! No server can be reached. A client and an emulated board continue to answer DNS queries, mark the answers as
//! stale, and lose nothing.

use std::net::{Ipv4Addr, SocketAddr};

use agent_tests::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT, Status},
    dns::{Record, ask_marked},
    qemu::{LM3S6965EVB, MPS2_AN386},
    subject::Program,
    wait,
};
use serde_json::json;

const BOARD: &str = "board-stale";
const WEB: &str = "web.service.consul";
const OWN: &str = "own.service.consul";
/// A service that is registered while there is no server.
const LATE: &str = "late";

/// Waits until the catalog has everything, with the board's sensor in `state`.
fn is_whole(cluster: &Cluster, client: &Agent, state: &str) -> Result<()> {
    wait::until("everything in the catalog", SETTLE_TIMEOUT, || {
        cluster.shows_service(&client.name, "own")?;
        cluster.shows_service(&client.name, "web")?;
        cluster.shows_service(BOARD, "thermo")?;
        cluster.shows_check(BOARD, "temperature", state)
    })
}

fn register(agent: &Agent, service: &str) -> Result<()> {
    agent.http.put("/v1/agent/service/register", &json!({ "Name": service, "Port": 80 }).to_string()).map(drop)
}

/// Waits until `door` answers `name` with `wanted`, marked as stale or not.
fn says(door: SocketAddr, name: &str, wanted: &[Ipv4Addr], marked: bool) -> Result<()> {
    let mut wanted: Vec<Record> = wanted.iter().copied().map(Record::A).collect();
    wanted.sort();
    wait::until(&format!("{name} at {door}"), SETTLE_TIMEOUT, || {
        let (mut answer, is_marked) = ask_marked(door, name)?;
        answer.records.sort();
        let code = if wanted.is_empty() { 3 } else { 0 };
        wait::check((answer.code, &answer.records, is_marked) == (code, &wanted, marked), || {
            format!("{answer:?}, marked: {is_marked}")
        })
    })
}

#[test]
fn names_are_answered_without_servers_and_nothing_is_lost() -> Result<()> {
    let mut cluster = Cluster::plain().program(Program::Consul).clients(1).client(Program::Lictor).start()?;
    let client = cluster.clients.remove(1);
    let mut other = cluster.clients.remove(0);
    register(&other, "web")?;
    register(&client, "web")?;
    register(&client, "own")?;
    let mut board = cluster.add_board(&MPS2_AN386, BOARD)?;
    is_whole(&cluster, &client, "passing")?;

    let board_dns = cluster.dns_of(&board);
    let both_say = |name: &str, wanted: &[Ipv4Addr], marked: bool| {
        says(client.dns(), name, wanted, marked)?;
        says(board_dns, name, wanted, marked)
    };
    let (web, own) = (other.ipv4(), client.ipv4());
    both_say(WEB, &[web, own], false)?;
    both_say(OWN, &[own], false)?;

    cluster.servers[0].kill()?;
    both_say(WEB, &[web, own], true)?;
    // An agent's own services are never stale, but those of another agent are.
    says(client.dns(), OWN, &[own], false)?;
    says(board_dns, OWN, &[own], true)?;
    says(board_dns, "thermo.service.consul", &[cluster.address_of(&board)], false)?;

    // The server has not stored any of this, so its catalog can only get it afterwards.
    register(&client, LATE)?;
    board.set_sensor(999);

    // Gossip works without servers. So members that have failed meanwhile are left out of answers.
    other.kill()?;
    client.node(&other.name).wait_for_status(Status::Failed)?;
    says(client.dns(), WEB, &[own], false)?;
    says(board_dns, WEB, &[own], true)?;

    cluster.servers[0].restart()?;
    cluster.ready()?;
    both_say(WEB, &[own], false)?;
    is_whole(&cluster, &client, "critical")?;
    cluster.node(&client.name).wait_for_service(LATE)?;
    board.note_stack()
}

/// The smallest board has room for one cached name: the last one that it was asked for.
#[test]
fn the_smallest_board_remembers_the_last_name() -> Result<()> {
    let mut cluster = Cluster::plain().program(Program::Consul).start()?;
    // The node has no agent, so gossip never sees it die.
    let web = Ipv4Addr::new(10, 0, 0, 7);
    let row = json!({ "Node": "web-1", "Address": web, "Service": { "Service": "web", "Port": 80 } });
    cluster.put("/v1/catalog/register", &row)?;
    let board = cluster.add_board(&LM3S6965EVB, BOARD)?;
    says(cluster.dns_of(&board), WEB, &[web], false)?;
    cluster.servers[0].kill()?;
    says(cluster.dns_of(&board), WEB, &[web], true)
}
