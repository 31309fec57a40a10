//! Logins. A client that an auth method can identify gets a token.

use agent_base::long_work;
use agent_rpc::acl::NOT_FOUND;
use agent_store::state::AclGone;

use super::{
    token::{checked, put},
    *,
};
use crate::acl::{
    bind::{self, Verified},
    jwt::Validator,
};

pub(super) async fn login(acls: AclCall<'_>) -> CallResult {
    let args: AclLoginRequest = acls.call.decode()?;
    let refuse = |text: &str| Err(CallError::refused(text));
    if !acls.is_elsewhere(&args.datacenter) && !acls.tokens.has_tokens() {
        return refuse("Token replication is required for auth methods to function");
    }
    let Some(auth) = &args.auth else { return refuse("Invalid Login request: Missing auth parameters") };
    if !args.token.is_empty() {
        return refuse("do not provide a token when logging in");
    }
    let identify = |state: Arc<State>| -> BoxFuture<'_, _> {
        Box::pin(async move {
            let method = state.acl().auth_method(&auth.auth_method).ok_or_else(|| CallError::refused(NOT_FOUND))?;
            let validator = Validator::new(method).map_err(CallError::refused)?;
            let verified = validator.verify(&auth.bearer_token, GoTime::now(), &acls.tokens.published_keys).await;
            let whom = verified.map_err(CallError::refused)?;
            // A claim that the token lacks is an empty text in the names that binding rules create. For selectors, it
            // does not exist.
            let mut values = validator.blank().value;
            values.extend(whom.value.clone());
            Ok((method.clone(), whom, values))
        })
    };
    let login = acls.carry_out_after(&args.datacenter, identify, |state, (method, whom, values)| {
        let acl = state.acl();
        if acl.auth_method(&method.name).is_none_or(|current| current.modify_index != method.modify_index) {
            return Err(CallError::refused("the auth method has changed during the login: try again"));
        }
        let mut token = bound(&method, &whom, &values, &acls.tokens.datacenter, acl)?;
        token.description = "token created via login".into();
        if let Some(meta) = auth.meta.as_ref().filter(|meta| !meta.is_empty()) {
            token.description += &format!(": {}", serde_json::json!(meta));
        }
        put(acls.supported(checked(token, true, Some(&method), acl)?)?)
    });
    // The selectors of binding rules are filters.
    long_work::apart(login).await
}

/// Returns the token that the binding rules of a method give to an identified client. `values` replace the variables in
/// the names that the rules create.
fn bound(
    method: &AclAuthMethod,
    whom: &Verified,
    values: &Map<String>,
    datacenter: &str,
    acl: &AclTables,
) -> Result<AclToken, CallError> {
    let (mut services, mut nodes, mut roles) = (Vec::new(), Vec::new(), Vec::new());
    let (mut policies, mut templates) = (Vec::new(), Vec::new());
    let link = |id: &String| AclLink { id: id.clone(), ..<_>::default() };
    for rule in acl.rules_of_method(&method.name) {
        if !bind::is_for(rule, whom).map_err(|error| CallError::refused(error.to_string()))? {
            continue;
        }
        let name = bind::name(rule, values).map_err(CallError::refused)?;
        let Some(name) = name else {
            let text =
                format!("computed {:?} bind name for bind target is invalid: {:?}", rule.bind_type, rule.bind_name);
            return Err(CallError::refused(text));
        };
        match rule.bind_type.as_str() {
            "service" => services.push(AclServiceIdentity { service_name: name, datacenters: None }),
            "node" => nodes.push(AclNodeIdentity { node_name: name, datacenter: datacenter.into() }),
            // The role or policy may be created after the rule that refers to it.
            "role" => roles.extend(acl.roles.by_name(&name).map(|role| link(&role.id))),
            "policy" => policies.extend(acl.policies.by_name(&name).map(|policy| link(&policy.id))),
            "templated-policy" => templates.push(bind::template(rule, name, values).map_err(CallError::refused)?),
            // An archive of a later version may have brought it.
            _ => {}
        }
    }
    if services.is_empty() && nodes.is_empty() && roles.is_empty() && policies.is_empty() && templates.is_empty() {
        return Err(denied());
    }
    Ok(AclToken {
        policies: Some(policies),
        templated_policies: Some(templates),
        roles: Some(roles),
        service_identities: Some(services),
        node_identities: Some(nodes),
        local: method.token_locality != "global",
        auth_method: method.name.clone(),
        expiration_ttl: method.max_token_ttl,
        ..AclToken::default()
    })
}

/// Deletes the caller's token if it comes from a login.
pub(super) async fn logout(acls: AclCall<'_>) -> CallResult {
    let mut args: AclLogoutRequest = acls.call.decode()?;
    args.datacenter = acls.home_of(args.datacenter, |acl| acl.token(&args.token));
    acls.with(&args)
        .carry_out(&args.datacenter, |state| {
            let known = state.acl().token(&args.token).ok_or_else(|| CallError::refused(NOT_FOUND))?;
            if known.auth_method.is_empty() {
                return Err(denied());
            }
            let gone = AclGone { tokens: vec![known.accessor_id.clone()], ..<_>::default() };
            Ok((AclChange { gone, ..<_>::default() }, |_: &State| true))
        })
        .await
}
