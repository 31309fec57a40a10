//! Roles.

use agent_base::text::uuid;
use agent_store::{acl_hash, state::AclGone};

use super::*;

pub(super) async fn read(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, args: &AclReadRequest| {
        let acl = context.state.acl();
        let by_id = args.role_name.is_empty();
        if by_id {
            check_id("role", &args.role_id)?;
        }
        let found = if by_id { acl.roles.get(&args.role_id) } else { acl.roles.by_name(&args.role_name) };
        let role = found.map(|role| acl.shown_role(role));
        Ok((context.state.acl_stamp()[2], AclRoleReply { role, ..<_>::default() }))
    })
    .await
}

pub(super) async fn batch_read(acls: AclCall<'_>) -> CallResult {
    acls.read_without_right(|context, args: &AclBatchRequest| {
        let acl = context.state.acl();
        let ids = args.role_ids.iter().flatten().filter(|_| context.may.allows_acl(Access::Read));
        let found = ids.filter_map(|id| acl.roles.get(id));
        let roles = Some(found.map(|role| acl.shown_role(role)).collect());
        Ok((context.state.acl_stamp()[2], AclRolesReply { roles, ..<_>::default() }))
    })
    .await
}

pub(super) async fn list(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, args: &AclListRequest| {
        let acl = context.state.acl();
        let has_it = |role: &&Arc<AclRole>| {
            args.policy.is_empty() || role.policies.iter().flatten().any(|link| link.id == args.policy)
        };
        let roles = Some(acl.roles.iter().filter(has_it).map(|role| acl.shown_role(role)).collect());
        Ok((context.state.acl_stamp()[2], AclRolesReply { roles, ..<_>::default() }))
    })
    .await
}

pub(super) async fn set(acls: AclCall<'_>) -> CallResult {
    let mut args: AclSetRequest = acls.call.decode()?;
    args.datacenter.clone_from(&acls.tokens.primary);
    acls.change(&args, |state| {
        let role = checked(args.role.clone().unwrap_or_default(), state.acl())?;
        if role.templated_policies.is_some() {
            acls.call.require_feature(Feature::TEMPLATED_POLICIES)?;
        }
        let id = role.id.clone();
        let shown = move |state: &State| {
            let acl = state.acl();
            acl.roles.get(&id).map(|role| acl.shown_role(role)).unwrap_or_default()
        };
        Ok((AclChange { roles: vec![role], ..<_>::default() }, shown))
    })
    .await
}

/// Checks a role and returns it as it will be stored.
fn checked(mut role: AclRole, acl: &AclTables) -> Result<AclRole, CallError> {
    let refuse = |text: String| Err(CallError::refused(text));
    if role.name.is_empty() {
        return refuse("Invalid Role: no Name is set".into());
    }
    if !names::is_role(&role.name) {
        let rule = "invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
        return refuse(format!("Invalid Role: {rule}"));
    }
    let is_new = role.id.is_empty();
    if is_new {
        role.id = uuid();
    } else if !is_uuid(&role.id) {
        return refuse("Role ID invalid UUID".into());
    } else if acl.roles.get(&role.id).is_none() {
        return refuse(format!("cannot find role {}", role.id));
    }
    if acl.roles.is_taken(&role) {
        let (kind, named) = if is_new { ("Role", "Name") } else { ("role", "name") };
        return refuse(format!("Invalid Role: A {kind} with {named} {:?} already exists", role.name));
    }
    link("policy", &mut role.policies, &acl.policies)?;
    identify("role", false, &mut role.service_identities, &mut role.node_identities)?;
    check_templates(&mut role.templated_policies)?;
    role.hash = acl_hash::role(&role);
    Ok(role)
}

pub(super) async fn delete(acls: AclCall<'_>) -> CallResult {
    let mut args: AclDeleteRequest = acls.call.decode()?;
    args.datacenter.clone_from(&acls.tokens.primary);
    acls.change(&args, |state| {
        let known = state.acl().roles.get(&args.role_id);
        let gone = AclGone { roles: known.iter().map(|role| role.id.clone()).collect(), ..<_>::default() };
        let name = known.map_or(String::new(), |role| role.name.clone());
        Ok((AclChange { gone, ..<_>::default() }, |_: &State| name))
    })
    .await
}
