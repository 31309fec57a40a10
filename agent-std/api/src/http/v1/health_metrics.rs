//! `/v1/health/metrics`: the problems and boards of the whole datacenter, for Prometheus.
//!
//! `/v1/agent/metrics` only needs `agent:read`, so it cannot name nodes.

use agent_base::model::{ListingReply, ListingRequest, QueryOptions};
use agent_health::metrics;

use super::{Api, ApiRequest, HttpError, Reply, Result, metrics::TEXT};
use crate::http::reply::Body;

pub(super) async fn get(api: &Api, ask: &ApiRequest) -> Result {
    if !api.settings.server || api.datacenter(ask) != api.settings.datacenter {
        return Err(HttpError::bad("Only the servers of a datacenter have its health metrics: scrape all of those"));
    }
    let itself = api.local.itself().await;
    let is_leader = itself.stats.get("raft").and_then(|raft| raft.get("state")).is_some_and(|state| state == "Leader");
    let page = if is_leader {
        // A leader that is cut off does not know yet that its state is out of date.
        let options = QueryOptions { token: ask.token.clone(), require_consistent: true, ..<_>::default() };
        let request =
            ListingRequest { datacenter: api.datacenter(ask), list: metrics::LIST.into(), options, ..<_>::default() };
        api.rpc.call::<_, ListingReply>("Internal.Listing", &request).await?.page
    } else {
        metrics::of_follower()
    };
    Ok(Reply { body: Body::Raw(TEXT, page.into()), ..Reply::default() })
}
