//! Watched hosts: external nodes whose check the servers run.
//!
//! Such a node has the metadata [`MARK`] and one service. The definition of that service's check [`CHECK`] says what to request.

mod messages;
mod secrets;

pub use self::{messages::*, secrets::*};
use crate::model::Map;

/// The node metadata of a watched host. Its value is [`MARKED`].
pub const MARK: &str = "lictor-watch";
/// The value of [`MARK`].
pub const MARKED: &str = "true";
/// The node metadata that names the agent through which the host was created. Later changes keep it.
pub const CREATOR: &str = "lictor-watch-creator";
/// The ID of the only check that servers run.
pub const CHECK: &str = "lictor-watch";

/// Whether this node metadata has the mark. That only counts on a node without an agent.
pub fn is_marked(meta: Option<&Map<String>>) -> bool {
    meta.and_then(|meta| meta.get(MARK)).is_some_and(|value| value == MARKED)
}
