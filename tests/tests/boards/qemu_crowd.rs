//! Boards are in a pool that is larger than their memory. One does a push/pull with a real agent that has 200 members,
//! and a real server rejoins through a board whose push/pull names almost nobody.

use std::{
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use agent_core::wire::{
    crypt::{self, Key, Nonces},
    gossip::Alive,
    msgpack::Writer,
    tags,
};
use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Cluster, KEY, KEY_BYTES, SETTLE_TIMEOUT, Status},
    ports,
    qemu::{Board, Forward, LM3S6965EVB, Model, Network, TINY},
    serf::Serf,
    subject::Program,
    wait,
};

/// Members that do not really exist. A push/pull with all of them has some 30,000 bytes before compression.
const CROWD: u32 = 200;
const BOARD: &str = "board-crowd";

fn run(model: &'static Model, encrypted: bool) -> Result<()> {
    let network = ports::Network::free()?;
    let serf = Serf::start(network, 1, "serf", encrypted.then_some(KEY))?;
    invite(serf.gossip, network.address(2), encrypted)?;
    wait::until("the crowd in the real agent's list", SETTLE_TIMEOUT, || serf.sees("crowd-199", "alive"))?;

    let forward = Forward::new(&network, 3);
    let seed = serf.gossip.to_string();
    let mut settings =
        Settings { node_name: BOARD, advertise: forward.advertise(), serf_only: true, ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
    if encrypted {
        settings.keys.push(&KEY_BYTES).map_err(|_| "more than four keys")?;
    }
    let board = Board::start_model(model, 5, Network::Forward(forward), &settings);
    // One of these names in the log shows that the board has read the push/pull to its end and accepted it. Which
    // members it keeps is random. It may not keep the real agent, but it answers that one all the same.
    board.wait_for("member crowd-", SETTLE_TIMEOUT);
    wait::until("the board in the real agent's list", SETTLE_TIMEOUT, || serf.sees(BOARD, "alive"))?;
    let span = agent_tests::watch_time(Duration::from_secs(15), Duration::from_secs(90));
    wait::holds("the board's good standing in the crowd", span, || serf.sees(BOARD, "alive").map(drop))?;
    board.note_stack()
}

/// Sends `agent` gossip messages about the members that do not exist.
fn invite(agent: SocketAddr, ip: std::net::IpAddr, encrypted: bool) -> Result<()> {
    let socket = UdpSocket::bind((ip, 0))?;
    let key = Key::new(&KEY_BYTES).ok_or("16 bytes")?;
    let mut nonces = Nonces::new(&[5; 32], 0, "crowd", agent);
    for number in 0..CROWD {
        let name = format!("crowd-{number}");
        let mut meta = [0; 512];
        let meta_len = {
            let mut writer = Writer::new(&mut meta);
            tags::emit(&mut writer, &[("kind", "hearsay"), ("room", &format!("hall {}", number % 7))]);
            writer.len()
        };
        let alive = Alive {
            incarnation: 1,
            node: &name,
            address: SocketAddr::new(ip, 1000 + number as u16),
            meta: &meta[..meta_len],
            vsn: Some([1, 5, 2, 2, 5, 4]),
        };
        // The nonce comes before the sealed message.
        let front = if encrypted { 1 + crypt::NONCE } else { 0 };
        let mut datagram = [0; 1400];
        let mut len = {
            let mut writer = Writer::new(&mut datagram[front..]);
            alive.emit(&mut writer);
            writer.len()
        };
        if encrypted {
            len = crypt::seal(&key, nonces.fresh(), &[], &mut datagram, len).ok_or("room for the tag")?;
        }
        socket.send_to(&datagram[..len], agent)?;
    }
    Ok(())
}

/// Restarts a real server among many boards. It rejoins through one member of its Serf snapshot.
#[test]
fn a_real_server_that_rejoins_through_a_board_learns_all_boards() -> Result<()> {
    let mut cluster = Cluster::plain().program(Program::Consul).encrypted().start()?;
    let names: Vec<String> = (1..=24).map(|number| format!("board-{number}")).collect();
    let _boards = names.iter().map(|name| cluster.add_board(&LM3S6965EVB, name)).collect::<Result<Vec<_>>>()?;
    let watches_all = |cluster: &Cluster| {
        names.iter().try_for_each(|name| {
            cluster.sees(name, Status::Alive)?;
            cluster.shows_check(name, "serfHealth", "passing")
        })
    };
    wait::until("all boards", 2 * SETTLE_TIMEOUT, || watches_all(&cluster))?;
    // Gossip about the joins would tell the restarted server about the boards. It ends within this time.
    wait::holds("all boards", Duration::from_secs(5), || watches_all(&cluster))?;

    cluster.servers[0].kill()?;
    cluster.servers[0].restart()?;
    cluster.ready()?;
    // If the first board does not answer, Consul only asks the next one after 10 s.
    cluster.server().wait_for_log("Re-joined to previously known node")?;
    wait::until("all boards after the restart", SETTLE_TIMEOUT, || watches_all(&cluster))
}

#[test]
fn reads_a_large_push_pull() -> Result<()> {
    run(&LM3S6965EVB, false)
}

#[test]
fn reads_a_large_encrypted_push_pull() -> Result<()> {
    run(&LM3S6965EVB, true)
}

#[test]
fn tiny_firmware_reads_it_too() -> Result<()> {
    run(&TINY, true)
}
