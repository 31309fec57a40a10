//! Reads a board's DNS answers with two independent programs and with a library.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    process::Command,
    time::{Duration, Instant},
};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cli::Outcome,
    dns, ports,
    qemu::{BOOT_TIMEOUT, Board, Forward, Network},
    wait,
};
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};

const BOARD: &str = "board-names";
const TARGET: &str = "board-names.node.dc1.consul.";

/// The questions: name, type, and number of records in the answer.
const QUESTIONS: [(&str, RecordType, usize); 12] = [
    ("board-names.node.consul", RecordType::A, 1),
    ("board-names.node.dc1.consul", RecordType::A, 1),
    ("board-names.node.consul", RecordType::ANY, 3),
    ("board-names.node.consul", RecordType::AAAA, 0),
    ("thermo.service.consul", RecordType::A, 1),
    ("thermo.service.consul", RecordType::SRV, 1),
    ("celsius.thermo.service.consul", RecordType::SRV, 1),
    ("_thermo._celsius.service.consul", RecordType::SRV, 1),
    ("THERMO.Service.Consul", RecordType::A, 1),
    ("consul", RecordType::SOA, 1),
    ("nobody.node.consul", RecordType::A, 0),
    ("nobody.service.consul", RecordType::SRV, 0),
];

fn connect(door: SocketAddr) -> Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    socket.connect(door)?;
    Ok(socket)
}

/// Asks one question with the library, which also reads the answer.
fn ask(socket: &UdpSocket, id: u16, name: &str, kind: RecordType, edns: bool) -> Result<Message> {
    let mut question = Message::new(id, MessageType::Query, OpCode::Query);
    question.add_query(Query::query(Name::from_ascii(format!("{name}."))?, kind));
    if edns {
        question.set_edns(Edns::new());
    }
    let question = question.to_vec()?;
    let mut answer = [0; 4096];
    let mut tries = 0;
    socket.send(&question)?;
    loop {
        match socket.recv(&mut answer) {
            Ok(len) if answer[..len].starts_with(&id.to_be_bytes()) => return Ok(Message::from_vec(&answer[..len])?),
            // An earlier question that was sent again may be answered twice.
            Ok(_) => {}
            // A question may get lost. It is sent again, as every resolver does.
            Err(_) if tries < 5 => {
                tries += 1;
                socket.send(&question)?;
            }
            Err(error) => return Err(format!("{name} {kind}: {error}").into()),
        }
    }
}

/// The library finds the expected records, with and without EDNS.
fn library_reads(door: SocketAddr) -> Result<()> {
    let socket = connect(door)?;
    for (number, (name, kind, records)) in QUESTIONS.into_iter().enumerate() {
        for edns in [false, true] {
            let id = number as u16 * 2 + u16::from(edns);
            let answer = ask(&socket, id, name, kind, edns)?;
            let known = !name.starts_with("nobody");
            let code = if known { ResponseCode::NoError } else { ResponseCode::NXDomain };
            let is_right = answer.metadata.id == id
                && answer.metadata.response_code == code
                && answer.answers.len() == records
                && answer.edns.is_some() == edns;
            wait::check(is_right, || format!("{name} {kind}, EDNS {edns}: {answer:?}"))?;
            let srv = answer.answers.iter().find_map(|record| match &record.data {
                RData::SRV(srv) => Some((srv.port, srv.target.to_utf8())),
                _ => None,
            });
            wait::check(kind != RecordType::SRV || !known || srv == Some((8301, TARGET.into())), || {
                format!("{srv:?}")
            })?;
        }
    }
    Ok(())
}

/// With and without EDNS, the program shows the right status and the right number of answers, and no warning.
fn program_reads(program: &str, door: SocketAddr) -> Result<()> {
    for (name, kind, records) in QUESTIONS {
        for way in ["+edns", "+noedns"] {
            let server = format!("@{}", door.ip());
            let args = [&server, "-p", &door.port().to_string(), name, &kind.to_string(), way, "+norecurse", "+notcp"];
            let outcome = Outcome::of(Command::new(program).args(args))?;
            let text = outcome.text();
            let status = if name.starts_with("nobody") { "status: NXDOMAIN" } else { "status: NOERROR" };
            // Both programs show the number like this, but with different capital letters.
            let answers = format!("answer: {records}");
            let is_right = outcome.code == 0
                && text.contains(status)
                && text.to_lowercase().contains(&answers)
                && !text.to_lowercase().contains("warning")
                && !text.contains("malformed");
            wait::check(is_right, || format!("{program} {}:\n{text}", args.join(" ")))?;
        }
    }
    Ok(())
}

/// Measures how long answers take. There is no limit, because other work on the machine slows them down.
fn measure(door: SocketAddr) -> Result<()> {
    let socket = connect(door)?;
    let mut times = Vec::new();
    for id in 0..1000 {
        let start = Instant::now();
        ask(&socket, id, "thermo.service.consul", RecordType::SRV, true)?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    let line = format!(
        "1,000 DNS questions to an emulated board: half answered within {:?}, 99 % within {:?}, all within {:?}\n",
        times[500], times[990], times[999]
    );
    agent_tests::keep_figures("dns-of-a-board", &line)
}

#[test]
fn everybody_reads_its_answers() -> Result<()> {
    let forward = Forward::new(&ports::Network::free()?, 1);
    let settings = Settings { node_name: BOARD, ..Settings::default() };
    let board = Board::start(4, Network::Forward(forward), &settings);
    board.wait_for("agent board-names up", BOOT_TIMEOUT);
    let door = (forward.address, forward.dns).into();
    // The check of its sensor must pass first.
    wait::until("the service's address", BOOT_TIMEOUT, || {
        let answer = dns::ask(door, "thermo.service.consul", dns::RecordType::A)?;
        wait::check(answer.records.len() == 1, || format!("{answer:?}"))
    })?;
    library_reads(door)?;
    program_reads("dig", door)?;
    program_reads("kdig", door)?;
    measure(door)?;
    board.note_stack()
}
