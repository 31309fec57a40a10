//! Two customers whose boards have the same private addresses, each behind a NAT router.

use std::{collections::BTreeSet, time::Duration};

use agent_tests::{
    Result,
    cluster::{Cluster, SETTLE_TIMEOUT},
    dns::{self, Record, RecordType},
    ether::Switch,
    http::{list, text},
    nat::{self, Nat, TIMEOUT, public},
    qemu::{Board, MPS2_AN386, WITH_DOOR},
    receiver::Receiver,
    wait,
};
use serde_json::{Value, json};

/// The boards of each site, with their host numbers. The first one is its MQTT broker.
const BOARDS: [(&str, u8); 3] = [("hub", 10), ("oven", 11), ("pump", 12)];

/// Starts the boards of a site, whose broker has this port.
fn start(cluster: &Cluster, lan: &Switch, site: &str, port: u16, first_number: u8) -> Result<Vec<Board>> {
    let mut boards = Vec::new();
    for ((name, host), number) in BOARDS.into_iter().zip(first_number..) {
        // Only the first firmware takes services from its settings, and only the second one has the command `find`.
        let (model, services) = match name {
            "hub" => (&MPS2_AN386, json!([{"name": "mqtt", "port": port}])),
            _ => (&WITH_DOOR, json!([])),
        };
        let settings = json!({"name": format!("{site}-{name}"), "services": services});
        let image = nat::provision(cluster, host, settings, &[&format!("-site={site}")])?;
        boards.push(nat::start_board(lan, model, number, &image)?);
    }
    Ok(boards)
}

/// Returns what a board finds in ten tries. Its servers choose an instance at random.
fn found_by(board: &Board) -> BTreeSet<String> {
    let find = |_| {
        let lines = board.lines();
        board.say("find");
        let line = board.wait_for_new(lines, "mqtt is ", SETTLE_TIMEOUT);
        line.split_once("mqtt is ").map_or(line.clone(), |(_, rest)| rest.trim().to_owned())
    };
    (0..10).map(find).collect()
}

/// Returns each beginning and end that the receiver has got.
fn alerts(receiver: &Receiver) -> Vec<(String, Value)> {
    let of_message = |message: &Value| -> Vec<_> {
        list(&message["alerts"]).iter().map(|alert| (text(message, "status").to_owned(), alert.clone())).collect()
    };
    receiver.messages().iter().flat_map(of_message).collect()
}

fn run(nat: &Nat) -> Result<()> {
    let cluster = nat::cluster_with_addresses(1).alerts("2s").start()?;
    nat.forward(public(1), cluster.network.address(1))?;
    let branch = nat.branch(public(201), public(1))?;
    let acme = start(&cluster, &nat.lan, "acme", 1883, 10)?;
    let rival = start(&cluster, &branch.lan, "rival", 8883, 20)?;
    let has_healthy = |service: &str, expected: usize| {
        let found = list(&cluster.get(&format!("/v1/health/service/{service}?passing"))?).len();
        wait::check(found == expected, || format!("{service} has {found} healthy instances"))
    };
    wait::until("all boards", TIMEOUT, || {
        has_healthy("thermo", 6)?;
        has_healthy("mqtt", 2)?;
        cluster.manage("status -check")
    })?;
    for (site, port) in [("acme", 1883), ("rival", 8883)] {
        let answer = dns::ask(cluster.servers[0].dns(), &format!("mqtt.service.{site}.site.consul"), RecordType::Srv)?;
        assert!(matches!(answer.records[..], [Record::Srv(found, _)] if found == port), "{answer:?}");
    }
    for (board, port) in [(&acme[1], 1883), (&rival[1], 8883)] {
        assert_eq!(found_by(board), [format!("at 192.168.1.10:{port}, stale: false")].into());
    }
    let before = alerts(&cluster.receiver).len();

    branch.set_cut(true)?;
    wait::until("three failed boards", TIMEOUT, || has_healthy("thermo", 3))?;
    let status = cluster.manager().json("status -format=json")?;
    let [problem] = list(&status["Overview"]["Problems"]) else {
        return Err(format!("not one problem: {status}").into());
    };
    assert_eq!(problem["Nodes"], json!(["rival-hub", "rival-oven", "rival-pump"]));
    cluster.manage("status -check -site=acme")?;
    // Boards that have been cut off for long retry seldom, so they return one by one.
    wait::holds("one alert", Duration::from_secs(30), || {
        let all = alerts(&cluster.receiver);
        wait::check(all.len() <= before + 1, || format!("{all:?}"))
    })?;

    branch.set_cut(false)?;
    wait::until("their return", TIMEOUT, || {
        cluster.manage("status -check")?;
        wait::check(alerts(&cluster.receiver).len() >= before + 2, String::new)
    })?;
    let all = alerts(&cluster.receiver).split_off(before);
    let shown = |(status, alert): &(String, Value)| [status, text(alert, "site"), text(alert, "node")].join("/");
    assert_eq!(all.iter().map(shown).collect::<Vec<_>>(), ["firing/rival/", "resolved/rival/"]);
    assert!(text(&all[0].1, "output").ends_with("rival-hub, rival-oven, rival-pump"), "{all:?}");
    Ok(())
}

#[test]
fn each_finds_its_own_service_and_a_lost_uplink_is_one_alert() -> Result<()> {
    MPS2_AN386.firmware();
    WITH_DOOR.firmware();
    nat::in_datacenter(run)
}
