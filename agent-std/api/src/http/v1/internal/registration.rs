//! Members that cannot register, in clusters of Consul's servers. Their leader ignores the gossip tag that says so. So
//! the lists of the web UI get from this agent what a Lictor leader would have written into the catalog.

use std::{collections::HashMap, sync::LazyLock};

use agent_base::{
    listed::NodeView,
    model::{HealthCheck, Map, NodeInfo, PASSING, SERF_HEALTH, WARNING},
};
use agent_listing::registration::{TAG, UNREGISTERED, is_firmware, reported_problem};

use super::{Api, ApiRequest, servers};

/// The metadata that makes lists show a node as a board.
static BOARD_META: LazyLock<Map<String>> = LazyLock::new(|| [(UNREGISTERED.to_owned(), "true".to_owned())].into());

/// The members that cannot register, by name.
pub(super) struct Problems(HashMap<String, Problem>);

struct Problem {
    /// Replaces the node's `serfHealth`.
    check: HealthCheck,
    is_board: bool,
}

impl Problems {
    /// Reads the tags of the members that this agent knows.
    pub async fn read(api: &Api, ask: &ApiRequest) -> Self {
        let problems = servers::members(api, ask).await.into_iter().filter_map(|member| {
            let tag = |name: &str| member.tags.get(name).map(String::as_str);
            let check = HealthCheck {
                output: reported_problem(tag(TAG))?,
                node: member.name.clone(),
                check_id: SERF_HEALTH.into(),
                status: WARNING.into(),
                ..HealthCheck::default()
            };
            let is_board = is_firmware(tag("build"));
            Some((member.name, Problem { check, is_board }))
        });
        Problems(problems.collect())
    }

    /// Returns the nodes with these problems applied. A node that has failed stays as it is.
    pub fn apply<'a>(&'a self, nodes: &'a [NodeInfo]) -> Vec<NodeView<'a>> {
        let mut views: Vec<NodeView<'a>> = nodes.iter().map(Into::into).collect();
        for node in &mut views {
            let Some(problem) = self.0.get(node.name) else { continue };
            let health = node.checks.iter_mut().find(|check| check.id() == SERF_HEALTH && check.status() == PASSING);
            if let Some(health) = health {
                *health = &problem.check;
            }
            if problem.is_board && node.meta.is_none_or(|meta| meta.is_empty()) {
                node.meta = Some(&BOARD_META);
            }
        }
        views
    }
}
