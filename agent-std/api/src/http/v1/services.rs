//! `/v1/agent/service…` (http.md §5).

use agent_base::{
    feature::Feature,
    filter::shape,
    go_duration,
    model::{
        CONNECT_PROXY, CRITICAL, Connect, DeregisterRequest, GATEWAY_KINDS, HealthCheck, LaterFields, Map, NodeService,
        PASSING, Proxy, SERVICE_MAINTENANCE_NAME, SERVICE_MAINTENANCE_REASON, ServiceAddress, WARNING, Weights,
    },
    watched::{CheckedBy, Host, Report},
};
use agent_config::{
    definition::{RawService, Service, remote_scripts_off},
    load, schema,
};
use agent_rpc::{RpcError, authorizer::Authorizer};
use serde::{Deserialize as _, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    Access, Api, ApiRequest, HttpError, Reply, Resource, Result, begin_maintenance,
    checks::{filtered, warn_of_obstacle},
    enable,
    rights::{may_run_check, may_write},
    watched,
};
use crate::http::{body, reply::Body};

const MAINTENANCE: &str = "_service_maintenance:";

/// A service as agents show it: without Raft indexes, and with settings for the service mesh only where they count.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    #[serde(skip_serializing_if = "String::is_empty")]
    kind: String,
    #[serde(rename = "ID")]
    id: String,
    service: String,
    tags: Vec<String>,
    meta: Map<String>,
    port: i64,
    address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tagged_addresses: Option<Map<ServiceAddress>>,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    content_hash: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<Proxy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connect: Option<Connect>,
    #[serde(flatten)]
    later: LaterFields,
}

impl From<NodeService> for Shown {
    fn from(mut service: NodeService) -> Self {
        let is_proxy = service.kind == CONNECT_PROXY || GATEWAY_KINDS.contains(&service.kind.as_str());
        // The catalog shows the empty fields of an upstream, and agents do not.
        for upstream in service.proxy.upstreams.iter_mut().flatten().filter_map(Value::as_object_mut) {
            upstream.retain(|_, value| !value.is_null() && *value != "");
        }
        Shown {
            kind: service.kind,
            id: service.id,
            service: service.service,
            tags: service.tags.unwrap_or_default(),
            meta: service.meta.unwrap_or_default(),
            port: service.port,
            address: service.address,
            tagged_addresses: service.tagged_addresses.filter(|map| !map.is_empty()),
            weights: service.weights.unwrap_or(Weights::ONE),
            enable_tag_override: service.enable_tag_override,
            content_hash: String::new(),
            proxy: is_proxy.then_some(service.proxy),
            connect: service.connect.native.then_some(service.connect),
            later: service.later,
        }
    }
}

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let may = api.authorizer(ask).await?;
    let sees = |services: &mut Map<NodeService>| {
        let all = services.len();
        services.retain(|_, service| may.reads(Resource::Service(&service.service)));
        services.len() == all
    };
    let (services, is_partial) = filtered(ask, &shape::SERVICE, || api.local.services(), sees).await?;
    let services: Map<Shown> = services.into_iter().map(|(id, service)| (id, service.into())).collect();
    Ok(Reply::json(&services).partial(ask, is_partial))
}

/// Returns one service. With `?hash=`, waits as long as its content hash is the same.
pub(super) async fn one(api: &Api, ask: &ApiRequest) -> Result {
    let hash = ask.params.first("hash");
    let wait = match ask.params.first("wait") {
        "" => api.settings.default_query_time,
        given => go_duration::parse_duration(given).map_err(|_| HttpError::bad("Invalid wait time"))?.duration(),
    };
    let deadline = Instant::now() + wait.min(api.settings.max_query_time);
    let (mut changes, mut is_over) = (api.local.changes(), false);
    loop {
        changes.borrow_and_update();
        // The token may lose its rights during the wait.
        let may = api.authorizer(ask).await?;
        let found = match api.local.service(ask.rest.clone()).await {
            None => Box::pin(watched::own_host(api, ask, &ask.rest)).await?.map(|host| host.service),
            local => local,
        };
        let Some(service) = found else {
            return Err(HttpError::new(404, format!("unknown service ID: {}", ask.rest)));
        };
        may.require(Access::Read, Resource::Service(&service.service))?;
        drop(may);
        let mut shown = Shown::from(service);
        shown.content_hash = content_hash(&shown);
        if is_over || hash.is_empty() || shown.content_hash != hash {
            let value = shown.content_hash.clone();
            return Ok(Reply::json(&shown).with_header("X-Consul-Contenthash", value));
        }
        is_over = !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(())));
    }
}

/// Returns a hash of the service as it is shown: 16 hexadecimal digits (FNV-1a). Clients only compare it.
fn content_hash(shown: &Shown) -> String {
    let bytes = serde_json::to_vec(shown).unwrap_or_default();
    let hash = bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    format!("{hash:016x}")
}

/// Renames `CheckID` to `ID` in the checks of a service and of its sidecar. Consul accepts both names, but only there.
fn check_ids(service: &mut serde_json::Value) {
    let Some(fields) = service.as_object_mut() else { return };
    for (name, value) in fields.iter_mut() {
        let checks = match (name.to_ascii_lowercase().as_str(), value) {
            ("check", check) => std::slice::from_mut(check),
            ("checks", serde_json::Value::Array(checks)) => checks.as_mut_slice(),
            ("connect" | "sidecarservice" | "sidecar_service", inner) => {
                check_ids(inner);
                continue;
            }
            _ => continue,
        };
        for check in checks.iter_mut().filter_map(serde_json::Value::as_object_mut) {
            let spelling = check.keys().find(|key| key.eq_ignore_ascii_case("CheckID")).cloned();
            if let Some(id) = spelling.and_then(|spelling| check.remove(&spelling)) {
                check.entry("ID").or_insert(id);
            }
        }
    }
}

/// Returns the error for an unknown service if ACLs are on. The id has the form in which Go shows a name with an empty
/// namespace.
fn unknown(id: &str) -> HttpError {
    HttpError::new(500, format!("Unknown service {{{id:?} {{}}}}"))
}

/// With this parameter, checks that are not in the new definition are removed.
const REPLACE: &str = "replace-existing-checks";

/// Without a value, the parameter has the same effect as with `true`.
pub(super) fn replaces_checks(ask: &ApiRequest) -> bool {
    ask.params.has(REPLACE) && matches!(ask.params.first(REPLACE), "" | "true")
}

pub(super) async fn register(api: &Api, ask: &ApiRequest) -> Result {
    let mut value = body::value(&ask.body)?;
    check_ids(&mut value);
    load::parse_body(schema::SERVICE, &mut value).map_err(body::failed)?;
    let raw = RawService::deserialize(&value).map_err(|error| body::failed(error.to_string()))?;
    // The owner of a config file sees a warning in the log, but the sender of a request does not.
    raw.check_upstreams().map_err(HttpError::bad)?;
    let warnings = raw.warnings();
    let service = raw.resolve().map_err(HttpError::bad)?;
    let script = service.and_sidecar().flat_map(|it| &it.checks).any(|check| check.kind.runs_program());
    if script && !api.settings.enable_script_checks {
        return Err(HttpError::new(500, remote_scripts_off(api.settings.enable_local_script_checks)));
    }
    let may = &*api.authorizer(ask).await?;
    may_register(api, may, &service).await?;
    // A sidecar has a TCP check by default.
    if service.sidecar.is_some() || service.checks.iter().any(|check| check.kind.is_periodic()) {
        may_run_check(api, may)?;
    }
    match service.sidecar.as_deref() {
        Some(sidecar) if sidecar.token.is_empty() => may_register(api, may, sidecar).await?,
        Some(sidecar) => {
            let own = ApiRequest { token: sidecar.token.expose().to_owned(), ..ask.clone() };
            may_register(api, &*api.authorizer(&own).await?, sidecar).await?;
        }
        None => {}
    }
    warnings.iter().for_each(|warning| log::warn!("service {:?}: {warning}", service.id));
    service.and_sidecar().flat_map(|it| &it.checks).for_each(warn_of_obstacle);
    match watched::checked_by(ask)? {
        Some(wish) => Ok(Reply::json(&Box::pin(watched::register(api, ask, service, wish)).await?)),
        // The service replaces the host, as it would replace a service with its ID.
        None if watched::replaces_own_host(api, ask, &service.id).await => {
            Box::pin(watched::register(api, ask, service, CheckedBy::Agent)).await?;
            Ok(Reply::empty())
        }
        None => register_here(api, ask, service).await,
    }
}

/// Registers a service with this agent. The caller has checked the rights.
pub(super) async fn register_here(api: &Api, ask: &ApiRequest, mut service: Service) -> Result {
    api.lend_token(ask, &mut service.token);
    api.local.register_service(service, replaces_checks(ask)).await?;
    Ok(Reply::empty())
}

/// Checks the rights for the name of a service, for that of the one that it replaces, and for the destination of a proxy.
async fn may_register(api: &Api, may: &dyn Authorizer, service: &Service) -> std::result::Result<(), HttpError> {
    let known = api.local.service(service.id.clone()).await;
    let replaced = known.as_ref().map(|known| &known.service);
    let destination = (service.mesh.kind == CONNECT_PROXY).then_some(&service.mesh.proxy.destination_service_name);
    let mut names = [&service.name].into_iter().chain(replaced).chain(destination);
    names.try_for_each(|name| may_write(may, Resource::Service(name)))
}

pub(super) async fn deregister(api: &Api, ask: &ApiRequest) -> Result {
    if ask.rest.is_empty() {
        return Err(HttpError::new(500, "ServiceID missing"));
    }
    let may = &*api.authorizer(ask).await?;
    if watched::is_meant(api, ask).await? {
        return watched::deregister(api, ask).await;
    }
    let known = api.local.service(ask.rest.clone()).await;
    let is_refused = known.is_none() && api.options.has_acls();
    if let Some(service) = &known {
        may_write(may, Resource::Service(&service.service))?;
    }
    if !is_refused {
        api.local.deregister_service(ask.rest.clone()).await?;
    }
    let wants_report = watched::checked_by(ask)?.is_some();
    // A program only means its own instance, but `lictor services deregister` may be run anywhere.
    let node = if wants_report { "" } else { &api.settings.node_name };
    let ended = if known.is_none() { end_loss(api, ask, node).await } else { Ok(None) };
    let mut notes = Vec::new();
    match ended {
        Ok(Some(service)) if wants_report => {
            let notes = vec![format!("{service} had no instance left, and no longer counts as lost.")];
            return Ok(Reply::json(&Report { notes, ..Report::default() }));
        }
        Ok(Some(_)) => return Ok(Reply::empty()),
        Ok(None) => {}
        Err(error) if wants_report && error.is_denied() => return Err(error.into()),
        Err(error) => notes.push(format!("If it is lost, it may still be: {error}.")),
    }
    if !wants_report {
        return if is_refused { Err(unknown(&ask.rest)) } else { Ok(Reply::empty()) };
    }
    let mut report = watched::report_of_removal(api, ask, known.as_ref()).await;
    report.notes.extend(notes);
    if is_refused { Err(HttpError::new(404, report.notes.join(" "))) } else { Ok(Reply::json(&report)) }
}

/// Ends the loss of the service with the ID in the path, and returns its name. If `node` is not empty, it must have been there.
async fn end_loss(api: &Api, ask: &ApiRequest, node: &str) -> std::result::Result<Option<String>, RpcError> {
    if api.local.servers(false).await.is_empty() {
        return Err(RpcError::NoServers);
    }
    // Consul's servers have no losses, and older ones cannot end one.
    if api.require_feature_in(&api.settings.datacenter, Feature::END_OF_LOSS).await.is_err() {
        return Ok(None);
    }
    let request = DeregisterRequest {
        datacenter: api.settings.datacenter.clone(),
        node: node.to_owned(),
        service_id: ask.rest.clone(),
        token: ask.token.clone(),
        ..DeregisterRequest::default()
    };
    match timeout(watched::SHORT_WAIT, api.rpc.call::<_, String>("Catalog.EndLoss", &request)).await {
        Ok(Ok(service)) => Ok(Some(service).filter(|service| !service.is_empty())),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(RpcError::NoLeader),
    }
}

pub(super) async fn maintenance(api: &Api, ask: &ApiRequest) -> Result {
    let id = &ask.rest;
    if id.is_empty() {
        return Err(HttpError::bad("Missing service ID"));
    }
    let on = enable(ask)?;
    let may = &*api.authorizer(ask).await?;
    if watched::is_meant(api, ask).await? {
        return watched::maintain(api, ask, on.then(|| ask.params.first("reason").to_owned())).await;
    }
    let Some(service) = api.local.service(id.clone()).await else {
        return Err(match api.options.has_acls() {
            true => unknown(id),
            false => HttpError::new(404, format!("No service registered with ID {id:?}")),
        });
    };
    may_write(may, Resource::Service(&service.service))?;
    if on {
        begin_service_maintenance(api, ask, id, SERVICE_MAINTENANCE_REASON).await?;
    } else {
        api.local.deregister_check(format!("{MAINTENANCE}{id}")).await?;
    }
    Ok(Reply::empty())
}

/// Puts a service of this agent into maintenance. `reason` counts if the request has none.
pub(super) async fn begin_service_maintenance(
    api: &Api,
    ask: &ApiRequest,
    id: &str,
    reason: &str,
) -> std::result::Result<(), HttpError> {
    begin_maintenance(api, ask, &format!("{MAINTENANCE}{id}"), SERVICE_MAINTENANCE_NAME, id, reason).await
}

/// One instance with its health.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    aggregated_status: &'static str,
    service: Option<Shown>,
    checks: Option<Vec<HealthCheck>>,
}

/// Returns the worst status of `checks`. Maintenance is worse than all others.
fn worst<'a>(checks: impl Iterator<Item = &'a HealthCheck>) -> &'static str {
    let mut worst = PASSING;
    for check in checks {
        if check.check_id == "_node_maintenance" || check.check_id.starts_with(MAINTENANCE) {
            return "maintenance";
        }
        match check.status.as_str() {
            PASSING => {}
            WARNING if worst == PASSING => worst = WARNING,
            WARNING => {}
            _ => worst = CRITICAL,
        }
    }
    worst
}

fn status_of(word: &str) -> u16 {
    match word {
        PASSING => 200,
        WARNING => 429,
        _ => 503,
    }
}

/// Returns the checks that count for a service: its own and those of the node.
async fn checks_of(api: &Api, id: &str) -> Vec<HealthCheck> {
    let mut own = api.local.checks_for(id.to_owned()).await;
    own.iter_mut().for_each(HealthCheck::for_json);
    own
}

/// Returns the service of a watched host, and its checks.
fn with_checks(host: Host) -> (NodeService, Vec<HealthCheck>) {
    let maintenance = host.maintenance.as_deref().map(|reason| host.maintenance_check(reason));
    (host.service, maintenance.into_iter().chain([host.check]).collect())
}

pub(super) async fn health_by_id(api: &Api, ask: &ApiRequest) -> Result {
    let text = ask.params.first("format") == "text";
    if ask.rest.is_empty() {
        return Err(HttpError::new(500, "Bad request: Missing serviceID"));
    }
    let may = api.authorizer(ask).await?;
    let found = match api.local.service(ask.rest.clone()).await {
        Some(service) => Some((service, checks_of(api, &ask.rest).await)),
        None => watched::own_host(api, ask, &ask.rest).await?.map(with_checks),
    };
    let Some((service, checks)) = found else {
        let reason = format!("ServiceId {} not found", ask.rest);
        let reply = match text {
            true => Reply::json(&reason),
            false => Reply::json(&Health { aggregated_status: CRITICAL, service: None, checks: None }),
        };
        return Ok(reply.with_status(404).with_header("X-Consul-Reason", reason));
    };
    may.require(Access::Read, Resource::Service(&service.service))?;
    let word = worst(checks.iter());
    let reply = match text {
        true => plain(word),
        false => Reply::json(&Health { aggregated_status: word, service: Some(service.into()), checks: Some(checks) }),
    };
    Ok(judged(reply, word))
}

pub(super) async fn health_by_name(api: &Api, ask: &ApiRequest) -> Result {
    let text = ask.params.first("format") == "text";
    if ask.rest.is_empty() {
        return Err(HttpError::new(500, "Bad request: Missing service Name"));
    }
    api.authorizer(ask).await?.require(Access::Read, Resource::Service(&ask.rest))?;
    let mut found = Vec::new();
    for service in api.local.instances(ask.rest.clone()).await {
        let checks = checks_of(api, &service.id).await;
        found.push(Health {
            aggregated_status: worst(checks.iter()),
            service: Some(service.into()),
            checks: Some(checks),
        });
    }
    if found.is_empty()
        && let Some((service, checks)) = watched::own_host(api, ask, &ask.rest).await?.map(with_checks)
        && service.service == ask.rest
    {
        found.push(Health {
            aggregated_status: worst(checks.iter()),
            service: Some(service.into()),
            checks: Some(checks),
        });
    }
    if found.is_empty() {
        let reason = format!("ServiceName {} Not Found", ask.rest);
        let reply = if text { plain(&reason) } else { Reply::json(&found) };
        return Ok(reply.with_status(404).with_header("X-Consul-Reason", reason));
    }
    let word = worst(found.iter().flat_map(|health| health.checks.iter().flatten()));
    let reply = if text { plain(word) } else { Reply::json(&without_kinds(&found)) };
    Ok(judged(reply, word))
}

/// Returns a word for scripts, with exactly the content type that Consul uses.
fn plain(word: &str) -> Reply {
    Reply { body: Body::Raw("text/plain", word.to_owned().into()), ..Reply::empty() }
}

/// Returns the instances as Consul shows them here: their checks have no type and no tags, and all values in their
/// definition are zero.
fn without_kinds(found: &[Health]) -> Value {
    let mut shown = json!(found);
    let instances = shown.as_array_mut().into_iter().flatten();
    for check in instances.filter_map(|instance| instance["Checks"].as_array_mut()).flatten() {
        check["Type"] = "".into();
        check["ServiceTags"] = Value::Null;
        check["Definition"] = json!({
            "Interval": "0s", "Timeout": "0s", "DeregisterCriticalServiceAfter": "0s", "HTTP": "", "Header": null,
            "Method": "", "Body": "", "TLSSkipVerify": false, "TCP": "",
        });
    }
    shown
}

fn judged(reply: Reply, word: &'static str) -> Reply {
    match status_of(word) {
        200 => reply.with_status(200),
        status => reply.with_status(status).with_header("X-Consul-Reason", word),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consul's documentation writes these names in lower case.
    #[test]
    fn tagged_addresses_are_taken_in_any_case() {
        for (address, port) in [("address", "port"), ("Address", "PORT")] {
            let mut service = json!({"Name": "web", "TaggedAddresses": {"lan": {address: "127.0.0.1", port: 8000}}});
            load::parse_body(schema::SERVICE, &mut service).unwrap();
            let service = serde_json::from_value::<RawService>(service).unwrap().resolve().unwrap();
            assert_eq!(service.tagged_addresses["lan"], ("127.0.0.1".to_owned(), 8000));
        }
    }

    #[test]
    fn checks_of_services_accept_check_id() {
        let mut service = json!({"Name": "web", "Check": {"CheckID": "a"}, "checks": [{"checkid": "b"}, {"ID": "c"}]});
        check_ids(&mut service);
        let wanted = json!({"Name": "web", "Check": {"ID": "a"}, "checks": [{"ID": "b"}, {"ID": "c"}]});
        assert_eq!(service, wanted);
    }
}
