//! `/v1/query` (http.md §9): prepared queries.

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    model::{
        CheckServiceNode, DcRequest, PreparedQuery, QueriesReply, QueryDns, QueryExecuteReply, QueryExecuteRequest,
        QueryExplainReply, QueryMeta, QueryOptions, QueryRequest, QuerySource, QuerySpecificRequest,
    },
    text::parse_bool,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Api, ApiRequest, HttpError, Reply, Result};
use crate::http::{
    body,
    read::{marked, options, shown},
};

pub(super) async fn all(api: &Api, ask: &ApiRequest) -> Result {
    if ask.method == "POST" {
        let id = apply(api, ask, "create", decoded(ask)?).await?;
        return Ok(Reply::json(&json!({ "ID": id })));
    }
    let request = DcRequest { datacenter: api.datacenter(ask), ..DcRequest::default() };
    let reply: QueriesReply =
        api.read(ask, "PreparedQuery.List", |options| DcRequest { options, ..request.clone() }).await?;
    Ok(shown(ask, &reply.queries.unwrap_or_default(), &reply.meta))
}

/// `/v1/query/<id>`, and `/execute` and `/explain` below an id or a name.
pub(super) async fn one(api: &Api, ask: &ApiRequest) -> Result {
    if let Some(query) = ask.rest.strip_suffix("/execute") {
        return execute(api, ask, query).await;
    }
    if let Some(query) = ask.rest.strip_suffix("/explain") {
        return explain(api, ask, query).await;
    }
    let id = ask.rest.clone();
    match ask.method.as_str() {
        "GET" => {
            let (datacenter, query_id) = (api.datacenter(ask), id);
            let request = QuerySpecificRequest { datacenter, query_id, ..QuerySpecificRequest::default() };
            let reply: QueriesReply = api
                .read(ask, "PreparedQuery.Get", |options| QuerySpecificRequest { options, ..request.clone() })
                .await
                .map_err(missing)?;
            Ok(shown(ask, &reply.queries.unwrap_or_default(), &reply.meta))
        }
        "PUT" => {
            apply(api, ask, "update", PreparedQuery { id, ..decoded(ask)? }).await?;
            Ok(Reply::empty())
        }
        _ => {
            apply(api, ask, "delete", PreparedQuery { id, ..PreparedQuery::default() }).await?;
            Ok(Reply::empty())
        }
    }
}

/// Sets the status to 404 if the query does not exist.
fn missing(error: HttpError) -> HttpError {
    if error.kind == ErrorKind::UnknownQuery { HttpError::new(404, error.text) } else { error }
}

fn known() -> Value {
    json!({
        "ID": 0, "Name": 0, "Session": 0, "Token": 0, "CreateIndex": 0, "ModifyIndex": 0,
        "Template": {"Type": 0, "Regexp": 0, "RemoveEmptyTags": 0},
        "Service": {
            "Service": 0, "Failover": {"NearestN": 0, "Datacenters": 0, "Targets": [{"Datacenter": 0}]},
            "OnlyPassing": 0, "IgnoreCheckIDs": 0,
            "Near": 0, "Tags": 0, "NodeMeta": 0, "ServiceMeta": 0, "Connect": 0,
        },
        "DNS": {"TTL": 0},
    })
}

fn decoded(ask: &ApiRequest) -> std::result::Result<PreparedQuery, HttpError> {
    body::decode(&ask.body, &known(), false)
}

async fn apply(api: &Api, ask: &ApiRequest, op: &str, query: PreparedQuery) -> std::result::Result<String, HttpError> {
    if query.service.failover.has_targets() {
        api.require_feature(ask, Feature::FAILOVER_TARGETS).await?;
    }
    let (datacenter, token) = (api.datacenter(ask), ask.token.clone());
    Ok(api.rpc.call("PreparedQuery.Apply", &QueryRequest { datacenter, op: op.to_owned(), query, token }).await?)
}

fn execution(api: &Api, ask: &ApiRequest, query: &str) -> std::result::Result<QueryExecuteRequest, HttpError> {
    let limit = match ask.params.first("limit") {
        "" => 0,
        text => text
            .parse()
            .map_err(|_| HttpError::new(500, format!("Bad limit: strconv.Atoi: parsing {text:?}: invalid syntax")))?,
    };
    Ok(QueryExecuteRequest {
        datacenter: api.datacenter(ask),
        query: query.to_owned(),
        limit,
        source: QuerySource {
            ip: ask.from.map_or(String::new(), |from| from.to_canonical().to_string()),
            ..api.source(ask)
        },
        agent: QuerySource {
            datacenter: api.settings.datacenter.clone(),
            node: api.settings.node_name.clone(),
            ..QuerySource::default()
        },
        options: options(api, ask)?,
        ..QueryExecuteRequest::default()
    })
}

fn with(request: &QueryExecuteRequest) -> impl Fn(QueryOptions) -> QueryExecuteRequest {
    |options| QueryExecuteRequest { options, ..request.clone() }
}

/// The answer to an executed query. Its body also contains the values that other answers only have in their headers.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Executed<'a> {
    service: &'a str,
    nodes: &'a [CheckServiceNode],
    #[serde(rename = "DNS")]
    dns: &'a QueryDns,
    datacenter: &'a str,
    failovers: i64,
    #[serde(flatten)]
    meta: QueryMeta,
}

fn meta_of(ask: &ApiRequest, meta: &QueryMeta) -> QueryMeta {
    QueryMeta { consistency_level: crate::http::read::consistency(ask).to_owned(), ..meta.clone() }
}

async fn execute(api: &Api, ask: &ApiRequest, query: &str) -> Result {
    let mut request = execution(api, ask, query)?;
    request.connect = match ask.params.first("connect") {
        "" => false,
        text => parse_bool(text).ok_or_else(|| {
            let why = format!("strconv.ParseBool: parsing {text:?}: invalid syntax");
            HttpError::new(500, format!("Error parsing 'connect' value: {why}"))
        })?,
    };
    const METHOD: &str = "PreparedQuery.Execute";
    let read = match ask.params.has("cached") {
        true => api.plain(ask, METHOD, &request).await,
        false => api
            .read_with(request.options.clone(), METHOD, with(&request))
            .await
            .map(|reply| (reply, None))
            .map_err(Into::into),
    };
    let (mut reply, from): (QueryExecuteReply, _) = read.map_err(missing)?;
    let nodes = reply.nodes.get_or_insert_default();
    for instance in nodes.iter_mut() {
        instance.service.for_json();
        instance.checks.get_or_insert_default().iter_mut().for_each(|check| check.for_json());
    }
    let executed = Executed {
        service: &reply.service,
        nodes,
        dns: &reply.dns,
        datacenter: &reply.datacenter,
        failovers: reply.failovers,
        meta: meta_of(ask, &reply.meta),
    };
    Ok(marked(shown(ask, &executed, &reply.meta), from))
}

async fn explain(api: &Api, ask: &ApiRequest, query: &str) -> Result {
    let request = execution(api, ask, query)?;
    let reply: std::result::Result<QueryExplainReply, _> =
        api.read_with(request.options.clone(), "PreparedQuery.Explain", with(&request)).await;
    let mut reply = reply.map_err(|error| missing(error.into()))?;
    let meta = std::mem::take(&mut reply.meta);
    reply.meta = meta_of(ask, &meta);
    Ok(shown(ask, &reply, &meta))
}
