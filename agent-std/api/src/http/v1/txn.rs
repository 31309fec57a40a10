//! `/v1/txn` (http.md §4): several operations. Either all of them are carried out or none.

use std::sync::LazyLock;

use agent_base::feature::Feature;
use agent_base::model::{
    ByteString, DirEntry, TxnCheckOp, TxnError, TxnKvOp, TxnNodeOp, TxnOp, TxnReadReply, TxnReadRequest, TxnReply,
    TxnRequest, TxnResult, TxnServiceOp,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Api, ApiRequest, HttpError, Reply, Result, catalog::REGISTRATION};
use crate::http::{body, read::options};

/// Maximum number of operations in one transaction, as in Consul.
const MAX_OPS: usize = 64;
/// Operations on keys that change nothing. A transaction with only these, and with `get` for other objects, is a read.
const READS: [&str; 6] = ["get", "get-or-empty", "get-tree", "check-index", "check-session", "check-not-exists"];

/// An operation as clients send it. Only operations on keys differ from those that servers accept.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Op {
    #[serde(rename = "KV")]
    kv: Option<KvOp>,
    node: Option<TxnNodeOp>,
    service: Option<TxnServiceOp>,
    check: Option<TxnCheckOp>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct KvOp {
    verb: String,
    key: String,
    value: Option<ByteString>,
    flags: u64,
    index: u64,
    session: String,
}

/// The answer to a transaction that only reads.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReadAnswer {
    results: Option<Vec<TxnResult>>,
    errors: Option<Vec<TxnError>>,
    index: u64,
    last_contact: i64,
    known_leader: bool,
    consistency_level: String,
}

static KNOWN: LazyLock<Value> = LazyLock::new(|| {
    let registration = &*REGISTRATION;
    let node = json!({
        "ID": 0, "Node": 0, "Address": 0, "Datacenter": 0, "TaggedAddresses": 0, "Meta": 0, "CreateIndex": 0,
        "ModifyIndex": 0,
    });
    json!([{
        "KV": {"Verb": 0, "Key": 0, "Value": 0, "Flags": 0, "Index": 0, "Session": 0},
        "Node": {"Verb": 0, "Node": node},
        "Service": {"Verb": 0, "Node": 0, "Service": registration["Service"]},
        "Check": {"Verb": 0, "Check": registration["Check"]},
    }])
});

/// Returns the name of a JSON type in Go's error messages.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Returns what is wrong with a body that is often written by hand. An unknown operation must not be skipped.
fn mistake(body: &Value) -> Option<String> {
    let ops = match body {
        Value::Array(ops) => ops,
        Value::Null => return None,
        other => return Some(format!("json: cannot unmarshal {} into Go value of type api.TxnOps", kind(other))),
    };
    let is_known = |name: &str| ["KV", "Node", "Service", "Check"].iter().any(|known| known.eq_ignore_ascii_case(name));
    let mut fields = ops.iter().filter_map(Value::as_object).flatten();
    fields.find(|(name, op)| op.is_object() && !is_known(name)).map(|(name, _)| format!("json: unknown field {name:?}"))
}

pub(super) async fn call(api: &Api, ask: &ApiRequest) -> Result {
    if let Some(why) = body::first_value(&ask.body).ok().as_ref().and_then(mistake) {
        return Err(HttpError::bad(format!("Failed to parse body: {why}")));
    }
    let ops: Vec<Op> = body::decode_bare(&ask.body, &KNOWN, false)
        .map_err(|why| HttpError::bad(format!("Failed to parse body: {why}")))?;
    if ops.len() > MAX_OPS {
        let text = format!("Transaction contains too many operations ({} > {MAX_OPS})", ops.len());
        return Err(HttpError::new(413, text));
    }
    for KvOp { key, value, .. } in ops.iter().filter_map(|op| op.kv.as_ref()) {
        let (size, limit) = (value.as_ref().map_or(0, |value| value.0.len()), api.settings.limits.kv_max_value_size);
        if size > limit {
            return Err(HttpError::new(413, format!("Value for key {key:?} is too large ({size} > {limit} bytes)")));
        }
    }
    if ops.iter().filter_map(|op| op.check.as_ref()).any(|op| op.check.definition.has_later_fields()) {
        api.require_feature(ask, Feature::CHECK_DEFINITIONS).await?;
    }
    let reads = ops.iter().all(Op::is_read);
    // Ignore operations that name no object.
    let ops: Vec<TxnOp> = ops.into_iter().map(Op::for_servers).filter(|op| *op != TxnOp::default()).collect();
    if reads { read(api, ask, ops).await } else { apply(api, ask, ops).await }
}

impl Op {
    fn is_read(&self) -> bool {
        let get = |verb: &str| verb == "get";
        self.kv.as_ref().is_none_or(|op| READS.contains(&op.verb.as_str()))
            && self.node.as_ref().is_none_or(|op| get(&op.verb))
            && self.service.as_ref().is_none_or(|op| get(&op.verb))
            && self.check.as_ref().is_none_or(|op| get(&op.verb))
    }

    fn for_servers(self) -> TxnOp {
        let kv = self.kv.map(|KvOp { verb, key, value, flags, index, session }| TxnKvOp {
            verb,
            dir_ent: DirEntry { key, value, flags, session, modify_index: index, ..DirEntry::default() },
        });
        TxnOp { kv, node: self.node, service: self.service, check: self.check }
    }
}

async fn read(api: &Api, ask: &ApiRequest, ops: Vec<TxnOp>) -> Result {
    let (datacenter, options) = (api.datacenter(ask), options(api, ask)?);
    let request = |options| TxnReadRequest { datacenter: datacenter.clone(), ops: Some(ops.clone()), options };
    let TxnReadReply { results, errors, meta } = api.read_with(options, "Txn.Read", request).await?;
    let failed = errors.is_some();
    let answer = ReadAnswer {
        results,
        errors,
        index: 0,
        last_contact: meta.last_contact.0,
        known_leader: meta.known_leader,
        consistency_level: String::new(),
    };
    let leader = if meta.known_leader { "true" } else { "false" };
    let contact = meta.last_contact.duration().as_millis().to_string();
    Ok(Reply::json(&answer)
        .with_status(if failed { 409 } else { 200 })
        .partial(ask, meta.is_partial)
        .with_header("X-Consul-Knownleader", leader)
        .with_header("X-Consul-Lastcontact", contact))
}

async fn apply(api: &Api, ask: &ApiRequest, ops: Vec<TxnOp>) -> Result {
    let request = TxnRequest { datacenter: api.datacenter(ask), ops: Some(ops), token: ask.token.clone() };
    let reply: TxnReply = api.rpc.call("Txn.Apply", &request).await?;
    let status = if reply.errors.is_some() { 409 } else { 200 };
    Ok(Reply::json(&reply).with_status(status))
}
