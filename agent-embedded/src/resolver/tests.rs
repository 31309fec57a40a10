//! Look-ups against scripted servers, with a simulated clock.

use proptest::prelude::*;

use super::*;

const SERVERS: [[u8; 4]; 3] = [[10, 0, 0, 1], [10, 0, 0, 2], [10, 0, 0, 3]];
const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

/// What a server does with a query.
#[derive(Clone, Copy, Debug)]
enum Server {
    Dead,
    Fails(u8),
    /// After so many seconds.
    Answers(u64),
}
use Server::{Answers, Dead, Fails};

/// The name in a query, with dots.
fn name_in(query: &[u8]) -> String {
    let (mut labels, mut rest) = (Vec::new(), &query[12..]);
    while rest[0] != 0 {
        let (label, after) = rest[1..].split_at(rest[0].into());
        labels.push(String::from_utf8_lossy(label));
        rest = after;
    }
    labels.join(".")
}

/// A reply with records of these types and data, whose names point to that of the question.
fn reply(query: &[u8], code: u8, records: &[(u8, &[u8])]) -> Vec<u8> {
    let mut bytes = query.to_vec();
    bytes[2..8].copy_from_slice(&[0x81, 0x80 | code, 0, 1, 0, records.len() as u8]);
    for (kind, data) in records {
        bytes.extend([0xc0, 12, 0, *kind, 0, 1, 0, 0, 0, 60, 0, data.len() as u8]);
        bytes.extend(*data);
    }
    bytes
}

fn name_servers(search: SearchDomains) -> NameServers {
    NameServers { addresses: SERVERS, search }
}

struct Outcome {
    found: Option<Ipv4Addr>,
    seconds: u64,
    /// The name of each query, and the last byte of its server.
    asked: Vec<(String, u8)>,
}

/// Runs a look-up. `network` gets each query with its server, and may return a reply with its delay in seconds.
fn run(name: &str, servers: &NameServers, network: impl Fn(SocketAddrV4, &[u8]) -> Option<(u64, Vec<u8>)>) -> Outcome {
    let mut now = Instant::from_micros(1_000_000);
    let start = now;
    // The IDs wrap around.
    let mut look_up = LookUp::new(now, u16::MAX - 28, Ipv4Addr::UNSPECIFIED);
    let (mut replies, mut asked) = (Vec::<(Instant, SocketAddrV4, Vec<u8>)>::new(), Vec::new());
    let found = loop {
        replies.sort_by_key(|(at, ..)| *at);
        if replies.first().is_some_and(|(at, ..)| *at <= now) {
            let (_, from, reply) = replies.remove(0);
            match look_up.on_reply(name, servers, from, &reply) {
                Some(found) => break Some(found),
                None => continue,
            }
        }
        let mut query = Query::EMPTY;
        match look_up.poll(now, name, servers, &mut query) {
            Step::Send(to) => {
                asked.push((name_in(query.as_bytes()), to.ip().octets()[3]));
                let reply = network(to, query.as_bytes());
                replies.extend(reply.map(|(delay, bytes)| (now + Duration::from_secs(delay), to, bytes)));
            }
            Step::Wait => now = replies.first().map_or(Instant::END, |(at, ..)| *at).min(look_up.due()),
            Step::Fail => break None,
        }
    };
    Outcome { found, seconds: now.saturating_since(start).as_secs(), asked }
}

fn with_servers(kinds: [Server; 3]) -> Outcome {
    run("boards.example.com", &name_servers(SearchDomains::NONE), |to, query| {
        match kinds[usize::from(to.ip().octets()[3]) - 1] {
            Dead => None,
            Fails(code) => Some((0, reply(query, code, &[]))),
            Answers(delay) => Some((delay, reply(query, 0, &[(1, &HOST.octets())]))),
        }
    })
}

/// Looks `name` up where only `known` exists, and returns the names that the first server was asked for.
fn names_asked(name: &str, search: SearchDomains, known: &str) -> (Vec<String>, bool) {
    let outcome = run(name, &name_servers(search), |_, query| match name_in(query) == known {
        true => Some((0, reply(query, 0, &[(1, &HOST.octets())]))),
        false => Some((0, reply(query, NXDOMAIN, &[]))),
    });
    let names = outcome.asked.into_iter().filter(|(_, server)| *server == 1).map(|(name, _)| name);
    (names.collect(), outcome.found.is_some())
}

/// The result of one reply from the first server.
fn chosen(lowest: [u8; 4], make: impl FnOnce(&[u8]) -> Vec<u8>) -> Option<[u8; 4]> {
    let servers = name_servers(SearchDomains::NONE);
    let (mut look_up, mut query) = (LookUp::new(Instant::ZERO, 7, lowest.into()), Query::EMPTY);
    let Step::Send(to) = look_up.poll(Instant::ZERO, "a.example", &servers, &mut query) else { panic!("no query") };
    look_up.on_reply("a.example", &servers, to, &make(query.as_bytes())).map(|found| found.octets())
}

#[test]
fn one_working_server_in_any_position_is_enough() {
    let bad = [Dead, Fails(SERVFAIL), Fails(REFUSED), Fails(NXDOMAIN), Fails(0), Answers(60)];
    for (first, second) in bad.iter().flat_map(|first| bad.map(|second| (*first, second))) {
        for (position, delay) in (0..3).flat_map(|position| [0, 4, 15].map(|delay| (position, delay))) {
            let mut kinds = [Answers(delay), first, second];
            kinds.rotate_right(position);
            let outcome = with_servers(kinds);
            assert!(outcome.found == Some(HOST) && outcome.seconds <= delay + 2, "{kinds:?}");
        }
    }
}

#[test]
fn a_healthy_network_costs_one_query() {
    assert_eq!(with_servers([Answers(0); 3]).asked, [("boards.example.com".to_owned(), 1)]);
}

#[test]
fn it_fails_at_once_if_all_refuse_and_in_time_if_one_is_silent() {
    let refused = with_servers([Fails(REFUSED), Fails(NXDOMAIN), Fails(SERVFAIL)]);
    assert_eq!((refused.found, refused.seconds, refused.asked.len()), (None, 0, 3));
    let silent = with_servers([Dead, Fails(NXDOMAIN), Dead]);
    assert_eq!((silent.found, silent.seconds), (None, LOOK_UP_TIMEOUT.as_secs()));
    let asked = |server| silent.asked.iter().filter(|(_, to)| *to == server).count();
    assert_eq!([1, 2, 3].map(asked), [7, 1, 7]);
    assert_eq!(run("a.example", &NameServers::NONE, |_, _| None).seconds, 0);
}

#[test]
fn a_name_without_a_dot_gets_each_search_domain() {
    let list = SearchDomains::new(119, b"\x03eng\x07example\x00\x05sales\xc0\x04\x03lan\x00");
    assert_eq!(
        names_asked("pi", list, "pi"),
        (["pi.eng.example", "pi.sales.example", "pi.lan", "pi"].map(String::from).into(), true)
    );
    assert_eq!(names_asked("pi", list, "pi.sales.example").0.len(), 2);
    assert_eq!(names_asked("pi.", list, "pi"), (vec!["pi".to_owned()], true));
    assert_eq!(names_asked("pi.home", list, "pi.home.lan"), (vec!["pi.home".to_owned()], false));
    for text in ["fritz.box", "fritz.box.", "fritz.box\0", "lan fritz.box"] {
        assert!(names_asked("pi", SearchDomains::new(15, text.as_bytes()), "pi.fritz.box").1, "{text}");
    }
}

#[test]
fn a_bad_search_domain_does_not_block_the_others() {
    let long = [&b"\x03lan\x00\x3f"[..], &[b'x'; 63], b"\x3f", &[b'y'; 63], b"\0"].concat();
    for list in [&b"\xc0\x00\x03lan\x00"[..], b"\x01a\xc0\x00\x03lan\x00", b"\x03lan\x00\x05cut", &long] {
        assert_eq!(names_asked("pi", SearchDomains::new(119, list), "").0, ["pi.lan", "pi"], "{list:?}");
    }
}

#[test]
fn a_local_name_is_found_by_multicast_or_by_a_dns_server() {
    let from_avahi = |query: &[u8]| reply(query, 0, &[(1, &HOST.octets())]);
    // This responder repeats neither the ID nor the question.
    let bare = |_: &[u8]| {
        b"\0\0\x84\0\0\0\0\x01\0\0\0\0\x02PI\x05local\0\0\x01\x80\x01\0\0\0\x78\0\x04\xc0\0\x02\x07".to_vec()
    };
    for respond in [&from_avahi as &dyn Fn(&[u8]) -> Vec<u8>, &bare] {
        let outcome = run("pi.local", &NameServers::NONE, |to, query| (to == MULTICAST).then(|| (0, respond(query))));
        assert_eq!((outcome.found, outcome.asked.len()), (Some(HOST), 1));
    }
    let unicast = |to: SocketAddrV4, query: &[u8]| (to != MULTICAST).then(|| (0, from_avahi(query)));
    assert_eq!(run("pi.Local.", &name_servers(SearchDomains::NONE), unicast).found, Some(HOST));
    assert_eq!(run("other.local", &NameServers::NONE, |_, query| Some((0, bare(query)))).found, None);
}

#[test]
fn addresses_are_chosen_by_their_values() {
    let records: [(u8, &[u8]); 5] =
        [(5, b"\x01b\xc0\x0e"), (1, &[0; 4]), (1, &[10, 0, 0, 5]), (1, &[10, 0, 0, 9]), (1, &[10, 0, 0, 2])];
    let last_byte = |lowest| chosen(lowest, |query| reply(query, 0, &records)).unwrap()[3];
    assert_eq!([[0; 4], [10, 0, 0, 5], [10, 0, 0, 6], [10, 0, 0, 10]].map(last_byte), [5, 5, 9, 2]);
    let truncated = |query: &[u8]| reply(query, 0, &records).split_last().unwrap().1.to_vec();
    assert_eq!(chosen([10, 0, 0, 10], truncated), Some([10, 0, 0, 5]));
    assert_eq!(chosen([0; 4], |query| reply(query, 0, &records[..2])), None, "a filter has blocked the name");
}

#[test]
fn replies_to_other_queries_are_ignored() {
    let changed = |at: usize, byte: u8| {
        chosen([0; 4], |query| {
            let mut bytes = reply(query, 0, &[(1, &HOST.octets())]);
            bytes[at] = byte;
            bytes
        })
    };
    assert_eq!(changed(13, b'A'), Some(HOST.octets()));
    // Other IDs, among them that of the query to another server; no reply; an error; another name.
    for (at, byte) in [(0, 1), (1, 200), (1, 7 + 30), (2, 1), (3, 0x83), (13, b'b')] {
        assert_eq!(changed(at, byte), None, "byte {at}");
    }
}

#[test]
fn invalid_names_fail_without_a_query() {
    for name in ["", "a..b", &"x".repeat(64), &"long.".repeat(40)] {
        let outcome = run(name, &name_servers(SearchDomains::new(15, b"lan")), |_, _| None);
        assert_eq!((outcome.seconds, outcome.asked.len()), (0, 0), "{name}");
    }
}

proptest! {
    #[test]
    fn any_reply_and_any_search_list_is_survived(
        list: Vec<u8>,
        option in prop::sample::select(&SearchDomains::OPTIONS[..]),
        rest: Vec<u8>,
        counts: [u8; 8],
    ) {
        let outcome = run("pi", &name_servers(SearchDomains::new(option, &list)), |_, query| {
            Some((0, [&query[..2], &[0x80, 0], &counts, &query[12..], &rest].concat()))
        });
        prop_assert_eq!(outcome.seconds, 0);
    }
}
