//! The status for a parameter `site` that selects no node.

use agent_base::{
    error_kind::ErrorKind,
    model::{DcRequest, NodesReply, QueryOptions},
    site,
};

use super::{Api, ApiRequest, HttpError};

/// Gives `error` the status 400 if the request names a site at which its token sees no node. A server refuses that with a text
/// alone, like any failure of its own.
pub(super) async fn classify(api: &Api, ask: &ApiRequest, error: HttpError) -> HttpError {
    let wanted = ask.params.first("site");
    if wanted.is_empty() || error.status != 500 || error.kind != ErrorKind::Other {
        return error;
    }
    let options = QueryOptions { token: ask.token.clone(), allow_stale: true, ..QueryOptions::default() };
    let request = DcRequest { datacenter: api.datacenter(ask), options, ..DcRequest::default() };
    let Ok(reply) = api.rpc.call::<_, NodesReply>("Catalog.ListNodes", &request).await else { return error };
    if reply.nodes.iter().flatten().any(|node| site::is_selected(node.meta.as_ref(), wanted)) {
        return error;
    }
    HttpError::bad(format!("Bad request: this token sees no node at the site {wanted:?}"))
}
