//! No server can be reached. A client and an emulated board continue to answer DNS queries, mark the answers as
//! stale, and lose nothing.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    dns::{Record, ask_marked},
    ports,
    qemu::{Board, Forward, MPS2_AN386, Network},
    subject::Program,
    wait,
};
use serde_json::json;

const BOARD: &str = "board-stale";
const WEB: &str = "web.service.consul";
const OWN: &str = "own.service.consul";
/// A service that is registered while there is no server.
const LATE: &str = "late";

/// A real server, a real client, our client, and a board.
struct Site {
    server: Agent,
    other: Agent,
    client: Agent,
    board: Board,
    doors: [SocketAddr; 2],
}

impl Site {
    fn start() -> Result<Self> {
        let network = ports::Network::free()?;
        let start = |host, kind, role| Agent::start(network, host, kind, role, &json!({}));
        let mut server = start(1, Program::Consul, Role::Server(1))?;
        let mut other = start(2, Program::Consul, Role::Client(1))?;
        let mut client = start(3, Program::Lictor, Role::Client(1))?;
        [&mut server, &mut other, &mut client].into_iter().try_for_each(Agent::ready)?;
        for (agent, name) in [(&other, "web"), (&client, "web"), (&client, "own")] {
            let service = json!({ "Name": name, "Port": 80 });
            agent.http.put("/v1/agent/service/register", &service.to_string())?;
        }
        let forward = Forward::new(&network, 4);
        let seed = server.gossip().to_string();
        let mut settings = Settings { node_name: BOARD, advertise: forward.advertise(), ..Settings::default() };
        settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
        let board = Board::start_model(&MPS2_AN386, 8, Network::Forward(forward), &settings);
        let doors = [client.dns(), (forward.address, forward.dns).into()];
        let site = Site { server, other, client, board, doors };
        site.is_whole("passing")?;
        Ok(site)
    }

    /// Waits until the catalog has everything, with the board's sensor in `state`.
    fn is_whole(&self, state: &str) -> Result<()> {
        wait::until("everything in the catalog", SETTLE_TIMEOUT, || {
            self.server.shows_service(&self.client.name, "own")?;
            self.server.shows_service(&self.client.name, "web")?;
            self.server.shows_service(BOARD, "thermo")?;
            self.server.shows_check(BOARD, "temperature", state)
        })
    }

    /// Checks that the client and the board answer `name` with `wanted`, marked as stale or not.
    fn both_say(&self, name: &str, wanted: &[Ipv4Addr], marked: bool) -> Result<()> {
        self.doors.into_iter().try_for_each(|door| says(door, name, wanted, marked))
    }

    fn address(agent: &Agent) -> Ipv4Addr {
        let IpAddr::V4(address) = agent.gossip().ip() else { unreachable!("loopback networks are 127.0.0.0/8") };
        address
    }
}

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

fn run() -> Result<()> {
    let mut site = Site::start()?;
    let (web, own) = (Site::address(&site.other), Site::address(&site.client));
    site.both_say(WEB, &[web, own], false)?;
    site.both_say(OWN, &[own], false)?;

    site.server.kill()?;
    site.both_say(WEB, &[web, own], true)?;
    // An agent's own services are never stale, but those of another agent are.
    says(site.doors[0], OWN, &[own], false)?;
    says(site.doors[1], OWN, &[own], true)?;
    let board = site.doors[1].ip();
    let IpAddr::V4(board) = board else { unreachable!("loopback networks are 127.0.0.0/8") };
    says(site.doors[1], "thermo.service.consul", &[board], false)?;

    // The server has not stored any of this, so its catalog can only get it afterwards.
    site.client.http.put("/v1/agent/service/register", &json!({ "Name": LATE, "Port": 80 }).to_string())?;
    site.board.set_sensor(999);

    // Gossip works without servers. So members that have failed meanwhile are left out of answers.
    site.other.kill()?;
    wait::until("the dead member", SETTLE_TIMEOUT, || site.client.sees(&site.other.name, Status::Failed))?;
    says(site.doors[0], WEB, &[own], false)?;
    says(site.doors[1], WEB, &[own], true)?;

    site.server.restart()?;
    site.server.ready()?;
    site.both_say(WEB, &[own], false)?;
    site.is_whole("critical")?;
    wait::until("the late service", SETTLE_TIMEOUT, || site.server.shows_service(&site.client.name, LATE))?;
    site.board.note_stack()
}

/// The smallest board has room for one cached name: the last one that it was asked for.
fn the_last_name() -> Result<()> {
    let network = ports::Network::free()?;
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({}))?;
    server.ready()?;
    // The node has no agent, so gossip never sees it die.
    let web = Ipv4Addr::new(10, 0, 0, 7);
    let row = json!({ "Node": "web-1", "Address": web, "Service": { "Service": "web", "Port": 80 } });
    server.http.put("/v1/catalog/register", &row.to_string())?;
    let (forward, seed) = (Forward::new(&network, 2), server.gossip().to_string());
    let mut settings = Settings { node_name: BOARD, advertise: forward.advertise(), ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
    let _board = Board::start(9, Network::Forward(forward), &settings);
    let door = (forward.address, forward.dns).into();
    says(door, WEB, &[web], false)?;
    server.kill()?;
    says(door, WEB, &[web], true)
}

#[test]
fn the_smallest_board_remembers_the_last_name() {
    the_last_name().unwrap();
}

#[test]
fn names_are_answered_without_servers_and_nothing_is_lost() {
    run().unwrap();
}
