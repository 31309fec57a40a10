//! How large a node is in answers. They repeat the node and its own checks in each instance, and the tags of a service in
//! each of its checks. So a node that is small in the store can be very large there.

use std::collections::BTreeMap;

use agent_base::{model::RegisterRequest, msgpack};
use serde::Serialize;

use super::{
    Refusal,
    tables::{Change, NodeEntry, State},
};

/// What a node, a service or a check counts for besides its texts, in bytes.
pub const RECORD_SIZE: usize = 256;
/// What a tag, or a key or a value of a map, counts for besides its text, in bytes. Each is an allocation of its own.
const ITEM_SIZE: usize = 32;

impl NodeEntry {
    /// Returns the size in bytes of an answer with all instances of this node, or of the node alone if it has none. The
    /// time is proportional to the size in the store, not to the result.
    pub fn expanded_size(&self) -> u64 {
        let node = &self.node;
        let pairs = [&node.meta, &node.tagged_addresses].into_iter().flatten().flatten();
        let texts = node.node.len() + node.id.len() + node.address.len() + node.datacenter.len();
        let mut in_each = (RECORD_SIZE + texts + of_items(pairs.flat_map(|(key, value)| [&**key, &**value]))) as u64;
        let mut once: u64 = self.services.iter().map(|service| service.size() as u64).sum();
        // Checks share the list of their service's tags.
        let mut lists = BTreeMap::new();
        for check in &self.checks {
            let tags = check.service_tags();
            let tags = *lists.entry(tags.address()).or_insert_with(|| of_items(tags.iter()));
            let size = (check.size_without_tags() + tags) as u64;
            if check.service_id().is_empty() {
                in_each += size;
            } else {
                once += size;
            }
        }
        once + in_each * self.services.len().max(1) as u64
    }
}

impl State {
    /// Returns the [`NodeEntry::expanded_size`] that a node would have after a registration.
    ///
    /// # Errors
    /// Why the store would refuse the registration.
    pub fn size_after(&self, request: RegisterRequest) -> Result<u64, String> {
        let name = request.node.clone();
        let mut change = Change::new(self, 0, 0);
        change.register(request).map_err(|Refusal(why)| why)?;
        Ok(change.state.node(&name).map_or(0, NodeEntry::expanded_size))
    }
}

pub(super) fn of_items<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(|text| ITEM_SIZE + text.len()).sum()
}

/// The size of fields that only few records have. Each byte of them may be an item.
pub(super) fn of_rare(fields: &impl Serialize) -> usize {
    let mut bytes = Vec::new();
    // After an error, the part before it counts. The log has accepted the same fields.
    let _ = msgpack::append_sparse(&mut bytes, fields);
    bytes.len() * ITEM_SIZE
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn size_after(registrations: &[Value]) -> u64 {
        let mut change = Change::new(&State::default(), 1, 0);
        for registration in registrations {
            let request = serde_json::from_value(registration.clone()).unwrap();
            change.register(RegisterRequest { node: "n".into(), skip_node_update: true, ..request }).unwrap();
        }
        change.state.node("n").unwrap().expanded_size()
    }

    #[test]
    fn tags_count_in_each_check_even_after_the_service_has_lost_them() {
        let service = |tags: usize| json!({"Service": {"ID": "s", "Service": "s", "Tags": vec![""; tags]}});
        let checks = json!({"Checks": [{"CheckID": "a", "ServiceID": "s"}, {"CheckID": "b", "ServiceID": "s"}]});
        let plain = size_after(&[service(0), checks.clone()]);
        assert_eq!(size_after(&[service(10), checks.clone()]) - plain, 3 * 10 * ITEM_SIZE as u64);
        assert_eq!(size_after(&[service(10), checks, service(0)]) - plain, 2 * 10 * ITEM_SIZE as u64);
    }

    #[test]
    fn a_node_and_its_checks_count_in_each_instance() {
        let size = |value: &str, output: &str| {
            let node = json!({"NodeMeta": {"k": value}, "Check": {"CheckID": "c", "Output": output}});
            let [a, b, c] = ["a", "b", "c"].map(|id| json!({"Service": {"ID": id, "Service": "s"}}));
            size_after(&[node, a, b, c])
        };
        assert_eq!(size("12", "") - size("", ""), 3 * 2);
        assert_eq!(size("", "12345") - size("", ""), 3 * 5);
    }

    #[test]
    fn rare_fields_count() {
        let long = "x".repeat(1000);
        for record in [
            json!({"Service": {"ID": "s", "Service": "s", "Proxy": {"Config": {"k": long}}}}),
            json!({"Service": {"ID": "s", "Service": "s", "TaggedAddresses": {"k": {"Address": long}}}}),
            json!({"Check": {"CheckID": "c", "Definition": {"Body": long}}}),
            json!({"Check": {"CheckID": "c", "ServiceTags": [long]}}),
        ] {
            assert!(size_after(std::slice::from_ref(&record)) > 1500, "{record}");
        }
    }
}
