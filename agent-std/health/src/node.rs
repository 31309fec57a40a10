//! A node with an index of its checks. One node may have thousands of services and checks, so nothing may read all of its
//! checks for each of them.

use std::ops::Deref;

use agent_base::{
    listed::{CheckView, NodeView, ServiceView},
    model::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE, is_maintenance},
};

use crate::{Awaited, Counts, Severity};

/// The end of the ID of a sidecar, and of its default name. The rest is that of its service.
pub const SIDECAR: &str = "-sidecar-proxy";

/// A node of the catalog. Creating it takes O(n log n) for n checks, and each lookup O(log n).
pub struct Node<'a> {
    view: &'a NodeView<'a>,
    /// Its checks, sorted by the IDs of their services. Those of the node itself come first.
    by_service: Vec<CheckView<'a>>,
    /// The IDs of the instances in maintenance, sorted.
    maintained: Vec<&'a str>,
    /// Whether the other members do not reach it, so that its other checks only have their last status.
    pub(crate) has_failed: bool,
    /// Whether it is a board that was provisioned, and has never joined.
    pub has_never_joined: bool,
    /// The check that says that the whole node is in maintenance.
    pub(crate) maintenance: Option<CheckView<'a>>,
}

impl<'a> Node<'a> {
    pub(crate) fn new(view: &'a NodeView<'a>) -> Self {
        let mut by_service = view.checks.clone();
        by_service.sort_by_key(|check| check.service_id());
        let mut maintained: Vec<&str> =
            view.checks.iter().filter_map(|check| check.id().strip_prefix(SERVICE_MAINTENANCE)).collect();
        maintained.sort_unstable();
        let maintenance = view.checks.iter().copied().find(|check| check.id() == NODE_MAINTENANCE);
        let has_never_joined = Awaited::of_node(view) == Some(Awaited::First);
        let has_failed = has_failed(view) && !has_never_joined;
        Node { view, by_service, maintained, has_failed, has_never_joined, maintenance }
    }

    /// Returns the checks of the node itself, which count for all its instances.
    pub(crate) fn own_checks(&self) -> &[CheckView<'a>] {
        &self.by_service[..self.by_service.partition_point(|check| check.service_id().is_empty())]
    }

    /// Returns the checks of an instance, without those of the node.
    pub(crate) fn checks_of(&self, service: ServiceView<'_>) -> &[CheckView<'a>] {
        self.checks_of_id(service.id())
    }

    /// The same for the ID of an instance.
    pub(crate) fn checks_of_id(&self, id: &str) -> &[CheckView<'a>] {
        let is_before = |check: &CheckView<'_>| check.service_id().is_empty() || check.service_id() < id;
        let rest = &self.by_service[self.by_service.partition_point(is_before)..];
        &rest[..rest.iter().take_while(|check| check.service_id() == id).count()]
    }

    /// Whether the instance `id` is in maintenance, or is the sidecar of one that is. Its alias check fails then.
    pub(crate) fn is_maintained(&self, id: &str) -> bool {
        let is_it = |id: &str| self.maintained.binary_search(&id).is_ok();
        !id.is_empty() && (is_it(id) || id.strip_suffix(SIDECAR).is_some_and(is_it))
    }

    /// Returns the status of one of its checks. It is a maintenance if that explains why the check does not pass.
    pub(crate) fn status_of(&self, check: CheckView<'_>) -> Severity {
        match Severity::parse(check.status()) {
            Severity::Passing => Severity::Passing,
            _ if is_maintenance(check.id()) || self.is_maintained(check.service_id()) => Severity::Maintenance,
            _ if self.has_never_joined && check.id() == SERF_HEALTH => Severity::Warning,
            status => status,
        }
    }

    /// Counts some of its checks by status.
    pub(crate) fn count(&self, checks: &[CheckView<'_>]) -> Counts {
        let mut counts = Counts::default();
        checks.iter().for_each(|check| counts.add(self.status_of(*check)));
        counts
    }
}

impl<'a> Deref for Node<'a> {
    type Target = NodeView<'a>;

    fn deref(&self) -> &NodeView<'a> {
        self.view
    }
}

/// Whether the other members do not reach this node. It reads all its checks.
pub(crate) fn has_failed(node: &NodeView<'_>) -> bool {
    node.checks.iter().any(|check| check.id() == SERF_HEALTH && Severity::parse(check.status()) == Severity::Critical)
}
