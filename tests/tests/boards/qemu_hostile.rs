//! Sends hostile data to an emulated board: settings pages, gossip, streams and DNS questions.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use agent_core::{rand::Rng, wire::crc};
use agent_embedded::provision::{HEADER, Settings};
use agent_tests::{
    Result,
    cluster::SETTLE_TIMEOUT,
    dns::{self, Record, RecordType},
    hostile::{spoil, vectors},
    ports,
    qemu::{BOOT_TIMEOUT, Board, Forward, LM3S6965EVB, Network, page},
    seeds, wait,
};

const BOARD: &str = "board-alone";
/// Datagrams between two honest questions. The board's queue holds four questions, including the honest one.
const BURST: usize = 3;

/// A board that no other member knows, so that it only answers for itself.
struct Alone {
    board: Board,
    forward: Forward,
}

impl Alone {
    fn start(page: &[u8]) -> Result<Self> {
        let forward = Forward::new(&ports::Network::free()?, 1);
        Ok(Alone { board: Board::start_with_page(&LM3S6965EVB, 6, Network::Forward(forward), page), forward })
    }

    /// Starts it with settings that work, and waits for its agent.
    fn boot() -> Result<Self> {
        let alone = Alone::start(&page(&Settings { node_name: BOARD, ..Settings::default() }))?;
        alone.board.wait_for("agent board-alone up", BOOT_TIMEOUT);
        Ok(alone)
    }

    /// Checks that the board answers an honest question about itself. Some copies of the question may get lost in a
    /// full queue.
    fn is_well(&self) -> Result<()> {
        wait::until("the board's answer", SETTLE_TIMEOUT, || {
            let stopped = ["panic at", "fault at"].into_iter().find(|text| self.board.has_logged(text));
            assert!(stopped.is_none(), "the board stopped: {stopped:?}");
            let answer =
                dns::ask_within(self.dns(), "board-alone.node.consul", RecordType::A, Duration::from_millis(100))?;
            wait::check(matches!(answer.records[..], [Record::A(_)]), || format!("{answer:?}"))
        })
    }

    fn gossip(&self) -> SocketAddr {
        (self.forward.address, self.forward.gossip).into()
    }

    fn dns(&self) -> SocketAddr {
        (self.forward.address, self.forward.dns).into()
    }
}

fn throw(board: &Alone, door: SocketAddr, from: &[Vec<u8>], count: usize) -> Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut rng = Rng::from_seed(&[seeds::one(9); 32]);
    for _ in 0..count.div_ceil(BURST) {
        for _ in 0..BURST {
            socket.send_to(&spoil(from, &mut rng), door)?;
        }
        board.is_well()?;
    }
    Ok(())
}

/// Questions as a resolver asks them, for a node, services, tags, an address, and with EDNS.
fn questions() -> Vec<Vec<u8>> {
    let names = ["board-alone.node.consul", "thermo.service.consul", "celsius.thermo.service.dc1.consul", "consul"];
    let mut all = Vec::new();
    for (number, name) in names.into_iter().enumerate() {
        for kind in [1, 2, 5, 6, 12, 16, 28, 33, 255] {
            let mut question = vec![number as u8, kind as u8, 1, 0, 0, 1, 0, 0, 0, 0, 0, kind as u8 % 2];
            for label in name.split('.') {
                question.push(label.len() as u8);
                question.extend(label.bytes());
            }
            question.extend([0, 0, kind as u8, 0, 1]);
            if kind % 2 == 1 {
                question.extend([0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
            }
            all.push(question);
        }
    }
    all
}

#[test]
fn hostile_datagrams_and_questions_are_survived() {
    let long = agent_tests::is_long();
    let board = Alone::boot().unwrap();
    board.is_well().unwrap();
    throw(&board, board.gossip(), &vectors("udp").unwrap(), if long { 100_000 } else { 10_000 }).unwrap();
    throw(&board, board.dns(), &questions(), if long { 100_000 } else { 10_000 }).unwrap();
    board.board.note_stack().unwrap();
}

#[test]
fn hostile_streams_are_survived() {
    let board = Alone::boot().unwrap();
    let (vectors, mut rng) = (vectors("tcp").unwrap(), Rng::from_seed(&[seeds::one(4); 32]));
    for _ in 0..200 {
        // The board may also refuse or reset the connection.
        if let Ok(mut stream) = TcpStream::connect_timeout(&board.gossip(), BOOT_TIMEOUT) {
            stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            let _ = stream.write_all(&spoil(&vectors, &mut rng)).and_then(|()| stream.shutdown(Shutdown::Write));
            let _ = stream.read_to_end(&mut Vec::new());
        }
        board.is_well().unwrap();
    }
    board.board.note_stack().unwrap();
}

#[test]
fn a_page_without_settings_is_named_and_the_board_waits_for_some() {
    let whole = page(&Settings { node_name: BOARD, ..Settings::default() });
    let with = |at: usize, byte: u8| {
        let mut page = whole.clone();
        page[at] = byte;
        page
    };
    let pages = [
        (vec![0xff; 64], "page is blank"),
        (vec![0x5a; 64], "holds something else"),
        (with(8, 99), "settings of a newer format"),
        (with(9, 99), "another kind of content"),
        (with(11, 0xff), "longer than their page"),
        (with(HEADER + 3, 0), "settings are damaged"),
        (whole[..whole.len() - 12].to_vec(), "settings are damaged"),
    ];
    for (page, complaint) in pages {
        waits_for_settings(&page, complaint).unwrap();
    }
}

/// The board logs once what is wrong, and continues to wait. It neither stops nor restarts.
fn waits_for_settings(page: &[u8], complaint: &str) -> Result<()> {
    let board = Alone::start(page)?;
    let line = board.board.wait_for(complaint, BOOT_TIMEOUT);
    assert!(line.contains("no agent: ") && line.contains("waiting for settings"), "{line}");
    wait::holds("calm", Duration::from_secs(1), || {
        let (starts, panics) = (board.board.count_logged("no agent"), board.board.count_logged("panic at"));
        wait::check((starts, panics) == (1, 0), || format!("{starts} starts, {panics} panics"))
    })
}

#[test]
fn settings_that_cannot_work_are_named_and_the_board_waits_for_others() {
    let long = "x".repeat(65);
    let default = Settings { node_name: BOARD, ..Settings::default() };
    let mut short_key = default.clone();
    short_key.keys.push(&[1; 15]).unwrap();
    let impossible = [
        (Settings { node_name: &long, ..default.clone() }, "no agent: the node name"),
        (Settings { node_id: "7", ..default.clone() }, "no agent: the node id"),
        (short_key, "no agent: a gossip key"),
        (Settings { advertise: Some(([0; 4], 0)), ..default.clone() }, "no agent: the advertised address"),
    ];
    for (settings, complaint) in impossible {
        waits_for_settings(&page(&settings), complaint).unwrap();
    }
}

/// The checksum may be right although the content has no meaning. The message says so.
#[test]
fn a_sealed_page_of_nonsense_is_named() {
    let mut nonsense = page(&Settings { node_name: BOARD, ..Settings::default() });
    nonsense[HEADER] = 0x7f; // a name longer than the page
    let sum = crc::checksum(&nonsense[8..]);
    nonsense[4..8].copy_from_slice(&sum.to_le_bytes());
    waits_for_settings(&nonsense, "written by a faulty program").unwrap();
}
