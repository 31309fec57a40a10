//! The policies of a token, and the rules that follow from its identities and templated policies.

use std::sync::Arc;

use agent_base::{
    acl_template::Template,
    board_token,
    model::{AclNodeIdentity, AclPolicy, AclRole, AclServiceIdentity, AclTemplatedPolicy, AclToken},
    site,
};

use super::{Rules, Verdict};

/// The policies and identities of a token.
#[derive(Clone, Debug, Default)]
pub struct TokenRules {
    /// The rules of the policies that the token and its roles have, as far as they are valid in this datacenter.
    pub policies: Vec<Arc<Rules>>,
    /// The service identities of the token and its roles.
    pub services: Vec<AclServiceIdentity>,
    /// The node identities of the token and its roles.
    pub nodes: Vec<AclNodeIdentity>,
    /// The templated policies of the token and its roles.
    pub templates: Vec<AclTemplatedPolicy>,
    /// The site that one of its roles binds it to. Of several, the first in the alphabet counts. Only servers apply it,
    /// because it takes the catalog.
    pub site: Option<String>,
    /// Whether one of its roles is that of boards.
    pub has_board_role: bool,
}

impl TokenRules {
    /// Collects the identities and templated policies of a token and its `roles`. The caller adds the policies.
    pub fn without_policies<'a>(token: &AclToken, roles: impl IntoIterator<Item = &'a AclRole>) -> Self {
        let mut all = TokenRules::default();
        let mut add = |services: &Option<Vec<_>>, nodes: &Option<Vec<_>>, templates: &Option<Vec<_>>| {
            all.services.extend(services.iter().flatten().cloned());
            all.nodes.extend(nodes.iter().flatten().cloned());
            all.templates.extend(templates.iter().flatten().cloned());
        };
        add(&token.service_identities, &token.node_identities, &token.templated_policies);
        let mut sites = Vec::new();
        let mut has_board_role = false;
        for role in roles {
            add(&role.service_identities, &role.node_identities, &role.templated_policies);
            sites.extend(site::of_role(&role.name).map(str::to_ascii_lowercase));
            has_board_role |= board_token::is_role_name(&role.name);
        }
        TokenRules { site: sites.into_iter().min(), has_board_role, ..all }
    }

    /// Whether the token has the role or the policy of a board.
    pub(super) fn is_of_board(&self) -> bool {
        let mut names = self.policies.iter().filter_map(|rules| rules.name.as_deref());
        self.has_board_role || names.any(board_token::is_policy_name)
    }

    /// Returns the rules of the identities and templated policies that are valid in `datacenter`.
    pub(super) fn implied(&self, datacenter: &str) -> Vec<Rules> {
        let is_here = |all: &Option<Vec<String>>| {
            all.as_ref().is_none_or(|all| all.is_empty() || all.iter().any(|one| one == datacenter))
        };
        let services = self.services.iter().filter(|identity| is_here(&identity.datacenters)).map(service);
        let nodes = self.nodes.iter().filter(|identity| identity.datacenter == datacenter).map(node);
        let templates =
            self.templates.iter().filter(|template| is_here(&template.datacenters)).filter_map(|template| {
                Some(Rules::parse(&template.rules().ok()?, 0).ok()?.named(format!("templated policy {template}")))
            });
        services.chain(nodes).chain(templates).collect()
    }

    /// Returns a policy for each identity and templated policy, to show it to users.
    pub fn as_policies(&self) -> Vec<AclPolicy> {
        let policy = |name, template: &str, variable: &str, datacenters| {
            let rules = Template::named(template).and_then(|template| template.rules(variable).ok());
            AclPolicy { name, rules: rules.unwrap_or_default(), datacenters, ..AclPolicy::default() }
        };
        let services = self.services.iter().map(|AclServiceIdentity { service_name: name, datacenters }| {
            policy(format!("service identity {name:?}"), "builtin/service", name, datacenters.clone())
        });
        let nodes = self.nodes.iter().map(|AclNodeIdentity { node_name: name, datacenter }| {
            policy(format!("node identity {name:?}"), "builtin/node", name, Some(vec![datacenter.clone()]))
        });
        let templates = self.templates.iter().map(|one| {
            policy(format!("templated policy {one}"), &one.template_name, one.variable(), one.datacenters.clone())
        });
        services.chain(nodes).chain(templates).collect()
    }
}

/// Returns the rules for instances of a service and their sidecar proxies. They can register themselves, and find all
/// other services.
fn service(identity: &AclServiceIdentity) -> Rules {
    let name = &identity.service_name;
    let mut rules = Rules::default().named(format!("service identity {name:?}"));
    rules.service.exact.insert(name.clone(), Verdict::Write);
    rules.service.exact.insert(format!("{name}-sidecar-proxy"), Verdict::Write);
    rules.service.prefix.insert(String::new(), Verdict::Read);
    rules.node.prefix.insert(String::new(), Verdict::Read);
    rules
}

/// Returns the rules for an agent. It can register its node, and see which services the node has.
fn node(identity: &AclNodeIdentity) -> Rules {
    let name = &identity.node_name;
    let mut rules = Rules::default().named(format!("node identity {name:?}"));
    rules.node.exact.insert(name.clone(), Verdict::Write);
    rules.service.prefix.insert(String::new(), Verdict::Read);
    rules
}
