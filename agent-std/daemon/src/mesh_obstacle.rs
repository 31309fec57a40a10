//! Shows in `members` and `status` of all agents that a server runs without the mesh that its settings ask for.

use agent_config::MeshObstacle;

use crate::{
    driver::{AgentKind, Handle},
    tags,
};

/// The gossip tag with the name of the setting that is the cause.
pub const TAG: &str = "mesh_off";

/// Sets the tag. These settings only change with a restart.
pub(super) async fn announce(handle: Handle<AgentKind>, obstacle: MeshObstacle) {
    if let Err(error) = tags::set(&handle, TAG, obstacle.key().to_owned()).await {
        log::warn!("other members cannot be told that the service mesh is off: {error}");
    }
}

/// Says what the value of [`TAG`] means.
pub(super) fn trouble(value: &str) -> String {
    format!("its service mesh is off because of connect.{}: its log says why", value.escape_debug())
}
