//! Where a node is, according to its metadata.

use agent_base::model::Map;

/// The key of the node metadata that names a node's site.
pub const SITE: &str = "site";
/// The key that names its room, in any letter case.
const ROOM: &str = "room";

/// Returns the site of a node with this metadata. It is empty if the node has none.
pub fn site(meta: Option<&Map<String>>) -> &str {
    meta.and_then(|meta| meta.get(SITE)).map_or("", String::as_str)
}

/// The same for its room.
pub(crate) fn room(meta: Option<&Map<String>>) -> &str {
    meta.into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(ROOM)).map_or("", |(_, room)| room)
}
