//! The methods from before Consul 1.4. Tokens had their own rules then, and were identified by their secrets.

use agent_base::text::uuid;
use agent_rpc::acl::{NOT_FOUND, Rules};
use agent_store::{
    acl_builtin::{ANONYMOUS_SECRET, CLIENT, MANAGEMENT},
    acl_hash,
    state::AclGone,
};

use super::*;
use crate::acl::legacy;

/// Reserved ids. Old versions of Consul used them for the policies that apply where there is no rule.
const ROOTS: [&str; 3] = ["allow", "deny", "manage"];

fn of(token: &AclToken) -> LegacyAcl {
    LegacyAcl {
        id: token.secret_id.clone(),
        name: token.description.clone(),
        kind: token.kind.clone(),
        rules: token.rules.clone(),
        create_index: token.create_index,
        modify_index: token.modify_index,
    }
}

pub(super) async fn apply(acls: AclCall<'_>) -> CallResult {
    let mut args: LegacyAclRequest = acls.call.decode()?;
    args.datacenter.clone_from(&acls.tokens.primary);
    acls.change(&args, |state| {
        let (change, secret) = match args.op.as_str() {
            "set" => {
                let token = token(&args.acl, state.acl())?;
                let secret = token.secret_id.clone();
                (AclChange { tokens: vec![token], ..<_>::default() }, secret)
            }
            "delete" => (gone(&args.acl.id, state.acl())?, args.acl.id.clone()),
            _ => return Err(CallError::refused("Invalid ACL Operation")),
        };
        Ok((change, |_: &State| secret))
    })
    .await
}

/// Checks a token with its own rules and returns it as it will be stored.
fn token(wanted: &LegacyAcl, acl: &AclTables) -> Result<AclToken, CallError> {
    let refuse = |text: &str| Err(CallError::refused(text));
    if ![CLIENT, MANAGEMENT].contains(&wanted.kind.as_str()) {
        return refuse("Invalid ACL Type");
    }
    if ROOTS.contains(&wanted.id.as_str()) {
        return refuse("Permission denied: Cannot modify root ACL");
    }
    let rules = Rules::parse(&wanted.rules, 1);
    rules.map_err(|error| CallError::refused(format!("ACL rule compilation failed: {error}")))?;
    let known = acl.token(&wanted.id);
    let is_new_kind = |token: &&Arc<AclToken>| {
        token.kind.is_empty() || token.local || token.policies.is_some() || token.roles.is_some()
    };
    if known.filter(is_new_kind).is_some() {
        return refuse("Cannot use legacy endpoint to modify a non-legacy token");
    }
    let mut token = AclToken {
        accessor_id: known.map_or_else(uuid, |token| token.accessor_id.clone()),
        secret_id: if wanted.id.is_empty() { uuid() } else { wanted.id.clone() },
        description: wanted.name.clone(),
        kind: wanted.kind.clone(),
        rules: wanted.rules.clone(),
        create_time: known.map_or_else(GoTime::now, |token| token.create_time),
        ..AclToken::default()
    };
    token.hash = acl_hash::token(&token);
    Ok(token)
}

fn gone(secret: &str, acl: &AclTables) -> Result<AclChange, CallError> {
    match secret {
        "" => return Err(CallError::refused("Missing ACL ID")),
        ANONYMOUS_SECRET => return Err(CallError::refused("Permission denied: Cannot delete anonymous token")),
        _ => {}
    }
    let secrets = acl.token(secret).iter().map(|token| token.secret_id.clone()).collect();
    Ok(AclChange { gone: AclGone { secrets, ..<_>::default() }, ..<_>::default() })
}

pub(super) async fn bootstrap(acls: AclCall<'_>) -> CallResult {
    let token: AclToken = super::token::bootstrap(acls).await?.into_value().map_err(RpcError::from)?;
    Ok(Reply::new(of(&token)))
}

pub(super) async fn get(acls: AclCall<'_>) -> CallResult {
    let mut args: LegacyAclReadRequest = acls.call.decode()?;
    // A caller that knows the secret may read its token. No other token is needed.
    args.options.token.clear();
    acls.with(&args)
        .read_without_right(|context, args: &LegacyAclReadRequest| {
            let found = context.state.acl().token(&args.acl).filter(|token| !token.kind.is_empty());
            let acls = found.map(|token| vec![of(token)]);
            Ok((context.state.acl_stamp()[0], LegacyAclsReply { acls, ..<_>::default() }))
        })
        .await
}

/// Lists all tokens. The list contains their secrets, so the caller needs the right to write ACLs.
pub(super) async fn list(acls: AclCall<'_>) -> CallResult {
    acls.read_without_right(|context, _: &DcRequest| {
        if !context.may.allows_acl(Access::Write) {
            return Err(denied());
        }
        let tokens = context.state.acl().tokens().filter(|token| !token.kind.is_empty());
        let acls = Some(tokens.map(|token| of(token)).collect());
        Ok((context.state.acl_stamp()[0], LegacyAclsReply { acls, ..<_>::default() }))
    })
    .await
}

/// Returns all rules of a token as one policy, for agents that evaluate the rules themselves.
pub(super) async fn get_policy(acls: AclCall<'_>) -> CallResult {
    let (call, args) = (acls.call, &acls.call.decode::<LegacyAclReadRequest>()?);
    let local = || async move {
        if !acls.tokens.is_primary() {
            return Err(CallError::refused("ACL support disabled").into());
        }
        if args.acl.is_empty() {
            return Err(CallError::refused(NOT_FOUND).into());
        }
        let judge = acls.tokens.judge_of(&args.acl).map_err(CallError::from)?;
        let (etag, parent, policy) = legacy::policy(&judge);
        // A caller that already has this policy does not get it again.
        let policy = Some(policy).filter(|_| etag != args.etag);
        let parent = if policy.is_some() { parent.to_owned() } else { String::new() };
        let ttl = acls.tokens.settings.token_ttl.into();
        Ok(Reply::new(LegacyPolicyReply { etag, parent, policy, ttl, meta: call.meta(0, &args.options) }))
    };
    call.shared.answer(&args.datacenter, Freshness::of(&args.options), call.method, call.args, local).await
}
