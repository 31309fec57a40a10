//! `/v1/acl/role…`

use agent_base::feature::Feature;
use agent_base::model::{AclListRequest, AclReadRequest, AclRole, AclRoleReply, AclRolesReply, AclSetRequest};
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result, decoded, delete, settle, template};

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, policy) = (api.datacenter(ask), ask.params.first("policy").to_owned());
    let args = |options| AclListRequest {
        datacenter: datacenter.clone(),
        policy: policy.clone(),
        options,
        ..AclListRequest::default()
    };
    let reply: AclRolesReply = api.read(ask, "ACL.RoleList", args).await?;
    Ok(Reply::read(&reply.roles.unwrap_or_default(), &reply.meta))
}

async fn read(api: &Api, ask: &ApiRequest, request: AclReadRequest) -> Result {
    let request = AclReadRequest { datacenter: api.datacenter(ask), ..request };
    let reply: AclRoleReply =
        api.read(ask, "ACL.RoleRead", |options| AclReadRequest { options, ..request.clone() }).await?;
    Ok(match reply.role {
        Some(role) => Reply::read(&role, &reply.meta),
        None => Reply::empty().with_status(404),
    })
}

pub(super) async fn named(api: &Api, ask: &ApiRequest) -> Result {
    match ask.rest.clone() {
        name if name.is_empty() => Err(HttpError::bad("Bad request: Missing role Name")),
        role_name => read(api, ask, AclReadRequest { role_name, ..AclReadRequest::default() }).await,
    }
}

/// `/v1/acl/role` and `/v1/acl/role/ID`
pub(super) async fn one(api: &Api, ask: &ApiRequest) -> Result {
    match ask.method.as_str() {
        "PUT" => {}
        _ if ask.rest.is_empty() => return Err(HttpError::bad("Bad request: Missing role ID")),
        "GET" => {
            return read(api, ask, AclReadRequest { role_id: ask.rest.clone(), ..AclReadRequest::default() }).await;
        }
        _ => return delete(api, ask, "ACL.RoleDelete", |request, id| request.role_id = id).await,
    }
    let names = json!({
        "ID": 0, "Name": 0, "Description": 0, "Policies": [{"ID": 0, "Name": 0}],
        "ServiceIdentities": [{"ServiceName": 0, "Datacenters": 0}],
        "NodeIdentities": [{"NodeName": 0, "Datacenter": 0}],
        "TemplatedPolicies": template::names(), "Hash": 0, "CreateIndex": 0, "ModifyIndex": 0,
    });
    let mut role: AclRole = decoded(ask, "Role", &names, &[])?;
    settle("Role ID", &ask.rest, &mut role.id)?;
    if role.templated_policies.as_ref().is_some_and(|all| !all.is_empty()) {
        api.require_feature(ask, Feature::TEMPLATED_POLICIES).await?;
    }
    let request = AclSetRequest {
        datacenter: api.datacenter(ask),
        role: Some(role),
        token: ask.token.clone(),
        ..AclSetRequest::default()
    };
    Ok(Reply::json(&api.rpc.call::<_, AclRole>("ACL.RoleSet", &request).await?))
}
