//! The servers, at the other end of a slow link.

use std::collections::VecDeque;

use serde_json::Value;

use super::{workload::KEYS, *};
use crate::{
    rpc::fake::{pack, unpack},
    wire::{
        channel::{self, Keys, Opener, RecordBuffer, Sealer},
        msgpack::Reader,
        rpc::{
            control::{self, IDENTIFY},
            heartbeat::{CHANGED_KEYS, CHANGED_REQUEST, INTERRUPT},
        },
    },
};

pub(super) const TOKEN: &str = "5f1c0a52-9d3e-4b7a-8c21-6e0f4d2b9a17";

/// What an agent sees of a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// All calls that need the leader get this error.
    Error(&'static str),
    /// Connections break.
    Reset,
    /// Calls get no answer.
    Hang,
}

impl Fault {
    pub const ALL: [Fault; 5] = [
        Fault::Error("No cluster leader"),
        Fault::Error("rpc error making call: leadership lost while committing log"),
        Fault::Error("rpc error getting client: failed to get conn"),
        Fault::Reset,
        Fault::Hang,
    ];

    /// The longest backoff after it, and the timeout of a call.
    pub fn recovery(self) -> Duration {
        if self == Fault::Hang { secs(30) + ANSWER } else { secs(32) }
    }
}

/// A connection.
#[derive(Default)]
struct Line {
    opens_at: Option<Instant>,
    /// The bytes on their way to the server and to the agent, and when they arrive.
    up: VecDeque<(Instant, Vec<u8>)>,
    down: VecDeque<(Instant, Vec<u8>)>,
    awaits_hello: bool,
    ciphers: Option<(Sealer, Opener)>,
    /// The arguments of the last heartbeat.
    heartbeat: Value,
    call: Option<Call>,
}

struct Call {
    bytes: Vec<u8>,
    header: Value,
    args: Value,
    since: Instant,
    is_interrupted: bool,
}

#[derive(Default)]
pub(super) struct Cluster {
    pub fault: Option<Fault>,
    /// The version of each key, which is also its value.
    pub keys: [u32; KEYS as usize],
    /// The version of the latest request that has no answer.
    pub request: Option<u32>,
    delay: Duration,
    lines: BTreeMap<StreamId, Line>,
    catalog: Server,
}

impl Cluster {
    pub fn new(round_trip: Duration) -> Self {
        Cluster { delay: round_trip / 2, ..Cluster::default() }
    }

    pub fn connect(&mut self, now: Instant, id: StreamId, awaits_hello: bool) {
        self.lines.insert(id, Line { opens_at: Some(now + self.delay + self.delay), awaits_hello, ..Line::default() });
    }

    pub fn close(&mut self, id: StreamId) {
        self.lines.remove(&id);
    }

    pub fn write(&mut self, now: Instant, id: StreamId, agent: &mut Agent<'_>) {
        let (mut bytes, mut piece) = (vec![], [0; 1024]);
        while let len @ 1.. = agent.fill_stream(now, id, &mut piece) {
            bytes.extend(&piece[..len]);
        }
        if !bytes.is_empty() {
            self.lines.get_mut(&id).unwrap().up.push_back((now + self.delay, bytes));
        }
    }

    pub fn step(&mut self, now: Instant, agent: &mut Agent<'_>, ledger: &mut Ledger) {
        for (id, mut line) in core::mem::take(&mut self.lines) {
            if self.fault == Some(Fault::Reset) {
                agent.handle_stream(now, id, StreamInput::Failed);
                continue;
            }
            if line.opens_at.take_if(|at| *at <= now).is_some() {
                agent.handle_stream(now, id, StreamInput::Open);
            }
            while let Some((_, bytes)) = line.up.pop_front_if(|(at, _)| *at <= now) {
                line.receive(now, self.delay, &bytes);
            }
            if let Some(reply) = self.answer(now, &line, ledger) {
                line.reply(now + self.delay, &reply);
            }
            while let Some((_, bytes)) = line.down.pop_front_if(|(at, _)| *at <= now) {
                agent.handle_stream(now, id, StreamInput::Data(&bytes));
            }
            self.lines.insert(id, line);
        }
    }

    /// Returns the reply to the call on `line`, unless that has to wait.
    fn answer(&mut self, now: Instant, line: &Line, ledger: &mut Ledger) -> Option<Vec<u8>> {
        let call = line.call.as_ref()?;
        let (method, waited) = (call.header["ServiceMethod"].as_str()?, now.saturating_since(call.since));
        let (error, reply) = match (self.fault, method) {
            (Some(Fault::Hang), _) => return None,
            (Some(Fault::Error(error)), _) => (error, json!({})),
            (_, "Board.Heartbeat") => {
                let changed = self.changes(&line.heartbeat);
                let is_held =
                    line.heartbeat["Wait"] == true && waited.as_secs() < line.heartbeat["Interval"].as_u64()?;
                if is_held && changed == 0 && !call.is_interrupted {
                    return None;
                }
                ("", json!({"Changed": changed}))
            }
            (_, "KVS.Get") => ("", self.read_key(&call.args, waited)?),
            (_, "Board.Poll") => ("", self.poll(&call.args, ledger)),
            _ => {
                record(method, &call.args, ledger);
                self.catalog.calls.clear();
                return Some(self.catalog.answer(&call.bytes)?.1);
            }
        };
        Some([pack(&json!({"Error": error, "Seq": call.header["Seq"]})), pack(&reply)].concat())
    }

    fn changes(&self, heartbeat: &Value) -> u8 {
        let mut changed = if self.request.is_some() { CHANGED_REQUEST } else { 0 };
        for (known, bit) in heartbeat["Keys"].as_array().unwrap().iter().zip(CHANGED_KEYS) {
            if number(&known["Key"]).is_some_and(|key: usize| known["Index"] != self.keys[key] + 1) {
                changed |= bit;
            }
        }
        changed
    }

    fn read_key(&self, args: &Value, waited: Duration) -> Option<Value> {
        let version = self.keys[number::<usize>(&args["Key"])?];
        if args["MinQueryIndex"] == version + 1 && waited < Duration::from_nanos(args["MaxQueryTime"].as_u64()?) {
            return None;
        }
        Some(json!({"Entries": [{"ModifyIndex": version + 1, "Value": version.to_string()}], "Index": version + 1}))
    }

    fn poll(&mut self, args: &Value, ledger: &mut Ledger) -> Value {
        let (_, answered) = control::unpack(args["Answered"].as_u64().unwrap());
        ledger.on_arrival(Entry::Request, answered);
        self.request.take_if(|version| *version == answered);
        json!({"Request": self.request.map(|version| control::pack(1, IDENTIFY, version))})
    }
}

/// Enters what a call has brought into the ledger.
fn record(method: &str, args: &Value, ledger: &mut Ledger) {
    let mut carried = vec![];
    match method {
        "Catalog.NodeServiceList" => carried.push((Entry::FullSync, u32::MAX)),
        "Catalog.Register" => {
            if args["SkipNodeUpdate"] == false {
                carried.push((Entry::Metadata, number(&args["NodeMeta"]["v"]).unwrap_or(0)));
            }
            let service = &args["Service"];
            carried.extend(number(&service["ID"]).map(Entry::Service).zip(number(&service["Tags"][0])));
            for check in args["Checks"].as_array().unwrap() {
                carried.extend(number(&check["CheckID"]).map(Entry::Check).zip(number(&check["Output"])));
            }
        }
        "PreparedQuery.ExecuteRemote" => {
            let (caller, version) = args["Query"]["Service"]["Service"].as_str().unwrap().split_once('-').unwrap();
            let entry = if caller == "search" { Entry::Search } else { Entry::Query };
            ledger.on_arrival(entry, version.parse().unwrap());
        }
        _ => {}
    }
    carried.iter().for_each(|&(entry, version)| ledger.on_arrival(entry, version));
    if let Some(&(entry, _)) = carried.first() {
        ledger.on_turn(entry);
    }
}

/// The number that is the first word of a text.
fn number<T: core::str::FromStr>(text: &Value) -> Option<T> {
    text.as_str()?.split(' ').next()?.parse().ok()
}

impl Line {
    fn receive(&mut self, now: Instant, delay: Duration, bytes: &[u8]) {
        if core::mem::take(&mut self.awaits_hello) {
            let hello = bytes.try_into().unwrap();
            let (answer, sealer, opener) = channel::respond(&Keys::of(TOKEN), "dc1", hello, [9; 32]).unwrap();
            self.ciphers = Some((sealer, opener));
            return self.down.push_back((now + delay, [&[0], &answer[..]].concat()));
        }
        let bytes = self.decrypt(bytes);
        if bytes == [INTERRUPT] {
            if let Some(call) = &mut self.call {
                call.is_interrupted = true;
            }
            return;
        }
        let mut reader = Reader::new(&bytes);
        let (header, args) = (unpack(&mut reader), unpack(&mut reader));
        if header["ServiceMethod"] == "Board.Heartbeat" && args != json!({}) {
            self.heartbeat = args.clone();
        }
        let is_interrupted = reader.rest() == [INTERRUPT];
        self.call = Some(Call { bytes, header, args, since: now, is_interrupted });
    }

    fn decrypt(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        let Some((_, opener)) = &mut self.ciphers else { return bytes.to_vec() };
        let (mut plain, mut record) = (vec![], RecordBuffer::EMPTY);
        while let Some(piece) = opener.open(&mut record, &mut bytes).unwrap() {
            plain.extend(piece);
        }
        plain
    }

    fn reply(&mut self, arrives_at: Instant, reply: &[u8]) {
        self.call = None;
        let Some((sealer, _)) = &mut self.ciphers else { return self.down.push_back((arrives_at, reply.to_vec())) };
        for piece in reply.chunks(channel::MAX_PLAINTEXT) {
            let mut record = RecordBuffer::EMPTY;
            sealer.seal(piece, &mut record);
            self.down.push_back((arrives_at, record.as_bytes().to_vec()));
        }
    }
}
