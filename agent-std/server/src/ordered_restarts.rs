//! Reads which restarts of boards a command has announced, see [`agent_health::restarts::order_key`].

use agent_health::restarts::{is_ended_by, order_key};
use agent_store::state::State;

/// Whether a command has announced that it ends the start of `node` with this ID.
pub fn ends(state: &State, node: &str, start: &str) -> bool {
    let (_, entry) = state.kv(&order_key(node));
    entry.and_then(|entry| entry.value.as_ref()).is_some_and(|value| is_ended_by(&value.0, start))
}
