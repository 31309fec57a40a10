//! Finds boards that have never registered anything. Older firmware has no gossip tag to say that it cannot.
//!
//! A board without metadata, services and checks writes nothing if the leader's record of its node is correct. It would
//! look like a board that cannot write. So the leader adds the metadata [`UNREGISTERED`], which a board that can write
//! replaces in its next sync.

use std::{collections::HashMap, time::Duration};

use agent_base::{
    member::MemberInfo,
    model::{Map, RegisterRequest, SERF_HEALTH},
};
use agent_health::registration::UNREGISTERED;
use agent_store::state::{HasId as _, NodeEntry, State};
use tokio::time::Instant;

/// How long a board may take to register. After a failed call, it tries again within 30 s.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(45);

/// The live boards that have registered nothing, and since when this leader knows them.
#[derive(Default)]
pub(super) struct Unregistered(HashMap<String, Instant>);

impl Unregistered {
    /// Notes that a board has registered nothing. Returns whether its grace period is over.
    pub fn is_overdue(&mut self, name: &str, now: Instant) -> bool {
        now.duration_since(*self.0.entry(name.to_owned()).or_insert(now)) >= GRACE_PERIOD
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}

/// Whether `member` is a board, and the catalog has only what a leader has written about it.
pub(super) fn is_unregistered(member: &MemberInfo, known: Option<&NodeEntry>) -> bool {
    member.peer().is_board()
        && known.is_none_or(|entry| {
            lacks_own_meta(entry)
                && entry.services.is_empty()
                && entry.checks.iter().all(|check| check.id() == SERF_HEALTH)
        })
}

/// Whether a leader has created this node for an agent that has not sent its metadata since. So its site is unknown,
/// unless a token has given it one.
pub(crate) fn is_placeholder(entry: &NodeEntry) -> bool {
    lacks_own_meta(entry) && entry.checks.contains(SERF_HEALTH)
}

/// Returns an agent's registration of a service or check as one that also fills in its node, if that is a placeholder.
/// The agent does not know that its node was deleted, and would only notice it in its next full sync.
pub(crate) fn with_node_fields(request: &RegisterRequest, state: &State) -> Option<RegisterRequest> {
    let has_fields = !request.address.is_empty() && request.node_meta.as_ref().is_some_and(|meta| !meta.is_empty());
    if !request.skip_node_update || !has_fields || request.id.is_empty() {
        return None;
    }
    let entry = state.node(&request.node)?;
    let is_own = entry.node.id.eq_ignore_ascii_case(&request.id);
    (is_own && is_placeholder(entry)).then(|| RegisterRequest { skip_node_update: false, ..request.clone() })
}

/// Agents always send metadata, even if it is empty.
fn lacks_own_meta(entry: &NodeEntry) -> bool {
    entry.node.meta.is_none() || is_marked(entry)
}

pub(super) fn is_marked(entry: &NodeEntry) -> bool {
    entry.node.meta.as_ref().is_some_and(|meta| meta.contains_key(UNREGISTERED))
}

/// Adds [`UNREGISTERED`] to a node's metadata, or removes it.
pub(super) fn set_mark(meta: &mut Option<Map<String>>, is_unregistered: bool) {
    let meta = meta.get_or_insert_default();
    if is_unregistered {
        meta.insert(UNREGISTERED.to_owned(), "true".to_owned());
    } else {
        meta.remove(UNREGISTERED);
    }
}
