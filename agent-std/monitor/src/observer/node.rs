//! One node, with an index that gives the health of an instance without reading all its checks.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use agent_base::{
    listed::{CheckView, NodeView, ServiceView},
    model::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE, is_maintenance},
};
use agent_config::DeviceGateway;
use agent_embedded::report;
use agent_health::{SERVER_SERVICE, SIDECAR, Severity, device};
use agent_store::state::{CheckRecord, HasId as _, NodeEntry, NodePart};

use super::{
    extent::{Extent, Id, Selection},
    waits::{Moment, Waits},
};

/// The checks and services that say something about their whole node.
const OUTLINE_CHECKS: [&str; 4] = [SERF_HEALTH, NODE_MAINTENANCE, report::CHECK, device::CHECK];
const OUTLINE_SERVICES: [&str; 2] = [SERVER_SERVICE, DeviceGateway::SERVICE];

/// The last version of a node.
pub struct ObservedNode {
    pub entry: Arc<NodeEntry>,
    pub waits: Waits,
    /// The checks that do not pass, except `serfHealth`: the ID of the instance or an empty one, the rank, and the ID of the check.
    failing: BTreeSet<(Id, Rank, Id)>,
}

/// How a check fails. Of the checks of an instance, the first in this order decides its state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Maintenance,
    Critical,
    Waiting,
    Warning,
}

/// Returns a view with only what says which kind of node it is, and whether it answers or has restarted.
pub fn outline(entry: &NodeEntry) -> NodeView<'_> {
    view(entry, OUTLINE_SERVICES, OUTLINE_CHECKS)
}

/// Whether a change of this part leaves the symptoms of all other checks as they are.
pub fn is_isolated(part: &NodePart) -> bool {
    match part {
        NodePart::Service(_) | NodePart::Loss(_) | NodePart::EndOfLoss(_) => true,
        NodePart::Check(id) => &**id != SERF_HEALTH && !is_maintenance(id),
    }
}

impl ObservedNode {
    /// Reads a whole node. It continues the waits of its `earlier` version.
    pub fn new(entry: Arc<NodeEntry>, earlier: Option<ObservedNode>, moment: Moment) -> Self {
        let (earlier, waits) = earlier.map(|node| (node.entry, node.waits)).unzip();
        let mut waits = waits.unwrap_or_default();
        waits.follow_all(&entry, earlier.as_deref(), moment);
        let mut node = ObservedNode { entry, waits, failing: BTreeSet::new() };
        node.index_all();
        node
    }

    /// Takes a version that only differs in its own fields and in some [isolated](is_isolated) parts. Adds what that affects to
    /// `extent`.
    pub fn change(&mut self, entry: Arc<NodeEntry>, parts: &[NodePart], moment: Moment, extent: &mut Extent) {
        let mut checks = BTreeSet::new();
        for part in parts {
            match part {
                NodePart::Service(id) => extent.instances.insert(id),
                NodePart::Check(id) => _ = checks.insert(&**id),
                NodePart::Loss(_) | NodePart::EndOfLoss(_) => {}
            }
        }
        let rank_of_node = self.worst("").map(|(rank, _)| rank);
        let earlier = std::mem::replace(&mut self.entry, entry);
        for key in self.index_keys(&earlier, &checks) {
            extent.instances.insert(&key.0);
            self.failing.remove(&key);
        }
        self.waits.follow(&self.entry, Some(&earlier), checks.iter().copied(), moment);
        for key in self.index_keys(&self.entry, &checks) {
            extent.instances.insert(&key.0);
            self.failing.insert(key);
        }
        checks.into_iter().for_each(|id| extent.checks.insert(id));
        if self.worst("").map(|(rank, _)| rank) != rank_of_node {
            extent.instances = Selection::All;
        }
    }

    /// Returns whether any wait has ended.
    pub fn expire_waits(&mut self, time: Duration) -> bool {
        let has_ended = self.waits.expire(time);
        if has_ended {
            self.index_all();
        }
        has_ended
    }

    /// Returns a view in which all that `extent` selects has the same health as in the whole node.
    pub fn view(&self, extent: &Extent) -> NodeView<'_> {
        let entry = &*self.entry;
        let Selection::Only(selected) = &extent.checks else { return entry.into() };
        let mut instances = BTreeSet::from(OUTLINE_SERVICES);
        match &extent.instances {
            Selection::All => instances.extend(entry.services.iter().map(|service| service.id())),
            Selection::Only(ids) => instances.extend(ids.iter().map(|id| &**id)),
        }
        let mut checks = BTreeSet::from(OUTLINE_CHECKS);
        checks.extend(selected.iter().map(|id| &**id));
        for instance in instances.iter().copied().chain([""]) {
            checks.extend(self.worst(instance).map(|(_, check)| check));
            // The maintenance of a service also covers its sidecar.
            for covering in [instance].into_iter().chain(instance.strip_suffix(SIDECAR)) {
                checks.extend(entry.checks.get(&*format!("{SERVICE_MAINTENANCE}{covering}")).map(|check| check.id()));
            }
        }
        view(entry, instances, checks)
    }

    /// Whether all critical checks of an instance and of its node only wait for their first results.
    pub fn only_waits(&self, instance: &str) -> bool {
        let has_failed = self
            .entry
            .checks
            .get(SERF_HEALTH)
            .is_some_and(|check| Severity::parse(check.status()) == Severity::Critical);
        let worst = [instance, ""].into_iter().filter_map(|id| self.worst(id)).min();
        !has_failed && worst.is_some_and(|(rank, _)| rank == Rank::Waiting)
    }

    /// The check that decides the state of an instance. The empty ID stands for the node itself.
    fn worst(&self, instance: &str) -> Option<(Rank, &str)> {
        let (owner, rank, check) = self.failing.range((instance.into(), Rank::Maintenance, Id::default())..).next()?;
        (**owner == *instance).then_some((*rank, check))
    }

    fn index_all(&mut self) {
        self.failing = self.entry.checks.iter().filter_map(|check| self.index_key(check)).collect();
    }

    fn index_keys(&self, entry: &NodeEntry, checks: &BTreeSet<&str>) -> Vec<(Id, Rank, Id)> {
        checks.iter().filter_map(|id| self.index_key(entry.checks.get(*id)?)).collect()
    }

    fn index_key(&self, check: &CheckRecord) -> Option<(Id, Rank, Id)> {
        let status = Severity::parse(check.status());
        if status == Severity::Passing || check.id() == SERF_HEALTH {
            return None;
        }
        let rank = if status == Severity::Maintenance || is_maintenance(check.id()) {
            Rank::Maintenance
        } else if status == Severity::Warning {
            Rank::Warning
        } else if self.waits.has(check.id()) {
            Rank::Waiting
        } else {
            Rank::Critical
        };
        Some((check.service_id().into(), rank, check.id().into()))
    }
}

/// Returns a view with those of the `services` and `checks` that the node has.
fn view<'a, 'id>(
    entry: &'a NodeEntry,
    services: impl IntoIterator<Item = &'id str>,
    checks: impl IntoIterator<Item = &'id str>,
) -> NodeView<'a> {
    let services = services.into_iter().filter_map(|id| entry.services.get(id));
    let checks = checks.into_iter().filter_map(|id| entry.checks.get(id));
    NodeView {
        services: services.map(|service| &**service as ServiceView<'a>).collect(),
        checks: checks.map(|check| &**check as CheckView<'a>).collect(),
        ..entry.bare_view()
    }
}
