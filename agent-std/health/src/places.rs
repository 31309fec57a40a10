//! Where a node is, according to its metadata.

use agent_base::model::Map;

/// The key of the node metadata that names a node's room, in any letter case.
const ROOM: &str = "room";

/// Returns the room of a node with this metadata. It is empty if the node has none.
pub(crate) fn room(meta: Option<&Map<String>>) -> &str {
    meta.into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(ROOM)).map_or("", |(_, room)| room)
}
