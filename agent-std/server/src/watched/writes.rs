//! What may be written to a watched host, besides the usual [permissions](crate::endpoint::permissions). These rules
//! hold for `Watch`, `Catalog` and transactions alike.

use std::sync::atomic::Ordering;

use agent_base::{
    feature::Feature,
    model::{CheckDefinition, HealthCheck, Map, SERF_HEALTH},
    name_case::same,
    watched::{self, CHECK, HIDDEN},
};
use agent_config::definition::Check;
use agent_rpc::authorizer::Authorizer;
use agent_store::state::State;

use super::{MAX_HOSTS, is_watched};
use crate::{server::Shared, support};

/// Refuses the tokens of boards and sites. They are used in places that the cluster's owner does not control.
pub(crate) fn require_trust(may: &dyn Authorizer) -> Result<(), String> {
    if may.is_of_board() || may.site().is_some() {
        return Err("Permission denied: the token of a board or site cannot change a watched host".to_owned());
    }
    Ok(())
}

/// One write to a node.
pub(crate) struct Write<'a> {
    pub node: &'a str,
    pub meta: NewMeta<'a>,
    /// The check [`CHECK`], if it is written.
    pub check: Option<&'a HealthCheck>,
}

/// What a write does to the metadata of its node.
#[derive(Clone, Copy)]
pub(crate) enum NewMeta<'a> {
    Same,
    Set(Option<&'a Map<String>>),
}

/// Whether servers would run this check on a watched host.
pub(crate) fn is_their_check(check: &HealthCheck) -> bool {
    check.check_id == CHECK || check.check_id.is_empty() && check.name == CHECK
}

impl Write<'_> {
    /// Checks the write of a token. One that concerns no watched host always passes.
    pub fn validate(&self, shared: &Shared, may: &dyn Authorizer) -> Result<(), String> {
        let state = shared.config.store.state();
        let exists = state.node(self.node).is_some_and(is_watched);
        let marks = matches!(self.meta, NewMeta::Set(meta) if watched::is_marked(meta));
        if !exists && !marks && self.check.is_none() {
            return Ok(());
        }
        let unmarks = matches!(self.meta, NewMeta::Set(_)) && !marks;
        if exists && unmarks {
            return Err(reserved(self.node));
        }
        require_trust(may)?;
        if state.node(self.node).is_some_and(|entry| entry.checks.contains(SERF_HEALTH)) {
            return Err(format!("{} is the node of an agent, so it cannot be a watched host", self.node));
        }
        if let Some(check) = self.check {
            if shared.watched.is_blocked.load(Ordering::Relaxed) {
                return Err("the leader's http_config.block_endpoints forbids registering services".to_owned());
            }
            if check.service_id.is_empty() {
                return Err(format!("the check {CHECK} needs a ServiceID"));
            }
            let definition = with_stored_secrets(&state, self.node, &check.definition);
            Check::of_watched_host(&definition)?;
            let headers = definition.header.iter().flat_map(Map::values).flatten().flatten().map(String::as_str);
            if definition.http.split(['/', '?', '&', '=', '@']).chain(headers).any(|part| part == HIDDEN) {
                return Err(format!(
                    "{HIDDEN} stands for a hidden value: send the whole URL and headers to change them"
                ));
            }
            // An older server would show the secrets, and would not check the host while it leads.
            support::feature(&shared.config, Feature::WATCHED_HOSTS)?;
        }
        if marks && !exists && shared.hosts().count() >= MAX_HOSTS {
            return Err(format!("the servers already watch {MAX_HOSTS} hosts, which is the limit"));
        }
        Ok(())
    }
}

/// A caller who has only read the catalog sends the URL and the headers back as they were shown.
pub(crate) fn with_stored_secrets(state: &State, node: &str, given: &CheckDefinition) -> CheckDefinition {
    let mut definition = given.clone();
    if let Some(stored) = state.node(node).and_then(|entry| entry.checks.get(CHECK)?.definition()) {
        let shown = watched::without_secrets(stored.clone());
        if shown.http == given.http && shown.header == given.header {
            definition.http.clone_from(&stored.http);
            definition.header.clone_from(&stored.header);
        }
    }
    definition
}

/// Completes a check that comes without a trial. Only the servers have its result, so it keeps their status. A new
/// definition has no output until they have run it.
pub(crate) fn complete(state: &State, node: &str, check: &mut HealthCheck) {
    check.definition = with_stored_secrets(state, node, &check.definition);
    check.output.clear();
    let Some(stored) = state.node(node).and_then(|entry| entry.checks.get(CHECK)) else { return };
    check.status = stored.status().into();
    if stored.definition() == Some(&check.definition) {
        check.output = stored.output().into();
    }
}

/// Refuses a change of a watched host's services and checks while an agent has its name. That agent takes the node for its own,
/// and would deregister the service.
pub(crate) fn protect_from_namesake(shared: &Shared, node: &str) -> Result<(), String> {
    if shared.config.store.state().node(node).is_some_and(is_watched) && is_member(shared, node) {
        return Err(reserved(node));
    }
    Ok(())
}

/// Whether a member of the gossip pool has this name. One that has left may return.
pub(crate) fn is_member(shared: &Shared, name: &str) -> bool {
    (shared.config.members)().iter().any(|member| same(&member.name, name))
}

fn reserved(node: &str) -> String {
    format!("Node name {node} is reserved by a watched host: use another name, or deregister that host")
}
