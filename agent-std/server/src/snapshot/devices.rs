//! Keeps the states of sleeping and MQTT devices out of a restore.
//!
//! Agents register their checks again, but a device may not report for a month, and a last will comes only once. So the catalog is
//! the only home of these states. The live catalog is usually the newer one, but not on a new disk or an old image. So the rule is
//! that a restore ends no failure: a live one always stays, and the archive's stays unless the live history has seen it. A device
//! that only the archive has becomes unknown.

use std::collections::{HashMap, HashSet};

use agent_base::{
    model::{HealthCheck, PASSING, SERF_HEALTH, WARNING},
    severity::Severity,
};
use agent_health::device::{BROKER, CHECK, DEVICE, DeviceOutput, IDENTIFIER, KEYS, LOCKS, MQTT, UDP};
use agent_store::state::{ArchiveEdit, CheckRecord, NodeEntry, State, history::Scope};

const UNHEARD: &str = "it has not reported since the restore";

/// A node that a gateway has written.
#[derive(Clone, Copy)]
struct Device<'a> {
    entry: &'a NodeEntry,
    check: &'a CheckRecord,
}

/// Returns what to change in the state of an `archive`.
pub(super) fn edits<'a>(archive: &State, live: &'a State) -> Vec<ArchiveEdit<'a>> {
    let by_identity: HashMap<_, _> = devices(archive).filter_map(|saved| Some((saved.identity()?, saved))).collect();
    let mut edits = Vec::new();
    let mut kept = Vec::new();
    let mut replaced = HashSet::new();
    let mut outdated_brokers = HashSet::new();
    for device in devices(live) {
        let with_same_name = archive.node(device.name()).and_then(Device::of).filter(|saved| device.is_same_as(saved));
        match with_same_name.or_else(|| by_identity.get(&device.identity()?).copied()) {
            Some(saved) if saved.is_worse_than(&device) && !has_seen_failure(live, archive, saved.name()) => {
                outdated_brokers.extend(device.meta(BROKER));
            }
            Some(saved) => {
                if with_same_name.is_none() {
                    edits.push(ArchiveEdit::RemoveNode(saved.name().to_owned()));
                }
                replaced.insert(saved.name());
                kept.push(device);
            }
            None => kept.extend(device.may_join(archive).then_some(device)),
        }
    }
    for device in kept {
        if archive.node(device.name()).is_none_or(|namesake| replaced.contains(namesake.node.node.as_str())) {
            edits.push(ArchiveEdit::KeepNode(device.entry, CHECK));
        } else if device.meta(DEVICE) == Some(MQTT) {
            // Its gateway finds it by its identifier.
            let mut names = (2..=u32::MAX).map(|number| format!("{}-{number}", device.name()));
            let free = names.find(|name| archive.node(name).is_none() && live.node(name).is_none());
            edits.extend(free.map(|name| ArchiveEdit::CopyNode(device.entry, name)));
        }
    }
    let unheard = devices(archive).filter(|saved| saved.check.status() == PASSING && !replaced.contains(saved.name()));
    edits.extend(unheard.map(|saved| ArchiveEdit::SetCheck(Box::new(saved.unknown_check()))));
    edits.extend(locks(archive, live, &outdated_brokers));
    edits
}

fn devices(state: &State) -> impl Iterator<Item = Device<'_>> {
    state.nodes().filter_map(Device::of)
}

/// Whether the `live` history has the very failure that a device has in the `archive`. The live status is then the later one.
fn has_seen_failure(live: &State, archive: &State, name: &str) -> bool {
    let [Some(live), Some(saved)] = [live, archive].map(|state| state.history().record(Scope::Node, name)) else {
        return false;
    };
    let failure = saved.open.iter().find(|entry| entry.check == CHECK);
    failure.is_some_and(|failure| live.entries().any(|entry| entry.check == CHECK && entry.start == failure.start))
}

/// A gateway that loses its lock reconnects, and misses the last wills meanwhile. So it keeps the lock, unless the archive has a
/// failure that it has missed: then it must start over from the catalog.
fn locks<'a>(archive: &State, live: &'a State, outdated_brokers: &HashSet<&str>) -> Vec<ArchiveEdit<'a>> {
    let mut edits = Vec::new();
    for entry in live.kv_tree(LOCKS).1.into_iter().filter(|entry| !outdated_brokers.contains(&entry.key[LOCKS.len()..]))
    {
        let Some(session) = live.session(&entry.session) else { continue };
        let (Some(saved), Some(holder)) = (archive.node(&session.node), live.node(&session.node)) else { continue };
        if saved.node.id == holder.node.id {
            // The gateway may have been down when the archive was saved, and a failed node cannot have a session.
            let health = holder.checks.get(SERF_HEALTH).filter(|check| check.service_id().is_empty());
            edits.extend(health.map(|check| ArchiveEdit::SetCheck(Box::new(check.to_stored_model()))));
            edits.push(ArchiveEdit::KeepLock(entry, session));
        }
    }
    edits
}

impl<'a> Device<'a> {
    fn of(entry: &'a NodeEntry) -> Option<Self> {
        let device = Device { entry, check: entry.checks.get(CHECK)? };
        let has_agent = !entry.node.id.is_empty() || entry.checks.contains(SERF_HEALTH);
        let is_marked = matches!(device.meta(DEVICE), Some(UDP | MQTT));
        (is_marked && !has_agent && device.check.service_id().is_empty()).then_some(device)
    }

    fn name(&self) -> &'a str {
        &self.entry.node.node
    }

    fn meta(&self, key: &str) -> Option<&'a str> {
        self.entry.node.meta.as_ref()?.get(key).map(String::as_str)
    }

    /// What an MQTT device keeps if it is renamed.
    fn identity(&self) -> Option<(&'a str, &'a str)> {
        self.meta(BROKER).zip(self.meta(IDENTIFIER))
    }

    /// Whether a node with the same name is this device too. Gateways of the first release wrote no identifier.
    fn is_same_as(&self, namesake: &Device<'_>) -> bool {
        let identifiers = self.meta(IDENTIFIER).zip(namesake.meta(IDENTIFIER));
        self.meta(DEVICE) == namesake.meta(DEVICE) && identifiers.is_none_or(|(own, other)| own == other)
    }

    /// Whether this device may stay although the `archive` lacks it. Gateways refuse a sleeping device without a record.
    fn may_join(&self, archive: &State) -> bool {
        self.meta(DEVICE) == Some(MQTT) || archive.kv(&format!("{KEYS}{}", self.name())).1.is_some()
    }

    fn is_worse_than(&self, other: &Device<'_>) -> bool {
        Severity::parse(self.check.status()) > Severity::parse(other.check.status())
    }

    fn unknown_check(&self) -> HealthCheck {
        let output = DeviceOutput::Unknown(UNHEARD).to_string();
        HealthCheck { status: WARNING.to_owned(), output, ..self.check.to_stored_model() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_base::{clock::StoredTime, model::StoredEntry};
    use agent_store::state::{
        Store,
        command::Command,
        history::{FORMAT, HistoryChange, Update},
    };
    use serde_json::json;

    use super::*;

    const SESSION: &str = "00000000-0000-4000-8000-000000000001";

    /// Returns the catalog after these writes of a name, a kind, an identifier and a status, one each second.
    fn catalog(writes: &[[&str; 4]]) -> Arc<State> {
        store(writes).state()
    }

    fn store(writes: &[[&str; 4]]) -> Store {
        let store = Store::default();
        for (index, [name, kind, id, status]) in (1..).zip(writes) {
            let meta = json!({DEVICE: kind, BROKER: "hub:1883", IDENTIFIER: id, "written": index.to_string()});
            let request = json!({"Node": name, "NodeMeta": meta, "Check": {"CheckID": CHECK, "Status": status}});
            let command = Command::Register(Box::new(serde_json::from_value(request).unwrap()));
            store.apply(index, index * 1000, &command.encode().unwrap());
        }
        store
    }

    fn restored(archive: &State, live: &State) -> State {
        archive.clone().with_edits(edits(archive, live), 99_000).unwrap()
    }

    fn statuses(archive: &[[&str; 4]], live: &[[&str; 4]]) -> Vec<String> {
        let state = restored(&catalog(archive), &catalog(live));
        state.nodes().map(|it| format!("{} {}", it.node.node, it.checks.get(CHECK).unwrap().status())).collect()
    }

    #[test]
    fn a_device_keeps_its_node_and_its_check_with_their_indexes() {
        for kind in [UDP, MQTT] {
            for [then, now] in [["passing", "critical"], ["passing", "passing"], ["critical", "critical"]] {
                let writes = [["door", kind, "1", then], ["door", kind, "1", now]];
                let live = catalog(&writes);
                let state = restored(&catalog(&writes[..1]), &live);
                let [after, before] = [&state, &*live].map(|state| state.node("door").unwrap());
                assert_eq!(after.node, before.node);
                assert_eq!(after.checks.get(CHECK).unwrap().to_model(), before.checks.get(CHECK).unwrap().to_model());
                assert_eq!(after.status_since(CHECK), before.status_since(CHECK));
            }
        }
    }

    #[test]
    fn on_new_disks_nothing_becomes_healthy() {
        let archive = [["door", UDP, "1", "passing"], ["lamp", MQTT, "2", "critical"], ["smoke", UDP, "3", "critical"]];
        let guessed = [["lamp", MQTT, "2", "passing"]];
        assert_eq!(statuses(&archive, &guessed), ["door warning", "lamp critical", "smoke critical"]);
    }

    #[test]
    fn new_and_renamed_mqtt_devices_stay_but_replace_no_other_node() {
        let archive =
            [["lamp", MQTT, "1", "passing"], ["nas", "storage", "2", "passing"], ["plug", MQTT, "3", "passing"]];
        let live = [
            ["bulb", MQTT, "1", "passing"],
            ["lamp", MQTT, "4", "critical"],
            ["nas", MQTT, "5", "critical"],
            ["plug", MQTT, "6", "critical"],
            ["unrecorded", UDP, "7", "passing"],
        ];
        let all = ["bulb passing", "lamp critical", "nas passing", "nas-2 critical", "plug warning", "plug-2 critical"];
        assert_eq!(statuses(&archive, &live), all);
    }

    #[test]
    fn the_archive_s_failure_only_ends_if_the_live_history_has_it() {
        let with_failure = |status, list: &str, start| {
            let store = store(&[["door", UDP, "1", status]]);
            let entry = StoredEntry { check: CHECK.to_owned(), start: StoredTime(start), ..StoredEntry::default() };
            let mut update = Update { scope: Scope::Node, name: "door".to_owned(), ..Update::default() };
            match list {
                "open" => update.open.push(entry),
                _ => update.ended.push(StoredEntry { end: StoredTime(start + 500), ..entry }),
            }
            let change = HistoryChange {
                format: FORMAT,
                gap_since: Some(StoredTime::ZERO),
                updates: vec![update],
                ..<_>::default()
            };
            store.apply(9, 9000, &Command::History(Box::new(change)).encode().unwrap());
            store.state()
        };
        let archive = with_failure("critical", "open", 3000);
        // An old disk image has an earlier failure.
        for (start, status) in [(3000, "passing"), (2000, "critical")] {
            let state = restored(&archive, &with_failure("passing", "ended", start));
            assert_eq!(state.node("door").unwrap().checks.get(CHECK).unwrap().status(), status);
        }
    }

    #[test]
    fn other_names_on_new_disks_make_nothing_healthy() {
        let archive = [["plug", MQTT, "1", "passing"], ["plug-2", MQTT, "2", "critical"]];
        let swapped = [["plug", MQTT, "2", "passing"], ["plug-1", MQTT, "1", "critical"]];
        assert_eq!(statuses(&archive, &swapped), ["plug-1 critical", "plug-2 critical"]);
        assert_eq!(statuses(&archive[1..], &swapped[..1]), ["plug-2 critical"]);
    }

    #[test]
    fn a_new_node_keeps_the_checks_of_its_services() {
        let live = store(&[["lamp", MQTT, "1", "passing"]]);
        let check = json!({"CheckID": "web", "ServiceID": "web", "Status": "critical"});
        let request =
            json!({"Node": "lamp", "SkipNodeUpdate": true, "Service": {"ID": "web", "Service": "web"}, "Check": check});
        live.apply(9, 9000, &Command::Register(Box::new(serde_json::from_value(request).unwrap())).encode().unwrap());
        let state = restored(&catalog(&[]), &live.state());
        assert_eq!(state.node("lamp").unwrap().checks.get("web").unwrap().status(), "critical");
    }

    #[test]
    fn a_gateway_keeps_its_lock_unless_it_has_missed_a_failure_or_the_archive_lacks_it() {
        let with_health = |writes: &[[&str; 4]], status: &str| {
            let store = store(writes);
            let request =
                json!({"Node": "gw", "SkipNodeUpdate": true, "Check": {"CheckID": SERF_HEALTH, "Status": status}});
            store.apply(
                7,
                7000,
                &Command::Register(Box::new(serde_json::from_value(request).unwrap())).encode().unwrap(),
            );
            store
        };
        let lamp = ["lamp", MQTT, "1", "passing"];
        let live = with_health(&[lamp], "passing");
        let key = format!("{LOCKS}hub:1883");
        let session = json!({"Op": "create", "Session": {"ID": SESSION, "Node": "gw", "NodeChecks": [SERF_HEALTH]}});
        let lock = json!({"Op": "lock", "DirEnt": {"Key": key, "Session": SESSION}});
        live.apply(8, 8000, &Command::Session(serde_json::from_value(session).unwrap()).encode().unwrap());
        live.apply(9, 9000, &Command::Kvs(serde_json::from_value(lock).unwrap()).encode().unwrap());
        let keeps = |archive: Store| {
            let state = restored(&archive.state(), &live.state());
            let is_held = state.kv(&key).1.is_some_and(|entry| entry.session == SESSION);
            assert_eq!(state.session(SESSION).is_some(), is_held);
            is_held
        };
        assert!(keeps(with_health(&[lamp], "passing")));
        assert!(keeps(with_health(&[lamp], "critical")));
        assert!(!keeps(with_health(&[["lamp", MQTT, "1", "critical"]], "passing")));
        assert!(!keeps(store(&[lamp])));
    }
}
