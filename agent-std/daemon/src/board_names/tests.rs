//! The responder in a simulated network, with a clock that the tests advance.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use hickory_proto::{op, rr::RecordType};
use proptest::prelude::*;
use tokio::time::Instant;

use super::{
    INTERVAL,
    directory::{Board, Directory, MAX_ADDRESSES, MAX_BOARDS, MAX_SERVICES, Service},
    responder::{Datagram, Responder, TTL},
    wire::{Data, GROUP, Message, Question, Record},
};

const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const OTHER_SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
const OVEN: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);
const PUMP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 8);
const NAS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);
const LAPTOP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 20);
const THERMO: &str = "_thermo._tcp.local";
const INSTANCE: &str = "oven._thermo._tcp.local";
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

struct Network {
    now: Instant,
    responder: Responder,
    boards: BTreeMap<String, Board>,
    /// The names that the NAS answers queries for.
    nas_names: Vec<&'static str>,
}

impl Network {
    /// The server has just started. `oven` and `pump` offer `thermo`.
    fn new() -> Self {
        let mut responder = Responder::new(OWN, [1; 32]);
        let now = Instant::now();
        responder.connect(now, "10.0.0.1/16".parse().unwrap());
        responder.set_cluster(vec![OWN.into(), OTHER_SERVER.into()], true);
        let mut network = Network { now, responder, boards: BTreeMap::new(), nas_names: Vec::new() };
        network.change(|boards| boards.extend([("oven".into(), board(OVEN)), ("pump".into(), board(PUMP))]));
        network
    }

    fn settled() -> Self {
        let mut network = Network::new();
        network.pass(5 * SECOND);
        network
    }

    fn change(&mut self, change: impl FnOnce(&mut BTreeMap<String, Board>)) {
        change(&mut self.boards);
        let boards = self.boards.iter().map(|(name, board)| (name.as_str(), board));
        let directory = Directory::new(boards);
        self.responder.set_directory(self.now, directory);
    }

    /// Lets time pass, and returns what the server has sent. It hears its own multicasts.
    fn pass(&mut self, time: Duration) -> Vec<Datagram> {
        let (end, mut sent) = (self.now + time, Vec::new());
        while self.now < end {
            self.responder.publish(self.now);
            for (to, bytes) in self.responder.poll(self.now) {
                op::Message::from_vec(&bytes).unwrap();
                if to == GROUP {
                    self.responder.handle(self.now, from(OWN), &bytes);
                    self.let_nas_answer(&Message::parse(&bytes).unwrap());
                }
                sent.push((to, bytes));
            }
            let next = (self.now + INTERVAL).min(end);
            self.now = self.responder.deadline().map_or(next, |due| due.min(next));
        }
        sent
    }

    fn let_nas_answer(&mut self, query: &Message) {
        for question in &query.questions {
            if self.nas_names.contains(&&*question.name) {
                self.hear(NAS, &response(&question.name, 120, Data::A(NAS)));
            }
        }
    }

    fn hear(&mut self, host: Ipv4Addr, message: &Message) {
        self.responder.handle(self.now, from(host), &message.emit()[0]);
    }

    /// A host begins to probe for a name.
    fn probe(&mut self, host: Ipv4Addr, name: &str) {
        let mut bytes =
            Message { answers: response(name, 120, Data::A(host)).answers, ..query(name, RecordType::ANY) }.emit();
        // The record belongs into the authority section.
        bytes[0].swap(7, 9);
        self.responder.handle(self.now, from(host), &bytes[0]);
    }

    /// Asks as a laptop does, and returns the answers.
    fn ask(&mut self, name: &str, kind: RecordType) -> Vec<Data> {
        self.hear(LAPTOP, &query(name, kind));
        answers(&self.pass(2 * SECOND)).into_iter().filter(|it| *it.name == *name).map(|it| it.data).collect()
    }

    fn conflicts(&self) -> Vec<(String, Ipv4Addr)> {
        self.responder.conflicts().map(|(name, host)| (name.to_string(), host)).collect()
    }
}

fn from(host: Ipv4Addr) -> SocketAddrV4 {
    SocketAddrV4::new(host, GROUP.port())
}

fn service(name: &str, port: u16) -> Service {
    Service { name: name.into(), port, is_udp: false, is_healthy: true }
}

fn board(address: Ipv4Addr) -> Board {
    Board { address, services: vec![service("thermo", 80)] }
}

fn query(name: &str, kind: RecordType) -> Message {
    Message { questions: vec![Question { name: name.into(), kind, wants_unicast: false }], ..Message::default() }
}

fn response(name: &str, ttl: u32, data: Data) -> Message {
    Message { is_response: true, answers: vec![Record { name: name.into(), ttl, data }], ..Message::default() }
}

fn answers(sent: &[Datagram]) -> Vec<Record> {
    sent.iter().flat_map(|(_, bytes)| Message::parse(bytes).unwrap().answers).collect()
}

fn many_boards(count: usize) -> impl Iterator<Item = (String, Board)> {
    (0..count).map(|number| (format!("b{number:04}"), board((0x0a00_0100 + number as u32).into())))
}

#[test]
fn boards_services_and_instances_are_answered() {
    let mut network = Network::settled();
    assert_eq!(network.ask("oven.local", RecordType::A), [Data::A(OVEN)]);
    assert_eq!(network.ask("oven.local", RecordType::AAAA), [Data::Nsec]);
    assert_eq!(network.ask("thermo.local", RecordType::A), [Data::A(OVEN), Data::A(PUMP)]);
    assert_eq!(network.ask("_services._dns-sd._udp.local", RecordType::PTR), [Data::Ptr(THERMO.into())]);
    assert_eq!(network.ask(THERMO, RecordType::PTR).len(), 2);
    assert_eq!(network.ask(INSTANCE, RecordType::ANY), [Data::Srv { port: 80, host: "oven.local".into() }, Data::Txt]);
    assert_eq!(network.ask("other.local", RecordType::A), []);
    assert_eq!(network.conflicts(), []);
}

#[test]
fn a_client_gets_unicast_if_it_accepts_that() {
    let mut network = Network::settled();
    let mut asked = query("OVEN.local", RecordType::A);
    asked.questions[0].wants_unicast = true;
    network.hear(LAPTOP, &asked);
    assert_eq!(Vec::from_iter(network.pass(SECOND).iter().map(|(to, _)| *to)), [from(LAPTOP)]);

    let phone = SocketAddrV4::new(LAPTOP, 40_000);
    for (kind, count) in [(RecordType::A, 1), (RecordType::AAAA, 0)] {
        network.responder.handle(network.now, phone, &Message { id: 7, ..query("oven.local", kind) }.emit()[0]);
        let [(to, bytes)] = &network.pass(SECOND)[..] else { panic!("there is not one answer") };
        let reply = op::Message::from_vec(bytes).unwrap();
        assert_eq!((*to, reply.metadata.id, reply.queries.len(), reply.answers.len()), (phone, 7, 1, count));
        assert!(reply.answers.iter().all(|record| u16::from(record.dns_class) == 1 && record.ttl <= 10));
    }
    let stranger = SocketAddrV4::new([192, 0, 2, 1].into(), 40_000);
    network.responder.handle(network.now, stranger, &query("oven.local", RecordType::A).emit()[0]);
    assert_eq!(network.pass(SECOND), []);
}

#[test]
fn a_host_that_was_there_first_keeps_its_name() {
    let mut network = Network::new();
    network.nas_names = vec!["oven.local"];
    assert_eq!(network.ask("oven.local", RecordType::A), []);
    assert_eq!(network.conflicts(), [("oven.local".to_owned(), NAS)]);
    network.pass(2 * SECOND);
    // The instance would lead to the NAS.
    assert_eq!(network.ask(THERMO, RecordType::PTR), [Data::Ptr("pump._thermo._tcp.local".into())]);
    assert_eq!(network.ask(INSTANCE, RecordType::SRV), []);
    assert_eq!(network.ask("thermo.local", RecordType::A), [Data::A(OVEN), Data::A(PUMP)]);
}

#[test]
fn a_host_that_starts_later_gets_no_answer_to_its_probe_and_keeps_its_name_overnight() {
    let mut network = Network::settled();
    // This answer is already waiting when the probe arrives.
    network.hear(LAPTOP, &query("thermo.local", RecordType::A));
    network.probe(NAS, "thermo.local");
    assert_eq!(answers(&network.pass(5 * SECOND)), []);
    network.hear(NAS, &response("thermo.local", 0, Data::A(NAS)));
    network.pass(12 * 60 * MINUTE);
    assert_eq!(network.ask("thermo.local", RecordType::A), []);
    network.pass(13 * 60 * MINUTE);
    assert_eq!(network.ask("thermo.local", RecordType::A).len(), 2);
}

#[test]
fn a_conflict_ends_soon_after_the_other_host_was_renamed() {
    let mut network = Network::settled();
    network.probe(NAS, "oven.local");
    // A second name is no new name.
    network.nas_names = vec!["oven.local"];
    network.hear(NAS, &response("nas.local", 120, Data::A(NAS)));
    network.pass(5 * MINUTE);
    assert_eq!(network.conflicts().len(), 1);
    network.nas_names.clear();
    network.hear(NAS, &response("nas.local", 120, Data::A(NAS)));
    network.pass(75 * SECOND);
    assert_eq!(network.conflicts(), []);
    assert_eq!(network.ask("oven.local", RecordType::A), [Data::A(OVEN)]);
}

#[test]
fn a_conflict_ends_soon_after_another_cluster_has_stopped() {
    let mut network = Network::settled();
    network.hear(LAPTOP, &response("thermo.local", TTL, Data::A(LAPTOP)));
    assert_eq!(network.conflicts().len(), 1);
    network.pass(75 * SECOND);
    assert_eq!(network.ask("thermo.local", RecordType::A).len(), 2);
}

#[test]
fn a_host_whose_probes_were_missed_is_found_before_the_next_answer() {
    let mut idle = Network::settled();
    idle.pass(2 * MINUTE);
    let mut unplugged = Network::settled();
    unplugged.responder.connect(unplugged.now, "10.0.0.1/16".parse().unwrap());
    for mut network in [idle, unplugged] {
        network.nas_names = vec!["oven.local"];
        assert_eq!(network.ask("oven.local", RecordType::A), []);
    }
}

#[test]
fn a_host_that_was_cut_off_during_the_last_check_answers_the_laptop_first() {
    let mut network = Network::settled();
    network.hear(LAPTOP, &query("thermo.local", RecordType::A));
    assert_eq!(network.pass(Duration::from_millis(300)), []);
    network.hear(NAS, &response("thermo.local", 120, Data::A(NAS)));
    assert_eq!(network.pass(SECOND), []);
}

#[test]
fn other_servers_and_the_board_itself_are_no_conflict() {
    let mut network = Network::settled();
    // Its catalog is a moment ahead.
    network.hear(OTHER_SERVER, &response("thermo.local", TTL, Data::A([10, 0, 0, 99].into())));
    // An access point repeats our answer.
    network.hear(NAS, &response("pump.local", TTL, Data::A(PUMP)));
    network.probe(OVEN, "oven.local");
    assert_eq!(network.conflicts(), []);
    assert_eq!(network.ask("oven.local", RecordType::A), []);
    assert_eq!(network.ask(INSTANCE, RecordType::SRV).len(), 1);
    assert_eq!(network.pass(10 * MINUTE), []);

    // Avahi on a server's machine is another host, and so is this machine.
    network.hear(OTHER_SERVER, &response("pump.local", 120, Data::A(OTHER_SERVER)));
    network.responder.reserve_host_name(network.now, "Thermo.example.com");
    assert_eq!(network.conflicts(), [("pump.local".to_owned(), OTHER_SERVER), ("thermo.local".to_owned(), OWN)]);
}

#[test]
fn a_board_with_its_own_responder_gets_a_new_address_before_the_catalog_has_it() {
    let (mut network, new) = (Network::settled(), [10, 0, 0, 70].into());
    network.probe(new, "oven.local");
    network.pass(5 * SECOND);
    network.change(|boards| boards.get_mut("oven").unwrap().address = new);
    network.pass(5 * SECOND);
    assert_eq!(network.conflicts(), []);
    assert_eq!(network.ask(THERMO, RecordType::PTR).len(), 2);
}

#[test]
fn a_failed_instance_is_withdrawn_and_a_recovered_one_is_announced() {
    let mut network = Network::settled();
    for (is_healthy, ttl, addresses) in [(false, 0, 1), (true, 120, 2)] {
        network.change(|boards| boards.get_mut("oven").unwrap().services[0].is_healthy = is_healthy);
        let record = Record { name: THERMO.into(), ttl, data: Data::Ptr(INSTANCE.into()) };
        assert_eq!(answers(&network.pass(3 * SECOND)), [record.clone(), record]);
        assert_eq!(network.ask("thermo.local", RecordType::A).len(), addresses);
        assert_eq!(network.ask(INSTANCE, RecordType::SRV).len(), usize::from(is_healthy));
    }
    assert!(Duration::from_secs(TTL.into()) + INTERVAL < 10 * SECOND);
}

#[test]
fn without_a_leader_only_boards_are_answered_and_nothing_is_withdrawn() {
    let mut network = Network::settled();
    network.responder.set_cluster(vec![OWN.into()], false);
    network.change(|boards| boards.get_mut("oven").unwrap().services[0].is_healthy = false);
    assert_eq!(network.pass(3 * SECOND), []);
    assert_eq!(network.ask("oven.local", RecordType::A), [Data::A(OVEN)]);
    assert_eq!(network.ask("thermo.local", RecordType::A), []);
    assert_eq!(network.ask(THERMO, RecordType::PTR), []);
}

#[test]
fn many_boards_are_silent_and_a_flood_of_queries_gets_one_list_a_second() {
    let mut network = Network::new();
    network.change(|boards| boards.extend(many_boards(1000)));
    let at_start = network.pass(10 * SECOND).len();
    assert!(at_start < 120, "{at_start}");
    assert_eq!(network.pass(60 * MINUTE), []);

    (0..1000).for_each(|_| network.hear(LAPTOP, &query(THERMO, RecordType::PTR)));
    let sent = network.pass(SECOND);
    assert_eq!(answers(&sent).len(), 1002);
    assert!(sent.iter().all(|(_, bytes)| bytes.len() <= 1400));
    assert_eq!(network.ask("thermo.local", RecordType::A).len(), MAX_ADDRESSES);

    // A browser has all but one in its cache, and says so in several datagrams.
    let known = Message { answers: answers(&sent).split_off(1), ..query(THERMO, RecordType::PTR) };
    for mut bytes in known.emit() {
        bytes[2] |= 2;
        network.responder.handle(network.now, from(LAPTOP), &bytes);
    }
    assert_eq!(answers(&network.pass(SECOND)).len(), 1);
}

#[test]
fn what_is_past_a_limit_is_named() {
    let mut network = Network::new();
    let crowded = (0..=MAX_SERVICES as u16).map(|number| service("web", 8000 + number)).collect();
    let odd = vec![service("a\nb", 1), service("oven", 1), service("b0000", 2)];
    network.change(|boards| {
        boards.extend(many_boards(MAX_BOARDS - 2));
        boards.insert("a.b".into(), board(NAS));
        boards.get_mut("b0000").unwrap().services = crowded;
        boards.get_mut("b0001").unwrap().services = odd;
        boards.insert("zebra".into(), board(NAS));
    });
    assert_eq!(Vec::from_iter(network.responder.left_out()), ["a.b", "web on b0000", "a b on b0001", "zebra"]);
    network.pass(10 * SECOND);
    assert_eq!(network.ask("zebra.local", RecordType::A), []);
    assert_eq!(network.ask("b0000 (8001)._web._tcp.local", RecordType::SRV).len(), 1);
    // The names of boards are not given to services.
    assert_eq!(network.ask("oven.local", RecordType::A), [Data::A(OVEN)]);
    assert_eq!(network.ask("b0000.local", RecordType::A), [Data::A([10, 0, 1, 0].into())]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..<_>::default() })]

    #[test]
    fn damaged_messages_do_no_harm(
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        len in any::<prop::sample::Index>(),
        port in prop::sample::select(&[5353, 40_000][..]),
    ) {
        let mut network = Network::settled();
        let mut message = query(INSTANCE, RecordType::ANY);
        message.questions.extend(query(THERMO, RecordType::PTR).questions);
        for data in [Data::Ptr(INSTANCE.into()), Data::Srv { port: 1, host: "x.local".into() }, Data::Nsec] {
            message.answers.extend(response(THERMO, 120, data).answers);
        }
        let mut bytes = message.emit().remove(0);
        for (position, byte) in damage {
            *position.get_mut(&mut bytes) = byte;
        }
        for bytes in [&bytes[..], &bytes[..len.index(bytes.len())]] {
            network.responder.handle(network.now, SocketAddrV4::new(LAPTOP, port), bytes);
        }
        network.pass(2 * SECOND);
        prop_assert_eq!(network.ask("pump.local", RecordType::A), [Data::A(PUMP)]);
    }
}
