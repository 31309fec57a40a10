//! What the fuzz targets do with their input. A fuzzer looks for new inputs (`cargo xtask fuzz MINUTES`). An ordinary
//! test, `agent-core/tests/corpus.rs`, runs the inputs that were found before, on any compiler.
//!
//! Each target passes data that a peer could send to an agent with little memory. The agent must not panic, must finish
//! the work that follows from the data, and must then still answer a ping.

mod harness;

use agent_core::{
    agent::{Command, Port, StreamInput},
    checks::Health,
    time::Duration,
    wire::{
        channel::{self, Initiator, Keys, RecordBuffer},
        msgpack::Writer,
        rpc::{Method, Reply, fields},
    },
};
use harness::{TestAgent, compressed, sealed_datagram, sealed_stream};

/// A fuzz target: a function that gets the input.
pub type Target = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Target); 6] = [
    ("datagram", datagram),
    ("stream", stream),
    ("rpc_reply", rpc_reply),
    ("channel_records", channel_records),
    ("dns", dns),
    ("operations", operations),
];

// Options in the first byte of an input.

/// The agent has a gossip key.
const KEYED: u8 = 1;
/// The data is encrypted with that key before the agent gets it.
const SEALED: u8 = 2;
/// The data is compressed before the agent gets it.
const COMPRESSED: u8 = 4;

/// One gossip datagram, after a byte with options.
pub fn datagram(data: &[u8]) {
    let Some((&options, bytes)) = data.split_first() else { return };
    TestAgent::with(options & KEYED != 0, |agent| {
        let bytes = if options & COMPRESSED != 0 { compressed(bytes) } else { bytes.to_vec() };
        agent.datagram(Port::Gossip, if options & SEALED != 0 { sealed_datagram(&bytes) } else { bytes });
        agent.time(Duration::from_millis(700));
        agent.time(Duration::from_secs(40));
    });
}

/// One gossip stream that a peer opens. The first byte has the options, and the second one is the length of the pieces
/// in which the data arrives.
pub fn stream(data: &[u8]) {
    let Some((&[options, piece], bytes)) = data.split_first_chunk() else { return };
    TestAgent::with(options & KEYED != 0, |agent| {
        let bytes = if options & COMPRESSED != 0 { compressed(bytes) } else { bytes.to_vec() };
        let bytes = if options & SEALED != 0 { sealed_stream(&bytes) } else { bytes };
        if let Some(id) = agent.accept() {
            for piece in bytes.chunks(usize::from(piece).max(1)) {
                agent.stream(id, StreamInput::Data(piece));
            }
            agent.stream(id, StreamInput::Eof);
        }
        agent.time(Duration::from_secs(40));
    });
}

/// The reply of a server to a call. It must be read in the same way whether it arrives whole or in pieces, whose length
/// is the second byte. The first byte is not used, but the inputs of the corpus have it.
pub fn rpc_reply(data: &[u8]) {
    // The records in replies are those of registrations, so these inputs also suit the check of a board's calls.
    for method in Method::ALL {
        let _ = fields::check(method.name(), data);
    }
    let Some((&[_, piece], bytes)) = data.split_first_chunk() else { return };
    let read = |piece: usize| {
        let (mut reply, mut items) = (Reply::new(), Vec::new());
        for mut part in bytes.chunks(piece.max(1)) {
            while !part.is_empty() {
                match reply.feed(part, &mut |item| items.push(format!("{item:?}"))) {
                    // The bytes after the end of the reply belong to the next one.
                    Ok(0) | Err(_) => return items,
                    Ok(taken) => part = &part[taken..],
                }
            }
        }
        items
    };
    assert_eq!(read(bytes.len()), read(piece.into()), "pieces make a difference");
}

/// What arrives on an open channel, in pieces whose length is the first byte. Each part after it begins with a byte that
/// says whether it is a valid record or raw bytes, and two bytes of length. Only the valid records before the first other
/// byte may be delivered, and all of them must be.
pub fn channel_records(data: &[u8]) {
    let mut input = Input(data);
    let piece = usize::from(input.byte()).max(1);
    let (keys, mut hello) = (Keys::of("secret"), [0; channel::HELLO]);
    let mut board = Initiator::new(&keys, "dc1", [1; 32]).expect("the name is short");
    board.write_hello(&keys, &mut hello);
    let (answer, mut sealer, _) = channel::respond(&keys, "dc1", &hello, [2; 32]).expect("the keys are equal");
    let (_, mut opener) = board.finish(&answer).expect("the keys are equal");

    let (mut record, mut stream, mut wanted, mut is_intact) = (RecordBuffer::EMPTY, Vec::new(), Vec::new(), true);
    while !input.0.is_empty() {
        let (is_valid, len) = (input.byte() & 1 != 0, input.short() % 1024);
        let bytes = input.take(len.into());
        if is_valid {
            let taken = sealer.seal(bytes, &mut record);
            stream.extend_from_slice(record.as_bytes());
            wanted.extend_from_slice(&bytes[..if is_intact { taken } else { 0 }]);
        } else {
            stream.extend_from_slice(bytes);
            is_intact &= bytes.is_empty();
        }
    }
    record.clear();
    let mut delivered = Vec::new();
    for mut part in stream.chunks(piece) {
        // The parser is also asked after an error, and must then deliver nothing.
        while let Ok(Some(plaintext)) = opener.open(&mut record, &mut part) {
            delivered.extend_from_slice(plaintext);
        }
    }
    assert_eq!(delivered, wanted);
}

/// DNS queries, each after a byte with its length. Then time passes, so that look-ups time out.
pub fn dns(data: &[u8]) {
    TestAgent::with(false, |agent| {
        let mut input = Input(data);
        while !input.0.is_empty() {
            let len = input.byte().into();
            agent.datagram(Port::Dns, input.take(len).to_vec());
        }
        agent.time(Duration::from_secs(1));
        agent.time(Duration::from_secs(10));
    });
}

/// Inputs of every kind in any order, chosen by the bytes of `data`.
pub fn operations(data: &[u8]) {
    let mut input = Input(data);
    TestAgent::with(input.byte() & 1 != 0, |agent| {
        // This is enough for any combination of inputs, and one run still takes only milliseconds.
        for _ in 0..64 {
            if input.0.is_empty() {
                break;
            }
            operation(agent, &mut input);
        }
    });
}

fn operation(agent: &mut TestAgent<'_>, input: &mut Input<'_>) {
    const NAMES: [&str; 4] = ["n2", "s1", "srv1", "web"];
    match input.byte() % 16 {
        0 => agent.time(Duration::from_millis(input.short().into())),
        1 => agent.time(Duration::from_secs(input.byte().into())),
        2 => {
            let len = input.short() % 2048;
            agent.datagram(Port::Gossip, input.take(len.into()).to_vec());
        }
        3 => {
            let len = input.short() % 2048;
            agent.datagram(Port::Gossip, sealed_datagram(input.take(len.into())));
        }
        4 => {
            let len = input.byte();
            agent.datagram(Port::Dns, input.take(len.into()).to_vec());
        }
        5 => drop(agent.accept()),
        6 | 7 => {
            let (at, len) = (input.byte(), input.short() % 4096);
            let bytes = input.take(len.into());
            if let Some(id) = agent.open_stream(at.into()) {
                agent.stream(id, StreamInput::Data(bytes));
            }
        }
        8 => {
            let (at, how) = (input.byte(), input.byte());
            if let Some(id) = agent.open_stream(at.into()) {
                let how = [StreamInput::Open, StreamInput::Eof, StreamInput::Failed][usize::from(how) % 3];
                agent.stream(id, how);
            }
        }
        9 => {
            let at = usize::from(input.byte());
            let seed = ["10.0.0.9", "nowhere", "10.0.0.9:1", "n1:8301", "[fd00::1]:5", ""][at % 6];
            agent.command(Command::Join { seed, ignore_old: at & 8 != 0 });
        }
        10 => {
            let len = input.byte();
            let payload = input.take(len.into());
            agent.command(Command::UserEvent { name: "deploy", payload, coalesce: len & 1 != 0 });
        }
        11 => {
            let at = usize::from(input.byte());
            agent.command(Command::ForceLeave { node: NAMES[at % 4], prune: at & 4 != 0 });
        }
        12 => agent.register(input.byte()),
        13 => {
            let (id, len) = (NAMES[usize::from(input.byte()) % 4], input.byte());
            let health = [Health::Passing, Health::Warning, Health::Critical][usize::from(len) % 3];
            let output = String::from_utf8_lossy(input.take(len.into())).into_owned();
            agent.command(Command::UpdateTtl { id, health, output: &output });
        }
        14 => {
            let value = ["a", "b"][usize::from(input.byte()) % 2];
            agent.command(Command::SetTags(&[("role", "node"), ("dc", "dc1"), ("id", "x"), ("v", value)]));
        }
        _ => match input.byte() % 8 {
            0 => agent.command(Command::Leave),
            1 => agent.command(Command::Deregister { id: "web" }),
            2 => agent.command(Command::DeregisterCheck { id: "web" }),
            3 => agent.meet_server(),
            _ => agent.command(Command::Sync),
        },
    }
}

/// The bytes that choose the operations. After the last one, `byte` and `short` return 0.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn byte(&mut self) -> u8 {
        let Some((&first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        first
    }

    fn short(&mut self) -> u16 {
        u16::from_le_bytes([self.byte(), self.byte()])
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

/// The bytes that `emit` writes.
fn written(emit: impl Fn(&mut Writer<'_>)) -> Vec<u8> {
    let mut out = vec![0; Writer::measure(&emit)];
    emit(&mut Writer::new(&mut out));
    out
}
