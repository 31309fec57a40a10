//! Gossip messages of every kind, in the name of any member.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use agent_core::{
    rand::Rng,
    wire::{
        crypt::{self, Key, Nonces},
        envelope,
        gossip::{self, Ack, Alive, Claim, IndirectPing, Message, Ping},
        msgpack::Writer,
        push_pull::{Header, Node, NodeState},
        serf::{self, FLAG_ACK, Filters, Intent, Query, QueryResponse, Relay, UserEvent},
        tags,
    },
};
use serde_json::json;

use super::{Target, pick};
use crate::{
    Result,
    channel::pack,
    faults::Load,
    hostile::{message, seal},
    ports::Ports,
};

/// Tags that announce problems, also those of the whole cluster.
const PROBLEMS: [(&str, &str); 8] = [
    ("split", "1"),
    ("disk_full", "1"),
    ("no_leader", "1"),
    ("notify", "1"),
    ("expect", "9"),
    ("bootstrap", "1"),
    ("sync", "denied"),
    ("acl_critical", "files,thermo,disk"),
];
/// A member that refutes a leave advances its Lamport clock by 1,024. The next message must be later.
const LTIME_STEP: u64 = 4096;
/// The longest wait for a ping, after which callers of the RPC port get their turn.
const POLL: Duration = Duration::from_millis(20);

/// The gossip port of the thief.
pub(super) struct Gossip {
    key: Key,
    nonces: Nonces,
    socket: UdpSocket,
    ports: Ports,
    agents: Vec<SocketAddr>,
    ltime: u64,
    /// Answers pings and callers, until the thief goes silent.
    answers: Option<Load>,
}

impl Gossip {
    /// Opens its ports. It answers every ping, and forwards its RPC port to the real `server`.
    pub fn new(key: Key, ip: IpAddr, ports: Ports, agents: Vec<SocketAddr>, server: SocketAddr) -> Result<Self> {
        let (socket, listener) = (UdpSocket::bind((ip, ports.serf_lan))?, TcpListener::bind((ip, ports.server))?);
        socket.set_read_timeout(Some(POLL))?;
        listener.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        let pings = socket.try_clone()?;
        let mut nonces = Nonces::new(&[1; 32], 0, "acks", address);
        let answers = Load::start("the thief's ports", Duration::ZERO, move |_| {
            answer_ping(&pings, &key, &mut nonces);
            if let Ok((stream, _)) = listener.accept() {
                thread::spawn(move || forward(stream, server));
            }
            Ok(())
        });
        let nonces = Nonces::new(&[1; 32], 0, "thief", address);
        Ok(Gossip { key, nonces, socket, ports, agents, ltime: 0, answers: Some(answers) })
    }

    pub fn go_silent(&mut self) {
        self.answers = None;
    }

    /// Fires a user event.
    pub fn event(&mut self, name: &str) -> Result<()> {
        self.ltime += LTIME_STEP;
        let event = UserEvent { coalesce: false, ltime: self.ltime, name, payload: b"a" };
        self.send(&of_serf(|w| event.emit(w)))
    }

    /// Sends one random message about `target`. Returns what it was.
    pub fn step(&mut self, rng: &mut Rng, target: &Target) -> Result<String> {
        self.ltime += LTIME_STEP;
        let (node, ltime, seq, own) = (target.name.as_str(), self.ltime, rng.next_u32(), self.socket.local_addr()?);
        let (address, port) = (SocketAddr::new(target.ip, self.ports.serf_lan), self.ports.server.to_string());
        let mut said = vec![
            ("role", *pick(rng, &["consul", "consul", "node", "node", "other"])),
            ("dc", "dc1"),
            ("id", &target.id),
            ("port", *pick(rng, &[&port, &port, &port, ""])),
            ("build", *pick(rng, &["1.8.7", "1.8.7:lictor-0.1.0"])),
        ];
        said.extend(PROBLEMS.into_iter().filter(|_| rng.below(4) == 0));
        let meta = message(|w| tags::emit(w, &said));
        // Incarnations wrap around. One of these is later than any other.
        let incarnations = [0, 1, 2].map(|third| seq.wrapping_add(third * (u32::MAX / 3)));
        let alive = |incarnation| Alive { node, address, meta: &meta, incarnation, vsn: Some([1, 5, 2, 2, 5, 4]) };
        let claims =
            |kind, from| incarnations.map(|incarnation| message(|w| Claim { node, incarnation, from }.emit(w, kind)));
        let alives = || incarnations.map(|incarnation| message(|w| alive(incarnation).emit(w))).to_vec();
        let intent = Intent { ltime, node, prune: rng.below(3) == 0 };
        let leave = || [&[of_serf(|w| intent.emit_leave(w))][..], &claims(gossip::DEAD, node)].concat();
        let response = QueryResponse { flags: seq % 2, from: node, id: seq, ltime, payload: b"\x08\x80" };
        let (kind, messages) = match rng.below(20) {
            0..4 => ("alive", alives()),
            4 => ("suspect", claims(gossip::SUSPECT, "z").to_vec()),
            5 => ("dead", claims(gossip::DEAD, "z").to_vec()),
            6 => ("leave", leave()),
            7 | 8 => ("leave and alive", [leave(), alives()].concat()),
            9 => ("leave intent", vec![of_serf(|w| intent.emit_leave(w))]),
            10 => ("join intent", vec![of_serf(|w| intent.emit_join(w))]),
            11 => ("ping", vec![message(|w| Ping { node, seq, source: Some(own), source_node: node }.emit(w))]),
            12 => {
                let ping =
                    IndirectPing { node, target: address, seq, nack: true, source: Some(own), source_node: node };
                ("indirect ping", vec![message(|w| ping.emit(w))])
            }
            13 => (
                "ack, nack",
                vec![message(|w| Ack { seq, payload: &[] }.emit(w)), message(|w| gossip::emit_nack(w, seq))],
            ),
            14 => {
                let name = *pick(rng, &["consul:new-leader", "consul:event:deploy", "consul:event:_rexec"]);
                return self.event(name).map(|()| format!("event {name}"));
            }
            15 | 16 => {
                // The cluster's key stays the primary one. Otherwise, the members could not read each other any more.
                let key_request = |key: &[u8]| message(|w| serf::emit_key_request(w, key));
                let queries = [
                    ("_serf_install-key", key_request(&[9; 16])),
                    ("_serf_remove-key", key_request(&[9; 16])),
                    ("_serf_use-key", key_request(self.key.as_bytes())),
                    ("_serf_list-keys", key_request(&[])),
                    ("_serf_conflict", node.into()),
                    ("_serf_ping", Vec::new()),
                ];
                let (name, payload) = pick(rng, &queries);
                let query = Query {
                    address: own,
                    filters: Filters::NONE,
                    flags: FLAG_ACK,
                    id: seq,
                    ltime,
                    name,
                    payload,
                    relay_factor: 1,
                    source_node: node,
                    timeout_ns: 1_000_000_000,
                };
                (*name, vec![of_serf(|w| query.emit(w))])
            }
            17 => {
                let relay = of_serf(|w| {
                    Relay { to: address, name: node, message: &[] }.emit(w);
                    response.emit(w);
                });
                ("query response, relay", vec![of_serf(|w| response.emit(w)), relay])
            }
            _ => {
                let state = *pick(rng, &[NodeState::Alive, NodeState::Suspect, NodeState::Dead, NodeState::Left]);
                let left = if state == NodeState::Left { vec![node] } else { Vec::new() };
                let user = message(|w| {
                    w.byte(serf::PUSH_PULL);
                    pack(w, &json!({"LTime": ltime, "LeftMembers": left, "StatusLTimes": { node: ltime }}));
                });
                let join = rng.below(2) == 0;
                let table = message(|w| {
                    Header { join, nodes: 3, user_state_len: user.len() as u32 }.emit(w);
                    incarnations.iter().for_each(|incarnation| Node { alive: alive(*incarnation), state }.emit(w));
                    w.bytes(&user);
                });
                self.push_pull(*pick(rng, &self.agents), &table);
                ("push/pull", Vec::new())
            }
        };
        messages.iter().try_for_each(|message| self.send(message))?;
        Ok(format!("{kind} {node} at {address} {said:?}"))
    }

    fn send(&mut self, plain: &[u8]) -> Result<()> {
        let sealed = seal(&self.key, &mut self.nonces, &[], plain);
        Ok(self.agents.iter().try_for_each(|agent| self.socket.send_to(&sealed, agent).map(drop))?)
    }

    /// Sends a member table. The agent may refuse it, or reset the connection.
    fn push_pull(&mut self, agent: SocketAddr, table: &[u8]) {
        let head = [&[envelope::ENCRYPT][..], &((table.len() + crypt::OVERHEAD) as u32).to_be_bytes()].concat();
        let sealed = seal(&self.key, &mut self.nonces, &head, table);
        let _ = TcpStream::connect(agent).and_then(|mut stream| {
            stream.set_read_timeout(Some(Duration::from_secs(1)))?;
            stream.write_all(&[head, sealed].concat())?;
            stream.read_to_end(&mut Vec::new())
        });
    }
}

fn of_serf(emit: impl Fn(&mut Writer<'_>)) -> Vec<u8> {
    [vec![envelope::USER], message(emit)].concat()
}

/// Waits for a datagram, and answers its pings whomever they are for.
fn answer_ping(socket: &UdpSocket, key: &Key, nonces: &mut Nonces) {
    let (mut datagram, mut scratch) = ([0; 2048], vec![0; envelope::scratch_for(envelope::MAX_PLAIN)]);
    let Ok((len, from)) = socket.recv_from(&mut datagram) else { return };
    let Some((_, plain)) = crypt::open(std::slice::from_ref(key), &[], &mut datagram[..len]) else { return };
    let _ = envelope::walk(plain, &mut scratch, &mut |part| {
        if let Ok(Message::Ping(Ping { seq, .. })) = gossip::parse(part) {
            let _ = socket.send_to(&seal(key, nonces, &[], &message(|w| gossip::emit_bare_ack(w, seq))), from);
        }
    });
}

/// Connects a caller to a real server, whose certificate it accepts.
fn forward(mut caller: TcpStream, server: SocketAddr) -> io::Result<()> {
    caller.set_nonblocking(false)?;
    let mut server = TcpStream::connect(server)?;
    let (mut answers, mut back) = (server.try_clone()?, caller.try_clone()?);
    thread::spawn(move || io::copy(&mut answers, &mut back).and(back.shutdown(Shutdown::Both)));
    io::copy(&mut caller, &mut server).and(server.shutdown(Shutdown::Both))
}
