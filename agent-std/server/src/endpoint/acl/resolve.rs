//! The methods that agents use to find out what a token may do.

use agent_base::sync::lock;
use agent_rpc::acl::{NOT_FOUND, Question, has_ended};

use super::*;

/// Returns the tables if the caller's token has all the policies or roles that it asks for. Otherwise the request is
/// refused.
fn owned<'a>(
    context: &'a ReadContext<'_>,
    args: &AclBatchRequest,
    wanted: &Option<Vec<String>>,
    has: impl Fn(&AclTables, &AclToken, &str) -> bool,
) -> Result<&'a AclTables, CallError> {
    let acl = context.state.acl();
    let is_alive = |token: &&Arc<AclToken>| !has_ended(token.expiration_time);
    let token = acl.token(&args.options.token).filter(is_alive).ok_or_else(|| CallError::refused(NOT_FOUND))?;
    let has_all = wanted.iter().flatten().all(|id| has(acl, token, id));
    if has_all { Ok(acl) } else { Err(denied()) }
}

fn has_link(links: &Option<Vec<AclLink>>, id: &str) -> bool {
    links.iter().flatten().any(|link| link.id.eq_ignore_ascii_case(id))
}

/// Returns the arguments. If this datacenter does not know the caller's token, the request goes to the primary one.
fn at_home(acls: &AclCall<'_>) -> Result<AclBatchRequest, CallError> {
    let mut args: AclBatchRequest = acls.call.decode()?;
    let state = acls.call.shared.config.store.state();
    if !acls.is_elsewhere(&args.datacenter) && state.acl().token(&args.options.token).is_none() {
        args.datacenter.clone_from(&acls.tokens.primary);
    }
    Ok(args)
}

pub(super) async fn policies(acls: AclCall<'_>) -> CallResult {
    let args = at_home(&acls)?;
    acls.with(&args)
        .read_without_right(|context, args: &AclBatchRequest| {
            let acl = owned(context, args, &args.policy_ids, |acl, token, id| {
                let mut roles = token.roles.iter().flatten().filter_map(|link| acl.roles.get(&link.id));
                has_link(&token.policies, id) || roles.any(|role| has_link(&role.policies, id))
            })?;
            let found = args.policy_ids.iter().flatten().filter_map(|id| acl.policies.get(id));
            let policies = Some(found.map(|policy| (**policy).clone()).collect());
            Ok((context.state.acl_stamp()[1], AclPolicyBatchReply { policies, ..<_>::default() }))
        })
        .await
}

pub(super) async fn roles(acls: AclCall<'_>) -> CallResult {
    let args = at_home(&acls)?;
    acls.with(&args)
        .read_without_right(|context, args: &AclBatchRequest| {
            let acl = owned(context, args, &args.role_ids, |_, token, id| has_link(&token.roles, id))?;
            let found = args.role_ids.iter().flatten().filter_map(|id| acl.roles.get(id));
            let roles = Some(found.map(|role| acl.shown_role(role)).collect());
            Ok((context.state.acl_stamp()[2], AclRolesReply { roles, ..<_>::default() }))
        })
        .await
}

/// Answers whether the caller's token has certain rights.
pub(super) async fn authorize(acls: AclCall<'_>) -> CallResult {
    let (call, args) = (acls.call, &acls.call.decode::<AclAuthorizeRequest>()?);
    let local = || async move {
        let may = call.shared.authorizer(&args.options.token)?;
        let mut answers = args.requests.clone().unwrap_or_default();
        for question in &mut answers {
            let asked = Question::parse(&question.resource, &question.access, &question.segment);
            question.allow = asked.map_err(|error| CallError::refused(error.to_string()))?.ask(&*may);
        }
        Ok(Reply::new(answers))
    };
    call.shared.answer(&args.datacenter, Freshness::of(&args.options), call.method, call.args, local).await
}

/// Returns what this datacenter copies from the primary one. Only its leader knows this.
pub(super) async fn replication(acls: AclCall<'_>) -> CallResult {
    let (call, args) = (acls.call, &acls.call.decode::<DcRequest>()?);
    let local = || async move {
        let status = lock(&acls.tokens.replication).clone();
        Ok(Reply::new(status))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}
