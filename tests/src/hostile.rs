//! Hostile messages, and an attacker that sends them to an agent and checks that it still answers.
//!
//! Everything comes from one seed, so a run can be repeated.

mod heavy;

use std::{
    io::{Read, Write},
    net::{IpAddr, Shutdown, SocketAddr, TcpStream, UdpSocket},
    path::Path,
    time::{Duration, Instant},
};

use agent_core::{
    rand::Rng,
    wire::{
        crypt::{self, Key, Nonces},
        envelope,
        gossip::{self, Alive, Claim, IndirectPing, Message, Ping},
        lzw,
        msgpack::Writer,
        push_pull::Header,
        serf::{FLAG_ACK, Filters, Intent, Query, QueryResponse, Relay, UserEvent},
        tags,
    },
};
use serde_json::Value;

use crate::{Result, http::list};

pub use heavy::Siege;

/// Longest datagram that is sent: what an Ethernet frame carries.
const LONGEST: usize = 1472;
/// Members that exist only in hostile messages. There are few of them, because a pool believes every member that can
/// send to it.
const GHOSTS: usize = 64;
/// Longest time for the answer to an honest ping. After that a member would ask others (gossip.md §7.8).
pub const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the entries of all files in a folder of the test vectors, in the order of the files' names.
pub fn captured(folder: &str) -> Result<Vec<Value>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent-core/vectors").join(folder);
    let mut files = std::fs::read_dir(folder)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
    files.sort();
    let mut all = Vec::new();
    for file in files {
        all.extend_from_slice(list(&serde_json::from_slice(&std::fs::read(file)?)?));
    }
    Ok(all)
}

/// Returns the bytes of a hexadecimal text.
pub fn unhex(hex: &str) -> Result<Vec<u8>> {
    (0..hex.len()).step_by(2).map(|at| Ok(u8::from_str_radix(&hex[at..at + 2], 16)?)).collect()
}

/// Returns the test vectors of one transport, `udp` or `tcp`. They are captured and constructed messages.
pub fn vectors(transport: &str) -> Result<Vec<Vec<u8>>> {
    let mut all = Vec::new();
    for vector in captured("gossip")?.iter().filter(|vector| vector["transport"] == transport) {
        all.push(unhex(vector["hex"].as_str().ok_or("a vector without bytes")?)?);
    }
    if all.len() > 10 { Ok(all) } else { Err(format!("only {} vectors of {transport}", all.len()).into()) }
}

/// A damaged copy of one of `from`. Bytes are changed, cut off or repeated, or replaced by the end of another
/// message.
pub fn spoil(from: &[Vec<u8>], rng: &mut Rng) -> Vec<u8> {
    let whole = &from[rng.below(from.len())];
    let mut bytes = whole.clone();
    // A change may have no effect, and the next one may undo it.
    while bytes == *whole {
        damage(&mut bytes, from, rng);
    }
    bytes
}

/// Makes one to three changes. Any of them may have no effect.
fn damage(bytes: &mut Vec<u8>, from: &[Vec<u8>], rng: &mut Rng) {
    for _ in 0..1 + rng.below(3) {
        let at = rng.below(bytes.len());
        match rng.below(5) {
            0 => bytes.truncate(at),
            1 => bytes.extend_from_within(at..),
            2 => {
                let other = &from[rng.below(from.len())];
                bytes.truncate(at);
                bytes.extend(&other[rng.below(other.len())..]);
            }
            _ => {
                if let Some(byte) = bytes.get_mut(at) {
                    *byte = rng.next_u32() as u8;
                }
            }
        }
    }
    bytes.truncate(1400);
}

/// The agent that is attacked.
#[derive(Clone)]
pub struct Victim {
    /// Its node name.
    pub name: String,
    /// Its gossip port.
    pub door: SocketAddr,
    /// The pool's key, if it encrypts.
    pub key: Option<Key>,
    /// Datagrams that are sent between two honest pings. Its socket can hold that many.
    pub burst: usize,
    /// Its datacenter. Members that do not exist must name it to be accepted.
    pub datacenter: &'static str,
}

/// The result of an attack.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    /// Datagrams sent.
    pub datagrams: usize,
    /// Streams sent.
    pub streams: usize,
    /// Honest pings.
    pub pings: usize,
    /// Honest pings whose answer took longer than [`ANSWER_TIMEOUT`].
    pub late: usize,
    /// The slowest answer.
    pub slowest: Duration,
    /// Bytes that the agent sent to an innocent address.
    pub reflected: usize,
    /// Bytes that the attacker sent in the name of that address.
    pub in_its_name: usize,
    /// Datagrams to that address with more than one message, or with an ack that has a payload.
    pub rich: usize,
}

/// Sends hostile messages.
pub struct Attacker {
    rng: Rng,
    nonces: Nonces,
    foreign: Key,
    datagrams: Vec<Vec<u8>>,
    streams: Vec<Vec<u8>>,
    states: Vec<Vec<u8>>,
    bombs: Vec<Vec<u8>>,
    socket: UdpSocket,
    honest: UdpSocket,
    innocent: UdpSocket,
    seq: u32,
    kept: Vec<u8>,
}

impl Attacker {
    /// An attacker on `ip`. The members that it invents belong to `datacenter`.
    ///
    /// # Errors
    ///
    /// When it has no sockets or no vectors.
    pub fn new(seed: u8, ip: IpAddr, datacenter: &str) -> Result<Self> {
        let open = || UdpSocket::bind((ip, 0));
        let (honest, innocent) = (open()?, open()?);
        honest.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        innocent.set_nonblocking(true)?;
        let mut rng = Rng::from_seed(&[seed; 32]);
        // Compress these only once. Otherwise the attacker would take processor time from the agents that must
        // answer.
        let mut bombs: Vec<_> = (10..20).map(|size| bomb(&vec![0; 1 << size])).collect();
        // These are compressed up to 40 times. None is longer than a network carries, because a few long ones would
        // fill the socket, and the honest ping after them would be lost.
        bombs.extend((1..=40).map(|depth| (0..depth).fold(vec![rng.next_u32() as u8; 64], |inner, _| bomb(&inner))));
        bombs.retain(|bomb| bomb.len() <= 1400);
        Ok(Attacker {
            rng,
            nonces: Nonces::new(&[seed; 32], 0, "attacker", SocketAddr::new(ip, 0)),
            foreign: Key::new(&[seed; 16]).ok_or("16 bytes")?,
            datagrams: vectors("udp")?,
            streams: vectors("tcp")?,
            states: heavy::states(datacenter),
            bombs,
            socket: open()?,
            honest,
            innocent,
            seq: 0,
            kept: Vec::new(),
        })
    }

    /// Sends `count` datagrams, and one stream for every 200 of them. After each burst it checks that the agent still
    /// answers.
    ///
    /// # Errors
    ///
    /// When it answers no ping any more.
    pub fn attack(&mut self, victim: &Victim, count: usize) -> Result<Report> {
        let mut report = Report::default();
        while report.datagrams < count {
            for _ in 0..victim.burst {
                let (datagram, in_its_name) = self.datagram(victim);
                report.in_its_name += if in_its_name { datagram.len() } else { 0 };
                // If the attacker's own buffer is full, the datagram is lost.
                let _ = self.socket.send_to(&datagram, victim.door);
                report.datagrams += 1;
                if report.datagrams % 200 == 0 {
                    self.stream(victim);
                    report.streams += 1;
                }
            }
            self.ping(victim, &mut report)?;
            let mut buf = [0; LONGEST];
            while let Ok((len, from)) = self.innocent.recv_from(&mut buf) {
                if from != victim.door {
                    continue;
                }
                report.reflected += len;
                if !is_bare(victim, &mut buf[..len]) {
                    if report.rich == 0 {
                        let innocent = self.innocent.local_addr()?;
                        println!("{} sent {innocent} more than an answer: {}", victim.name, buf[..len].escape_ascii());
                    }
                    report.rich += 1;
                }
            }
        }
        Ok(report)
    }

    /// Sends an honest ping, and repeats it if it is lost on the way.
    fn ping(&mut self, victim: &Victim, report: &mut Report) -> Result<()> {
        for _ in 0..20 {
            self.seq += 1;
            let seq = self.seq;
            let ping = message(|w| Ping { node: &victim.name, seq, source: None, source_node: "" }.emit(w));
            let sealed = self.seal_for(victim, ping);
            let asked = Instant::now();
            self.honest.send_to(&sealed, victim.door)?;
            report.pings += 1;
            let mut buf = [0; LONGEST];
            while let Ok((len, _)) = self.honest.recv_from(&mut buf) {
                if is_ack(victim, &mut buf[..len], seq) {
                    let took = asked.elapsed();
                    report.slowest = report.slowest.max(took);
                    report.late += usize::from(took > ANSWER_TIMEOUT);
                    return Ok(());
                }
            }
            report.late += 1;
        }
        Err(format!("{} answers no ping any more, after {report:?}", victim.name).into())
    }

    /// The next datagram, and whether it claims to come from the innocent address.
    fn datagram(&mut self, victim: &Victim) -> (Vec<u8>, bool) {
        let mut in_its_name = false;
        let plain = match self.rng.below(18) {
            0..4 => spoil(&self.datagrams, &mut self.rng),
            4 => noise(&mut self.rng),
            5..7 => self.bombs[self.rng.below(self.bombs.len())].clone(),
            7 => self.huge_counts(),
            8 => {
                let spoilt = spoil(&self.datagrams, &mut self.rng.clone());
                return (seal(&self.foreign, &mut self.nonces, &[], &spoilt), false);
            }
            9 if !self.kept.is_empty() => return (self.kept.clone(), false),
            9..12 => {
                in_its_name = true;
                self.reflection(victim)
            }
            12 => heavy::query(self.rng.next_u32()),
            13 => heavy::last_event(),
            _ => self.lie(victim),
        };
        // Some are sent without the key, and some are stored and sent again later.
        let sealed = if self.rng.below(8) == 0 { plain } else { self.seal_for(victim, plain) };
        if self.rng.below(50) == 0 && !in_its_name {
            self.kept.clone_from(&sealed);
        }
        (sealed, in_its_name)
    }

    /// Messages with a count or a length that is much greater than their content.
    fn huge_counts(&mut self) -> Vec<u8> {
        let kind = self.rng.below(13) as u8;
        let count = [0xff; 4];
        let mut bytes = match self.rng.below(6) {
            0 => vec![envelope::COMPOUND, 255, 0xff, 0xff],
            1 => [&[kind, 0xdf], &count[..]].concat(),
            2 => [&[kind, 0x81, 0xa4][..], b"Node", &[0xdb], &count].concat(),
            3 => [&[envelope::USER, kind, 0x81, 0xa7][..], b"Filters", &[0xdd], &count].concat(),
            4 => [&[envelope::LABEL, 255][..], b"x"].concat(),
            _ => [&[0x91; 1300][..], &[0xc0]].concat(),
        };
        bytes.extend(noise(&mut self.rng).into_iter().take(64));
        bytes
    }

    /// Requests whose answers go to an address that never asked.
    fn reflection(&mut self, victim: &Victim) -> Vec<u8> {
        let Ok(innocent) = self.innocent.local_addr() else { return Vec::new() };
        let seq = self.rng.next_u32();
        let node = &victim.name;
        let source = Some(innocent);
        match self.rng.below(4) {
            0 => message(|w| Ping { node, seq, source, source_node: "ghost" }.emit(w)),
            1 => message(|w| {
                let node = "nobody";
                IndirectPing { node, target: innocent, seq, nack: true, source, source_node: "ghost" }.emit(w);
            }),
            2 => message(|w| {
                w.byte(envelope::USER);
                let query = Query {
                    address: innocent,
                    filters: Filters::NONE,
                    flags: FLAG_ACK,
                    id: seq,
                    ltime: u64::from(seq) % 1000,
                    name: "_serf_list-keys",
                    payload: &[7, 0x81, 0xa3, b'K', b'e', b'y', 0xa0],
                    relay_factor: 255,
                    source_node: "ghost",
                    timeout_ns: u64::MAX / 2,
                };
                query.emit(w);
            }),
            _ => message(|w| {
                w.byte(envelope::USER);
                Relay { to: innocent, name: "ghost", message: &[] }.emit(w);
                QueryResponse { flags: 0, from: "ghost", id: seq, ltime: 1, payload: &[b'x'; 900] }.emit(w);
            }),
        }
    }

    /// Well-formed messages with false content.
    fn lie(&mut self, victim: &Victim) -> Vec<u8> {
        let ghost = format!("ghost-{}", self.rng.below(GHOSTS));
        let about = [ghost.as_str(), &victim.name, "nobody"][self.rng.below(3)];
        let number = self.rng.next_u32();
        let (ltime, long) = (u64::from(number) << self.rng.below(33), "x".repeat(self.rng.below(600)));
        let claim = Claim { node: about, incarnation: number >> self.rng.below(32), from: &ghost };
        match self.rng.below(8) {
            0 => message(|w| claim.emit(w, gossip::SUSPECT)),
            1 => message(|w| claim.emit(w, gossip::DEAD)),
            2 => {
                let mut meta = [0; 600];
                let mut writer = Writer::new(&mut meta);
                tags::emit(&mut writer, &[("role", "node"), ("dc", victim.datacenter), ("id", &ghost), ("x", &long)]);
                let len = writer.finish().unwrap_or(0);
                let alive = Alive {
                    node: about,
                    address: SocketAddr::new(victim.door.ip(), number as u16),
                    meta: &meta[..len],
                    incarnation: claim.incarnation,
                    vsn: Some([1, 5, 2, 2, 5, 4]),
                };
                message(|w| alive.emit(w))
            }
            3 => message(|w| gossip::emit_nack(w, number)),
            4 => message(|w| gossip::Ack { seq: number, payload: long.as_bytes() }.emit(w)),
            5 => message(|w| {
                w.byte(envelope::USER);
                Intent { ltime, node: about, prune: number.is_multiple_of(2) }.emit_leave(w);
            }),
            6 => message(|w| {
                w.byte(envelope::USER);
                UserEvent { coalesce: false, ltime, name: &ghost, payload: long.as_bytes() }.emit(w);
            }),
            _ => message(|w| {
                w.byte(envelope::USER);
                let from = &ghost;
                QueryResponse { flags: number % 4, from, id: number, ltime, payload: long.as_bytes() }.emit(w);
            }),
        }
    }

    /// Sends one stream. The result does not matter.
    fn stream(&mut self, victim: &Victim) {
        let bytes = match self.rng.below(6) {
            0 => [&[envelope::ENCRYPT, 0xff, 0xff, 0xff, 0xff][..], &noise(&mut self.rng)].concat(),
            1 => {
                let header = Header { join: true, nodes: u32::MAX, user_state_len: u32::MAX };
                [message(|w| header.emit(w)), noise(&mut self.rng)].concat()
            }
            2..4 => self.states[self.rng.below(self.states.len())].clone(),
            _ => spoil(&self.streams, &mut self.rng),
        };
        // The agent may also refuse or reset the connection.
        let Ok(mut stream) = TcpStream::connect_timeout(&victim.door, Duration::from_secs(5)) else { return };
        let _ = stream.set_read_timeout(Some(Duration::from_millis(100)));
        let _ = stream.set_write_timeout(Some(Duration::from_secs(1)));
        let _ = stream.write_all(&bytes).and_then(|()| stream.shutdown(Shutdown::Write));
        let _ = stream.read(&mut [0; 256]);
    }

    fn seal_for(&mut self, victim: &Victim, plain: Vec<u8>) -> Vec<u8> {
        if let Some(key) = &victim.key { seal(key, &mut self.nonces, &[], &plain) } else { plain }
    }
}

/// Encrypts a gossip message, and authenticates `additional` with it.
pub(crate) fn seal(key: &Key, nonces: &mut Nonces, additional: &[u8], plain: &[u8]) -> Vec<u8> {
    let mut buf = [&[0; 1 + crypt::NONCE][..], plain, &[0; crypt::TAG]].concat();
    let len = crypt::seal(key, nonces.fresh(), additional, &mut buf, plain.len()).unwrap_or(0);
    buf.truncate(len);
    buf
}

fn noise(rng: &mut Rng) -> Vec<u8> {
    (0..rng.below(1400)).map(|_| rng.next_u32() as u8).collect()
}

/// The message that `emit` writes.
pub(crate) fn message(emit: impl Fn(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = vec![0; Writer::measure(&emit)];
    emit(&mut Writer::new(&mut bytes));
    bytes
}

/// Compresses `inner`. If that repeats itself, the result is a decompression bomb.
fn bomb(inner: &[u8]) -> Vec<u8> {
    let (mut memory, mut out) = (vec![0; lzw::DEFLATE_MEMORY], vec![0; inner.len() * 2 + 16]);
    let len = lzw::deflate(inner, true, &mut memory, &mut out).unwrap_or(0);
    message(|w| {
        w.byte(envelope::COMPRESS);
        w.map(2);
        w.text("Algo");
        w.uint(0);
        w.text("Buf");
        w.raw(&out[..len]);
    })
}

/// Whether a datagram of the victim has the ack for ping `seq` in it.
fn is_ack(victim: &Victim, datagram: &mut [u8], seq: u32) -> bool {
    let mut found = false;
    walk(victim, datagram, &mut |message| found |= matches!(message, Message::Ack(ack) if ack.seq == seq));
    found
}

/// Whether a datagram of the victim has only one message, and that one is not an ack with a coordinate.
fn is_bare(victim: &Victim, datagram: &mut [u8]) -> bool {
    let (mut count, mut rich) = (0, false);
    walk(victim, datagram, &mut |message| {
        count += 1;
        rich |= matches!(message, Message::Ack(ack) if !ack.payload.is_empty());
    });
    count == 1 && !rich
}

/// Calls `look` with every message in a datagram of the victim.
fn walk(victim: &Victim, datagram: &mut [u8], look: &mut dyn FnMut(Message<'_>)) {
    let plain: &[u8] = match &victim.key {
        Some(key) => match crypt::open(std::slice::from_ref(key), &[], datagram) {
            Some((_, plain)) => plain,
            None => return,
        },
        None => datagram,
    };
    let mut scratch = vec![0; envelope::scratch_for(envelope::MAX_PLAIN)];
    let _ = envelope::walk(plain, &mut scratch, &mut |message| {
        if let Ok(message) = gossip::parse(message) {
            look(message);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_spoilt_is_never_whole() {
        let (whole, mut rng) = (vec![vec![7; 3]], Rng::from_seed(&[1; 32]));
        assert!((0..1000).all(|_| spoil(&whole, &mut rng) != whole[0]));
    }
}
