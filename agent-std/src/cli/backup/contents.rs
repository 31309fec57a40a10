//! Says what a backup has, so that the user notices an old or an empty one.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::board_token::{is_policy_name, policy_name};
use agent_config::load::{self, Format};
use agent_health::NodeKind;
use agent_store::state::State;

use super::Backup;
use crate::cli::{local_time, own_server::saved_files::SavedFiles, snapshot};

/// Returns the time of a backup, and how many boards, hosts and receivers it has.
pub(super) fn describe(backup: &Backup) -> String {
    let time = backup.time().map_or("an unknown time".to_owned(), local_time::show);
    let mut nodes = "data that this version cannot read".to_owned();
    // The snapshot was verified, and the text above covers a state that cannot be decoded.
    let _ = snapshot::examined(&backup.snapshot[..], |state| nodes = count_nodes(state));
    let receivers = match backup.files.as_ref().map(count_receivers) {
        None => "no config files".to_owned(),
        Some(0) => "no receiver of alerts".to_owned(),
        Some(count) => format!("{} of alerts", counted(count, "receiver")),
    };
    format!("The backup is from {time}. It has {nodes} and {receivers}.")
}

fn count_nodes(state: &State) -> String {
    // A board may have a token and no node yet, or a node and a token without its own policy.
    let policies = state.acl().policies.iter().map(|policy| policy.name.clone());
    let mut boards: BTreeSet<String> = policies.filter(|name| is_policy_name(name)).collect();
    let (mut hosts, mut devices) = (0, 0);
    for entry in state.nodes() {
        match NodeKind::of(&entry.into()) {
            NodeKind::Board => drop(boards.insert(policy_name(&entry.node.node))),
            NodeKind::Watched => hosts += 1,
            NodeKind::Sleeping | NodeKind::Mqtt => devices += 1,
            NodeKind::Server | NodeKind::Client | NodeKind::Member | NodeKind::External => {}
        }
    }
    let mut parts = vec![counted(boards.len(), "board"), counted(hosts, "watched host")];
    if devices > 0 {
        parts.push(counted(devices, "sleeping or MQTT device"));
    }
    parts.join(", ")
}

/// Counts the different receivers of all servers. Each has at most one, which its last config file decides.
pub(super) fn count_receivers(files: &SavedFiles) -> usize {
    let mut receivers = BTreeMap::new();
    for (machine, name, file) in files.config_files() {
        let Some(values) = Format::of(name).and_then(|format| load::parse(&file.bytes, format).ok()) else { continue };
        let notify = &values["lictor"]["notify"];
        if notify["url"].as_str().is_some_and(|url| !url.is_empty()) {
            receivers.insert(machine, notify["url"].to_string());
        } else if notify["args"].as_array().is_some_and(|args| !args.is_empty()) {
            receivers.insert(machine, notify["args"].to_string());
        }
    }
    BTreeSet::from_iter(receivers.into_values()).len()
}

fn counted(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
