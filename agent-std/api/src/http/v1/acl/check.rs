//! `GET /v1/acl/check`: returns whether a token has a right, and which rule decides that. Consul has no such endpoint.
//!
//! `?token=` selects the token by its accessor id, which needs the right to read ACLs. The header
//! `X-Lictor-Subject-Token` selects it by its secret. If neither is given, the token of the request itself is checked.

use agent_rpc::acl::{Question, RuleAuthorizer, agent::LookUp};
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result};

pub(super) async fn get(api: &Api, ask: &ApiRequest) -> Result {
    let given = |name: &str| ask.params.first(name);
    let question = Question::parse(given("resource"), given("access"), given("segment"));
    let question = question.map_err(|why| HttpError::bad(format!("Bad request: {why}")))?;
    let datacenter = api.datacenter(ask);
    let accessor = given("token");
    let is_own = accessor.is_empty();
    let asker: &str = match is_own {
        true if !ask.subject.is_empty() => &ask.subject,
        true if ask.token.is_empty() => "anonymous",
        _ => &ask.token,
    };
    let look_up = LookUp { rpc: &api.rpc, datacenter: &datacenter, asker, is_own, allow_stale: true };
    let found = match is_own {
        true => look_up.token(asker, "secret").await?,
        false => look_up.token(accessor, "accessor").await?,
    };
    let token = found.ok_or_else(|| HttpError::new(403, "ACL not found"))?;
    let default = api.options.current().acl.default_policy;
    let decision = RuleAuthorizer::new(&look_up.parts(&token).await?, &datacenter, default).explain(question);
    Ok(Reply::json(&json!({"Allow": decision.allowed, "Policy": decision.policy, "Rule": decision.rule})))
}
