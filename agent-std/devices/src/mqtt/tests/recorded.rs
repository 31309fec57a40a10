//! Replays messages that the real Home Assistant has received, and compares the nodes with what it has shown. The test
//! `home_assistant` records them: see CONTRIBUTING.md.

#[path = "../../../../../tests/tests/peers/home_assistant/agreement.rs"]
mod agreement;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, UNIX_EPOCH},
};

use serde::Deserialize;

use self::agreement::{Entities, agrees};
use super::bench::Bench;
use crate::catalog::status_text;

#[derive(Deserialize)]
struct Round {
    title: String,
    event: Event,
    /// In seconds since 1970.
    date: u64,
    /// Topics, payloads, and whether the broker retains them.
    messages: Vec<(String, String, bool)>,
    /// Devices that Home Assistant has unloaded for their migration.
    moving: Vec<String>,
    home_assistant: BTreeMap<String, Entities>,
}

#[derive(Deserialize, PartialEq)]
enum Event {
    Start,
    Live,
    GatewayRestart,
    BrokerRestart,
}

#[test]
fn nodes_agree_with_home_assistant() {
    let mut bench = Bench::new();
    let mut compared = BTreeSet::new();
    for line in include_str!("home-assistant.jsonl").lines() {
        let Round { title, event, date, messages, moving, home_assistant } = serde_json::from_str(line).unwrap();
        bench.start = UNIX_EPOCH + Duration::from_secs(date);
        bench.work();
        if event == Event::BrokerRestart {
            bench.reconnect();
        }
        let is_heard = matches!(event, Event::Live | Event::BrokerRestart);
        for (topic, payload, is_retained) in messages {
            match (is_heard, is_retained) {
                (true, true) => bench.write(&topic, payload),
                (true, false) => bench.tell(&topic, &payload, false),
                (false, true) => drop(bench.kept.insert(topic, payload)),
                (false, false) => {}
            }
        }
        if !is_heard {
            bench.take_over();
        }
        // A change of only the output is written after five minutes.
        bench.pass(305);
        let nodes = bench.catalog.values().map(|node| (node.about.as_ref().unwrap().name.to_string(), node));
        let nodes: BTreeMap<_, _> = nodes.collect();
        assert_eq!(nodes.len(), bench.catalog.len(), "{title}: a device has two nodes");
        for name in home_assistant.keys().chain(nodes.keys()).filter(|name| !moving.contains(name)) {
            let check = nodes.get(name).map(|node| (status_text(node.status), &*node.output));
            let entities = home_assistant.get(name);
            assert!(check.is_some() && agrees(entities, check), "{title}: {name} is {check:?}, and has {entities:?}");
        }
        assert!(moving.iter().all(|name| nodes.contains_key(name)), "{title}");
        compared.extend(home_assistant.into_values().flat_map(Entities::into_keys));
    }
    assert!(compared.len() >= 160, "{}", compared.len());
}
