//! Keeps the states of sleeping and MQTT devices out of a restore.
//!
//! Agents register their checks again, but a device may not report for a month, and a last will comes only once. So the catalog is
//! the only home of these states. The live catalog is usually the newer one, but not on a new disk or an old image. So a device only
//! gets a better status than in the archive if it has recovered since. One that only the archive has becomes unknown.

use std::collections::{HashMap, HashSet};

use agent_base::{
    model::{HealthCheck, PASSING, SERF_HEALTH, WARNING},
    severity::Severity,
};
use agent_health::device::{BROKER, CHECK, DEVICE, DeviceOutput, IDENTIFIER, KEYS, LOCKS, MQTT, UDP};
use agent_store::state::{ArchiveEdit, CheckRecord, NodeEntry, State};

const UNHEARD: &str = "it has not reported since the restore";

/// A node that a gateway has written.
#[derive(Clone, Copy)]
struct Device<'a> {
    entry: &'a NodeEntry,
    check: &'a CheckRecord,
}

/// Returns what to change in the state of an `archive`, which was `saved_at` this time in Unix milliseconds.
pub(super) fn edits<'a>(archive: &State, saved_at: Option<u64>, live: &'a State) -> Vec<ArchiveEdit<'a>> {
    let by_identity: HashMap<_, _> = devices(archive).filter_map(|saved| Some((saved.identity()?, saved))).collect();
    let mut edits = Vec::new();
    let mut replaced = HashSet::new();
    let mut overruled_brokers = HashSet::new();
    for device in devices(live) {
        let namesake = archive.node(device.name());
        let with_same_name = namesake.and_then(Device::of).filter(|saved| device.is_same_as(saved));
        let saved = with_same_name.or_else(|| by_identity.get(&device.identity()?).copied());
        let is_name_taken = namesake.is_some() && with_same_name.is_none();
        let is_valid = saved.map_or_else(|| device.may_join(archive), |saved| device.replaces(&saved, saved_at));
        if is_name_taken || !is_valid {
            overruled_brokers.extend(device.meta(BROKER));
            continue;
        }
        if let Some(saved) = saved {
            replaced.insert(saved.name());
            if with_same_name.is_none() {
                edits.push(ArchiveEdit::RemoveNode(saved.name().to_owned()));
            }
        }
        edits.push(ArchiveEdit::KeepNode(device.entry, CHECK));
    }
    let unheard = devices(archive).filter(|saved| saved.check.status() == PASSING && !replaced.contains(saved.name()));
    edits.extend(unheard.map(|saved| ArchiveEdit::SetCheck(Box::new(saved.unknown_check()))));
    edits.extend(locks(live, &overruled_brokers));
    edits
}

fn devices(state: &State) -> impl Iterator<Item = Device<'_>> {
    state.nodes().filter_map(Device::of)
}

/// A gateway that loses its lock reconnects, and misses the last wills meanwhile. So it keeps the lock, unless the archive has
/// overruled what it knows: then it must start over from the catalog.
fn locks<'a>(live: &'a State, overruled_brokers: &HashSet<&str>) -> Vec<ArchiveEdit<'a>> {
    let keys = live.kv_tree(LOCKS).1.into_iter();
    keys.filter(|entry| !overruled_brokers.contains(&entry.key[LOCKS.len()..]))
        .filter_map(|entry| Some(ArchiveEdit::KeepLock(entry, live.session(&entry.session)?)))
        .collect()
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

    /// Whether this live device takes the place of its `saved` self.
    fn replaces(&self, saved: &Device<'_>, saved_at: Option<u64>) -> bool {
        let was = saved.check.status();
        let mut changes = self.entry.transitions(CHECK).iter();
        let has_recovered = saved_at.is_some_and(|at| changes.any(|it| it.from == was && it.unix_millis >= at));
        Severity::parse(self.check.status()) >= Severity::parse(was) || has_recovered
    }

    fn unknown_check(&self) -> HealthCheck {
        let output = DeviceOutput::Unknown(UNHEARD).to_string();
        HealthCheck { status: WARNING.to_owned(), output, ..self.check.to_stored_model() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_store::state::{Store, command::Command};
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

    /// The archive was saved between the first write and the second.
    fn restored(archive: &State, live: &State) -> State {
        archive.clone().with_edits(edits(archive, Some(1500), live), 99_000).unwrap()
    }

    fn statuses(archive: &[[&str; 4]], live: &[[&str; 4]]) -> Vec<String> {
        let state = restored(&catalog(archive), &catalog(live));
        state.nodes().map(|it| format!("{} {}", it.node.node, it.checks.get(CHECK).unwrap().status())).collect()
    }

    #[test]
    fn a_device_keeps_its_node_and_its_check_with_their_indexes() {
        for kind in [UDP, MQTT] {
            for [then, now] in [["passing", "critical"], ["critical", "passing"], ["critical", "critical"]] {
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
        let archive = [["lamp", MQTT, "1", "passing"], ["nas", "storage", "2", "passing"]];
        let live = [
            ["bulb", MQTT, "1", "critical"],
            ["nas", MQTT, "3", "critical"],
            ["plug", MQTT, "4", "critical"],
            ["unrecorded", UDP, "5", "passing"],
        ];
        assert_eq!(statuses(&archive, &live), ["bulb critical", "nas passing", "plug critical"]);
    }

    #[test]
    fn a_recovery_from_before_the_archive_does_not_count() {
        let archive = catalog(&[["door", UDP, "1", "critical"]]);
        let old_image = catalog(&[["door", UDP, "1", "critical"], ["door", UDP, "1", "passing"]]);
        for saved_at in [Some(2001), None] {
            assert!(edits(&archive, saved_at, &old_image).is_empty());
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
    fn a_gateway_keeps_its_lock_unless_the_archive_overrules_it_or_lacks_its_node() {
        let gateway = ["gw", "machine", "", "passing"];
        let live = store(&[gateway, ["lamp", MQTT, "1", "passing"]]);
        let key = format!("{LOCKS}hub:1883");
        let session = json!({"Op": "create", "Session": {"ID": SESSION, "Node": "gw"}});
        let lock = json!({"Op": "lock", "DirEnt": {"Key": key, "Session": SESSION}});
        live.apply(8, 8000, &Command::Session(serde_json::from_value(session).unwrap()).encode().unwrap());
        live.apply(9, 9000, &Command::Kvs(serde_json::from_value(lock).unwrap()).encode().unwrap());
        let keeps = |archive: &[[&str; 4]]| {
            let state = restored(&catalog(archive), &live.state());
            let is_held = state.kv(&key).1.is_some_and(|entry| entry.session == SESSION);
            assert_eq!(state.session(SESSION).is_some(), is_held);
            is_held
        };
        assert!(keeps(&[gateway, ["lamp", MQTT, "1", "passing"]]));
        assert!(!keeps(&[gateway, ["lamp", MQTT, "1", "critical"]]));
        assert!(!keeps(&[["lamp", MQTT, "1", "passing"]]));
    }
}
