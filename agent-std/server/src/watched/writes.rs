//! What may be written to a watched host, besides the usual [permissions](crate::endpoint::permissions). These rules
//! hold for `Watch`, `Catalog` and transactions alike.

use agent_base::{
    feature::Feature,
    model::{HealthCheck, Map},
    name_case::same,
    watched::{self, CHECK},
};
use agent_config::definition::Check;
use agent_core::pool::MemberStatus;
use agent_health::board_acls;
use agent_rpc::authorizer::Authorizer;
use agent_store::state::State;

use super::{MAX_HOSTS, is_watched};
use crate::{channel::is_key, server::Shared, support};

/// Refuses the tokens of boards and sites. They are used in places that the cluster's owner does not control.
pub(crate) fn require_trust(state: &State, secret: &str, may: &dyn Authorizer) -> Result<(), String> {
    let acl = state.acl();
    let links = acl.token(secret).into_iter().flat_map(|token| token.policies.iter().flatten());
    let mut policies = links.filter_map(|link| acl.policies.get(&link.id));
    let has_board_policy = policies.any(|policy| board_acls::is_policy_name(&policy.name));
    if has_board_policy || is_key(state, secret) || may.site().is_some() {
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
    /// Checks the write of the token `secret`. One that concerns no watched host always passes.
    pub fn validate(&self, shared: &Shared, secret: &str, may: &dyn Authorizer) -> Result<(), String> {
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
        require_trust(&state, secret, may)?;
        if let Some(check) = self.check {
            if check.service_id.is_empty() {
                return Err(format!("the check {CHECK} needs a ServiceID"));
            }
            Check::of_watched_host(&check.definition)?;
            // An older server would show the secrets, and would not check the host while it leads.
            support::feature(&shared.config, Feature::WATCHED_HOSTS)?;
        }
        if marks && !exists && shared.hosts().count() >= MAX_HOSTS {
            return Err(format!("the servers already watch {MAX_HOSTS} hosts, which is the limit"));
        }
        Ok(())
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

/// Whether a member of the gossip pool has this name.
pub(crate) fn is_member(shared: &Shared, name: &str) -> bool {
    (shared.config.members)().iter().any(|member| member.status != MemberStatus::Left && same(&member.name, name))
}

fn reserved(node: &str) -> String {
    format!("Node name {node} is reserved by a watched host: use another name, or deregister that host")
}
