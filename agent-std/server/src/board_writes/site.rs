//! The site in a board's node metadata comes from its token, so the board cannot forge it.

use agent_base::{model::Map, site};
use agent_rpc::authorizer::Authorizer;
use agent_store::state::State;

/// Returns the site that the node of a board must have, which is empty for none. `None`: no token of this cluster can be bound to
/// a site, so that metadata is a label like any other.
pub(crate) fn required<'a>(state: &State, may: &'a dyn Authorizer) -> Option<&'a str> {
    may.site().or_else(|| state.acl().has_sites().then_some(""))
}

/// Sets the site in node metadata, or removes it if `required` is empty.
pub(crate) fn set(meta: &mut Option<Map<String>>, required: &str) {
    if !required.is_empty() {
        meta.get_or_insert_default().insert(site::META.to_owned(), required.to_owned());
    } else if let Some(meta) = meta {
        meta.remove(site::META);
    }
}
