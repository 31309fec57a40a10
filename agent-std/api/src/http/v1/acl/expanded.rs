//! `?expanded`: a token together with everything that decides its rights.

use agent_base::model::{
    AclBatchRequest, AclLink, AclPolicy, AclPolicyBatchReply, AclRole, AclRolesReply, AclToken, QueryOptions,
};
use agent_config::{AclDefault, AclDown};
use agent_rpc::acl::TokenRules;
use serde::Serialize;

use super::{Api, ApiRequest, HttpError};
use crate::http::read::options_at_once;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Expanded {
    /// Those of the token and its roles, and one for each identity and templated policy.
    expanded_policies: Vec<AclPolicy>,
    expanded_roles: Vec<AclRole>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    default_policy: &'static str,
    #[serde(rename = "AgentACLDownPolicy")]
    down_policy: &'static str,
    resolved_by_agent: String,
    #[serde(flatten)]
    token: AclToken,
}

fn ids(links: &Option<Vec<AclLink>>) -> impl Iterator<Item = String> {
    links.iter().flatten().map(|link| link.id.clone())
}

/// Reads the roles and policies of a token. `is_own`: it is the token of the request, which needs no right for that.
pub(super) async fn of(api: &Api, ask: &ApiRequest, token: AclToken, is_own: bool) -> Result<Expanded, HttpError> {
    let (of_roles, of_policies) = match is_own {
        true => ("ACL.RoleResolve", "ACL.PolicyResolve"),
        false => ("ACL.RoleBatchRead", "ACL.PolicyBatchRead"),
    };
    let options = options_at_once(api, ask)?;
    let options = if is_own { QueryOptions { token: token.secret_id.clone(), ..options } } else { options };
    let request = AclBatchRequest { datacenter: api.datacenter(ask), options, ..AclBatchRequest::default() };
    let wanted = AclBatchRequest { role_ids: Some(ids(&token.roles).collect()), ..request.clone() };
    let roles = api.rpc.call::<_, AclRolesReply>(of_roles, &wanted).await?.roles.unwrap_or_default();
    let mut linked: Vec<_> = ids(&token.policies).chain(roles.iter().flat_map(|role| ids(&role.policies))).collect();
    linked.sort_unstable();
    linked.dedup();
    let wanted = AclBatchRequest { policy_ids: Some(linked), ..request };
    let mut policies = api.rpc.call::<_, AclPolicyBatchReply>(of_policies, &wanted).await?.policies.unwrap_or_default();
    policies.extend(TokenRules::without_policies(&token, &roles).as_policies());
    let acl = &api.settings.acl;
    Ok(Expanded {
        expanded_policies: policies,
        expanded_roles: roles,
        default_policy: if acl.default_policy == AclDefault::Allow { "allow" } else { "deny" },
        down_policy: match acl.down_policy {
            AclDown::Allow => "allow",
            AclDown::Deny => "deny",
            AclDown::ExtendCache => "extend-cache",
            AclDown::AsyncCache => "async-cache",
        },
        resolved_by_agent: api.settings.node_name.clone(),
        token,
    })
}
