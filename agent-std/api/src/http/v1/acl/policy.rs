//! `/v1/acl/polic…`

use agent_base::{
    feature::Feature,
    model::{AclListRequest, AclPoliciesReply, AclPolicy, AclPolicyReply, AclReadRequest, AclSetRequest},
};
use agent_rpc::acl::Rules;
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result, decoded, delete, settle};

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    let args = |options| AclListRequest { datacenter: datacenter.clone(), options, ..AclListRequest::default() };
    let reply: AclPoliciesReply = api.read(ask, "ACL.PolicyList", args).await?;
    Ok(Reply::read(&reply.policies.unwrap_or_default(), &reply.meta))
}

/// Returns a policy as the API shows it: without the version of the rule language.
fn shown(policy: AclPolicy) -> AclPolicy {
    AclPolicy { syntax: 0, ..policy }
}

async fn read(api: &Api, ask: &ApiRequest, request: AclReadRequest) -> Result {
    let request = AclReadRequest { datacenter: api.datacenter(ask), ..request };
    let reply: AclPolicyReply =
        api.read(ask, "ACL.PolicyRead", |options| AclReadRequest { options, ..request.clone() }).await?;
    Ok(match reply.policy {
        Some(policy) => Reply::read(&shown(policy), &reply.meta),
        None => Reply { meta: Some(reply.meta), ..Reply::text(403, "ACL not found") },
    })
}

pub(super) async fn named(api: &Api, ask: &ApiRequest) -> Result {
    match ask.rest.clone() {
        name if name.is_empty() => Err(HttpError::bad("Bad request: Missing policy Name")),
        policy_name => read(api, ask, AclReadRequest { policy_name, ..AclReadRequest::default() }).await,
    }
}

/// `/v1/acl/policy` and `/v1/acl/policy/ID`
pub(super) async fn one(api: &Api, ask: &ApiRequest) -> Result {
    match ask.method.as_str() {
        "PUT" => {}
        _ if ask.rest.is_empty() => return Err(HttpError::bad("Bad request: Missing policy ID")),
        "GET" => {
            return read(api, ask, AclReadRequest { policy_id: ask.rest.clone(), ..AclReadRequest::default() }).await;
        }
        _ => return delete(api, ask, "ACL.PolicyDelete", |request, id| request.policy_id = id).await,
    }
    let names = json!({
        "ID": 0, "Name": 0, "Description": 0, "Rules": 0, "Datacenters": 0, "Hash": 0, "CreateIndex": 0, "ModifyIndex": 0,
    });
    let mut policy: AclPolicy = decoded(ask, "Policy", &names, &[])?;
    if ask.rest.is_empty() && !policy.id.is_empty() {
        return Err(HttpError::bad("Bad request: Cannot specify the ID when creating a new policy"));
    }
    settle("Policy ID", &ask.rest, &mut policy.id)?;
    if Rules::parse(&policy.rules, policy.syntax).is_ok_and(|rules| rules.mesh.is_some()) {
        api.require_feature(ask, Feature::MESH_RULE).await?;
    }
    let request = AclSetRequest {
        datacenter: api.datacenter(ask),
        policy: Some(policy),
        token: ask.token.clone(),
        ..AclSetRequest::default()
    };
    Ok(Reply::json(&shown(api.rpc.call("ACL.PolicySet", &request).await?)))
}
