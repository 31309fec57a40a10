//! Keeps out of the raft log what one of the servers does not support.
//!
//! A server of a release without the service mesh stops at an intention or at the authority's configuration. During an
//! upgrade, that would cost the quorum. For other features, see [`agent_base::feature`].

use agent_base::{feature::Feature, member::MemberInfo};
use agent_store::raft;

use crate::{
    leader::autopilot::member_of,
    server::{Server, ServerConfig},
};

/// What to assume of a server that gossip does not know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// For an operator's change: a denial must not wait for a server that has failed.
    HasMesh,
    /// For what a leader does by itself, which may be before gossip has found the others.
    Waits,
}

impl Server {
    /// On the leader, whether all other servers that gossip knows have a feature.
    pub fn all_support(&self, wanted: Feature) -> bool {
        feature(&self.shared.config, wanted).is_ok()
    }
}

/// Checks on the leader that all other servers have the mesh.
///
/// # Errors
/// The first server that does not, and what to do about it.
pub(crate) fn mesh(config: &ServerConfig, unknown: Unknown) -> Result<(), String> {
    check(&others(config), &(config.members)(), unknown)
}

/// Checks on the leader that all other servers that gossip knows have a feature.
///
/// # Errors
/// The first server that does not, and what to do about it.
pub(crate) fn feature(config: &ServerConfig, feature: Feature) -> Result<(), String> {
    let (servers, members) = (others(config), (config.members)());
    let mut known = servers.iter().filter_map(|server| member_of(server, &members));
    known.try_for_each(|member| feature.require(&member.name, member.peer()))
}

/// The servers other than the leader.
pub(crate) fn others(config: &ServerConfig) -> Vec<raft::Server> {
    let (mut servers, leader) = (config.consensus.configuration().0, config.consensus.view().leader);
    servers.retain(|server| Some(server.address) != leader);
    servers
}

fn check(servers: &[raft::Server], members: &[MemberInfo], unknown: Unknown) -> Result<(), String> {
    servers.iter().try_for_each(|server| match member_of(server, members) {
        Some(member) if !member.peer().supports(Feature::MESH) => Err(format!(
            "the server {:?} has no service mesh yet: upgrade it and set connect.enabled there, or remove it. \
             If it has both, `lictor status` names the setting that turns its mesh off",
            member.name
        )),
        None if unknown == Unknown::Waits => Err(format!(
            "the server {:?} is not a member, so it is unknown whether it has the service mesh",
            server.name
        )),
        _ => Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use agent_base::peer::MESH_TAG;
    use agent_core::pool::MemberStatus;

    use super::*;

    #[test]
    fn only_servers_of_the_raft_configuration_count_and_each_with_its_latest_name() {
        let address = ([127, 0, 0, 1], 8300).into();
        let servers = [raft::Server { id: "a".into(), name: "s".into(), address, suffrage: raft::Suffrage::Voter }];
        let member = |name: &str, id: &str, status, has_mesh: bool| {
            let tags = [("id", id)].into_iter().chain(has_mesh.then_some((MESH_TAG, "1")));
            let tags = tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).collect();
            MemberInfo { name: name.into(), address, status, tags, vsn: [0; 6] }
        };
        let members = [
            member("former", "a", MemberStatus::Left, false),
            member("s", "a", MemberStatus::Alive, true),
            member("client", "b", MemberStatus::Alive, false),
        ];
        assert_eq!(check(&servers, &members, Unknown::Waits), Ok(()));
        let why = check(&servers, &[member("s", "a", MemberStatus::Failed, false)], Unknown::HasMesh).unwrap_err();
        assert!(why.starts_with("the server \"s\" has no service mesh yet"), "{why}");
        assert_eq!(check(&servers, &[], Unknown::HasMesh), Ok(()));
        assert!(check(&servers, &[], Unknown::Waits).unwrap_err().contains("is not a member"));
    }
}
