//! The hashes by which datacenters detect changes. They are BLAKE2b hashes of 32 bytes, over all fields that can
//! change.

use agent_base::{
    acl_template::Template,
    model::{
        AclLink, AclNodeIdentity, AclPolicy, AclRole, AclServiceIdentity, AclTemplatedPolicy, AclToken, ByteString,
    },
};
use blake2::{Blake2b, Digest as _, digest::consts::U32};

/// Returns the hash of a policy.
pub fn policy(policy: &AclPolicy) -> ByteString {
    let datacenters = policy.datacenters.iter().flatten().map(String::as_str);
    of([&*policy.name, &policy.description, &policy.rules].into_iter().chain(datacenters))
}

/// Returns the hash of a role.
pub fn role(role: &AclRole) -> ByteString {
    let head = [&*role.name, &role.description].into_iter();
    let identities = services(&role.service_identities).chain(nodes(&role.node_identities));
    of(head.chain(links(&role.policies)).chain(identities).chain(templates(&role.templated_policies)))
}

/// Returns the hash of a token.
pub fn token(token: &AclToken) -> ByteString {
    let scope = if token.local { "local" } else { "global" };
    let head = [&*token.description, &token.kind, &token.rules, scope].into_iter();
    let links = links(&token.policies).chain(links(&token.roles));
    let identities = services(&token.service_identities).chain(nodes(&token.node_identities));
    of(head.chain(links).chain(identities).chain(templates(&token.templated_policies)))
}

/// Returns the hash of several texts, one after the other.
pub fn of<'a>(parts: impl Iterator<Item = &'a str>) -> ByteString {
    let mut hash = Blake2b::<U32>::new();
    parts.for_each(|part| hash.update(part));
    ByteString(hash.finalize().to_vec())
}

fn links(links: &Option<Vec<AclLink>>) -> impl Iterator<Item = &str> {
    links.iter().flatten().map(|link| link.id.as_str())
}

fn services(services: &Option<Vec<AclServiceIdentity>>) -> impl Iterator<Item = &str> {
    services.iter().flatten().flat_map(|service| {
        let datacenters = service.datacenters.iter().flatten().map(String::as_str);
        std::iter::once(service.service_name.as_str()).chain(datacenters)
    })
}

fn nodes(nodes: &Option<Vec<AclNodeIdentity>>) -> impl Iterator<Item = &str> {
    nodes.iter().flatten().flat_map(|node| [&*node.node_name, &*node.datacenter])
}

fn templates(templates: &Option<Vec<AclTemplatedPolicy>>) -> impl Iterator<Item = &str> {
    templates.iter().flatten().flat_map(|one| {
        let id = Template::named(&one.template_name).map_or("", |template| template.id);
        [id, &one.template_name, one.variable()].into_iter().chain(one.datacenters.iter().flatten().map(String::as_str))
    })
}
