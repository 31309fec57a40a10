//! Auth methods and binding rules.

use agent_base::go_duration::format_duration;
use agent_base::text::uuid;
use agent_store::state::AclGone;

use super::*;
use crate::acl::{bind, jwt::Validator};

/// Minimum and maximum lifetime of tokens from a login, if they expire. The numbers are Consul's.
const SHORTEST: Nanos = Nanos(60_000_000_000);
const LONGEST: Nanos = Nanos(24 * 3_600_000_000_000);

impl AclCall<'_> {
    /// Returns an error if `datacenter` is this one and has no tokens. Every datacenter with tokens has its own auth
    /// methods.
    fn require_tokens(&self, datacenter: &str) -> Result<(), CallError> {
        let has_tokens = self.is_elsewhere(datacenter) || self.tokens.has_tokens();
        let text = "Token replication is required for auth methods to function";
        if has_tokens { Ok(()) } else { Err(CallError::refused(text)) }
    }
}

pub(super) async fn read(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, args: &AclReadRequest| {
        let auth_method = context.state.acl().auth_method(&args.auth_method_name).map(|method| (**method).clone());
        Ok((context.state.auth_methods_index(), AclAuthMethodReply { auth_method, ..<_>::default() }))
    })
    .await
}

pub(super) async fn list(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, _: &AclListRequest| {
        let stub = |method: &Arc<AclAuthMethod>| AclAuthMethodStub {
            name: method.name.clone(),
            kind: method.kind.clone(),
            display_name: method.display_name.clone(),
            description: method.description.clone(),
            max_token_ttl: method.max_token_ttl,
            token_locality: method.token_locality.clone(),
            create_index: method.create_index,
            modify_index: method.modify_index,
        };
        let methods: Vec<_> = context.state.acl().auth_methods().map(stub).collect();
        let auth_methods = Some(methods).filter(|methods| !methods.is_empty());
        Ok((context.state.auth_methods_index(), AclAuthMethodsReply { auth_methods, ..<_>::default() }))
    })
    .await
}

pub(super) async fn set(acls: AclCall<'_>) -> CallResult {
    let args: AclSetRequest = acls.call.decode()?;
    acls.require_tokens(&args.datacenter)?;
    let accept = |state: &State| {
        if !acls.call.shared.authorizer(&args.token)?.allows_acl(Access::Write) {
            return Err(denied());
        }
        checked(args.auth_method.clone().unwrap_or_default(), acls.tokens.is_primary(), state.acl())
    };
    let accept = &accept;
    // If the keys cannot be fetched now, the URL or its authority is probably wrong.
    let load_keys = |state: Arc<State>| -> BoxFuture<'_, _> {
        Box::pin(async move {
            let refuse = |why: String| CallError::refused(format!("Invalid Auth Method: {why}"));
            let Some((setting, source)) = Validator::new(&accept(&state)?).map_err(refuse)?.source() else {
                return Ok(());
            };
            let loaded = acls.tokens.published_keys.load(&source).await;
            loaded.map_err(|why| refuse(format!("error checking {setting}: {why}")))
        })
    };
    acls.with(&args)
        .carry_out_after(&args.datacenter, load_keys, |state, ()| {
            let method = accept(state)?;
            let name = method.name.clone();
            let stored = move |state: &State| {
                state.acl().auth_method(&name).map(|method| (**method).clone()).unwrap_or_default()
            };
            Ok((AclChange { auth_methods: vec![method], ..<_>::default() }, stored))
        })
        .await
}

/// Checks an auth method and returns it as it will be stored.
fn checked(mut method: AclAuthMethod, is_primary: bool, acl: &AclTables) -> Result<AclAuthMethod, CallError> {
    let refuse = |text: String| Err(CallError::refused(text));
    if method.name.is_empty() {
        return refuse("Invalid Auth Method: no Name is set".into());
    }
    if !names::is_label(&method.name) {
        let rule = "invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
        return refuse(format!("Invalid Auth Method: {rule}"));
    }
    if let Some(known) = acl.auth_method(&method.name) {
        if method.kind.is_empty() {
            method.kind.clone_from(&known.kind);
        }
        if method.kind != known.kind {
            return refuse("the Type field of an Auth Method is immutable".into());
        }
    }
    let ttl = method.max_token_ttl;
    let text = format_duration(ttl);
    if ttl > LONGEST {
        return refuse(format!("MaxTokenTTL {text} cannot be more than {}", format_duration(LONGEST)));
    }
    if ttl != Nanos(0) && ttl < SHORTEST {
        return refuse(format!("MaxTokenTTL {text} cannot be less than {}", format_duration(SHORTEST)));
    }
    match method.token_locality.as_str() {
        "" | "local" => {}
        "global" if is_primary => {}
        "global" => {
            let text = "Invalid Auth Method: TokenLocality 'global' can only be used in the primary datacenter";
            return refuse(text.into());
        }
        _ => return refuse("Invalid Auth Method: TokenLocality should be one of 'local' or 'global'".into()),
    }
    Validator::new(&method).map_err(|why| CallError::refused(format!("Invalid Auth Method: {why}")))?;
    Ok(method)
}

pub(super) async fn delete(acls: AclCall<'_>) -> CallResult {
    let args: AclDeleteRequest = acls.call.decode()?;
    acls.require_tokens(&args.datacenter)?;
    acls.change(&args, |state| {
        let known = state.acl().auth_method(&args.auth_method_name).map(|method| method.name.clone());
        let gone = AclGone { auth_methods: known.iter().cloned().collect(), ..<_>::default() };
        Ok((AclChange { gone, ..<_>::default() }, |_: &State| known.unwrap_or_default()))
    })
    .await
}

pub(super) async fn read_rule(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, args: &AclReadRequest| {
        check_id("binding rule", &args.binding_rule_id)?;
        let binding_rule = context.state.acl().binding_rule(&args.binding_rule_id).map(|rule| (**rule).clone());
        Ok((context.state.binding_rules_index(), AclBindingRuleReply { binding_rule, ..<_>::default() }))
    })
    .await
}

pub(super) async fn list_rules(acls: AclCall<'_>) -> CallResult {
    acls.read(|context, args: &AclListRequest| {
        let is_of = |rule: &&Arc<AclBindingRule>| {
            args.auth_method.is_empty() || rule.auth_method.eq_ignore_ascii_case(&args.auth_method)
        };
        let binding_rules =
            Some(context.state.acl().binding_rules().filter(is_of).map(|rule| (**rule).clone()).collect());
        Ok((context.state.binding_rules_index(), AclBindingRulesReply { binding_rules, ..<_>::default() }))
    })
    .await
}

pub(super) async fn set_rule(acls: AclCall<'_>) -> CallResult {
    let args: AclSetRequest = acls.call.decode()?;
    acls.require_tokens(&args.datacenter)?;
    let change = acls.change(&args, |state| {
        let rule = checked_rule(args.binding_rule.clone().unwrap_or_default(), state.acl())?;
        if rule.has_later_type() {
            acls.call.require_feature(Feature::BIND_TYPES)?;
        }
        let id = rule.id.clone();
        let stored =
            move |state: &State| state.acl().binding_rule(&id).map(|rule| (**rule).clone()).unwrap_or_default();
        Ok((AclChange { binding_rules: vec![rule], ..<_>::default() }, stored))
    });
    // The rule's selector is a filter.
    agent_base::long_work::apart(change).await
}

/// Checks a binding rule and returns it as it will be stored.
fn checked_rule(mut rule: AclBindingRule, acl: &AclTables) -> Result<AclBindingRule, CallError> {
    let refuse = |text: String| Err(CallError::refused(text));
    if rule.id.is_empty() {
        rule.id = uuid();
    } else {
        if !is_uuid(&rule.id) {
            return refuse("Binding Rule ID invalid UUID".into());
        }
        let Some(known) = acl.binding_rule(&rule.id) else {
            return refuse(format!("cannot find binding rule {}", rule.id));
        };
        if rule.auth_method.is_empty() {
            rule.auth_method.clone_from(&known.auth_method);
        } else if rule.auth_method != known.auth_method {
            return refuse("the AuthMethod field of an Binding Rule is immutable".into());
        }
    }
    if rule.auth_method.is_empty() {
        return refuse("Invalid Binding Rule: no AuthMethod is set".into());
    }
    let Some(method) = acl.auth_method(&rule.auth_method) else {
        return refuse(format!("cannot find auth method with name {:?}", rule.auth_method));
    };
    let blank = Validator::new(method).map(|validator| validator.blank()).map_err(CallError::refused)?;
    if let Err(error) = bind::is_for(&rule, &blank) {
        return refuse(format!("invalid Binding Rule: Selector is invalid: {error}"));
    }
    rule.bind_vars.take_if(|variables| variables.name.is_empty());
    match rule.bind_type.as_str() {
        "service" | "node" | "role" | "policy" if rule.bind_vars.is_some() => {
            return refuse("Invalid Binding Rule: BindVars is only for the BindType \"templated-policy\"".into());
        }
        "service" | "node" | "role" | "policy" | "templated-policy" => {}
        "" => return refuse("Invalid Binding Rule: no BindType is set".into()),
        other => return refuse(format!("Invalid Binding Rule: unknown BindType {other:?}")),
    }
    if rule.bind_name.is_empty() {
        return refuse("Invalid Binding Rule: no BindName is set".into());
    }
    // Any value can be used to test whether the result is a valid name.
    let values = blank.value.into_keys().map(|name| (name, "fake".to_owned())).collect();
    match bind::name(&rule, &values) {
        Ok(Some(name)) if rule.bind_type == "templated-policy" => match bind::template(&rule, name, &values) {
            Ok(_) => Ok(rule),
            Err(why) => refuse(format!("Invalid Binding Rule: invalid BindVars: {why}")),
        },
        Ok(Some(_)) => Ok(rule),
        Ok(None) => refuse("Invalid Binding Rule: invalid BindName".into()),
        Err(why) => refuse(format!("Invalid Binding Rule: invalid BindName: {why}")),
    }
}

pub(super) async fn delete_rule(acls: AclCall<'_>) -> CallResult {
    let args: AclDeleteRequest = acls.call.decode()?;
    acls.require_tokens(&args.datacenter)?;
    acls.change(&args, |state| {
        let known = state.acl().binding_rule(&args.binding_rule_id).map(|rule| rule.id.clone());
        let gone = AclGone { binding_rules: known.iter().cloned().collect(), ..<_>::default() };
        Ok((AclChange { gone, ..<_>::default() }, |_: &State| known.unwrap_or_default()))
    })
    .await
}
