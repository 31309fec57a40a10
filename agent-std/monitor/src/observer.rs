//! Follows the health of the cluster node by node, for the history and for alerts. It has no clock and no I/O.
//!
//! A change only marks its own node as changed, and the devices that depend on it as their gateway. The caller evaluates
//! those with the same [`Health`] as `status` and the web UI.

mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use agent_base::{clock::UnixTime, listed::NodeView, model::StoredEntry, name_case::fold};
use agent_health::{Finding, Gateway, Health};
use agent_store::state::NodeEntry;
pub use agent_store::state::NodeKey;

use self::waits::Waits;
pub use self::waits::{FIRST_RESULT, Moment};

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
    changed: BTreeSet<NodeKey>,
}

struct Observed {
    entry: Arc<NodeEntry>,
    /// Whether it would track devices.
    works: bool,
    /// Its place in [`Observer::devices`].
    gateway: Option<NodeKey>,
    waits: Waits,
}

/// Returns the key of a node. The cluster as a whole has the empty key.
pub fn key_of(name: &str) -> NodeKey {
    (*fold(name)).into()
}

impl Observer {
    /// Takes the new version of a node, and returns the earlier one. `None` is a node that is not in the catalog.
    pub fn set_node(&mut self, key: &NodeKey, entry: Option<Arc<NodeEntry>>, moment: Moment) -> Option<Arc<NodeEntry>> {
        let earlier = self.nodes.remove(key);
        let worked = earlier.as_ref().is_some_and(|earlier| earlier.works);
        if let Some(gateway) = earlier.as_ref().and_then(|earlier| earlier.gateway.as_ref())
            && let Some(devices) = self.devices.get_mut(gateway)
            && devices.remove(key)
            && devices.is_empty()
        {
            self.devices.remove(gateway);
        }
        self.waiting.remove(key);
        if let Some(entry) = entry {
            let waits = Waits::new(&entry, earlier.as_ref().map(|it| (&*it.entry, &it.waits)), moment);
            if !waits.is_empty() {
                self.waiting.insert(Arc::clone(key));
            }
            let gateway = Gateway::of_passing_device(&NodeView::from(&*entry)).map(key_of);
            if let Some(gateway) = &gateway {
                self.devices.entry(Arc::clone(gateway)).or_default().insert(Arc::clone(key));
            }
            self.nodes.insert(Arc::clone(key), Observed { entry, works: worked, gateway, waits });
        }
        self.mark(key, worked);
        earlier.map(|earlier| earlier.entry)
    }

    /// Takes all findings that exist now.
    pub fn set_findings(&mut self, findings: Vec<Finding>) {
        for key in regroup(&mut self.findings, findings, |finding| &finding.node) {
            self.mark(&key, self.nodes.get(&key).is_some_and(|node| node.works));
        }
    }

    /// Takes the entries of all lost services.
    pub fn set_losses(&mut self, losses: Vec<StoredEntry>) {
        self.changed.extend(regroup(&mut self.losses, losses, |loss| &loss.node));
    }

    /// Ends the waits for a first result that have lasted too long at this [`Moment::time`].
    pub fn expire_waits(&mut self, time: Duration) {
        self.waiting.retain(|key| {
            let Some(node) = self.nodes.get_mut(key) else { return false };
            if node.waits.expire(time) {
                self.changed.insert(Arc::clone(key));
            }
            !node.waits.is_empty()
        });
    }

    /// Returns the nodes whose health may have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<NodeKey> {
        std::mem::take(&mut self.changed)
    }

    /// The last version of a node.
    pub fn node(&self, key: &str) -> Option<&NodeEntry> {
        self.nodes.get(key).map(|node| &*node.entry)
    }

    /// Since when a check has its status, if the catalog knows that.
    pub fn status_since(&self, key: &str, check_id: &str) -> Option<UnixTime> {
        Some(UnixTime(self.node(key)?.status_since(check_id))).filter(|since| *since > UnixTime::ZERO)
    }

    /// Whether a check is only critical because it waits for its first result.
    pub fn is_waiting(&self, key: &str, check_id: &str) -> bool {
        self.waiting.contains(key) && self.nodes.get(key).is_some_and(|node| node.waits.has(check_id))
    }

    /// Whether any check of a node does.
    pub fn has_waits(&self, key: &str) -> bool {
        self.waiting.contains(key)
    }

    /// Calls `read` with the health of one node and its findings.
    pub fn with_health<T>(&self, key: &str, read: impl FnOnce(Health<'_>) -> T) -> T {
        let node = self.nodes.get(key);
        let mut findings = self.findings.get(key).cloned().unwrap_or_default();
        if let Some(Observed { entry, gateway: Some(gateway), .. }) = node
            && self.gateways.is_empty()
            && !self.nodes.get(gateway).is_some_and(|gateway| gateway.works)
        {
            findings.push(Finding::unheard(&entry.node.node));
        }
        let view = node.map(|node| NodeView::from(&*node.entry));
        read(Health::of_part(view.as_slice(), findings).with_lost(self.losses.get(key).into_iter().flatten()))
    }

    /// Marks a node as changed, and its devices if it begins or ceases to work.
    fn mark(&mut self, key: &NodeKey, worked: bool) {
        self.changed.insert(Arc::clone(key));
        let findings = self.findings.get(key).map_or(&[][..], Vec::as_slice);
        let gateway = self.nodes.get_mut(key).map_or_else(Gateway::default, |node| {
            let gateway = Gateway::of(&NodeView::from(&*node.entry), findings);
            node.works = gateway.works;
            gateway
        });
        let had_any = !self.gateways.is_empty();
        if gateway.works && gateway.has_service {
            self.gateways.insert(Arc::clone(key));
        } else {
            self.gateways.remove(key);
        }
        if had_any == self.gateways.is_empty() {
            self.changed.extend(self.devices.values().flatten().cloned());
        } else if gateway.works != worked {
            self.changed.extend(self.devices.get(key).into_iter().flatten().cloned());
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
