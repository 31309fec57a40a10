//! `/v1/catalog` (http.md §6).

use std::sync::LazyLock;

use agent_base::feature::Feature;
use agent_base::model::{
    DcRequest, DeregisterRequest, Empty, NodeRequest, NodeServiceListReply, NodeServicesReply, NodesReply,
    RegisterRequest, ServiceNodesReply, ServiceRequest, ServicesReply,
};
use serde_json::{Value, json};

use super::{Api, ApiRequest, Reply, Result, named};
use crate::http::{
    body::{self, ANY, OTHERS},
    cache::Refresh,
    fast_json,
    read::{marked, node_meta, shown},
};

/// The names in a registration. Zero stands for a value whose content is not checked.
pub(super) static REGISTRATION: LazyLock<Value> = LazyLock::new(|| {
    let check = json!({
        "Node": 0, "CheckID": 0, "Name": 0, "Status": 0, "Notes": 0, "Output": 0, "ServiceID": 0, "ServiceName": 0,
        "ServiceTags": 0, "Type": 0, "CreateIndex": 0, "ModifyIndex": 0,
        "Interval": 0, "Timeout": 0,
        "Definition": {
            // Consul ignores unknown names here too, and client libraries add some with every version.
            OTHERS: 0,
            "HTTP": 0, "TLSSkipVerify": 0, "Header": 0, "Method": 0, "Body": 0, "TCP": 0, "Interval": 0, "Timeout": 0,
            "DeregisterCriticalServiceAfter": 0, "OutputMaxSize": 0, "ScriptArgs": 0, "DockerContainerID": 0, "Shell": 0,
            "GRPC": 0, "GRPCUseTLS": 0, "AliasNode": 0, "AliasService": 0, "TTL": 0, "TLSServerName": 0,
            "TCPUseTLS": 0, "UDP": 0, "H2PING": 0, "H2PingUseTLS": 0, "OSService": 0, "DisableRedirects": 0,
        },
    });
    json!({
        "Datacenter": 0, "ID": 0, "Node": 0, "Address": 0, "TaggedAddresses": 0, "NodeMeta": 0, "SkipNodeUpdate": 0,
        "CreateIndex": 0, "ModifyIndex": 0,
        "Check": check.clone(), "Checks": [check],
        "Service": {
            "Kind": 0, "ID": 0, "Service": 0, "Tags": 0, "Address": 0, "Meta": 0, "Port": 0,
            "TaggedAddresses": {ANY: {"Address": 0, "Port": 0}},
            "Weights": {"Passing": 0, "Warning": 0}, "EnableTagOverride": 0, "Proxy": 0, "Connect": 0,
            "CreateIndex": 0, "ModifyIndex": 0,
            // Later versions have these, and the servers return them.
            "Ports": 0, "SocketPath": 0, "Locality": 0,
        },
    })
});

/// Maximum size in bytes of a body that certainly has no more values than RPC methods accept. The number of values is
/// only checked when arguments are decoded. So the request from a larger body is encoded and decoded again.
const SHORT: usize = 64 << 10;

pub(super) async fn register(api: &Api, ask: &ApiRequest) -> Result {
    let mut request: RegisterRequest = match fast_json::read(&ask.body, &REGISTRATION) {
        Some(request) => request,
        None => body::decode(&ask.body, &REGISTRATION, true)?,
    };
    if request.datacenter.is_empty() {
        request.datacenter = api.datacenter(ask);
    }
    if request.check.iter().chain(request.checks.iter().flatten()).any(|check| check.definition.has_later_fields()) {
        api.require_feature(ask, Feature::CHECK_DEFINITIONS).await?;
    }
    request.token = ask.token.clone();
    let _: Empty = match ask.body.len() {
        ..=SHORT => api.rpc.call_by_value("Catalog.Register", request).await?,
        _ => api.rpc.call("Catalog.Register", &request).await?,
    };
    Ok(Reply::json(&true))
}

pub(super) async fn deregister(api: &Api, ask: &ApiRequest) -> Result {
    let known = json!({"Datacenter": 0, "Node": 0, "Address": 0, "ServiceID": 0, "CheckID": 0});
    let mut request: DeregisterRequest = body::decode(&ask.body, &known, true)?;
    if request.datacenter.is_empty() {
        request.datacenter = api.datacenter(ask);
    }
    request.token = ask.token.clone();
    let _: Empty = api.rpc.call("Catalog.Deregister", &request).await?;
    Ok(Reply::json(&true))
}

pub(super) async fn datacenters(api: &Api, ask: &ApiRequest) -> Result {
    let (names, from) = api.plain(ask, "Catalog.ListDatacenters", &Empty {}).await?;
    let names: Option<Vec<String>> = names;
    Ok(marked(Reply::json(&names.unwrap_or_default()), from))
}

/// Returns the arguments of a read about a whole datacenter.
fn whole(api: &Api, ask: &ApiRequest) -> DcRequest {
    DcRequest {
        datacenter: api.datacenter(ask),
        node_meta_filters: node_meta(ask),
        source: api.source(ask),
        ..DcRequest::default()
    }
}

pub(super) async fn nodes(api: &Api, ask: &ApiRequest) -> Result {
    let request = whole(api, ask);
    let reply: NodesReply =
        api.read(ask, "Catalog.ListNodes", |options| DcRequest { options, ..request.clone() }).await?;
    Ok(shown(ask, &reply.nodes.unwrap_or_default(), &reply.meta))
}

pub(super) async fn services(api: &Api, ask: &ApiRequest) -> Result {
    if !ask.params.first("filter").is_empty() {
        api.require_feature(ask, Feature::SERVICES_FILTER).await?;
    }
    let request = whole(api, ask);
    let args = move |options| DcRequest { options, ..request.clone() };
    let (reply, from): (ServicesReply, _) =
        api.read_cached(ask, "Catalog.ListServices", Refresh::Followed, args).await?;
    let mut services = reply.services.unwrap_or_default();
    for tags in services.values_mut() {
        tags.get_or_insert_default();
    }
    Ok(marked(shown(ask, &services, &reply.meta), from))
}

/// Returns the arguments of a read about one service, with `?tag=`, `?near=` and `?node-meta=`.
pub(super) fn about(api: &Api, ask: &ApiRequest, name: &str) -> ServiceRequest {
    let tags: Vec<String> = ask.params.all("tag").map(str::to_owned).collect();
    ServiceRequest {
        datacenter: api.datacenter(ask),
        node_meta_filters: node_meta(ask),
        service_name: name.to_owned(),
        tag_filter: !tags.is_empty(),
        service_tags: (!tags.is_empty()).then_some(tags),
        source: api.source(ask),
        ..ServiceRequest::default()
    }
}

/// Returns the instances of a service. With `connect`, returns those that accept its connections in the service mesh.
pub(super) async fn service(api: &Api, ask: &ApiRequest, connect: bool) -> Result {
    let request = ServiceRequest { connect, ..about(api, ask, named(ask, "Missing service name")?) };
    let args = move |options| ServiceRequest { options, ..request.clone() };
    let (reply, from): (ServiceNodesReply, _) =
        api.read_cached(ask, "Catalog.ServiceNodes", Refresh::Followed, args).await?;
    let mut found = reply.service_nodes.unwrap_or_default();
    for instance in &mut found {
        instance.for_json();
    }
    Ok(marked(shown(ask, &found, &reply.meta), from))
}

pub(super) async fn node(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, node) = (api.datacenter(ask), named(ask, "Missing node name")?.to_owned());
    let reply: NodeServicesReply = api
        .read(ask, "Catalog.NodeServices", |options| NodeRequest {
            datacenter: datacenter.clone(),
            node: node.clone(),
            options,
        })
        .await?;
    let mut found = reply.node_services;
    for service in found.iter_mut().flat_map(|found| found.services.get_or_insert_default().values_mut()) {
        service.for_json();
    }
    Ok(shown(ask, &found, &reply.meta))
}

pub(super) async fn node_services(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, node) = (api.datacenter(ask), named(ask, "Missing node name")?.to_owned());
    let reply: NodeServiceListReply = api
        .read(ask, "Catalog.NodeServiceList", |options| NodeRequest {
            datacenter: datacenter.clone(),
            node: node.clone(),
            options,
        })
        .await?;
    let mut found = reply.node_services;
    for service in found.services.iter_mut().flatten() {
        service.for_json();
    }
    Ok(shown(ask, &found, &reply.meta))
}
