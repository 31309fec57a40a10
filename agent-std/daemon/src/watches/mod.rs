//! Watches: programs and URLs that are told when something in the cluster changes.
//!
//! ```text
//! watches of a file ─written─▶ Watch { plan, handler } ─run─▶ follow ─▶ cluster: this agent's own RPC
//! command `watch` ───────────▶ plan ────────────────────────▶ follow ─▶ HTTP API of an agent
//!                                                               └─▶ handler_input: the JSON that handlers get
//! ```
//!
//! Each watch has its own task, which runs the handler to its end before it looks again. The next run includes what
//! has changed meanwhile, so the last state is never lost. A handler that hangs only delays its own watch.

mod cluster;
pub mod follow;
mod handler;
pub mod handler_input;
mod http_handler;
pub mod plan;
pub mod remote_exec;
mod settings;
pub(crate) mod would_refuse;

#[cfg(feature = "server")]
pub(crate) use handler::run as run_program;

use std::sync::Arc;

use agent_api::http::Api;
use agent_base::long_work::GivingWay;
use agent_config;
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
};

use cluster::Cluster;
use follow::Follower;
use settings::State;

pub use settings::{Watch, check};

/// A running watch. Dropping this value ends it, but a handler that has started runs to its end.
struct Running {
    watch: Watch,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Runs the watches in the settings until the agent stops. A reload ends those that are gone and starts new ones. The
/// others continue.
pub async fn run(mut settings: watch::Receiver<Arc<agent_config::Settings>>, api: Api) {
    // When this future is dropped, the set aborts its task, as `Running` aborts the watches. Jobs of `exec` that have
    // started run to their end.
    let mut jobs = JoinSet::new();
    if !settings.borrow().disable_remote_exec {
        jobs.spawn(remote_exec::run(api.clone()));
    }
    let cluster = Arc::new(Cluster::new(api));
    let mut running: Vec<Running> = Vec::new();
    loop {
        let wanted = settings.borrow_and_update().watches.iter().map(Watch::read).collect();
        running = renewed(running, wanted, |watch| start(watch, cluster.clone()));
        if settings.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the wanted watches. Those that were running before continue.
fn renewed(mut before: Vec<Running>, wanted: Vec<Watch>, start: impl Fn(&Watch) -> JoinHandle<()>) -> Vec<Running> {
    let mut running = Vec::with_capacity(wanted.len());
    for watch in wanted {
        running.push(match before.iter().position(|old| old.watch == watch) {
            Some(at) => before.swap_remove(at),
            None => Running { task: start(&watch), watch },
        });
    }
    running
}

fn start(watch: &Watch, cluster: Arc<Cluster>) -> JoinHandle<()> {
    let (plan, handler) = match &watch.state {
        State::Runs { plan, handler } => (plan.clone(), handler.clone()),
        State::Never(why) => {
            log::warn!(target: "agent", "{}: {why}: its handler is never run", watch.name);
            return tokio::spawn(async {});
        }
        State::Wrong(why) => {
            log::error!(target: "agent", "Failed to parse watch: {}: {why}: its handler is never run", watch.name);
            return tokio::spawn(async {});
        }
    };
    // A watch may read many keys.
    tokio::spawn(GivingWay::new(Box::pin(async move {
        let mut follower = Follower::new(plan, |sentence| log::error!(target: "agent.watch", "{sentence}"));
        loop {
            let change = follower.next(&*cluster).await;
            // The handler has its own task, so that it is not interrupted if a reload ends the watch.
            let told = tokio::spawn(handler.clone().tell(change));
            if let Err(error) = told.await {
                log::error!(target: "agent", "Failed to run watch handler: watch_handler={handler} error=\"{error}\"");
            }
        }
    })))
}

#[cfg(test)]
mod tests;
