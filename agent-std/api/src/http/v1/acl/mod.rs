//! `/v1/acl` (http.md §10): tokens, policies, roles and logins. The servers make all decisions. This module only
//! converts requests and answers.

mod check;
mod expanded;
mod legacy;
mod login;
mod policy;
mod role;
mod template;
mod token;

use agent_base::{
    BoxFuture,
    error_kind::ErrorKind,
    feature::Feature,
    go_duration,
    model::{
        AclAuthMethodReply, AclAuthMethodsReply, AclAuthorizeRequest, AclBindingRuleReply, AclBindingRulesReply,
        AclBootstrapRequest, AclDeleteRequest, AclPoliciesReply, AclPolicyReply, AclQuestion, AclReplicationStatus,
        AclRoleReply, AclRolesReply, AclToken, AclTokenReply, AclTokensReply, DcRequest, Nanos, QueryMeta,
        QueryOptions,
    },
};
use agent_rpc::acl::Question;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{Api, ApiRequest, Endpoint, HttpError, Reply, Result};
use crate::http::{
    body,
    read::{Indexed, indexed},
};

/// Maximum number of questions in one request, as in Consul.
const MOST_QUESTIONS: usize = 64;

indexed!(
    AclAuthMethodReply,
    AclAuthMethodsReply,
    AclBindingRuleReply,
    AclBindingRulesReply,
    AclPoliciesReply,
    AclPolicyReply,
    AclRoleReply,
    AclRolesReply,
    AclTokenReply,
    AclTokensReply
);

/// Passes a request to its handler.
pub(super) fn call<'a>(api: &'a Api, endpoint: Endpoint, ask: &'a ApiRequest) -> BoxFuture<'a, Result> {
    match endpoint {
        Endpoint::AclAuthMethod => Box::pin(login::method(api, ask)),
        Endpoint::AclAuthMethods => Box::pin(login::methods(api, ask)),
        Endpoint::AclAuthorize => Box::pin(authorize(api, ask)),
        Endpoint::AclBindingRule => Box::pin(login::rule(api, ask)),
        Endpoint::AclBindingRules => Box::pin(login::rules(api, ask)),
        Endpoint::AclBootstrap => Box::pin(bootstrap(api, ask)),
        Endpoint::AclCheck => Box::pin(check::get(api, ask)),
        Endpoint::AclLogin => Box::pin(login::login(api, ask)),
        Endpoint::AclLogout => Box::pin(login::logout(api, ask)),
        Endpoint::AclPolicies => Box::pin(policy::list(api, ask)),
        Endpoint::AclPolicy => Box::pin(policy::one(api, ask)),
        Endpoint::AclPolicyName => Box::pin(policy::named(api, ask)),
        Endpoint::AclReplication => Box::pin(replication(api, ask)),
        Endpoint::AclRole => Box::pin(role::one(api, ask)),
        Endpoint::AclRoleName => Box::pin(role::named(api, ask)),
        Endpoint::AclRoles => Box::pin(role::list(api, ask)),
        Endpoint::AclTemplate => Box::pin(template::named(api, ask)),
        Endpoint::AclTemplatePreview => Box::pin(template::preview(api, ask)),
        Endpoint::AclTemplates => Box::pin(template::list(api, ask)),
        Endpoint::AclToken => Box::pin(token::one(api, ask)),
        Endpoint::AclTokenSelf => Box::pin(token::own(api, ask)),
        Endpoint::AclTokens => Box::pin(token::list(api, ask)),
        Endpoint::AclClone => Box::pin(legacy::clone(api, ask)),
        Endpoint::AclCreate => Box::pin(legacy::set(api, ask, true)),
        Endpoint::AclDestroy => Box::pin(legacy::destroy(api, ask)),
        Endpoint::AclInfo => Box::pin(legacy::info(api, ask)),
        Endpoint::AclList => Box::pin(legacy::list(api, ask)),
        Endpoint::AclTranslate => Box::pin(legacy::translate_body(api, ask)),
        Endpoint::AclTranslateToken => Box::pin(legacy::translate_token(api, ask)),
        // This is `AclUpdate`, because `v1` has a handler for all other endpoints.
        _ => Box::pin(legacy::set(api, ask, false)),
    }
}

/// Decodes a body. Errors have Consul's text. `known` contains the names as for [`body::decode`]. `spans` are the names
/// of durations, which may be given as text.
fn decoded<T: DeserializeOwned>(
    ask: &ApiRequest,
    what: &str,
    known: &Value,
    spans: &[&str],
) -> std::result::Result<T, HttpError> {
    let failed = |why: &str| HttpError::bad(format!("Bad request: {what} decoding failed: {why}"));
    let mut value: Value = body::decode(&ask.body, known, true)
        .map_err(|error| failed(error.text.trim_start_matches("Request decode failed: ")))?;
    for name in spans {
        if let Some(span) = value.get_mut(*name)
            && let Some(text) = span.as_str()
        {
            *span = go_duration::parse_duration(text).map_err(|why| failed(&why.to_string()))?.0.into();
        }
    }
    // Remove the hash, because servers always calculate it again.
    if let Some(fields) = value.as_object_mut() {
        fields.remove("Hash");
    }
    serde_json::from_value(value).map_err(|error| failed(&error.to_string()))
}

/// Sets `id` to the id in the path. The body may contain an id too, but not a different one. If a new object is
/// created, the path has no id.
fn settle(what: &str, path: &str, id: &mut String) -> std::result::Result<(), HttpError> {
    if !id.is_empty() && id != path {
        return Err(HttpError::bad(format!("Bad request: {what} in URL and payload do not match")));
    }
    path.clone_into(id);
    Ok(())
}

/// Returns a value as JSON, with the duration `span` as text, e.g. `1h30m0s`.
fn with_spans<T: Serialize>(value: &T, span: &str) -> Value {
    let mut value = serde_json::to_value(value).unwrap_or_default();
    let items = match &mut value {
        Value::Array(items) => items.as_mut_slice(),
        one => std::slice::from_mut(one),
    };
    for item in items {
        if let Some(nanos) = item.get_mut(span)
            && let Some(number) = nanos.as_i64()
        {
            *nanos = go_duration::format_duration(Nanos(number)).into();
        }
    }
    value
}

/// Deletes the object whose id `fill` writes into the request.
async fn delete(
    api: &Api,
    ask: &ApiRequest,
    method: &'static str,
    fill: impl FnOnce(&mut AclDeleteRequest, String),
) -> Result {
    let mut request =
        AclDeleteRequest { datacenter: api.datacenter(ask), token: ask.token.clone(), ..AclDeleteRequest::default() };
    fill(&mut request, ask.rest.clone());
    api.rpc.call::<_, Value>(method, &request).await?;
    Ok(Reply::json(&true))
}

/// Creates the first token of a cluster.
async fn bootstrap(api: &Api, ask: &ApiRequest) -> Result {
    let given: AclBootstrapRequest = match ask.body.trim_ascii() {
        // Consul 1.8.7 ignores the body, so older clients send such things.
        b"" | b"\"\"" => AclBootstrapRequest::default(),
        _ => decoded(ask, "Bootstrap", &json!({"BootstrapSecret": 0}), &[])
            // The parser's own message could quote the secret.
            .map_err(|_| HttpError::bad("Bad request: the body must be empty, or {\"BootstrapSecret\": \"UUID\"}"))?,
    };
    if !given.bootstrap_secret.is_empty() {
        api.require_feature(ask, Feature::BOOTSTRAP_SECRET).await?;
    }
    let request = AclBootstrapRequest { datacenter: api.settings.datacenter.clone(), ..given };
    let made = api.rpc.call::<_, AclToken>("ACL.BootstrapTokens", &request).await;
    let token = made.map_err(|error| match error.kind() {
        ErrorKind::Bootstrapped => HttpError::new(403, format!("Permission denied: {error}")),
        _ => error.into(),
    })?;
    let mut shown = serde_json::to_value(token::shown(token.clone())).unwrap_or_default();
    shown["ID"] = token.secret_id.into();
    Ok(Reply::json(&shown))
}

async fn replication(api: &Api, ask: &ApiRequest) -> Result {
    let request = DcRequest {
        datacenter: api.datacenter(ask),
        options: QueryOptions { token: ask.token.clone(), allow_stale: ask.params.has("stale"), ..<_>::default() },
        ..DcRequest::default()
    };
    Ok(Reply::json(&api.rpc.call::<_, AclReplicationStatus>("ACL.ReplicationStatus", &request).await?))
}

/// Returns which rights the token has. The web UI asks this before it shows a button.
async fn authorize(api: &Api, ask: &ApiRequest) -> Result {
    let known = json!([{"Resource": 0, "Segment": 0, "Access": 0, "Allow": 0}]);
    let failed = |why: &str| HttpError::bad(format!("Bad request: Failed to decode request body: {why}"));
    let mut questions: Vec<AclQuestion> = body::decode(&ask.body, &known, true)
        .map_err(|error| failed(error.text.trim_start_matches("Request decode failed: ")))?;
    if questions.len() > MOST_QUESTIONS {
        let text = format!("Bad request: Refusing to process more than {MOST_QUESTIONS} authorizations at once");
        return Err(HttpError::bad(text));
    }
    let datacenter = api.datacenter(ask);
    if datacenter != api.settings.datacenter {
        let options = QueryOptions { token: ask.token.clone(), ..QueryOptions::default() };
        let request = AclAuthorizeRequest { datacenter, requests: Some(questions), options };
        return Ok(Reply::json(&api.rpc.call::<_, Vec<AclQuestion>>("ACL.Authorize", &request).await?));
    }
    let may = api.authorizer(ask).await?;
    for AclQuestion { resource, segment, access, allow } in &mut questions {
        let question = Question::parse(resource, access, segment);
        *allow = question.map_err(|why| HttpError::bad(format!("Bad request: {why}")))?.ask(&*may);
    }
    Ok(Reply::json(&questions))
}
