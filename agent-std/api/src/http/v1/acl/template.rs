//! `/v1/acl/templated-polic…`. The templates are built in, so no server is asked for them.

use agent_base::{
    acl_template::{TEMPLATES, Template},
    model::{AclPolicy, AclTemplateVariables, Map},
};
use agent_rpc::authorizer::{Access, Resource};
use serde_json::{Value, json};

use super::{Api, ApiRequest, HttpError, Reply, Result, decoded};

/// The names in the field `TemplatedPolicies` of a body.
pub(super) fn names() -> Value {
    json!([{"TemplateName": 0, "TemplateID": 0, "TemplateVariables": {"Name": 0}, "Datacenters": 0}])
}

fn shown(template: &Template) -> Value {
    let schema = json!({"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]});
    let schema = if template.needs_name() { schema.to_string() } else { String::new() };
    json!({"TemplateName": template.name, "Schema": schema, "Template": template.text, "Description": template.description})
}

async fn require_right(api: &Api, ask: &ApiRequest) -> std::result::Result<(), HttpError> {
    Ok(api.authorizer(ask).await?.require(Access::Read, Resource::Everything)?)
}

async fn wanted(api: &Api, ask: &ApiRequest) -> std::result::Result<&'static Template, HttpError> {
    require_right(api, ask).await?;
    let unknown = || HttpError::bad(format!("Bad request: Invalid templated policy Name: {}", ask.rest));
    Template::named(&ask.rest).ok_or_else(unknown)
}

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    require_right(api, ask).await?;
    let all: Map<Value> = TEMPLATES.iter().map(|template| (template.name.to_owned(), shown(template))).collect();
    Ok(Reply::json(&all))
}

pub(super) async fn named(api: &Api, ask: &ApiRequest) -> Result {
    Ok(Reply::json(&shown(wanted(api, ask).await?)))
}

/// Returns the policy that a template gives with the variables in the body.
pub(super) async fn preview(api: &Api, ask: &ApiRequest) -> Result {
    let template = wanted(api, ask).await?;
    let AclTemplateVariables { name } = match ask.body.is_empty() {
        true => AclTemplateVariables::default(),
        false => decoded(ask, "TemplateVariables", &json!({"Name": 0}), &[])?,
    };
    let rules = template.rules(&name).map_err(|why| HttpError::bad(format!("Bad request: {why}")))?;
    let description = format!("synthetic policy generated from templated policy: {}", template.name);
    Ok(Reply::json(&AclPolicy { name: template.name.into(), description, rules, ..AclPolicy::default() }))
}
