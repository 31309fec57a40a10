//! The changes to watched hosts and sleeping devices that a restore undoes. Only the servers have a copy of those.

use std::collections::BTreeMap;

use agent_base::{
    model::{DirEntry, Node},
    text::one_line,
    watched,
};
use agent_devices::{KEYS, Record};
use agent_store::state::State;

use crate::cli::client::{Client, ClientError};

/// Compares `snapshot` with the servers before the restore, and returns the warnings to print after it.
pub fn warnings(snapshot: &State, client: &Client) -> Vec<String> {
    let compared = [("watched hosts", of_hosts(snapshot, client)), ("sleeping devices", of_devices(snapshot, client))];
    let mut all = Vec::new();
    for (subject, result) in compared {
        match result {
            Ok(warnings) => all.extend(warnings),
            Err(error) => all.push(format!(
                "Warning: the {subject} could not be read before the restore, so changes since the snapshot may be \
                 undone: {error}"
            )),
        }
    }
    all
}

fn of_hosts(snapshot: &State, client: &Client) -> Result<Vec<String>, ClientError> {
    let mark = format!("{}:{}", watched::MARK, watched::MARKED);
    let hosts: Vec<Node> = client.whole_list("/v1/catalog/nodes", &[("node-meta", &mark)])?;
    let saved = |host: &Node| snapshot.node(&host.node).filter(|entry| watched::is_marked(entry.node.meta.as_ref()));
    let dropped = warning(
        "the servers no longer watch these hosts, because the snapshot lacks them",
        hosts.iter().filter(|host| saved(host).is_none()).map(|host| host.node.as_str()),
        "Add them again with `lictor services register`.",
    );
    let has_moved = |host: &&Node| saved(host).is_some_and(|then| then.node.address != host.address);
    let moved = warning(
        "the servers watch these hosts at the snapshot's address again",
        hosts.iter().filter(has_moved).map(|host| host.node.as_str()),
        "Repeat your changes with `lictor services register`.",
    );
    Ok([dropped, moved].into_iter().flatten().collect())
}

fn of_devices(snapshot: &State, client: &Client) -> Result<Vec<String>, ClientError> {
    let entries: Vec<DirEntry> = client.whole_list(&format!("/v1/kv/{KEYS}"), &[("recurse", "")])?;
    let current = device_records(&entries);
    let saved = device_records(snapshot.keys_below(KEYS).map(AsRef::as_ref));
    let dropped = warning(
        "gateways refuse these sleeping devices, because the snapshot lacks them",
        current.keys().copied().filter(|name| !saved.contains_key(name)),
        "Add them again with `lictor device add`, and give them their new keys.",
    );
    let rekeyed = warning(
        "these sleeping devices have the snapshot's key again, and gateways refuse their newer one",
        current.keys().copied().filter(|name| saved.get(name).is_some_and(|then| then.key != current[name].key)),
        "Give them a new one with `lictor device rotate`.",
    );
    let differs = |now: &Record, then: &Record| Record { key: now.key, ..then.clone() } != *now;
    let changed = warning(
        "these sleeping devices have the snapshot's site, services and settings again",
        current.keys().copied().filter(|name| saved.get(name).is_some_and(|then| differs(&current[name], then))),
        "Repeat your changes with `lictor device add`.",
    );
    let returned = warning(
        "the snapshot admits these sleeping devices, which the servers did not have",
        saved.keys().copied().filter(|name| !current.contains_key(name)),
        "If you had removed one, repeat `lictor device remove`.",
    );
    Ok([dropped, rekeyed, changed, returned].into_iter().flatten().collect())
}

/// Returns the records of devices by their names. A record that cannot be parsed admits no device, so it is skipped.
fn device_records<'a>(entries: impl IntoIterator<Item = &'a DirEntry>) -> BTreeMap<&'a str, Record> {
    let device = |entry: &'a DirEntry| {
        let record = Record::parse(&entry.value.as_ref()?.0).ok()?;
        Some((entry.key.strip_prefix(KEYS)?, record))
    };
    entries.into_iter().filter_map(device).collect()
}

/// Returns a warning about `names`, if there are any.
fn warning<'a>(problem: &str, names: impl Iterator<Item = &'a str>, advice: &str) -> Option<String> {
    let names: Vec<&str> = names.collect();
    (!names.is_empty()).then(|| format!("Warning: {problem}: {}. {advice}", one_line(&names.join(", "))))
}
