//! Keeps the states of sleeping and MQTT devices out of a restore.
//!
//! Agents register their checks again, but a device may not report for a month, and a last will comes only once. So the catalog is
//! the only home of these states, and the archive's are merely older. A device that only the archive has becomes unknown.

use std::collections::HashSet;

use agent_base::{
    model::{HealthCheck, PASSING, SERF_HEALTH, WARNING},
    severity::Severity,
};
use agent_health::device::{BROKER, CHECK, DEVICE, DeviceOutput, IDENTIFIER, KEYS, MQTT, UDP};
use agent_store::state::{CheckRecord, NodeEdit, NodeEntry, State};

const UNHEARD: &str = "it has not reported since the restore";

/// A node that a gateway has written.
struct Device<'a> {
    entry: &'a NodeEntry,
    check: &'a CheckRecord,
}

/// Returns what to change in the state of an `archive`.
pub(super) fn edits<'a>(archive: &State, live: &'a State) -> Vec<NodeEdit<'a>> {
    let kept: Vec<_> = live.nodes().filter_map(Device::of).filter(|device| device.replaces(archive)).collect();
    let names: HashSet<_> = kept.iter().map(Device::name).collect();
    let identities: HashSet<_> = kept.iter().filter_map(Device::identity).collect();
    let mut edits: Vec<_> = kept.iter().map(|device| NodeEdit::Keep(device.entry, CHECK)).collect();
    for saved in archive.nodes().filter_map(Device::of).filter(|saved| !names.contains(saved.name())) {
        if saved.identity().is_some_and(|identity| identities.contains(&identity)) {
            // The device has another name by now.
            edits.push(NodeEdit::Remove(saved.name().to_owned()));
        } else if saved.check.status() == PASSING {
            let output = DeviceOutput::Unknown(UNHEARD).to_string();
            let check = HealthCheck { status: WARNING.to_owned(), output, ..saved.check.to_stored_model() };
            edits.push(NodeEdit::SetCheck(Box::new(check)));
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

    /// Whether this live device takes the place of what the `archive` has under its name.
    fn replaces(&self, archive: &State) -> bool {
        let Some(saved) = archive.node(self.name()) else {
            // Gateways refuse a sleeping device without a record.
            return self.meta(DEVICE) == Some(MQTT) || archive.kv(&format!("{KEYS}{}", self.name())).1.is_some();
        };
        let Some(saved) = Device::of(saved).filter(|saved| saved.meta(DEVICE) == self.meta(DEVICE)) else {
            return false;
        };
        let was = saved.check.status();
        // Servers with new disks may only have a guess from old retained messages, so a better status needs a known recovery.
        let has_recovered = self.entry.transitions(CHECK).iter().any(|change| change.from == was);
        Severity::parse(self.check.status()) >= Severity::parse(was) || has_recovered
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_store::state::{Store, command::Command};
    use serde_json::json;

    use super::*;

    /// Returns the catalog after these writes of a name, a kind, an identifier and a status.
    fn catalog(writes: &[[&str; 4]]) -> Arc<State> {
        let store = Store::default();
        for (index, [name, kind, id, status]) in (1..).zip(writes) {
            let meta = json!({DEVICE: kind, BROKER: "hub:1883", IDENTIFIER: id, "written": index.to_string()});
            let request = json!({"Node": name, "NodeMeta": meta, "Check": {"CheckID": CHECK, "Status": status}});
            let command = Command::Register(Box::new(serde_json::from_value(request).unwrap()));
            store.apply(index, index * 1000, &command.encode().unwrap());
        }
        store.state()
    }

    fn restored(archive: &State, live: &State) -> State {
        archive.clone().with_nodes(edits(archive, live), 99_000).unwrap()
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
}
