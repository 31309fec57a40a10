//! Samples the readings of boards and devices for their [plots](agent_health::readings::plots).
//!
//! Every server does so from its own store, so a new leader has the same plots as the former one. Nothing is written.

use std::{collections::BTreeMap, time::Duration};

use agent_base::{
    listed::NodeView,
    long_work::{self, GivingWay},
    os::uptime,
    sync::lock,
    time::unix_millis,
};
use agent_config::DeviceGateway;
use agent_health::{Gateway, Health, NodeKind};
use agent_store::state::State;
use tokio::time::sleep;

use crate::server::{Server, Shared};

/// Time between two samples. It is shorter than a step of the plots, so that an election leaves no gap, and a new
/// reading soon has a point.
const INTERVAL: Duration = Duration::from_secs(60);
/// A store is current for this long after the last contact with a leader. That is longer than an election usually takes.
const MAX_STALE: Duration = Duration::from_secs(10);
/// Time in which a server catches up with the leader after a start, a pause or a partition.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Runs for ever.
pub async fn run(server: Server) {
    let shared = &*server.shared;
    loop {
        sleep(INTERVAL - CATCH_UP).await;
        let (began, was_current) = (uptime(), shared.has_current_store());
        sleep(CATCH_UP).await;
        let now = uptime();
        let was_paused = now.saturating_sub(began) > 2 * CATCH_UP;
        if was_current && !was_paused && shared.has_current_store() {
            GivingWay::new(Box::pin(shared.sample_readings(now))).await;
        }
    }
}

impl Shared {
    /// Whether this server knows the present outputs of checks.
    pub(crate) fn has_current_store(&self) -> bool {
        self.view().last_contact.is_some_and(|age| age <= MAX_STALE)
    }

    /// Takes a sample at the uptime `now`.
    pub(crate) async fn sample_readings(&self, now: Duration) {
        let state = self.config.store.state();
        if state.nodes().count() >= long_work::LONG {
            long_work::begins().await;
        }
        let embedded = state.nodes().map(NodeView::from).filter(|node| NodeKind::of(node).is_embedded());
        let nodes = with_gateways(&state, embedded.collect());
        let health = Health::new(&nodes, self.findings(unix_millis()), false);
        lock(&self.plots).record(now, &health);
    }
}

/// Adds the gateways to `nodes`, if any of those is a device. They decide whether its readings are current.
pub(crate) fn with_gateways<'a>(state: &'a State, nodes: Vec<NodeView<'a>>) -> Vec<NodeView<'a>> {
    let mut gateways: Vec<_> = nodes.iter().filter_map(|node| state.node(Gateway::of_device(node)?)).collect();
    if nodes.iter().any(|node| Gateway::of_device(node).is_some()) {
        gateways.extend(state.instances(DeviceGateway::SERVICE).1.map(|(node, _)| node));
    }
    let mut by_name: BTreeMap<&str, NodeView<'a>> = nodes.into_iter().map(|node| (node.name, node)).collect();
    for gateway in gateways {
        by_name.entry(&gateway.node.node).or_insert_with(|| gateway.into());
    }
    by_name.into_values().collect()
}
