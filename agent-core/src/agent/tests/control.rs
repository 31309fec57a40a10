//! What a board reports about its start, and the requests of an operator.

use core::sync::atomic::AtomicU8;

use super::*;
use crate::{
    crash::{Cause, Crash, CrashMemory},
    log_ring::{Code, Kind, LogRing},
    wire::{
        gossip::Ping,
        rpc::control::{CRASH_STORED, DONE, IDENTIFY, LOGS, RESTART, UNAUTHENTICATED, UNSUPPORTED, pack},
    },
};

impl World {
    /// A registered board that can restart and blink.
    pub(super) fn board() -> Self {
        let mut world = World::new(true);
        world.agent.report_start(world.now, true);
        world.agent.allow_restart(true);
        world.agent.allow_identify(true);
        world.meet_server();
        world.run(secs(10));
        world.server.calls.clear();
        world
    }

    pub(super) fn ping(&mut self, seq: u32) {
        let mut packet = [0; 128];
        let mut w = Writer::new(&mut packet);
        Ping { node: "n1", seq, source: None, source_node: "" }.emit(&mut w);
        let len = w.finish().unwrap();
        self.agent.handle_datagram(self.now, Port::Gossip, SERVER, &mut packet[..len]);
    }

    /// Wakes the board for a request, and returns its answer.
    fn request(&mut self, action: u8, argument: u32) -> serde_json::Value {
        self.server.requests.push(pack(7, action, argument));
        self.ping(u32::MAX);
        self.run(secs(1));
        let calls = core::mem::take(&mut self.server.calls);
        let answered: Vec<_> = calls.iter().filter(|(method, _)| method == "Board.Poll").map(|(_, it)| it).collect();
        assert_eq!(answered.len(), 2, "{calls:?}");
        assert_eq!(
            (&answered[0]["Answered"], &answered[1]["Answered"]),
            (&json!(0), &json!(pack(7, action, argument)))
        );
        answered[1].clone()
    }
}

#[test]
fn the_first_registration_has_the_start_and_is_not_repeated() {
    let mut world = World::new(true);
    let config = Config { pool: PoolConfig { epoch: 12, ..world.agent.config.pool }, ..*world.agent.config };
    world.agent.config = Box::leak(Box::new(config));
    world.agent.report_start(world.now, true);
    assert_eq!(world.agent.start_reason(), "");
    world.agent.set_start_reason(&["software"]);
    world.agent.set_start_reason(&["panic", "main.rs:83"]);
    assert_eq!(world.agent.start_reason(), "panic main.rs:83");
    world.agent.set_meta(world.now, &[("room", "attic")]);
    world.meet_server();
    world.run(secs(600));
    assert_eq!(world.server.node["Meta"], json!({"room": "attic", START_KEY: "12 panic main.rs:83"}));
    assert_eq!(world.server.take_methods().iter().filter(|method| *method == "Register").count(), 1);

    let mut random = || {
        world.agent.report_start(world.now, false);
        world.agent.reports.start.as_str().to_owned()
    };
    let (first, second) = (random(), random());
    assert!(first != second && u32::from_str_radix(first.strip_prefix('r').unwrap(), 16).is_ok(), "{first}");
}

#[test]
fn reports_about_the_network_are_registered_once_and_give_way_to_other_metadata() {
    use crate::agent::{OUTAGE_KEY, WIFI_KEY};

    let mut world = World::board();
    world.agent.report_outage("1 no-wifi 90");
    for _ in 0..10 {
        world.agent.report_wifi("barn");
        world.run(secs(60));
    }
    assert_eq!([OUTAGE_KEY, WIFI_KEY].map(|key| world.server.node["Meta"][key].clone()), ["1 no-wifi 90", "barn"]);
    assert_eq!(world.server.take_methods().iter().filter(|method| *method == "Register").count(), 1);

    // The value grows until the registration has no room for the reports any more.
    let mut len = 0;
    let mut has_only_wifi = false;
    while !world.server.node["Meta"][WIFI_KEY].is_null() {
        has_only_wifi |= world.server.node["Meta"][OUTAGE_KEY].is_null();
        len += 10;
        let value: &str = "x".repeat(len).leak();
        world.agent.set_meta(world.now, Vec::leak(vec![("long", value)]));
        world.run(secs(60));
        assert_eq!(world.server.node["Meta"]["long"], value);
    }
    assert!(has_only_wifi, "the outage goes first");
}

#[test]
fn a_gossiping_board_has_contact_while_it_is_not_alone_and_anything_arrives() {
    let mut world = World::new(true);
    assert!(!world.agent.reaches_server() && world.agent.current_server().is_none());
    world.meet_server();
    assert!(world.agent.reaches_server() && world.agent.current_server().is_some());
    let silence = world.agent.config.pool.timing.probe_interval.saturating_mul(5);
    assert!(!world.agent.pool.hears_server(world.now + silence));
    world.lose("s1");
    assert!(!world.agent.reaches_server());
}

#[test]
fn a_wake_up_only_makes_a_board_ask() {
    let mut world = World::board();
    world.ping(5);
    world.run(secs(1));
    assert!(world.server.calls.is_empty());
    for _ in 0..100 {
        world.ping(u32::MAX);
        world.run(Duration::from_millis(20));
    }
    assert!((2..=5).contains(&world.server.calls.len()), "{:?}", world.server.calls);
    assert_eq!(world.agent.take_request(), None);

    let mut machine = World::new(true);
    machine.meet_server();
    machine.ping(u32::MAX);
    machine.run(secs(10));
    assert!(!machine.server.take_methods().contains(&"Poll".into()));
}

#[test]
fn a_request_is_carried_out_once_if_the_firmware_can() {
    let mut world = World::board();
    assert_eq!(world.request(IDENTIFY, 30)["Status"], DONE);
    assert_eq!(world.agent.take_request(), Some(Request::Identify(secs(30))));
    assert_eq!(world.request(RESTART, 0)["Status"], DONE);
    assert_eq!([(); 2].map(|()| world.agent.take_request()), [Some(Request::Restart), None]);
    world.agent.allow_restart(false);
    for action in [RESTART, LOGS, 99] {
        assert_eq!(world.request(action, 0)["Status"], UNSUPPORTED);
        assert_eq!(world.agent.take_request(), None);
    }
}

/// Whoever has the gossip key can pretend to be a server without the channel.
#[test]
fn a_board_with_a_token_obeys_no_plain_connection() {
    static MEMORY: LogRing<[AtomicU8; 300]> = LogRing::new();
    let (mut world, ring): (_, &LogRing) = (World::board(), &MEMORY);
    ring.resume(Code::NONE);
    ring.write(Kind::Info, b"secret");
    world.agent.use_log_ring(ring);
    world.agent.set_tokens(world.now, "token", "token");
    for action in [RESTART, IDENTIFY, LOGS] {
        let answer = world.request(action, 0);
        assert_eq!((&answer["Status"], &answer["Log"]), (&json!(UNAUTHENTICATED), &json!(null)));
        assert_eq!(world.agent.take_request(), None);
    }
    world.agent.trust_rpc_connections();
    assert_eq!(world.request(LOGS, 0)["Log"]["Data"], "\u{6}\u{3}secret");
}

impl World {
    /// A board that has crashed before this start.
    fn crashed() -> (Self, &'static CrashMemory) {
        let (mut world, memory) = (World::board(), Box::leak(Box::new(CrashMemory::new())));
        memory.keep(&Crash::new(Cause::Hang, Code::NONE, None, 0x1000_4abc, 0));
        world.agent.report_crash(memory);
        (world, memory)
    }

    /// The crash reports since the last call.
    fn take_crashes(&mut self) -> Vec<Crash> {
        let calls = core::mem::take(&mut self.server.calls);
        let sent =
            calls.into_iter().filter_map(|(_, args)| serde_json::from_value::<Vec<u8>>(args["Crash"].clone()).ok());
        sent.map(|bytes| Crash::parse(&bytes).unwrap()).collect()
    }
}

#[test]
fn a_crash_report_is_only_cleared_once_the_servers_have_stored_it() {
    let (mut world, memory) = World::crashed();
    world.run(secs(10));
    let sent = world.take_crashes();
    assert_eq!(sent, vec![memory.report().unwrap(); 3]);
    assert_ne!(sent[0].id(), 0);

    // After another start, it is the same report.
    world.agent.report_crash(memory);
    world.server.requests.push(CRASH_STORED);
    world.run(secs(3600));
    assert_eq!(world.take_crashes(), sent[..1]);
    assert_eq!(memory.report(), None);
}

#[test]
fn servers_that_store_no_crash_reports_get_one_an_hour_and_requests_without_it() {
    let (mut world, memory) = World::crashed();
    world.run(secs(3 * 3600));
    world.take_crashes();
    assert!(world.request(IDENTIFY, 30).get("Crash").is_none());
    world.run(secs(6 * 3600));
    assert_eq!(world.take_crashes().len(), 5);
    assert!(memory.report().is_some());
}
