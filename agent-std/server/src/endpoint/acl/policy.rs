//! The RPC methods for ACL policies.

use agent_base::text::uuid;
use agent_rpc::acl::Rules;
use agent_store::{
    acl_builtin::{GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY},
    acl_hash,
    state::AclGone,
};

use super::*;

pub(super) async fn read(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, args: &AclReadRequest| {
        let policies = &context.state.acl().policies;
        let by_id = args.policy_name.is_empty();
        if by_id {
            check_id("policy", &args.policy_id)?;
        }
        let found = if by_id { policies.get(&args.policy_id) } else { policies.by_name(&args.policy_name) };
        let policy = found.map(|policy| (**policy).clone());
        Ok((context.state.acl_stamp()[1], AclPolicyReply { policy, ..<_>::default() }))
    })
    .await
}

pub(super) async fn batch_read(acls: AclCall<'_>) -> CallResult {
    acls.read_without_right(|context, args: &AclBatchRequest| {
        let ids = args.policy_ids.iter().flatten().filter(|_| context.may.allows_acl(Access::Read));
        let policies = ids.filter_map(|id| context.state.acl().policies.get(id)).map(|policy| (**policy).clone());
        let policies = Some(policies.collect());
        Ok((context.state.acl_stamp()[1], AclPolicyBatchReply { policies, ..<_>::default() }))
    })
    .await
}

pub(super) async fn list(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, _: &AclListRequest| {
        let stub = |policy: &Arc<AclPolicy>| AclPolicyStub {
            id: policy.id.clone(),
            name: policy.name.clone(),
            description: policy.description.clone(),
            datacenters: policy.datacenters.clone(),
            hash: policy.hash.clone(),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        };
        let policies = Some(context.state.acl().policies.iter().map(stub).collect());
        Ok((context.state.acl_stamp()[1], AclPoliciesReply { policies, ..<_>::default() }))
    })
    .await
}

pub(super) async fn set(acls: AclCall<'_>) -> CallResult {
    let mut args: AclSetRequest = acls.call.decode()?;
    args.datacenter.clone_from(&acls.tokens.primary);
    acls.change(&args, |state| {
        let policy = checked(args.policy.clone().unwrap_or_default(), state.acl())?;
        if Rules::parse(&policy.rules, policy.syntax).is_ok_and(|rules| rules.mesh.is_some()) {
            acls.call.require_feature(Feature::MESH_RULE)?;
        }
        let id = policy.id.clone();
        let change = AclChange { policies: vec![policy], ..<_>::default() };
        Ok((change, move |state: &State| state.acl().policies.get(&id).map(|policy| (**policy).clone())))
    })
    .await
}

/// Returns the name in messages of the built-in policy with this ID.
fn built_in(id: &str) -> Option<&'static str> {
    match id {
        GLOBAL_MANAGEMENT => Some("global-management"),
        GLOBAL_READ_ONLY => Some("global-read-only"),
        _ => None,
    }
}

/// Checks a policy and returns it as it will be stored.
fn checked(mut policy: AclPolicy, acl: &AclTables) -> Result<AclPolicy, CallError> {
    let refuse = |text: String| Err(CallError::refused(text));
    if policy.name.is_empty() {
        return refuse("Invalid Policy: no Name is set".into());
    }
    if !names::is_policy(&policy.name) {
        let rule = "invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
        return refuse(format!("Invalid Policy: {rule}"));
    }
    let is_new = policy.id.is_empty();
    if is_new {
        policy.id = uuid();
    } else if !is_uuid(&policy.id) {
        return refuse("Policy ID invalid UUID".into());
    }
    if acl.policies.is_taken(&policy) {
        let kind = if is_new { "Policy" } else { "policy" };
        let named = if is_new { "Name" } else { "name" };
        return refuse(format!("Invalid Policy: A {kind} with {named} {:?} already exists", policy.name));
    }
    let known = acl.policies.get(&policy.id);
    let built_in = built_in(&policy.id);
    if policy.name.starts_with("builtin/") && built_in.is_none() {
        return refuse("Invalid Policy: names that begin with \"builtin/\" are reserved".into());
    }
    match known {
        None if !is_new => return refuse(format!("cannot find policy {}", policy.id)),
        Some(known) if built_in.is_some() => {
            let changed = match () {
                () if policy.datacenters.is_some() => "Changing the Datacenters of",
                () if policy.rules != known.rules => "Changing the Rules for",
                () => "",
            };
            if !changed.is_empty() {
                let name = built_in.unwrap_or_default();
                return refuse(format!("{changed} the builtin {name} policy is not permitted"));
            }
        }
        _ => drop(Rules::parse(&policy.rules, policy.syntax).map_err(|error| CallError::refused(error.to_string()))?),
    }
    policy.hash = acl_hash::policy(&policy);
    Ok(policy)
}

pub(super) async fn delete(acls: AclCall<'_>) -> CallResult {
    let mut args: AclDeleteRequest = acls.call.decode()?;
    args.datacenter.clone_from(&acls.tokens.primary);
    acls.change(&args, |state| {
        if let Some(name) = built_in(&args.policy_id) {
            let text = format!("Delete operation not permitted on the builtin {name} policy");
            return Err(CallError::refused(text));
        }
        let known = state.acl().policies.get(&args.policy_id);
        let gone = AclGone { policies: known.iter().map(|policy| policy.id.clone()).collect(), ..<_>::default() };
        let name = known.map_or(String::new(), |policy| policy.name.clone());
        Ok((AclChange { gone, ..<_>::default() }, |_: &State| name))
    })
    .await
}
