//! An emulated board runs among three of our servers. Both get hostile messages, and the leader dies.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpStream, UdpSocket},
    path::Path,
    time::Duration,
};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    ports,
    qemu::{Board, Forward, Network},
    subject::Program,
    wait,
};
use serde_json::{Value, json};

const BOARD: &str = "board-cluster";

/// The steps run one after the other in one test, so that they share the cluster: three servers with a leader, and a
/// board that they know.
#[test]
fn hostile_bytes_and_a_dead_leader_leave_the_board_alone() {
    run().unwrap();
}

fn run() -> Result<()> {
    let network = ports::Network::free()?;
    let mut servers = Vec::new();
    for host in 1..=3 {
        servers.push(Agent::start(network, host, Program::Lictor, Role::Server(3), &json!({}))?);
    }
    servers.iter_mut().try_for_each(Agent::ready)?;
    let forward = Forward::new(&network, 4);
    let seed = servers[0].gossip().to_string();
    let mut settings = Settings { node_name: BOARD, advertise: forward.advertise(), ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
    let board = Board::start(9, Network::Forward(forward), &settings);
    wait::until("the board in the cluster", SETTLE_TIMEOUT, || servers[0].sees(BOARD, Status::Alive))?;
    wait::until("its service", SETTLE_TIMEOUT, || servers[0].shows_service(BOARD, "thermo"))?;
    // The board may have registered itself before the leader did.
    wait::until("its health", SETTLE_TIMEOUT, || servers.iter().try_for_each(healthy))?;

    let board_gossip = SocketAddr::new(network.address(4), forward.gossip);
    for target in [servers[1].gossip(), board_gossip] {
        throw_everything(target)?;
    }
    well(&servers, "both after hostile bytes")?;

    let leader = wait::until("a leader", SETTLE_TIMEOUT, || leader(&servers))?;
    let mut dead = servers.remove(leader);
    dead.kill()?;
    wait::until("another leader", SETTLE_TIMEOUT, || self::leader(&servers).map(drop))?;
    wait::until("the dead leader's failure", SETTLE_TIMEOUT, || servers[0].sees(&dead.name, Status::Failed))?;
    well(&servers, "the board without the leader")?;
    // Its checks still reach the catalog, through another server.
    wait::until("the loop's reports", SETTLE_TIMEOUT, || servers[0].shows_check(BOARD, "board", "passing"))?;
    wait::check(board.stack_high_water() < board.stack_room(), || "the stack used all of its room".into())
}

/// Checks that all servers see the board alive and passing, for as long as a failure would take to show.
fn well(servers: &[Agent], what: &str) -> Result<()> {
    wait::holds(what, Duration::from_secs(12), || servers.iter().try_for_each(healthy))
}

fn healthy(server: &Agent) -> Result<()> {
    server.sees(BOARD, Status::Alive)?;
    server.shows_check(BOARD, "serfHealth", "passing")
}

/// The position of the leader in `servers`, if all of them name the same one.
fn leader(servers: &[Agent]) -> Result<usize> {
    let mut named = Vec::new();
    for server in servers {
        named.push(server.http.get("/v1/status/leader")?.as_str().unwrap_or_default().to_owned());
    }
    let is = |server: &Agent| named.iter().all(|name| name.starts_with(&format!("{}:", server.gossip().ip())));
    servers.iter().position(is).ok_or_else(|| format!("the leader is {named:?}").into())
}

/// Sends every malformed vector to a gossip port.
fn throw_everything(target: SocketAddr) -> Result<()> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent-core/vectors/gossip/malformed.json");
    let vectors: Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let mut thrown = 0;
    for vector in vectors.as_array().ok_or("a list of vectors")? {
        let hex = vector["hex"].as_str().ok_or("bytes")?;
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        let bytes: Vec<u8> = bytes.collect::<std::result::Result<_, _>>()?;
        if vector["transport"] == "udp" {
            socket.send_to(&bytes, target)?;
        } else {
            // The target may also refuse or reset the connection.
            let Ok(mut stream) = TcpStream::connect_timeout(&target, Duration::from_secs(5)) else { continue };
            stream.set_read_timeout(Some(Duration::from_millis(500)))?;
            let _ = stream.write_all(&bytes).and_then(|()| stream.shutdown(Shutdown::Write));
            let _ = stream.read_to_end(&mut Vec::new());
        }
        thrown += 1;
    }
    wait::check(thrown > 40, || format!("only {thrown} of the vectors were thrown"))
}
