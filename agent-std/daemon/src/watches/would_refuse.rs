//! Lists the watches that `acl.default_policy = "deny"` would refuse, for `lictor acl enable`.
//!
//! A watch does not use the HTTP API, and its request may wait for minutes. So its rights are checked whenever the
//! settings or the agent's tokens change, and when somebody deletes the list.

use std::{sync::Arc, time::Duration};

use agent_api::http::{Api, local::REMOTE_EXEC_EVENT};
use agent_base::backoff::Backoff;
use agent_config::Settings;
use agent_rpc::{
    acl::Question,
    authorizer::{Access, Resource},
};
use tokio::sync::watch;

use super::{Watch, plan::View, settings::State};

/// Backoff after an attempt that has failed, for example without a leader. An agent whose token may not store the list
/// stays at the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));

/// Keeps the list up to date until the agent stops. `api` must enforce ACLs.
pub async fn run(mut settings: watch::Receiver<Arc<Settings>>, api: Api) {
    let Some(mut tokens) = api.local.tokens().map(|own| own.subscribe()) else { return };
    let mut backoff = BACKOFF;
    loop {
        let current = settings.borrow_and_update().clone();
        let is_listed = list(&current, &api).await;
        let changed = tokio::select! {
            changed = settings.changed() => changed,
            changed = tokens.changed() => changed,
            () = api.listing_deleted(), if is_listed => Ok(()),
            () = tokio::time::sleep(backoff.next_delay()), if !is_listed => continue,
        };
        if changed.is_err() {
            return;
        }
        backoff.reset();
    }
}

/// Returns whether everything has been stored.
async fn list(settings: &Settings, api: &Api) -> bool {
    let mut is_listed = true;
    for watch in settings.watches.iter().map(Watch::read) {
        let State::Runs { plan, .. } = &watch.state else { continue };
        for question in needs(&plan.view, &settings.node_name) {
            is_listed &= api.note_need(&watch.name, plan.token.expose(), question).await;
        }
    }
    if !settings.disable_remote_exec {
        // By default, the keys of jobs begin with the name of their event.
        let question = Question::Touch(Access::Write, Resource::KeyPrefix(REMOTE_EXEC_EVENT));
        let token = api.local.tokens().map(|own| own.agent()).unwrap_or_default();
        is_listed &= api.note_need("remote exec", &token, question).await;
    }
    is_listed && api.announce_listing().await
}

/// Returns the rights that a watch on the agent `node` needs.
fn needs<'a>(view: &'a View, node: &'a str) -> Vec<Question<'a>> {
    let read = |resource| Question::Touch(Access::Read, resource);
    match view {
        View::Key(key) => vec![read(Resource::Key(key))],
        View::KeyPrefix(prefix) => vec![read(Resource::Key(prefix))],
        View::Services => vec![read(Resource::Service(""))],
        View::Nodes => vec![read(Resource::Node(node))],
        View::Service { name, .. } | View::ChecksOf(name) => {
            vec![read(Resource::Node(node)), read(Resource::Service(name))]
        }
        View::ChecksIn(_) => vec![read(Resource::Node(node)), read(Resource::Service(""))],
        View::ConnectLeaf(name) => vec![Question::Touch(Access::Write, Resource::Service(name))],
        View::Event(_) | View::ConnectRoots => Vec::new(),
    }
}
