//! Consul's types in the form in which they are sent: msgpack on the RPC port (rpc.md §6), and JSON on the HTTP port
//! (http.md).
//!
//! There is one struct per type. Both formats use Go's field names. On the RPC port, a field that is zero may be left
//! out, and a missing field is read as zero. So the fields that Consul's JSON omits when they are zero are left out of
//! both formats.
//!
//! In what an agent registers, nil and empty must stay distinct (rpc.md §10, point 7). So such lists and maps are
//! `Option`s, and they are returned as they were registered. Consul's *HTTP* API sometimes wants another form, such as
//! `[]` for nil tags. The HTTP layer converts to that form with [`NodeService::for_json`] and similar methods.

mod acl;
mod acl_legacy;
mod acl_requests;
mod board;
mod catalog;
mod certificate;
mod check;
mod common;
mod config_entry;
mod coordinate;
mod crashes;
mod discovery_chain;
mod history;
mod intention;
mod internal;
mod kv;
mod listing;
mod operator;
mod query;
mod session;
mod status;
mod transitions;
mod txn;

use std::collections::BTreeMap;

pub use acl::*;
pub use acl_legacy::*;
pub use acl_requests::*;
pub use board::*;
pub use catalog::*;
pub use certificate::*;
pub use check::*;
pub use common::*;
pub use config_entry::*;
pub use coordinate::*;
pub use crashes::*;
pub use discovery_chain::*;
pub use history::*;
pub use intention::*;
pub use internal::*;
pub use kv::*;
pub use listing::*;
pub use operator::*;
pub use query::*;
use serde_json::Value;
pub use session::*;
pub use status::*;
pub use transitions::*;
pub use txn::*;

pub use crate::go_duration::Nanos;

/// A map with text keys. It is ordered, so that equal maps are always written in the same way.
pub type Map<T> = BTreeMap<String, T>;

/// Returns whether a field has its zero value, which Consul's JSON leaves out.
pub fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Whether the value of an unknown field says nothing. For namespaces and partitions, that includes `default`.
pub fn is_empty_value(field: &str, value: &Value) -> bool {
    let ends_with = |end: &str| field.to_ascii_lowercase().ends_with(end);
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => {
            text.is_empty() || text == "default" && (ends_with("namespace") || ends_with("partition"))
        }
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.iter().all(|(field, value)| is_empty_value(field, value)),
    }
}

#[cfg(test)]
mod tests;
