//! Logins. Users and programs prove an identity from another system, and get a token for it: `/v1/acl/auth-method…`,
//! `/v1/acl/binding-rule…`, `/v1/acl/login` and `/v1/acl/logout`.

use agent_base::feature::Feature;
use agent_base::model::{
    AclAuthMethod, AclAuthMethodReply, AclAuthMethodsReply, AclBindingRule, AclBindingRuleReply, AclBindingRulesReply,
    AclListRequest, AclLogin, AclLoginRequest, AclLogoutRequest, AclReadRequest, AclSetRequest,
};
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result, decoded, delete, settle, token::shown, with_spans};
use crate::http::body;

/// The field of an auth method that contains a duration.
const SPAN: &str = "MaxTokenTTL";

pub(super) async fn methods(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    let args = |options| AclListRequest { datacenter: datacenter.clone(), options, ..AclListRequest::default() };
    let reply: AclAuthMethodsReply = api.read(ask, "ACL.AuthMethodList", args).await?;
    Ok(Reply::read(&with_spans(&reply.auth_methods.unwrap_or_default(), SPAN), &reply.meta))
}

/// `/v1/acl/auth-method` and `/v1/acl/auth-method/NAME`
pub(super) async fn method(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    match ask.method.as_str() {
        "PUT" => {}
        _ if ask.rest.is_empty() => return Err(HttpError::bad("Bad request: Missing auth method name")),
        "GET" => {
            let args = |options| AclReadRequest {
                datacenter: datacenter.clone(),
                auth_method_name: ask.rest.clone(),
                options,
                ..AclReadRequest::default()
            };
            let reply: AclAuthMethodReply = api.read(ask, "ACL.AuthMethodRead", args).await?;
            return Ok(match reply.auth_method {
                Some(method) => Reply::read(&with_spans(&method, SPAN), &reply.meta),
                None => Reply::empty().with_status(404),
            });
        }
        _ => return delete(api, ask, "ACL.AuthMethodDelete", |request, name| request.auth_method_name = name).await,
    }
    let names = json!({
        "Name": 0, "Type": 0, "DisplayName": 0, "Description": 0, "MaxTokenTTL": 0, "TokenLocality": 0, "Config": 0,
        "CreateIndex": 0, "ModifyIndex": 0,
    });
    let mut method: AclAuthMethod = decoded(ask, "AuthMethod", &names, &[SPAN])?;
    if !ask.rest.is_empty() {
        settle("AuthMethod Name", &ask.rest, &mut method.name)?;
    }
    let request =
        AclSetRequest { datacenter, auth_method: Some(method), token: ask.token.clone(), ..AclSetRequest::default() };
    Ok(Reply::json(&with_spans(&api.rpc.call::<_, AclAuthMethod>("ACL.AuthMethodSet", &request).await?, SPAN)))
}

pub(super) async fn rules(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, auth_method) = (api.datacenter(ask), ask.params.first("authmethod").to_owned());
    let args = |options| AclListRequest {
        datacenter: datacenter.clone(),
        auth_method: auth_method.clone(),
        options,
        ..AclListRequest::default()
    };
    let reply: AclBindingRulesReply = api.read(ask, "ACL.BindingRuleList", args).await?;
    Ok(Reply::read(&reply.binding_rules.unwrap_or_default(), &reply.meta))
}

/// `/v1/acl/binding-rule` and `/v1/acl/binding-rule/ID`
pub(super) async fn rule(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    match ask.method.as_str() {
        "PUT" => {}
        _ if ask.rest.is_empty() => return Err(HttpError::bad("Bad request: Missing binding rule ID")),
        "GET" => {
            let args = |options| AclReadRequest {
                datacenter: datacenter.clone(),
                binding_rule_id: ask.rest.clone(),
                options,
                ..AclReadRequest::default()
            };
            let reply: AclBindingRuleReply = api.read(ask, "ACL.BindingRuleRead", args).await?;
            return Ok(match reply.binding_rule {
                Some(rule) => Reply::read(&rule, &reply.meta),
                None => Reply::empty().with_status(404),
            });
        }
        _ => return delete(api, ask, "ACL.BindingRuleDelete", |request, id| request.binding_rule_id = id).await,
    }
    let names = json!({
        "ID": 0, "Description": 0, "AuthMethod": 0, "Selector": 0, "BindType": 0, "BindName": 0,
        "BindVars": {"Name": 0}, "CreateIndex": 0, "ModifyIndex": 0,
    });
    let mut rule: AclBindingRule = decoded(ask, "BindingRule", &names, &[])?;
    settle("BindingRule ID", &ask.rest, &mut rule.id)?;
    if rule.has_later_type() || rule.bind_vars.as_ref().is_some_and(|variables| !variables.name.is_empty()) {
        api.require_feature(ask, Feature::BIND_TYPES).await?;
    }
    let request =
        AclSetRequest { datacenter, binding_rule: Some(rule), token: ask.token.clone(), ..AclSetRequest::default() };
    Ok(Reply::json(&api.rpc.call::<_, AclBindingRule>("ACL.BindingRuleSet", &request).await?))
}

pub(super) async fn login(api: &Api, ask: &ApiRequest) -> Result {
    let names = json!({"AuthMethod": 0, "BearerToken": 0, "Meta": 0});
    let auth: AclLogin = body::decode(&ask.body, &names, true).map_err(|error| {
        let why = error.text.trim_start_matches("Request decode failed: ");
        HttpError::bad(format!("Bad request: Failed to decode request body: {why}"))
    })?;
    let request = AclLoginRequest { datacenter: api.datacenter(ask), auth: Some(auth), token: String::new() };
    Ok(Reply::json(&shown(api.rpc.call("ACL.Login", &request).await?)))
}

pub(super) async fn logout(api: &Api, ask: &ApiRequest) -> Result {
    if ask.token.is_empty() {
        return Err(HttpError::new(403, "ACL not found"));
    }
    let request = AclLogoutRequest { datacenter: api.datacenter(ask), token: ask.token.clone() };
    Ok(Reply::json(&api.rpc.call::<_, bool>("ACL.Logout", &request).await?))
}
