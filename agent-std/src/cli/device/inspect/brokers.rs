//! The warnings of `device list` about MQTT devices whose status in the catalog cannot be trusted.

use std::collections::{BTreeMap, BTreeSet};

use agent_base::model::NodeInfo;
use agent_devices::{BROKER, CHECK, LOCKS, WITHIN};
use agent_health::{ProblemKind, device::DeviceOutput};

use crate::cli::{
    device::ota::orders::Pair,
    health::Snapshot,
    members::{printable, trouble_lines},
};

/// Returns why statuses and the list of unusable announcements may be out of date. `keys` are those below [`LOCKS`].
pub(crate) fn outdated(snapshot: &Snapshot, keys: &[Pair]) -> Vec<String> {
    let findings = snapshot.findings.iter().filter(|finding| finding.kind == ProblemKind::Broker);
    let mut lines = trouble_lines(findings.map(|finding| (finding.node.as_str(), finding.text.as_str())));
    // The key of a broker that is not used any more stays, so only brokers with devices count.
    let in_use: BTreeSet<&str> = snapshot.nodes.iter().filter_map(|node| meta(node, BROKER)).collect();
    let unread = keys.iter().filter(|key| key.session.is_empty()).filter_map(|key| key.key.strip_prefix(LOCKS));
    lines.extend(unread.filter(|broker| in_use.contains(broker)).map(|broker| {
        printable(&format!("no gateway reads the MQTT broker {broker}, so the states of its devices are out of date"))
    }));
    lines
}

/// Returns the passing devices that cannot be told apart, because they have the same availability topics and no timeout.
/// A single device with such topics is the bridge itself.
pub(crate) fn indistinct(nodes: &[NodeInfo]) -> Vec<String> {
    let is_shared = |output: &str| matches!(DeviceOutput::parse(output), DeviceOutput::OnlyShared(_));
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for node in nodes.iter().filter(|node| meta(node, WITHIN).is_none()) {
        let check = node.checks.iter().flatten().find(|it| it.check_id == CHECK && is_shared(&it.output));
        if let Some((broker, check)) = meta(node, BROKER).zip(check) {
            groups.entry((broker, check.output.as_str())).or_default().push(&node.node);
        }
    }
    let groups = groups.iter().filter(|(_, names)| names.len() > 1);
    let lines = trouble_lines(groups.flat_map(|((_, output), names)| names.iter().map(|name| (*name, *output))));
    lines.iter().map(|line| format!("{line}. A failure that is not reported there goes unnoticed")).collect()
}

fn meta<'a>(node: &'a NodeInfo, key: &str) -> Option<&'a str> {
    node.meta.as_ref()?.get(key).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use agent_health::Finding;
    use serde_json::json;

    use super::*;

    fn node(name: &str, meta: serde_json::Value, output: &str) -> NodeInfo {
        let checks = json!([{"CheckID": "device", "Output": output}]);
        serde_json::from_value(json!({"Node": name, "Meta": meta, "Checks": checks})).unwrap()
    }

    #[test]
    fn brokers_without_a_working_gateway_are_named() {
        let nodes = ["read:1883", "unread:1883"].map(|broker| node("lamp", json!({"broker": broker}), "online")).into();
        let keys: Vec<Pair> = serde_json::from_value(json!([
            {"Key": "lictor/mqtt/read:1883", "Session": "1"},
            {"Key": "lictor/mqtt/read:1883/unusable"},
            {"Key": "lictor/mqtt/unread:1883"},
            {"Key": "lictor/mqtt/former:1883"},
        ]))
        .unwrap();
        let findings = Finding::announced("gw", [("no_broker", "1"), ("no_leader", "1")].into_iter(), true);
        let lines =
            outdated(&Snapshot { nodes, findings, lost: Vec::new(), is_partial: false, is_complete: true }, &keys);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].starts_with("gw: it cannot connect to its MQTT broker"), "{lines:?}");
        assert!(lines[1].starts_with("no gateway reads the MQTT broker unread:1883"), "{lines:?}");
    }

    #[test]
    fn devices_with_the_same_topics_are_named() {
        let (plain, by) = (json!({"broker": "mq"}), |topic: &str| DeviceOutput::OnlyShared(topic).to_string());
        let nodes = [
            node("a", plain.clone(), &by("lwt")),
            node("b", plain.clone(), &by("lwt")),
            node("bridge", plain.clone(), &by("bridge")),
            node("expires", json!({"broker": "mq", "within": "60"}), &by("bridge")),
            node("own", plain, "online"),
        ];
        assert_eq!(
            indistinct(&nodes),
            ["a, b: online, but only by lwt. A failure that is not reported there goes unnoticed"]
        );
    }
}
