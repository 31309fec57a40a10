//! Announces why this agent cannot update the catalog, unless [`denied`](super::denied) already says so. The catalog keeps
//! the last known states then, and the node still looks healthy, because it answers in gossip.

use std::{sync::Arc, time::Duration};

use agent_base::model::{NodeRequest, NodeServiceListReply, QueryOptions};
use agent_core::agent::SyncProblem;
use agent_health::Announced;
use tokio::time::{sleep, timeout};

use crate::{announcer::Announcer, local::Local};

/// How often the state of the core is read.
const INTERVAL: Duration = Duration::from_secs(2);

impl Local {
    /// Keeps the tag up to date until the driver stops.
    pub async fn announce_unsynced(self: Arc<Self>) {
        let announcer = Announcer::new(&self.handle);
        let mut was_refused = false;
        loop {
            sleep(INTERVAL).await;
            let found = self.handle.with(|agent, _| (agent.sync_problem(), agent.local().has_denied())).await;
            let Ok((problem, has_denied)) = found else { return };
            let problem = problem.filter(|problem| match problem {
                // The node's own fields cannot be written, but its services and checks can.
                SyncProblem::Denied | SyncProblem::NoToken => false,
                SyncProblem::TokenRefused => !has_denied,
                _ => true,
            });
            let is_refused = problem == Some(SyncProblem::TokenRefused);
            let is_new = !std::mem::replace(&mut was_refused, is_refused);
            // `acl enable` creates the token that the agent already has. The core would wait up to 30 s to try it again.
            if is_refused && self.is_token_known().await {
                let _ = self.handle.with(|agent, now| agent.end_sync_pause(now)).await;
                if is_new {
                    // The refusal is outdated, unless the next attempt meets it again.
                    continue;
                }
            }
            announcer.set(problem.map(|problem| Announced::Unsynced(problem.as_str().to_owned()))).await;
        }
    }

    /// Whether the servers know the agent's own token.
    async fn is_token_known(&self) -> bool {
        let request = NodeRequest {
            datacenter: self.config.datacenter.clone(),
            node: self.config.node_name.clone(),
            options: QueryOptions { token: self.own.agent(), ..QueryOptions::default() },
        };
        let read = self.rpc.call::<_, NodeServiceListReply>("Catalog.NodeServiceList", &request);
        matches!(timeout(INTERVAL, read).await, Ok(Ok(_)))
    }
}
