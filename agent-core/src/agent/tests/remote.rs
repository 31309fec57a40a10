//! A remote agent, with servers that hold heartbeats as Lictor's do.

use core::task::Poll;

use serde_json::Value;

use super::{
    download::{self, Board},
    *,
};
use crate::{
    agent::Memory as _,
    rpc::fake::{pack, unpack},
    wire::{
        channel::{self as wire, Keys, Opener, RecordBuffer, Sealer},
        msgpack::Reader,
        rpc::{fields, heartbeat::INTERRUPT},
    },
};

const TOKEN: &str = "5f1c0a52-9d3e-4b7a-8c21-6e0f4d2b9a17";
/// The port is the number of the server.
const SEEDS: [&str; 3] = ["10.0.0.1:1", "10.0.0.1:2", "boards.example:3"];

/// The server's side of the connection.
struct Line {
    id: StreamId,
    server: u16,
    ciphers: Option<(Sealer, Opener)>,
    record: RecordBuffer,
    bytes: Vec<u8>,
    /// The arguments of the last heartbeat.
    heartbeat: Value,
    /// The number of the heartbeat that is held, and until when.
    held: Option<(Value, Instant)>,
}

struct Site {
    now: Instant,
    agent: &'static mut Agent<'static>,
    catalog: Server,
    line: Option<Line>,
    /// Servers that accept connections, and never send a byte.
    hung: Vec<u16>,
    /// The error with which heartbeats are refused.
    error: &'static str,
    wants_sync: bool,
    connections: usize,
    /// When each heartbeat was accepted, and its arguments as they were sent.
    heartbeats: Vec<(Instant, Value)>,
    events: Vec<String>,
}

fn create(seed: u8, secs: u16, change: fn(&mut Config<'static>)) -> Result<&'static mut Agent<'static>, ConfigError> {
    let mut config = Config { token: TOKEN, ..*World::new(true).agent.config };
    config.pool.tags = &[];
    config.pool.seeds = &SEEDS;
    change(&mut config);
    let memory = Box::leak(Box::new(RemoteMemory::<2, 4, 1024, WATCH_MIN>::EMPTY));
    let place = Box::leak(Box::new(MaybeUninit::uninit()));
    Agent::new_remote_in(place, Box::leak(Box::new(config)), memory.lend(), [seed; 32], Instant::ZERO, secs)
}

impl Site {
    fn new(seed: u8) -> Self {
        let (agent, now) = (create(seed, 30, |_| {}).unwrap(), Instant::ZERO);
        agent.use_channel(now, Box::leak(Box::new([ChannelSlot::EMPTY])));
        // This must have no effect.
        agent.set_channel_mode(now, ChannelMode::Off);
        agent.add_entropy(now, &[seed]);
        let checks = [CheckDef::host("sensor", 0, secs(2))];
        agent.command(now, Command::Register(&ServiceDef { checks: &checks, ..ServiceDef::new("web", 80) })).unwrap();
        Site {
            now,
            agent,
            catalog: Server { index: 1, ..Server::default() },
            line: None,
            hung: vec![],
            error: "",
            wants_sync: false,
            connections: 0,
            heartbeats: vec![],
            events: vec![],
        }
    }

    /// A board that has registered, and whose heartbeat is held.
    fn idle() -> Self {
        let mut site = Site::new(7);
        site.run(10);
        assert_eq!(site.catalog.checks["sensor"]["Status"], "passing");
        assert!(site.line.as_ref().unwrap().held.is_some());
        site.catalog.calls.clear();
        site.heartbeats.clear();
        site
    }

    fn command(&mut self, command: Command<'_>) {
        self.agent.command(self.now, command).unwrap();
    }

    /// Does everything that the board asks for, and returns its next deadline.
    fn pump(&mut self) -> Instant {
        loop {
            match self.agent.poll_output(&mut []) {
                Output::Wait { until, .. } => return until.unwrap_or(Instant::END),
                Output::Connect { id, to, purpose: Purpose::Gossip, .. } => {
                    assert!(self.line.is_none(), "a second connection");
                    let server = match to {
                        Target::Address(address) => address.port(),
                        Target::Name(_, port) => port,
                    };
                    let (record, heartbeat) = (RecordBuffer::EMPTY, Value::Null);
                    self.line = Some(Line { id, server, ciphers: None, record, bytes: vec![], heartbeat, held: None });
                    self.connections += 1;
                    self.agent.handle_stream(self.now, id, StreamInput::Open);
                }
                Output::Writable { .. } => self.receive(),
                Output::Close { .. } => self.line = None,
                Output::RunCheck { id, .. } => self.agent.handle_check(self.now, id, Health::Passing, "fine"),
                Output::Event(Event::Watched { key, value, .. }) => {
                    self.events.push(format!("{key}={}", String::from_utf8_lossy(value.unwrap_or(b"-"))));
                }
                Output::Event(Event::Finished { outcome, .. }) => self.events.push(format!("{outcome:?}")),
                Output::Event(Event::Local) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    fn receive(&mut self) {
        let line = self.line.as_mut().unwrap();
        let mut piece = [0; 7];
        while let len @ 1.. = self.agent.fill_stream(self.now, line.id, &mut piece) {
            let mut data = &piece[..len];
            match &mut line.ciphers {
                Some((_, opener)) => {
                    while let Some(plaintext) = opener.open(&mut line.record, &mut data).unwrap() {
                        line.bytes.extend(plaintext);
                    }
                }
                None => line.bytes.extend(data),
            }
        }
        let bytes = core::mem::take(&mut line.bytes);
        if bytes.is_empty() || self.hung.contains(&line.server) {
            return;
        }
        if line.ciphers.is_none() {
            let hello = bytes.try_into().unwrap();
            let (answer, sealer, opener) = wire::respond(&Keys::of(TOKEN), "dc1", &hello, [9; 32]).unwrap();
            line.ciphers = Some((sealer, opener));
            self.agent.handle_stream(self.now, line.id, StreamInput::Data(&[&[0], &answer[..]].concat()));
            return;
        }
        if bytes == [INTERRUPT] {
            return self.release(true);
        }
        let mut reader = Reader::new(&bytes);
        let (header, args) = (unpack(&mut reader), unpack(&mut reader));
        if header["ServiceMethod"] != "Board.Heartbeat" {
            assert!(line.heartbeat.is_object(), "{header} before a heartbeat");
            let (_, reply) = self.catalog.answer(&bytes).unwrap();
            return self.send(&reply);
        }
        let mut call = Reader::new(&bytes);
        call.skip().unwrap();
        assert_eq!(fields::check("Board.Heartbeat", call.rest()), Ok(()), "servers refuse this heartbeat");
        if args != json!({}) {
            line.heartbeat = args.clone();
        }
        line.held = Some((header["Seq"].clone(), self.now + secs(line.heartbeat["Interval"].as_u64().unwrap())));
        self.heartbeats.push((self.now, args));
        let is_over = line.heartbeat["Wait"] == false || reader.rest() == [INTERRUPT];
        self.release(is_over);
    }

    /// Replies to the heartbeat that is held, if there is a reason.
    fn release(&mut self, at_once: bool) {
        let Some(line) = self.line.as_mut().filter(|line| !self.hung.contains(&line.server)) else { return };
        let index = self.catalog.entry.as_ref().map_or(0, |(_, index)| *index);
        let differs = |key: &Value| u64::from(key["Key"] != "" && key["Index"] != index);
        let keys = &line.heartbeat["Keys"];
        let has_request = u64::from(!self.catalog.requests.is_empty());
        let changed = u64::from(self.wants_sync) | differs(&keys[0]) << 1 | differs(&keys[1]) << 2 | has_request << 3;
        if let Some((seq, _)) = line.held.take_if(|(_, until)| at_once || changed != 0 || *until <= self.now) {
            self.wants_sync = false;
            self.send(&[pack(&json!({"Error": self.error, "Seq": seq})), pack(&json!({"Changed": changed}))].concat());
        }
    }

    fn send(&mut self, reply: &[u8]) {
        let (line, mut record) = (self.line.as_mut().unwrap(), RecordBuffer::EMPTY);
        for piece in reply.chunks(wire::MAX_PLAINTEXT) {
            line.ciphers.as_mut().unwrap().0.seal(piece, &mut record);
            for bytes in record.as_bytes().chunks(5) {
                self.agent.handle_stream(self.now, line.id, StreamInput::Data(bytes));
            }
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now + secs(seconds);
        for _ in 0..100_000 {
            self.release(false);
            let own = self.pump();
            let held = self.line.as_ref().and_then(|line| Some(line.held.as_ref()?.1)).filter(|at| *at > self.now);
            let next = own.min(held.unwrap_or(Instant::END));
            self.now = next.clamp(self.now, end);
            if next > end {
                return;
            }
            self.agent.handle_timeout(self.now);
        }
        panic!("time does not pass");
    }

    fn longest_gap(&self) -> Duration {
        let times: Vec<Instant> = self.heartbeats.iter().map(|(at, _)| *at).chain([self.now]).collect();
        times.windows(2).map(|pair| pair[1].saturating_since(pair[0])).max().unwrap()
    }
}

impl Board for Site {
    fn agent(&mut self) -> (&mut Agent<'static>, Instant) {
        (self.agent, self.now)
    }

    fn server(&mut self) -> &mut Server {
        &mut self.catalog
    }

    /// The reply to the next heartbeat does that.
    fn wake(&mut self) {}

    fn step(&mut self, span: Duration) -> Vec<String> {
        self.now += span;
        self.run(0);
        self.events.drain(..).map(|event| event.split('=').next().unwrap().to_owned()).collect()
    }
}

#[test]
fn a_download_starves_nothing() {
    download::starves_nothing(|| {
        let site = Site::idle();
        site.agent.report_start(site.now, true);
        site.agent.allow_identify(true);
        site
    });
}

#[test]
fn a_server_that_refuses_the_token_counts_as_reached() {
    let mut site = Site::idle();
    assert!(site.agent.reaches_server() && site.agent.current_server().is_some());
    site.error = "ACL not found";
    site.run(90);
    assert!(site.agent.reaches_server() && site.agent.current_server().is_none());
    site.hung = vec![1, 2, 3];
    site.run(90);
    assert!(!site.agent.reaches_server());
}

#[test]
fn an_idle_board_sends_only_short_heartbeats() {
    let mut site = Site::idle();
    site.run(900);
    assert_eq!((site.heartbeats.len(), site.connections, site.catalog.calls.len()), (30, 1, 0));
    assert!(site.heartbeats.iter().all(|(_, args)| *args == json!({})));
    assert_eq!((site.agent.is_connected(), site.agent.members().count()), (true, 1));
}

#[test]
fn changes_and_searches_interrupt_the_heartbeat() {
    let mut site = Site::idle();
    site.command(Command::SetAddress("10.0.0.2:1".parse().unwrap()));
    site.run(0);
    assert_eq!(site.catalog.node["Address"], "10.0.0.2");
    site.run(5);
    assert_eq!(site.heartbeats[0].1["Address"], "10.0.0.2");

    let nodes = json!({"Nodes": [{"Node": {"Node": "a", "Address": "10.1.1.1"}, "Service": {"Port": 1883}}]});
    site.catalog.canned.insert("ExecuteRemote", nodes);
    let mut finder = Finder::new();
    let found = (0..3).find_map(|_| {
        site.run(0);
        let Poll::Ready(found) = finder.poll(site.agent, site.now, "mqtt", site.now) else { return None };
        Some(found.unwrap().address.to_string())
    });
    assert_eq!((found.as_deref(), site.connections), (Some("10.1.1.1:1883"), 1));
}

#[test]
fn a_reply_that_crosses_the_interruption_keeps_the_connection() {
    let mut site = Site::idle();
    site.command(Command::Deregister { id: "web" });
    site.release(true);
    site.run(0);
    assert_eq!((site.catalog.services.len(), site.connections), (0, 1));
}

#[test]
fn keys_are_only_read_after_a_change() {
    let mut site = Site::idle();
    site.command(Command::Watch { key: "a" });
    site.agent.watch_second(site.now, "b").unwrap();
    site.run(300);
    // The lower index is that of a restored snapshot.
    for (value, index) in [("new", 9), ("old", 4)] {
        site.catalog.entry = Some((value.into(), index));
        site.run(3);
    }
    assert_eq!(site.events, ["a=-", "b=-", "a=new", "b=new", "a=old", "b=old"]);
    assert_eq!(site.catalog.take_methods(), ["Get"; 6]);
}

#[test]
fn the_start_is_reported_before_a_watched_value_can_crash_the_board() {
    let mut site = Site::new(1);
    site.command(Command::Watch { key: "a" });
    site.run(10);
    let methods = site.catalog.take_methods();
    let [register, get] = ["Register", "Get"].map(|name| methods.iter().position(|method| method == name));
    assert!(register.is_some() && register < get, "{methods:?}");
}

#[test]
fn a_third_key_is_read_after_each_heartbeat() {
    let mut site = Site::idle();
    site.command(Command::Watch { key: "a" });
    site.agent.watch_second(site.now, "b").unwrap();
    site.agent.watch_for_updates(site.now, "order").unwrap();
    site.run(300);
    let reads = site.catalog.take_methods().len();
    assert!((10..=14).contains(&reads), "{reads}");
    site.events.clear();
    site.catalog.entry = Some(("new".into(), 9));
    site.run(5);
    site.events.sort();
    assert_eq!(site.events, ["a=new", "b=new", "order=new"]);
}

#[test]
fn a_refused_key_does_not_hold_back_the_others() {
    for denied in ["a", "b", "order"] {
        let mut site = Site::idle();
        site.catalog.denied_key = Some(denied);
        site.command(Command::Watch { key: "a" });
        site.agent.watch_second(site.now, "b").unwrap();
        site.agent.watch_for_updates(site.now, "order").unwrap();
        for index in 2..6 {
            site.run(100);
            site.events.clear();
            site.catalog.entry = Some(("new".into(), index));
            site.run(5);
            assert_eq!(site.events.len(), 2, "without {denied}: {:?}", site.events);
        }
        let (intervals, changes) = (14, 4);
        let reads = site.catalog.calls.iter().filter(|(_, args)| args["Key"] == denied).count();
        assert!((intervals / 2..=intervals).contains(&reads), "{denied} was read {reads} times");
        let all_reads = site.catalog.calls.len();
        assert!(all_reads <= 3 * (intervals + changes), "without {denied}: {all_reads} reads");
        // A heartbeat follows each series of reads: that of the refused key, that of the third key, and those of a change.
        let heartbeats = site.heartbeats.len();
        assert!(heartbeats <= 3 * (intervals + changes), "without {denied}: {heartbeats} heartbeats");
    }
}

#[test]
fn a_busy_board_still_sends_heartbeats() {
    let mut site = Site::idle();
    for chunk in 0..1000 {
        site.now += Duration::from_millis(200);
        site.command(Command::Watch { key: &format!("chunk/{chunk}") });
        site.run(0);
    }
    assert_eq!(site.events.len(), 1000);
    assert!(site.longest_gap() <= secs(2));
    assert!(site.heartbeats.len() <= 200, "{}", site.heartbeats.len());
}

#[test]
fn a_lost_node_is_registered_again_and_a_refusal_is_reported() {
    let mut site = Site::idle();
    (site.catalog, site.wants_sync) = (Server::default(), true);
    site.run(2);
    assert!(site.catalog.services.contains_key("web"));
    site.catalog.errors.insert("Register", "Permission denied".into());
    site.command(Command::Register(&ServiceDef::new("other", 80)));
    site.run(2);
    assert_eq!(site.heartbeats.last().unwrap().1["Problem"], "denied");
    site.catalog.errors.clear();
    site.run(62);
    assert!(site.catalog.services.contains_key("other"));
    assert_eq!(site.heartbeats.last().unwrap().1["Problem"], "");
}

#[test]
fn nothing_is_registered_until_a_heartbeat_is_accepted() {
    let mut site = Site::new(7);
    site.error = "Permission denied";
    site.run(600);
    assert_eq!((site.catalog.calls.len(), site.agent.sync_problem()), (0, Some(SyncProblem::Denied)));
    assert!(site.connections < 120, "{}", site.connections);
    site.error = "";
    site.run(35);
    assert_eq!((site.catalog.services.len(), site.agent.sync_problem()), (1, None));
}

#[test]
fn a_board_finds_the_last_working_server_before_its_deadline() {
    agent_seeds::each(0..20, |seed| {
        let mut site = Site::new(seed);
        site.run(5 + u64::from(seed));
        let server = site.line.as_ref().unwrap().server;
        site.hung = vec![server, server % 3 + 1];
        site.run(200);
        assert!(site.longest_gap() < secs(30 + 45), "seed {seed}: {:?}", site.longest_gap());
        assert_eq!(site.connections, 3, "seed {seed}");
    });
}

#[test]
fn a_leave_is_announced_or_times_out() {
    for (hung, outcome) in [(vec![], "Ok"), (vec![1, 2, 3], "Failed(\"no server answers\")")] {
        let mut site = Site::idle();
        site.hung = hung;
        site.command(Command::Leave);
        site.run(100);
        assert_eq!(site.events, [outcome]);
        assert_eq!(site.heartbeats.iter().any(|(_, args)| args["Leaving"] == true), outcome == "Ok");
        assert!(site.line.is_none());
    }
}

#[test]
fn gossip_and_incomplete_settings_are_refused() {
    let site = Site::idle();
    assert!(site.agent.command(site.now, Command::Join { seed: "10.0.0.9", ignore_old: true }).is_err());
    assert_eq!(site.agent.handle_accept(site.now, Port::Gossip, SERVER), None);
    for (agent, cause) in [
        (create(0, 9, |_| {}), "10 to 900"),
        (create(0, 30, |config| config.token = ""), "token"),
        (create(0, 30, |config| config.pool.seeds = &[]), "HOST:PORT"),
        (create(0, 30, |config| config.pool.seeds = &["10.0.0.1"]), "HOST:PORT"),
    ] {
        assert!(agent.err().unwrap().to_string().contains(cause), "{cause}");
    }
    assert!(create(0, 900, |config| config.pool.name = "n".repeat(128).leak()).is_ok());
}
