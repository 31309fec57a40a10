//! The latest list of all nodes from Consul's servers, cached for one second. A search in the web UI sends a request
//! for each letter, and several users may have the web UI open.

use std::{
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use agent_base::{model::NodeInfo, sync::lock};
use tokio::time::Instant;

use super::{Api, ApiRequest, HttpError, QueryMeta, consistency, dump, options};

/// How long the list is cached. For a large cluster, it takes tens of megabytes.
const CACHE_TTL: Duration = Duration::from_secs(1);

type Nodes = (Vec<NodeInfo>, QueryMeta);
type Last = Option<(Question, Instant, Weak<Nodes>)>;

/// The last request, the time of its answer, and the answer while that is cached.
#[derive(Clone, Default)]
pub(in crate::http) struct NodeListCache(Arc<Mutex<Last>>);

/// The parameters on which an answer depends: datacenter, token, filter, node metadata and consistency mode.
type Question = [String; 5];

/// The request contains a token, so it is not shown.
impl fmt::Debug for NodeListCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeListCache")
    }
}

/// Returns all nodes. A request that allows a stale answer gets the cached list if that is new enough.
pub(super) async fn nodes(api: &Api, ask: &ApiRequest) -> Result<Arc<Nodes>, HttpError> {
    let asked = options(api, ask)?;
    let meta: Vec<&str> = ask.params.all("node-meta").collect();
    let question =
        [api.datacenter(ask), asked.token.clone(), asked.filter.clone(), meta.join("\n"), consistency(ask).to_owned()];
    let last = &api.options.recent.0;
    let known = {
        let last = lock(last);
        // Requests that follow closely could pass the list on for ever, so that it outlives the rights of its token.
        let fits = |(known, read, _): &&(Question, Instant, _)| *known == question && read.elapsed() < CACHE_TTL;
        last.as_ref().filter(fits).and_then(|(.., nodes)| nodes.upgrade())
    };
    if asked.allow_stale
        && let Some(nodes) = known.filter(|nodes| nodes.1.index > asked.min_query_index)
    {
        return Ok(nodes);
    }
    let nodes = Arc::new(dump(api, ask).await?);
    *lock(last) = Some((question, Instant::now(), Arc::downgrade(&nodes)));
    let kept = Arc::clone(&nodes);
    tokio::spawn(async move {
        tokio::time::sleep(CACHE_TTL).await;
        drop(kept);
    });
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{http::params::Params, testing::server_api};

    #[tokio::test(start_paused = true)]
    async fn a_list_in_use_is_not_cached_for_longer() {
        let (api, _) = server_api();
        let ask = ApiRequest { params: Params::parse("stale").unwrap(), ..ApiRequest::default() };
        let first = nodes(&api, &ask).await.unwrap();
        assert!(Arc::ptr_eq(&first, &nodes(&api, &ask).await.unwrap()));
        tokio::time::advance(CACHE_TTL).await;
        assert!(!Arc::ptr_eq(&first, &nodes(&api, &ask).await.unwrap()));
    }
}
