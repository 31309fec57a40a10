//! `/v1/snapshot` (http.md §8): saves or restores the whole state as an archive.

use agent_base::model::{QueryMeta, SnapshotRequest};
use bytes::Bytes;

use super::{Api, ApiRequest, Reply, Result};
use crate::http::reply::Body;

/// See [`SnapshotRequest::ignore_intentions`].
const IGNORE: &str = "ignore-intentions";

pub(super) async fn call(api: &Api, ask: &ApiRequest) -> Result {
    let saves = ask.method == "GET";
    let request = SnapshotRequest {
        datacenter: api.datacenter(ask),
        token: ask.token.clone(),
        allow_stale: ask.params.has("stale"),
        op: if saves { SnapshotRequest::SAVE } else { SnapshotRequest::RESTORE },
        ignore_intentions: ask.params.has(IGNORE) && matches!(ask.params.first(IGNORE), "" | "true"),
    };
    let (meta, archive): (QueryMeta, Bytes) = api.rpc.snapshot(request, ask.body.clone()).await?;
    if !saves {
        return Ok(Reply::empty());
    }
    Ok(Reply { body: Body::Raw("application/x-gzip", archive), meta: Some(meta), ..Reply::default() })
}
