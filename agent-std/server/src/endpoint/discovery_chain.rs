//! `DiscoveryChain`: how a call of a service finds its instances. Here it always goes to the service itself, because
//! routers, splitters and resolvers have no effect.

use agent_base::spiffe::NAMESPACE;
use serde_json::json;

use super::*;

/// How long a proxy tries to connect to an instance. The value is Consul's.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

with_meta!(DiscoveryChainReply);

impl AclFilter for DiscoveryChainReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    let query = |context: &ReadContext<'_>, args: &DiscoveryChainRequest| {
        let name = &args.name;
        context.may.require(Access::Read, Resource::Service(name))?;
        let datacenter = match args.evaluate_in_datacenter.as_str() {
            "" => &context.shared.config.datacenter,
            other => other,
        };
        let domain = context.state.authorities().first().map(|active| active.trust_domain());
        let domain = domain.ok_or_else(|| CallError::refused("there is no authority for certificates yet"))?;
        let target = format!("{name}.{NAMESPACE}.{datacenter}");
        let (node, server_name) = (format!("resolver:{target}"), format!("{target}.internal.{domain}"));
        let resolver = json!({"ConnectTimeout": Nanos::from(CONNECT_TIMEOUT).0, "Default": true, "Target": target});
        let chain = json!({
            "ServiceName": name, "Namespace": NAMESPACE, "Datacenter": datacenter, "Protocol": "tcp", "StartNode": node,
            "Nodes": {&node: {"Type": "resolver", "Name": target, "Resolver": resolver}},
            "Targets": {&target: {
                "ID": target, "Service": name, "Namespace": NAMESPACE, "Datacenter": datacenter, "MeshGateway": {},
                "Subset": {}, "SNI": server_name, "Name": server_name,
            }},
        });
        Ok((1, DiscoveryChainReply { chain, meta: QueryMeta::default() }))
    };
    call.read(|_| Vec::new(), query).await
}
