//! `/v1/agent/check…` (http.md §5).

use std::convert::Infallible;

use agent_base::{
    BoxFuture,
    filter::{self, Rows, Shape, shape},
    model::{HealthCheck, Map},
};
use agent_config::{
    definition::{Check, CheckError, RawCheck, remote_scripts_off},
    load, schema,
};
use agent_core::checks::Health;
use serde::Deserialize;
use serde_json::json;

use super::{
    Api, ApiRequest, HttpError, Reply, Resource, Result,
    rights::{may_run_check, may_write},
};
use crate::http::body;

/// Maximum length of the output in an update: 4 KiB, as in Consul.
const OUTPUT_LIMIT: usize = 4096;

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let may = api.authorizer(ask).await?;
    let sees = |checks: &mut Map<HealthCheck>| {
        let all = checks.len();
        checks.retain(|_, check| may.reads(owner(check)));
        checks.len() == all
    };
    let (mut checks, is_partial) = filtered(ask, &shape::CHECK, || api.local.checks(), sees).await?;
    for check in checks.values_mut() {
        check.for_json();
    }
    Ok(Reply::json(&checks).partial(ask, is_partial))
}

/// Returns what a check belongs to: its service, or the node.
fn owner(check: &HealthCheck) -> Resource<'_> {
    match check.service_name.as_str() {
        "" => Resource::Node(&check.node),
        service => Resource::Service(service),
    }
}

/// Returns an error if the sender may not change this check.
async fn may_change(api: &Api, ask: &ApiRequest) -> std::result::Result<(), HttpError> {
    let may = &*api.authorizer(ask).await?;
    let has_acls = api.options.has_acls();
    if may.allows_all() && !has_acls {
        return Ok(());
    }
    match api.local.check(ask.rest.clone()).await {
        Some(check) => may_write(may, owner(&check)),
        // As in Consul, this is only an error if ACLs are on.
        None if has_acls => Err(HttpError::new(500, format!("Unknown check {:?}", ask.rest))),
        None => Ok(()),
    }
}

/// Reads a list that this agent itself answers, and applies `?filter=`. Before that, `sees` removes what the token may not
/// read, and returns whether it may read everything. Also returns whether something is hidden.
pub(super) async fn filtered<'a, T: Rows>(
    ask: &ApiRequest,
    shape: &Shape,
    read: impl Fn() -> BoxFuture<'a, T>,
    sees: impl Fn(&mut T) -> bool,
) -> std::result::Result<(T, bool), HttpError> {
    let visible = |_| async {
        let mut rows = read().await;
        let is_partial = !sees(&mut rows);
        Ok::<_, Infallible>((rows, is_partial))
    };
    let Ok(selected) = match ask.params.first("filter") {
        "" => visible(false).await,
        text => Box::pin(filter::select(text, shape, visible, |(rows, _)| Some(rows)))
            .await
            .map_err(|error| HttpError::new(500, format!("Failed to create boolean expression evaluator: {error}")))?,
    };
    Ok(selected)
}

pub(super) async fn register(api: &Api, ask: &ApiRequest) -> Result {
    let mut value = body::value(&ask.body)?;
    load::parse_body(schema::CHECK, &mut value).map_err(body::failed)?;
    let raw = RawCheck::deserialize(&value).map_err(|error| body::failed(error.to_string()))?;
    let warnings = raw.warnings();
    let mut check = raw.resolve(None, None).map_err(|error| match error {
        // Consul has another text for this error, but only here.
        CheckError::Status => HttpError::bad("Bad check status"),
        error => HttpError::bad(error),
    })?;
    if check.kind.runs_program() && !api.settings.enable_script_checks {
        return Err(HttpError::new(500, remote_scripts_off(api.settings.enable_local_script_checks)));
    }
    let may = &*api.authorizer(ask).await?;
    // A check of an unknown service counts as a check of the node, until it is refused below.
    let service = match check.service_id.as_str() {
        "" => None,
        id => api.local.service(id.to_owned()).await,
    };
    let node = Resource::Node(&api.settings.node_name);
    may_write(may, service.as_ref().map_or(node, |service| Resource::Service(&service.service)))?;
    if check.kind.is_periodic() {
        may_run_check(api, may)?;
    }
    if !check.service_id.is_empty() && service.is_none() {
        return Err(HttpError::new(500, format!("ServiceID {:?} does not exist", check.service_id)));
    }
    if let Some(known) = api.local.check(check.id.clone()).await {
        may_write(may, owner(&known))?;
    }
    api.lend_token(ask, &mut check.token);
    warnings.iter().for_each(|warning| log::warn!("check {:?}: {warning}", check.id));
    warn_of_obstacle(&check);
    api.local.register_check(check).await?;
    Ok(Reply::empty())
}

/// Logs why a check can never run. Such a check is registered all the same, and its output contains the reason.
pub(super) fn warn_of_obstacle(check: &Check) {
    if let Some(obstacle) = check.obstacle() {
        log::warn!("check {:?} stays critical. {}", check.id, obstacle.why);
    }
}

pub(super) async fn deregister(api: &Api, ask: &ApiRequest) -> Result {
    may_change(api, ask).await?;
    api.local.deregister_check(ask.rest.clone()).await?;
    Ok(Reply::empty())
}

pub(super) async fn set(api: &Api, ask: &ApiRequest, health: Health) -> Result {
    may_change(api, ask).await?;
    api.local.update_ttl(ask.rest.clone(), health, ask.params.first("note").to_owned()).await?;
    Ok(Reply::empty())
}

/// The body of an update.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Update {
    status: String,
    output: String,
}

pub(super) async fn update(api: &Api, ask: &ApiRequest) -> Result {
    let update: Update = body::decode(&ask.body, &json!({"Status": 0, "Output": 0, "CheckID": 0}), false)?;
    let health = match update.status.as_str() {
        "passing" => Health::Passing,
        "warning" => Health::Warning,
        "critical" => Health::Critical,
        other => return Err(HttpError::bad(format!("Invalid check status: '{other}'"))),
    };
    may_change(api, ask).await?;
    api.local.update_ttl(ask.rest.clone(), health, cut(update.output)).await?;
    Ok(Reply::empty())
}

/// Cuts the output to 4 KiB, and adds a note about the rest.
fn cut(mut output: String) -> String {
    if output.len() <= OUTPUT_LIMIT {
        return output;
    }
    let total = output.len();
    output.truncate(output.floor_char_boundary(OUTPUT_LIMIT));
    output.push_str(&format!(" ... (captured {OUTPUT_LIMIT} of {total} bytes)"));
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_outputs_are_cut_between_characters() {
        assert_eq!(cut("short".into()), "short");
        let cut = cut("ä".repeat(3000));
        assert!(cut.starts_with('ä') && cut.ends_with("ä ... (captured 4096 of 6000 bytes)"));
    }
}
