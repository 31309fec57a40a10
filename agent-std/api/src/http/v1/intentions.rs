//! `/v1/connect/intentions` and `/v1/agent/connect/authorize`: which service may connect to which.

use std::collections::BTreeMap;

use agent_base::{
    error_kind::ErrorKind,
    model::{
        DcRequest, INTENTION_NOT_FOUND, Intention, IntentionCheck, IntentionMatch, IntentionMatchesReply,
        IntentionName, IntentionQuery, IntentionRequest, IntentionVerdict, IntentionsReply, QueryOptions, SOURCE_TYPE,
    },
    name_case::fold,
    spiffe::{NAMESPACE, SpiffeId, Subject},
};
use agent_config::AclDefault;
use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Access, Api, ApiRequest, HttpError, Reply, Resource, Result, bare};
use crate::http::{
    body,
    cache::{Accepts, Refresh},
    read::{marked, options_at_once},
};

type Found<T> = std::result::Result<T, HttpError>;

/// Lists the intentions, or creates one.
pub(super) async fn all(api: &Api, ask: &ApiRequest) -> Result {
    if ask.method == Method::POST {
        let why = |error: HttpError| error.text.replacen("Request decode failed", "Failed to decode request body", 1);
        let intention = written(ask).map_err(|error| HttpError::new(500, why(error)))?;
        return Ok(Reply::json(&json!({"ID": apply(api, ask, "create", intention).await?})));
    }
    let datacenter = api.datacenter(ask);
    let args = |options| DcRequest { datacenter: datacenter.clone(), options, ..DcRequest::default() };
    let reply: IntentionsReply = api.read(ask, "Intention.List", args).await?;
    Ok(Reply::read(&reply.intentions.unwrap_or_default(), &reply.meta))
}

/// Reads, replaces or deletes the intention with the ID in the path.
pub(super) async fn by_id(api: &Api, ask: &ApiRequest) -> Result {
    let id = ask.rest.clone();
    match ask.method {
        Method::PUT => {
            let intention = Intention { id, ..written(ask).map_err(bad_request)? };
            Ok(Reply::json(&json!({"ID": apply(api, ask, "update", intention).await?})))
        }
        Method::DELETE => {
            apply(api, ask, "delete", Intention { id, ..Intention::default() }).await?;
            Ok(Reply::json(&true))
        }
        _ => {
            let query = IntentionQuery { datacenter: api.datacenter(ask), intention_id: id, ..<_>::default() };
            let args = |options| IntentionQuery { options, ..query.clone() };
            let mut read = api.read::<_, IntentionsReply>(ask, "Intention.Get", args).await;
            // Consul looks for the intention before it looks at the token.
            if read.as_ref().is_err_and(|error| error.kind == ErrorKind::UnknownToken)
                && let Err(error) = api.rpc.call::<_, IntentionsReply>("Intention.Get", &query).await
                && error.kind() == ErrorKind::UnknownIntention
            {
                read = Err(error.into());
            }
            let reply = read.map_err(|error| match error.kind {
                ErrorKind::UnknownIntention => not_found(),
                ErrorKind::InvalidUuid => bad_request(error),
                _ => error,
            })?;
            Ok(Reply::read(reply.intentions.iter().flatten().next().ok_or_else(not_found)?, &reply.meta))
        }
    }
}

/// Reads, writes or deletes the intention with a source and a destination. Consul has this since 1.9. It needs no more
/// of the servers than 1.8 has.
pub(super) async fn exact(api: &Api, ask: &ApiRequest) -> Result {
    let (source, destination) = (named(ask, "source")?, named(ask, "destination")?);
    let is_it = |found: &Intention| {
        let own = [&found.source_ns, &found.source_name, &found.destination_ns, &found.destination_name];
        let wanted = [&source.namespace, &source.name, &destination.namespace, &destination.name];
        !found.is_default() && own.map(|name| fold(name)) == wanted.map(|name| fold(name))
    };
    let find = async || {
        let (datacenter, options) = (api.datacenter(ask), options_at_once(api, ask)?);
        let by = async |side, name: &IntentionName| {
            let args = matching_query(datacenter.clone(), side, vec![name.clone()])(options.clone());
            api.rpc.call::<_, IntentionMatchesReply>("Intention.Match", &args).await
        };
        let reply = match by("destination", &destination).await {
            // The right for the source is enough to see an intention.
            Err(error) if error.is_denied() && ask.method == Method::GET => by("source", &source).await?,
            reply => reply?,
        };
        Ok::<_, HttpError>((reply.matches.into_iter().flatten().flatten().find(is_it), reply.meta))
    };
    let (known, meta) = find().await?;
    match (&ask.method, known) {
        (&Method::GET, known) => return Ok(Reply::read(&known.ok_or_else(not_found)?, &meta)),
        (&Method::DELETE, Some(known)) => drop(apply(api, ask, "delete", known).await?),
        (&Method::DELETE, None) => {}
        (_, known) => {
            let wanted = Intention {
                source_ns: source.namespace.clone(),
                source_name: source.name.clone(),
                destination_ns: destination.namespace.clone(),
                destination_name: destination.name.clone(),
                ..written(ask).map_err(bad_request)?
            };
            let write = async |known: Option<Intention>| {
                let (op, id) = known.map_or(("create", String::new()), |known| ("update", known.id));
                apply(api, ask, op, Intention { id, ..wanted.clone() }).await
            };
            match write(known).await {
                // Somebody else has created it meanwhile.
                Err(error) if error.kind == ErrorKind::DuplicateIntention => write(find().await?.0).await?,
                written => written?,
            };
        }
    }
    Ok(Reply::json(&true))
}

fn written(ask: &ApiRequest) -> Found<Intention> {
    let known = json!({
        "ID": 0, "Description": 0, "SourceNS": 0, "SourceName": 0, "DestinationNS": 0, "DestinationName": 0,
        "SourceType": 0, "Action": 0, "DefaultAddr": 0, "DefaultPort": 0, "Meta": 0, "Precedence": 0, "CreatedAt": 0,
        "UpdatedAt": 0, "Hash": 0, "CreateIndex": 0, "ModifyIndex": 0,
    });
    body::decode(&ask.body, &known, true)
}

async fn apply(api: &Api, ask: &ApiRequest, op: &str, intention: Intention) -> Found<String> {
    let (datacenter, token) = (api.datacenter(ask), ask.token.clone());
    let request =
        IntentionRequest { datacenter, op: op.to_owned(), intention: Some(intention), token, ..<_>::default() };
    Ok(api.rpc.call("Intention.Apply", &request).await?)
}

fn not_found() -> HttpError {
    HttpError::new(404, INTENTION_NOT_FOUND)
}

fn bad_request(error: HttpError) -> HttpError {
    HttpError::bad(format!("Bad request: {}", error.text))
}

/// Returns the value of a parameter that must be there.
fn required<'a>(ask: &'a ApiRequest, name: &str) -> Found<&'a str> {
    let missing = || HttpError::new(500, format!("required query parameter '{name}' not set"));
    Some(ask.params.first(name)).filter(|text| !text.is_empty()).ok_or_else(missing)
}

fn named(ask: &ApiRequest, parameter: &str) -> Found<IntentionName> {
    split(parameter, required(ask, parameter)?)
}

/// Reads `name` or `namespace/name`.
fn split(parameter: &str, text: &str) -> Found<IntentionName> {
    let (namespace, name) = text.split_once('/').unwrap_or((NAMESPACE, text));
    if name.contains('/') {
        return Err(HttpError::new(500, format!("{parameter} {text:?} is invalid: input can contain at most one '/'")));
    }
    Ok(IntentionName { namespace: namespace.to_owned(), name: name.to_owned() })
}

/// Returns a function that creates the arguments of `Intention.Match`. They are always written in the same way, so that
/// `match` and `authorize` share the entries of the cache.
fn matching_query(
    datacenter: String,
    by: &str,
    names: Vec<IntentionName>,
) -> impl Fn(QueryOptions) -> IntentionQuery + Clone + use<> {
    let wanted = IntentionMatch { r#type: by.to_owned(), entries: Some(names), with_default: true };
    let query = IntentionQuery { datacenter, r#match: Some(wanted), ..IntentionQuery::default() };
    move |options| IntentionQuery { options, ..query.clone() }
}

/// Returns the intentions that concern each of the names in the request.
pub(super) async fn matching(api: &Api, ask: &ApiRequest) -> Result {
    let by = required(ask, "by")?;
    if !matches!(by, "source" | "destination") {
        return Err(HttpError::new(500, "'by' parameter must be one of 'source' or 'destination'"));
    }
    required(ask, "name")?;
    let names = ask.params.all("name").map(|text| split("name", text)).collect::<Found<_>>()?;
    let args = matching_query(api.datacenter(ask), by, names);
    let (reply, from): (IntentionMatchesReply, _) =
        api.read_cached(ask, "Intention.Match", Refresh::Trusted, args).await.map_err(bare)?;
    let stored = |mut rules: Vec<Intention>| {
        rules.retain(|rule| !rule.is_default());
        Some(rules).filter(|rules| !rules.is_empty())
    };
    let lists = reply.matches.into_iter().map(|rules| rules.and_then(stored));
    Ok(marked(Reply::read(&ask.params.all("name").zip(lists).collect::<BTreeMap<_, _>>(), &reply.meta), from))
}

/// Returns whether one service may connect to another. With `?explain`, the answer also names the rule that decides.
pub(super) async fn check(api: &Api, ask: &ApiRequest) -> Result {
    let (source, destination) = (named(ask, "source")?, named(ask, "destination")?);
    let check = IntentionCheck {
        source_ns: source.namespace,
        source_name: source.name,
        destination_ns: destination.namespace,
        destination_name: destination.name,
        source_type: Some(ask.params.first("source-type"))
            .filter(|it| !it.is_empty())
            .unwrap_or(SOURCE_TYPE)
            .to_owned(),
    };
    let (datacenter, options) = (api.datacenter(ask), options_at_once(api, ask)?);
    let query = IntentionQuery { datacenter, check: Some(check), options, ..IntentionQuery::default() };
    let verdict: IntentionVerdict = api.rpc.call("Intention.Check", &query).await?;
    let is_default = !verdict.reason.is_empty() && !verdict.is_by_intention();
    let verdict = if is_default { by_default(api, Some(verdict)) } else { verdict };
    let reason = if ask.params.has("explain") { verdict.reason } else { String::new() };
    Ok(Reply::json(&IntentionVerdict { reason, ..verdict }))
}

/// Returns what applies without an intention: what the servers say, unless this agent is set to deny. Consul's servers
/// say nothing, and the settings of this agent decide.
fn by_default(api: &Api, of_servers: Option<IntentionVerdict>) -> IntentionVerdict {
    let (setting, acl) = (api.settings.mesh.allows_by_default, &api.settings.acl);
    let own = || IntentionVerdict::by_default(setting, acl.enabled.then_some(acl.default_policy == AclDefault::Allow));
    of_servers.filter(|_| setting != Some(false)).unwrap_or_else(own)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Caller {
    #[serde(rename = "Target")]
    target: String,
    #[serde(rename = "ClientCertURI")]
    uri: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Authorization {
    authorized: bool,
    reason: String,
}

/// Judges a caller whose certificate has been verified. The agent follows the intentions of each target, so that this
/// needs no server.
pub(super) async fn authorize(api: &Api, ask: &ApiRequest) -> Result {
    let known = json!({"Target": 0, "ClientCertURI": 0, "ClientCertSerial": 0});
    let Caller { target, uri } = body::decode(&ask.body, &known, true).map_err(bad_request)?;
    let wrong = |why: &str| HttpError::bad(format!("Bad request: {why}"));
    if target.is_empty() {
        return Err(wrong("Target service must be specified"));
    }
    let id = SpiffeId::parse(&uri).map_err(|_| wrong("ClientCertURI not a valid Connect identifier"))?;
    let Subject::Service { namespace, name, .. } = id.subject else {
        return Err(wrong("ClientCertURI not a valid Service identifier"));
    };
    api.authorizer(ask).await?.require(Access::Write, Resource::Service(&target))?;
    let target = IntentionName { namespace: NAMESPACE.to_owned(), name: target };
    let args = matching_query(api.settings.datacenter.clone(), "destination", vec![target]);
    let options = QueryOptions { token: ask.token.clone(), ..QueryOptions::default() };
    let (reply, from): (IntentionMatchesReply, _) =
        api.cached("Intention.Match", Refresh::Trusted, options, &Accepts::default(), args).await?;
    let source = IntentionName { namespace, name };
    let IntentionVerdict { allowed, reason } =
        match reply.matches.iter().flatten().flatten().find(|rule| rule.is_from(&source)) {
            Some(rule) if !rule.is_default() => rule.verdict(),
            last => by_default(api, last.map(Intention::verdict)),
        };
    Ok(marked(Reply::json(&Authorization { authorized: allowed, reason }), Some(from)))
}
