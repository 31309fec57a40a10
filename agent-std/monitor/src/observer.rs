//! Follows the health of the cluster node by node, for the history and for alerts. It has no clock and no I/O.
//!
//! A change only marks what it affects: some checks and instances, or its whole node, and the devices that depend on that node
//! as their gateway. The caller evaluates those with the same [`Health`] as `status` and the web UI.

mod extent;
mod node;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use agent_base::{clock::UnixTime, model::StoredEntry, name_case::fold};
use agent_health::{Finding, Gateway, Health, ProblemKind};
pub use agent_store::state::NodeKey;
use agent_store::state::{NodeChange, NodeEntry};

use self::node::{ObservedNode, is_isolated};
pub use self::{
    extent::{Extent, Id, Selection},
    node::outline,
    waits::{FIRST_RESULT, Moment},
};

/// The nodes and findings as they were last passed to it.
#[derive(Default)]
pub struct Observer {
    nodes: BTreeMap<NodeKey, Observed>,
    findings: BTreeMap<NodeKey, Vec<Finding>>,
    /// The lost services. Only alerts follow them by node.
    losses: BTreeMap<NodeKey, Vec<StoredEntry>>,
    /// The nodes that have the service of a gateway, and work.
    gateways: BTreeSet<NodeKey>,
    /// The passing devices, by the gateway that has registered them.
    devices: BTreeMap<NodeKey, BTreeSet<NodeKey>>,
    /// The nodes with a check that waits for its first result.
    waiting: BTreeSet<NodeKey>,
    changed: BTreeMap<NodeKey, Extent>,
}

struct Observed {
    node: ObservedNode,
    /// Whether it would track devices.
    works: bool,
    /// Its place in [`Observer::devices`].
    gateway: Option<NodeKey>,
}

/// Returns the key of a node. The cluster as a whole has the empty key.
pub fn key_of(name: &str) -> NodeKey {
    (*fold(name)).into()
}

impl Observer {
    /// Takes a new version of a node, in which anything may differ. `None` is a node that is not in the catalog.
    pub fn set_node(&mut self, key: &NodeKey, entry: Option<Arc<NodeEntry>>, moment: Moment) {
        let earlier = self.remove(key);
        let worked = earlier.as_ref().is_some_and(|earlier| earlier.works);
        if let Some(entry) = entry {
            self.insert(key, ObservedNode::new(entry, earlier.map(|earlier| earlier.node), moment));
        }
        self.mark([Arc::clone(key)]);
        self.follow_gateway(key, worked);
    }

    /// Takes the change that follows the last version of a node. If possible, it only reads the parts that have changed.
    pub fn change_node(&mut self, NodeChange { key, entry, parts }: NodeChange, moment: Moment) {
        // Whether an instance is refused depends on the IDs of all its checks.
        let is_refused = self.findings_of(&key).iter().any(|finding| finding.kind == ProblemKind::Refused);
        if is_refused || !parts.iter().all(is_isolated) {
            return self.set_node(&key, entry, moment);
        }
        let Some(entry) = entry else { return self.set_node(&key, None, moment) };
        let Some(Observed { mut node, works, gateway }) = self.remove(&key) else {
            return self.set_node(&key, Some(entry), moment);
        };
        node.change(entry, &parts, moment, self.changed.entry(Arc::clone(&key)).or_default());
        self.insert(&key, node);
        if self.nodes.get(&key).is_some_and(|observed| observed.gateway != gateway) {
            self.mark([Arc::clone(&key)]);
        }
        self.follow_gateway(&key, works);
    }

    /// Takes all findings that exist now.
    pub fn set_findings(&mut self, findings: Vec<Finding>) {
        for key in regroup(&mut self.findings, findings, |finding| &finding.node) {
            self.follow_gateway(&key, self.nodes.get(&key).is_some_and(|node| node.works));
            self.mark([key]);
        }
    }

    /// Takes the entries of all lost services.
    pub fn set_losses(&mut self, losses: Vec<StoredEntry>) {
        let changed = regroup(&mut self.losses, losses, |loss| &loss.node);
        self.mark(changed);
    }

    /// Ends the waits for a first result that have lasted too long at this [`Moment::time`].
    pub fn expire_waits(&mut self, time: Duration) {
        self.waiting.retain(|key| {
            let Some(Observed { node, .. }) = self.nodes.get_mut(key) else { return false };
            if node.expire_waits(time) {
                self.changed.insert(Arc::clone(key), Extent::WHOLE);
            }
            !node.waits.is_empty()
        });
    }

    /// Returns the nodes whose health may have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeMap<NodeKey, Extent> {
        std::mem::take(&mut self.changed)
    }

    /// The last version of a node.
    pub fn node(&self, key: &str) -> Option<&NodeEntry> {
        self.nodes.get(key).map(|observed| &*observed.node.entry)
    }

    /// Since when a check has its status, if the catalog knows that.
    pub fn status_since(&self, key: &str, check_id: &str) -> Option<UnixTime> {
        Some(UnixTime(self.node(key)?.status_since(check_id))).filter(|since| *since > UnixTime::ZERO)
    }

    /// Whether a check is only critical because it waits for its first result.
    pub fn is_waiting(&self, key: &str, check_id: &str) -> bool {
        self.waiting.contains(key) && self.nodes.get(key).is_some_and(|observed| observed.node.waits.has(check_id))
    }

    /// Whether an instance is only critical because checks wait for their first results.
    pub fn only_waits(&self, key: &str, instance: &str) -> bool {
        self.waiting.contains(key) && self.nodes.get(key).is_some_and(|observed| observed.node.only_waits(instance))
    }

    /// Calls `read` with the health of one node and its findings. It is only right for what `extent` selects.
    pub fn with_health<T>(&self, key: &str, extent: &Extent, read: impl FnOnce(Health<'_>) -> T) -> T {
        let observed = self.nodes.get(key);
        let mut findings = self.findings_of(key).to_vec();
        if let Some(Observed { node, gateway: Some(gateway), .. }) = observed
            && self.gateways.is_empty()
            && !self.nodes.get(gateway).is_some_and(|gateway| gateway.works)
        {
            findings.push(Finding::unheard(&node.entry.node.node));
        }
        let view = observed.map(|observed| observed.node.view(extent));
        read(Health::of_part(view.as_slice(), findings).with_lost(self.losses.get(key).into_iter().flatten()))
    }

    /// The last findings of a node.
    pub fn findings_of(&self, key: &str) -> &[Finding] {
        self.findings.get(key).map_or(&[], Vec::as_slice)
    }

    /// [`Observer::follow_gateway`] must follow.
    fn insert(&mut self, key: &NodeKey, node: ObservedNode) {
        if !node.waits.is_empty() {
            self.waiting.insert(Arc::clone(key));
        }
        let gateway = Gateway::of_passing_device(&outline(&node.entry)).map(key_of);
        if let Some(gateway) = &gateway {
            self.devices.entry(Arc::clone(gateway)).or_default().insert(Arc::clone(key));
        }
        self.nodes.insert(Arc::clone(key), Observed { node, works: false, gateway });
    }

    fn remove(&mut self, key: &NodeKey) -> Option<Observed> {
        let observed = self.nodes.remove(key)?;
        if let Some(gateway) = &observed.gateway
            && let Some(devices) = self.devices.get_mut(gateway)
            && devices.remove(key)
            && devices.is_empty()
        {
            self.devices.remove(gateway);
        }
        self.waiting.remove(key);
        Some(observed)
    }

    /// Marks whole nodes as changed.
    fn mark(&mut self, keys: impl IntoIterator<Item = NodeKey>) {
        self.changed.extend(keys.into_iter().map(|key| (key, Extent::WHOLE)));
    }

    /// Marks the devices of a node if it begins or ceases to work.
    fn follow_gateway(&mut self, key: &NodeKey, worked: bool) {
        let gateway =
            self.node(key).map(|entry| Gateway::of(&outline(entry), self.findings_of(key))).unwrap_or_default();
        if let Some(observed) = self.nodes.get_mut(key) {
            observed.works = gateway.works;
        }
        let had_any = !self.gateways.is_empty();
        if gateway.works && gateway.has_service {
            self.gateways.insert(Arc::clone(key));
        } else {
            self.gateways.remove(key);
        }
        let has_any = !self.gateways.is_empty();
        if had_any != has_any {
            self.mark(Vec::from_iter(self.devices.values().flatten().cloned()));
        } else if gateway.works != worked {
            self.mark(self.devices.get(key).cloned().unwrap_or_default());
        }
    }
}

/// Replaces the items of all nodes, and returns the nodes that have other ones now.
fn regroup<T: PartialEq>(
    by_node: &mut BTreeMap<NodeKey, Vec<T>>,
    items: Vec<T>,
    node: fn(&T) -> &str,
) -> BTreeSet<NodeKey> {
    let earlier = std::mem::take(by_node);
    for item in items {
        by_node.entry(key_of(node(&item))).or_default().push(item);
    }
    let differs = |key: &&NodeKey| earlier.get(*key) != by_node.get(*key);
    earlier.keys().chain(by_node.keys()).filter(differs).cloned().collect()
}
