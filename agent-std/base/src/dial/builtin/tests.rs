//! The order of servers, families and names, with simulated servers in virtual time.

use std::{cell::RefCell, future::pending};

use tokio::{sync::mpsc, time::timeout_at};

use super::*;

/// The servers, by the last byte of their address. Most know only `nas.lan`, as `10.0.0.SERVER` and `fd00::SERVER`.
const WORKS: u8 = 1;
const SLOW: u8 = 2;
const SILENT: u8 = 3;
const REFUSES: u8 = 4;
const KNOWS_NOTHING: u8 = 5;
/// It refuses all but IPv4 for `nas.lan`.
const NO_UPLINK: u8 = 6;
const DROPS_IPV6: u8 = 7;
const SLOW_IPV4: u8 = 8;
const DROPS_IPV4: u8 = 9;

async fn serve(server: SocketAddr, query: Query) -> Answer {
    let IpAddr::V4(ip) = server.ip() else { unreachable!() };
    let number = ip.octets()[3];
    let is_known = query.name.to_ascii() == "nas.lan.";
    let is_ipv4 = query.query_type == RecordType::A;
    match (number, is_ipv4) {
        (SLOW, _) | (SLOW_IPV4, true) => sleep(Duration::from_millis(700)).await,
        (SILENT, _) | (DROPS_IPV6, false) | (DROPS_IPV4, true) => pending().await,
        (NO_UPLINK, true) if is_known => {}
        (REFUSES | NO_UPLINK, _) => return Err(Failure::Server(server, "refused".to_owned())),
        _ => {}
    }
    let address = if is_ipv4 { format!("10.0.0.{number}") } else { format!("fd00::{number}") };
    Ok(Vec::from_iter((is_known && number != KNOWS_NOTHING).then(|| address.parse().unwrap())))
}

/// Returns the first addresses or the error, the time in milliseconds, and the servers that were asked.
async fn run(servers: &[u8], rest_of_file: &str, host: &str, limit_seconds: u64) -> (String, u128, Vec<u8>) {
    let lines = Vec::from_iter(servers.iter().map(|number| format!("nameserver 127.0.0.{number}\n")));
    let config = Config::read(&mut (lines.concat() + rest_of_file).as_bytes(), "pi").unwrap();
    let asked = RefCell::new(Vec::new());
    let exchange = |server: SocketAddr, query| {
        asked.borrow_mut().extend(config.servers.iter().position(|it| *it == server).map(|at| servers[at]));
        serve(server, query)
    };
    let start = Instant::now();
    let deadline = start + Duration::from_secs(limit_seconds);
    let (sender, mut early) = mpsc::channel(1);
    let lookup = Lookup::new(&config, exchange, sender, deadline);
    let found = tokio::select! {
        found = timeout_at(deadline, lookup.search(host)) => found.unwrap(),
        Some(found) = early.recv() => Ok(found.iter().map(SocketAddr::ip).collect()),
    };
    let text = found.map_or_else(|why| why, |found| Vec::from_iter(found.iter().map(IpAddr::to_string)).join(" "));
    (text, start.elapsed().as_millis(), asked.take())
}

async fn expect(servers: &[u8], limit_seconds: u64, wanted: &str, after_ms: u128) {
    let (found, took_ms, _) = run(servers, "", "nas.lan", limit_seconds).await;
    assert_eq!((found.as_str(), took_ms), (wanted, after_ms), "{servers:?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_server_with_an_answer_decides() {
    assert_eq!(run(&[SLOW, WORKS], "", "nas.lan", 60).await, ("10.0.0.2 fd00::2".to_owned(), 700, vec![SLOW; 2]));
    expect(&[KNOWS_NOTHING, WORKS], 60, "no such host", 0).await;
    expect(&[REFUSES, WORKS], 60, "10.0.0.1 fd00::1", 0).await;
    expect(&[SILENT, WORKS], 60, "10.0.0.1 fd00::1", 5000).await;
    expect(&[SILENT, KNOWS_NOTHING], 60, "no such host", 5000).await;
}

#[tokio::test(start_paused = true)]
async fn a_near_deadline_brings_the_next_server_forward_but_not_its_denial() {
    expect(&[SILENT, WORKS], 1, "10.0.0.1 fd00::1", 500).await;
    expect(&[SILENT, SILENT, WORKS], 3, "10.0.0.1 fd00::1", 2000).await;
    expect(&[SLOW, KNOWS_NOTHING], 1, "10.0.0.2 fd00::2", 700).await;
}

#[tokio::test(start_paused = true)]
async fn each_family_counts_on_its_own() {
    expect(&[NO_UPLINK], 10, "10.0.0.6", 0).await;
    expect(&[NO_UPLINK, SILENT], 10, "10.0.0.6", 500).await;
    expect(&[DROPS_IPV6], 10, "10.0.0.7", 500).await;
    expect(&[SLOW_IPV4], 10, "10.0.0.8 fd00::8", 700).await;
    expect(&[DROPS_IPV4], 10, "fd00::9", 5000).await;
}

#[tokio::test(start_paused = true)]
async fn failures_name_their_server_in_any_order() {
    for servers in [[SILENT, REFUSES], [REFUSES, SILENT]] {
        expect(&servers, 60, "DNS is not available (127.0.0.4:53: refused)", 10_000).await;
    }
    expect(&[SILENT], 60, "i/o timeout", 10_000).await;
}

#[tokio::test(start_paused = true)]
async fn the_search_goes_on_after_unknown_and_refused_names() {
    assert_eq!(run(&[WORKS], "search other lan", "nas", 10).await.0, "10.0.0.1 fd00::1");
    assert_eq!(run(&[NO_UPLINK], "search other lan", "nas", 10).await.0, "10.0.0.6");
    assert_eq!(run(&[WORKS], "search lan", "nas.", 10).await.0, "no such host");
}

#[tokio::test(start_paused = true)]
async fn a_missing_answer_leaves_time_for_the_whole_search_list() {
    for limit_seconds in [1, 5, 10] {
        let search = "search a b c lan";
        assert_eq!(run(&[SILENT, WORKS], search, "nas", limit_seconds).await.0, "10.0.0.1 fd00::1");
        assert_eq!(run(&[DROPS_IPV6], search, "nas", limit_seconds).await.0, "10.0.0.7");
    }
    assert_eq!(run(&[SLOW, KNOWS_NOTHING], "search a lan", "nas", 10).await.0, "10.0.0.2 fd00::2");
}

#[tokio::test(start_paused = true)]
async fn options_change_the_queries() {
    let timed_out = ("i/o timeout".to_owned(), 3000, vec![SILENT; 3]);
    assert_eq!(run(&[SILENT], "options timeout:1 attempts:3 no-aaaa", "nas.lan", 60).await, timed_out);
    let (_, _, asked) = run(&[SILENT, WORKS], "options single-request", "nas.lan", 60).await;
    assert_eq!(asked, [SILENT, WORKS, SILENT]);
}
