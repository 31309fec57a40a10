//! The history only reads the parts of a node that have changed.

use std::collections::BTreeSet;

use agent_store::state::history::Scope;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::*;

const INSTANCES: [&str; 4] = ["a", "a-sidecar-proxy", "b", "c"];

/// Returns a random write to the node `pi`. The store refuses some of them.
fn random_write(random: &mut StdRng) -> Command {
    let instance = *INSTANCES.choose(random).unwrap();
    let status = *["passing", "passing", "warning", "critical"].choose(random).unwrap();
    let output = *["", "result"].choose(random).unwrap();
    let ordinary = random.random_range(0..8).to_string();
    let maintenance = format!("_service_maintenance:{instance}");
    let check = |id: &str, instance: &str| json!({"CheckID": id, "ServiceID": instance, "Type": "http", "Status": status, "Output": output});
    let register = |field: &str, value: Value| {
        Command::Register(serde_json::from_value(json!({"Node": "pi", "SkipNodeUpdate": true, field: value})).unwrap())
    };
    let remove =
        |field: &str, id: &str| Command::Deregister(serde_json::from_value(json!({"Node": "pi", field: id})).unwrap());
    match random.random_range(0..40) {
        0 => register("Check", check("serfHealth", "")),
        1 => register("Check", check("_node_maintenance", "")),
        2..6 => remove("CheckID", "_node_maintenance"),
        6 => register("Check", check(&maintenance, instance)),
        7..9 => remove("CheckID", &maintenance),
        9..11 => remove("CheckID", &ordinary),
        11 => remove("ServiceID", instance),
        12..17 => register("Service", json!({"ID": instance, "Service": format!("s{}", random.random_range(0..3))})),
        17..20 => register("Check", check(&ordinary, "")),
        _ => register("Check", check(&ordinary, instance)),
    }
}

fn all_entries(site: &Site) -> BTreeSet<String> {
    let state = site.store.state();
    let entries = state.history().records().flat_map(|record| record.entries().map(|entry| (&record.name, entry)));
    entries.map(|entry| format!("{entry:?}")).collect()
}

#[test]
fn reading_the_changed_parts_gives_the_same_history_as_reading_the_whole_node() {
    agent_seeds::each(0..20, |seed| {
        let [by_parts, whole] = [false, true].map(|reads_whole_nodes| {
            let mut random = StdRng::seed_from_u64(seed);
            let mut site = Site { reads_whole_nodes, ..Site::default() };
            for second in 100..500 {
                site.pass(second);
                site.apply(random_write(&mut random));
            }
            all_entries(&site)
        });
        assert!(whole.len() > 20, "seed {seed}");
        assert_eq!(by_parts.symmetric_difference(&whole).next(), None, "seed {seed}");
    });
}

#[test]
fn each_change_of_a_check_counts_however_large_its_node_is() {
    let mut site = Site::default();
    let checks = Value::from_iter((0..5000).map(|id| json!({"CheckID": id.to_string(), "Status": "passing"})));
    site.register(100, json!({"Node": "pi", "Checks": checks})).pass(100);
    for second in 100..300 {
        site.check(second, "pi", "disk", ["critical", "passing"][second as usize % 2], "full");
    }
    site.pass(300);
    assert_eq!(site.times("pi"), (100_000, 100_000));
}

#[test]
fn one_entry_stands_for_the_least_important_problems_while_they_do_not_fit() {
    let set_all = |site: &mut Site, second, ids: std::ops::Range<u32>, status: &str| {
        let checks = Value::from_iter(ids.map(|id| json!({"CheckID": id.to_string(), "Status": status})));
        site.register(second, json!({"Node": "pi", "Checks": checks})).pass(second);
        let open = site.store.state().history().record(Scope::Node, "pi").unwrap().open.clone();
        BTreeSet::from_iter(open.iter().map(|entry| format!("{} {}", entry.status.as_str(), entry.name)))
    };
    let mut site = Site::default();
    set_all(&mut site, 100, 0..999, "warning");
    let open = set_all(&mut site, 101, 999..1000, "critical");
    assert!(open.len() < 200 && open.contains("critical 999") && open.contains("warning more problems"), "{open:?}");
    assert_eq!(Vec::from_iter(set_all(&mut site, 102, 0..998, "passing")), ["critical 999", "warning 998"]);
}
