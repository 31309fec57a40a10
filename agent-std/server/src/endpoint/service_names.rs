//! `Catalog.ListServices` with a filter. The filter selects instances, and the answer has their names and tags.

use std::collections::BTreeSet;

use super::*;

/// The instances that a filter may look at.
#[derive(Default, Serialize)]
struct Candidates {
    instances: Vec<ServiceNode>,
    meta: QueryMeta,
}

impl ReadReply for Candidates {
    const SHAPE: Option<&'static Shape> = Some(&shape::SERVICE_NODE);

    fn meta(&mut self) -> &mut QueryMeta {
        &mut self.meta
    }

    fn rows(&mut self) -> Option<&mut dyn Rows> {
        Some(&mut self.instances)
    }
}

/// [`candidates`] only copies what the caller may see.
impl AclFilter for Candidates {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

pub(super) async fn list(call: Call<'_>) -> CallResult {
    if call.value::<DcRequest>()?.options.filter.is_empty() {
        return catalog::list_services(call).await;
    }
    let interests = |_: &DcRequest| vec![topic(Topic::Services), topic(Topic::Nodes)];
    let query = |context: &ReadContext<'_>, args: &DcRequest| {
        Ok((context.state.node_services_index(), candidates(context, args)))
    };
    call.read_then(interests, query, |selected| Ok(Reply::new(names(selected)))).await
}

/// A filter must not reveal what the token may not read. So it sees an empty node instead of a hidden one.
fn candidates(context: &ReadContext<'_>, args: &DcRequest) -> Candidates {
    let (mut found, no_node) = (Candidates::default(), Node::default());
    for entry in catalog::wanted_nodes(context, args) {
        let sees_node = context.may.reads(Resource::Node(&entry.node.node));
        for service in &entry.services {
            let sees_service = context.may.reads(Resource::Service(service.name()));
            found.meta.is_partial |= !sees_node || !sees_service;
            if sees_service {
                let node = if sees_node { &entry.node } else { &no_node };
                found.instances.push(ServiceNode::new(node, service.to_model()));
            }
        }
    }
    found
}

fn names(selected: Candidates) -> ServicesReply {
    let mut services = Map::<BTreeSet<String>>::new();
    for instance in selected.instances {
        services.entry(instance.service_name).or_default().extend(instance.service_tags.into_iter().flatten());
    }
    let services = services.into_iter().map(|(name, tags)| (name, Some(Vec::from_iter(tags))));
    ServicesReply { services: Some(services.collect()), meta: selected.meta }
}
