//! An emulated board runs among three of our servers. Both get hostile messages, and the leader dies.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpStream, UdpSocket},
    path::Path,
    time::Duration,
};

use agent_tests::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT, Status},
    qemu::LM3S6965EVB,
    wait,
};
use serde_json::Value;

const BOARD: &str = "board-cluster";

/// The steps run one after the other in one test, so that they share the cluster: three servers with a leader, and a
/// board that they know.
#[test]
fn hostile_bytes_and_a_dead_leader_leave_the_board_alone() -> Result<()> {
    let mut cluster = Cluster::plain().servers(3).start()?;
    // The board must learn the other servers by gossip.
    let mut settings = cluster.board_settings(BOARD);
    settings.seeds.truncate(1);
    let board = cluster.add_board_with_settings(&LM3S6965EVB, settings)?;
    cluster.node(BOARD).wait_for_status(Status::Alive)?;
    cluster.node(BOARD).wait_for_service("thermo")?;
    // The board may have registered itself before the leader did.
    wait::until("its health", SETTLE_TIMEOUT, || cluster.servers.iter().try_for_each(healthy))?;

    throw_everything(cluster.servers[1].gossip())?;
    throw_everything((cluster.address_of(&board), cluster.network.ports.serf_lan).into())?;
    well(&cluster.servers, "both after hostile bytes")?;

    let leader = cluster.leader()?;
    let mut dead = cluster.servers.remove(leader);
    dead.kill()?;
    cluster.leader()?;
    cluster.node(&dead.name).wait_for_status(Status::Failed)?;
    well(&cluster.servers, "the board without the leader")?;
    // Its checks still reach the catalog, through another server.
    cluster.node(BOARD).wait_for_check("board", "passing")?;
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
