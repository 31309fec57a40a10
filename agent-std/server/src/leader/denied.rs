//! Marks checks critical that their agent cannot write, because their token is refused. Gossip is trusted with no other
//! change of a check: each member can already make a whole node critical.

use agent_base::{
    member::MemberInfo,
    model::{CRITICAL, HealthCheck, RegisterRequest, SERF_HEALTH},
};
use agent_health::Announced;
use agent_rpc::RpcError;

use super::Leader;

const OUTPUT: &str = "its agent has announced by gossip that this check fails. It cannot write the output or a recovery, \
                      because the servers refuse the check's ACL token";

impl Leader {
    pub(super) async fn mark_denied_checks(&self, member: &MemberInfo) -> Result<(), RpcError> {
        let ids = |one| if let Announced::DeniedCritical(ids) = one { Some(format!(",{ids},")) } else { None };
        let Some(ids) = Announced::of(member).find_map(ids) else { return Ok(()) };
        let Some(node) = self.server.store().state().node(&member.name).map(|node| node.info()) else { return Ok(()) };
        let is_named =
            |check: &HealthCheck| check.check_id != SERF_HEALTH && ids.contains(&format!(",{},", check.check_id));
        for check in node.checks.into_iter().flatten().filter(|check| check.status != CRITICAL && is_named(check)) {
            self.register(RegisterRequest {
                id: node.id.clone(),
                node: node.node.clone(),
                address: node.address.clone(),
                check: Some(HealthCheck { status: CRITICAL.into(), output: OUTPUT.into(), ..check }),
                skip_node_update: true,
                ..RegisterRequest::default()
            })
            .await?;
        }
        Ok(())
    }
}
