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
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    http::list,
    ports,
    qemu::{Board, Forward, LM3S6965EVB, Model, Network, TINY},
    scenario::{KEY, KEY_BYTES},
    serf::Serf,
    subject::Program,
    wait,
};
use serde_json::json;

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

/// Restarts a real server among `count` boards. It rejoins through one member of its Serf snapshot.
fn rejoin(count: u8) -> Result<()> {
    let network = ports::Network::free()?;
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({ "encrypt": KEY }))?;
    server.ready()?;
    let seed = server.gossip().to_string();
    let mut boards = Vec::new();
    for host in 2..2 + count {
        let (name, forward) = (format!("board-{host}"), Forward::new(&network, host));
        let mut settings = Settings { node_name: &name, advertise: forward.advertise(), ..Settings::default() };
        settings.seeds.push(&seed).map_err(|_| "more than four seeds")?;
        settings.keys.push(&KEY_BYTES).map_err(|_| "more than four keys")?;
        let board = Board::start(host, Network::Forward(forward), &settings);
        boards.push((name.clone(), board));
    }
    let watches_all = |server: &Agent| {
        let (members, checks) = (server.http.get("/v1/agent/members")?, server.http.get("/v1/health/state/passing")?);
        let is_watched = |name: &str| {
            list(&members).iter().any(|row| row["Name"] == name && row["Status"] == Status::Alive as u64)
                && list(&checks).iter().any(|row| row["Node"] == name && row["CheckID"] == "serfHealth")
        };
        let missing = boards.iter().filter(|(name, _)| !is_watched(name)).count();
        wait::check(missing == 0, || format!("{missing} of {count} boards are no members, or have no serfHealth"))
    };
    wait::until("all boards", 2 * SETTLE_TIMEOUT, || watches_all(&server))?;
    // Gossip about the joins would tell the restarted server about the boards. It ends within this time.
    wait::holds("all boards", Duration::from_secs(5), || watches_all(&server))?;

    server.kill()?;
    server.restart()?;
    server.ready()?;
    // If the first board does not answer, Consul only asks the next one after 10 s.
    wait::until("the rejoin", SETTLE_TIMEOUT, || {
        wait::check(server.log().contains("Re-joined to previously known node"), || "it is not in the log".into())
    })?;
    wait::until("all boards after the restart", SETTLE_TIMEOUT, || watches_all(&server))
}

#[test]
fn a_real_server_that_rejoins_through_a_board_learns_all_boards() {
    rejoin(24).unwrap();
}

#[test]
fn reads_a_large_push_pull() {
    run(&LM3S6965EVB, false).unwrap();
}

#[test]
fn reads_a_large_encrypted_push_pull() {
    run(&LM3S6965EVB, true).unwrap();
}

#[test]
fn tiny_firmware_reads_it_too() {
    run(&TINY, true).unwrap();
}
