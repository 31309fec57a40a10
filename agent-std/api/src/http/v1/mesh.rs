//! Reads that only matter to Envoy. On Lictor's servers, no gateway serves anything, and each call goes to the service
//! that it names. An agent of Consul's servers shows what they have.

use agent_base::{
    go_duration::format_duration,
    model::{DiscoveryChainReply, DiscoveryChainRequest, Nanos, QueryMeta, ServiceRequest},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Api, ApiRequest, Result, catalog::about, named};
use crate::http::{
    cache::Refresh,
    read::{Indexed, indexed, marked, shown},
};

/// The reply of `Catalog.GatewayServices`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct GatewayServicesReply {
    services: Option<Vec<Value>>,
    #[serde(flatten)]
    meta: QueryMeta,
}

indexed!(GatewayServicesReply);

/// Returns how a call of a service finds its instances.
pub(super) async fn discovery_chain(api: &Api, ask: &ApiRequest) -> Result {
    let request = DiscoveryChainRequest {
        datacenter: api.datacenter(ask),
        name: named(ask, "Bad request: Missing chain name")?.to_owned(),
        evaluate_in_datacenter: ask.params.first("compile-dc").to_owned(),
        ..DiscoveryChainRequest::default()
    };
    let args = move |options| DiscoveryChainRequest { options, ..request.clone() };
    let (DiscoveryChainReply { mut chain, meta }, from) =
        api.read_cached(ask, "DiscoveryChain.Get", Refresh::Followed, args).await?;
    let nodes = chain.get_mut("Nodes").and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut());
    for span in nodes.filter_map(|node| node.pointer_mut("/Resolver/ConnectTimeout")) {
        *span = format_duration(Nanos(span.as_i64().unwrap_or_default())).into();
    }
    Ok(marked(shown(ask, &json!({"Chain": chain}), &meta), from))
}

/// Returns the services that a gateway serves.
pub(super) async fn gateway_services(api: &Api, ask: &ApiRequest) -> Result {
    let request = about(api, ask, named(ask, "Missing gateway name")?);
    let args = |options| ServiceRequest { options, ..request.clone() };
    let reply: GatewayServicesReply = api.read(ask, "Catalog.GatewayServices", args).await?;
    Ok(shown(ask, &reply.services.unwrap_or_default(), &reply.meta))
}
