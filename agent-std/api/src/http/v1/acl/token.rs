//! `/v1/acl/token…`

use std::sync::LazyLock;

use agent_base::feature::Feature;
use agent_base::model::{
    AclToken, AclTokenListRequest, AclTokenReadRequest, AclTokenReply, AclTokenRequest, AclTokenStub, AclTokensReply,
};
use agent_base::text::parse_bool;
use serde_json::{Value, json};

use super::{Api, ApiRequest, HttpError, Reply, Result, decoded, delete, expanded, settle, template};

/// The names in a body.
static NAMES: LazyLock<Value> = LazyLock::new(|| {
    let link = json!([{"ID": 0, "Name": 0}]);
    json!({
        "AccessorID": 0, "SecretID": 0, "Description": 0, "Policies": link, "Roles": link,
        "ServiceIdentities": [{"ServiceName": 0, "Datacenters": 0}],
        "NodeIdentities": [{"NodeName": 0, "Datacenter": 0}],
        "TemplatedPolicies": template::names(),
        "Rules": 0, "Local": 0, "AuthMethod": 0, "ExpirationTime": 0, "ExpirationTTL": 0, "CreateTime": 0, "Hash": 0,
        "CreateIndex": 0, "ModifyIndex": 0,
    })
});

/// Returns a token as the API shows it: without the field that only exists in the API from before Consul 1.4.
pub(super) fn shown(token: AclToken) -> AclToken {
    AclToken { kind: String::new(), ..token }
}

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let given = |name: &str| ask.params.first(name).to_owned();
    let request = AclTokenListRequest {
        datacenter: api.datacenter(ask),
        include_local: true,
        include_global: true,
        policy: given("policy"),
        role: given("role"),
        auth_method: given("authmethod"),
        ..AclTokenListRequest::default()
    };
    let reply: AclTokensReply =
        api.read(ask, "ACL.TokenList", |options| AclTokenListRequest { options, ..request.clone() }).await?;
    let mut tokens = reply.tokens.unwrap_or_default();
    let service = ask.params.first("servicename");
    tokens.retain(|token| service.is_empty() || is_for_service(token, service));
    Ok(Reply::read(&tokens, &reply.meta))
}

/// Whether a token has the identity of this service, or the templated policy that means the same.
fn is_for_service(token: &AclTokenStub, service: &str) -> bool {
    let identities = token.service_identities.iter().flatten().map(|identity| identity.service_name.as_str());
    let templates = token.templated_policies.iter().flatten().filter(|one| one.template_name == "builtin/service");
    identities.chain(templates.map(|one| one.variable())).any(|name| name.eq_ignore_ascii_case(service))
}

/// Returns the token of the request itself. This needs no other right.
pub(super) async fn own(api: &Api, ask: &ApiRequest) -> Result {
    read(api, ask, &ask.token, "secret").await
}

async fn read(api: &Api, ask: &ApiRequest, id: &str, kind: &str) -> Result {
    let datacenter = api.datacenter(ask);
    let args = |options| AclTokenReadRequest {
        datacenter: datacenter.clone(),
        token_id: id.to_owned(),
        id_type: kind.to_owned(),
        options,
    };
    let reply: AclTokenReply = api.read(ask, "ACL.TokenRead", args).await?;
    Ok(match reply.token {
        Some(token) if ask.params.has("expanded") && parse_bool(ask.params.first("expanded")) != Some(false) => {
            Reply::read(&expanded::of(api, ask, shown(token), kind == "secret").await?, &reply.meta)
        }
        Some(token) => Reply::read(&shown(token), &reply.meta),
        None => Reply { meta: Some(reply.meta), ..Reply::text(403, "ACL not found") },
    })
}

/// `/v1/acl/token`, `/v1/acl/token/ID` and `/v1/acl/token/ID/clone`
pub(super) async fn one(api: &Api, ask: &ApiRequest) -> Result {
    if ask.method != "PUT" {
        if ask.rest.is_empty() {
            return Err(HttpError::bad("Bad request: Missing token ID"));
        }
        return match ask.method.as_str() {
            "GET" => read(api, ask, &ask.rest, "accessor").await,
            _ => delete(api, ask, "ACL.TokenDelete", |request, id| request.token_id = id).await,
        };
    }
    let (id, clones) = match ask.rest.strip_suffix("/clone") {
        Some(id) => (id, true),
        None => (ask.rest.as_str(), false),
    };
    // A clone needs no body.
    let mut token: AclToken = match clones && ask.body.is_empty() {
        true => AclToken::default(),
        false => decoded(ask, "Token", &NAMES, &["ExpirationTTL"])?,
    };
    if token.templated_policies.as_ref().is_some_and(|all| !all.is_empty()) {
        api.require_feature(ask, Feature::TEMPLATED_POLICIES).await?;
    }
    let is_new = id.is_empty();
    if clones {
        id.clone_into(&mut token.accessor_id);
    } else if !is_new {
        settle("Token Accessor ID", id, &mut token.accessor_id)?;
    }
    let request =
        AclTokenRequest { datacenter: api.datacenter(ask), acl_token: token, create: is_new, token: ask.token.clone() };
    let method = if clones { "ACL.TokenClone" } else { "ACL.TokenSet" };
    Ok(Reply::json(&shown(api.rpc.call(method, &request).await?)))
}
