//! Removes from answers what the caller may not read. So endpoints can return everything that they find.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

/// Notes whether a token was refused a resource, so that the answer can say that something is missing.
pub(super) struct Watched {
    may: Arc<dyn Authorizer>,
    has_refused: AtomicBool,
}

impl Watched {
    pub(super) fn new(may: Arc<dyn Authorizer>) -> Self {
        Watched { may, has_refused: AtomicBool::new(false) }
    }

    pub(super) fn has_refused(&self) -> bool {
        self.has_refused.load(Ordering::Relaxed)
    }

    fn note(&self, is_allowed: bool) -> bool {
        if !is_allowed {
            self.has_refused.store(true, Ordering::Relaxed);
        }
        is_allowed
    }
}

impl Authorizer for Watched {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        self.note(self.may.allows(access, resource))
    }

    fn allows_intention(&self, access: Access, service: &str) -> bool {
        self.note(self.may.allows_intention(access, service))
    }

    /// This right only decides about secrets in the results.
    fn allows_acl(&self, access: Access) -> bool {
        self.may.allows_acl(access)
    }
}

/// Keeps the elements that `sees` accepts. Returns metadata that says whether there were others.
pub(super) fn retain<T>(all: &mut Vec<T>, sees: impl FnMut(&T) -> bool) -> QueryMeta {
    let before = all.len();
    all.retain(sees);
    QueryMeta { is_partial: all.len() < before, ..QueryMeta::default() }
}

/// An answer that may contain more than a token may read.
pub(super) trait AclFilter {
    /// Removes what `may` does not allow to read.
    fn remove_unreadable(&mut self, may: &dyn Authorizer);
}

/// Removes the elements of a list that the caller may not read.
macro_rules! lists {
    ($($reply:ident . $list:ident: |$may:ident, $item:ident| $sees:expr;)*) => {$(
        impl AclFilter for $reply {
            fn remove_unreadable(&mut self, $may: &dyn Authorizer) {
                self.$list.iter_mut().for_each(|all| all.retain(|$item| $sees));
            }
        }
    )*};
}

lists! {
    NodesReply.nodes: |may, node| may.reads(Resource::Node(&node.node));
    ServiceListReply.services: |may, service| may.reads(Resource::Service(&service.name));
    ServiceNodesReply.service_nodes: |may, found| sees_instance(may, &found.node, &found.service_name);
    CheckServiceNodesReply.nodes: |may, found| sees_instance(may, &found.node.node, &found.service.service);
    HealthChecksReply.health_checks: |may, check| sees_check(may, check);
    SessionsReply.sessions: |may, session| may.reads(Resource::Session(&session.node));
    CoordinatesReply.coordinates: |may, coordinate| may.reads(Resource::Node(&coordinate.node));
}

impl AclFilter for KeysReply {
    /// The endpoint has already removed the keys that the caller may not read. It has to do so before it replaces keys
    /// by their folders.
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

impl AclFilter for ServicesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        self.services.iter_mut().for_each(|all| all.retain(|name, _| may.reads(Resource::Service(name))));
    }
}

impl AclFilter for DirEntriesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        self.entries.iter_mut().for_each(|all| all.retain(|entry| may.reads(Resource::Key(&entry.key))));
        // If no entry is left, the answer has no list, as if there were no entries.
        self.entries.take_if(|entries| entries.is_empty());
    }
}

impl AclFilter for NodeServicesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        let sees = |node: &Option<Node>| node.as_ref().is_none_or(|node| may.reads(Resource::Node(&node.node)));
        self.node_services.take_if(|found| !sees(&found.node));
        let services = self.node_services.iter_mut().filter_map(|found| found.services.as_mut());
        services.for_each(|all| all.retain(|_, service| may.reads(Resource::Service(&service.service))));
    }
}

impl AclFilter for NodeServiceListReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        let found = &mut self.node_services;
        if found.node.as_ref().is_some_and(|node| !may.reads(Resource::Node(&node.node))) {
            *found = NodeServiceList::default();
        }
        let services = found.services.iter_mut();
        services.for_each(|all| all.retain(|service| may.reads(Resource::Service(&service.service))));
    }
}

impl AclFilter for NodeDumpReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        let Some(dump) = &mut self.dump else { return };
        dump.retain(|info| may.reads(Resource::Node(&info.node)));
        for info in dump {
            let services = info.services.iter_mut();
            services.for_each(|all| all.retain(|service| may.reads(Resource::Service(&service.service))));
            info.checks.iter_mut().for_each(|all| all.retain(|check| sees_check(may, check)));
        }
    }
}

impl AclFilter for QueriesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        let Some(queries) = &mut self.queries else { return };
        queries.retain(|query| sees_query(may, query));
        queries.iter_mut().for_each(|query| hide_token(may, query));
    }
}

/// The results of a transaction. Those of writes only contain what the caller has sent. As in Consul, a check of a
/// service only needs the right to the service here. So a token that may only write this service can see what it has
/// written.
impl AclFilter for TxnReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        self.results.iter_mut().for_each(|all| {
            all.retain(|result| match result {
                TxnResult { kv: Some(entry), .. } => may.reads(Resource::Key(&entry.key)),
                TxnResult { node: Some(node), .. } => may.reads(Resource::Node(&node.node)),
                TxnResult { service: Some(service), .. } => may.reads(Resource::Service(&service.service)),
                TxnResult { check: Some(check), .. } if check.service_name.is_empty() => {
                    may.reads(Resource::Node(&check.node))
                }
                TxnResult { check: Some(check), .. } => may.reads(Resource::Service(&check.service_name)),
                _ => true,
            });
        });
    }
}

/// An instance can be read with the rights to its node and its service.
pub(crate) fn sees_instance(may: &dyn Authorizer, node: &str, service: &str) -> bool {
    may.reads(Resource::Node(node)) && may.reads(Resource::Service(service))
}

/// A check of a node needs the right to the node. A check of a service also needs the right to the service.
fn sees_check(may: &dyn Authorizer, check: &HealthCheck) -> bool {
    may.reads(Resource::Node(&check.node))
        && (check.service_name.is_empty() || may.reads(Resource::Service(&check.service_name)))
}

/// Replaces a secret that the caller may not read.
pub(super) const HIDDEN: &str = "<hidden>";

/// Returns the name to which the rights for a prepared query apply. A query that has none belongs to a session. A
/// template without a name answers all names, so it needs the right to the empty prefix.
pub(super) fn query_name(query: &PreparedQuery) -> Option<&str> {
    let has_name = !query.name.is_empty() || !query.template.kind.is_empty();
    has_name.then_some(&query.name)
}

/// Whether the caller finds a prepared query without its id. A caller that may write ACLs finds all of them.
pub(super) fn lists_query(may: &dyn Authorizer, query: &PreparedQuery) -> bool {
    may.allows_acl(Access::Write) || query_name(query).is_some_and(|name| may.reads(Resource::Query(name)))
}

/// Whether a caller who knows the id of a prepared query sees it. The id is enough if the query has no name.
pub(super) fn sees_query(may: &dyn Authorizer, query: &PreparedQuery) -> bool {
    query_name(query).is_none() || lists_query(may, query)
}

/// Hides the token with which a prepared query is executed. Only those who may write ACLs see it, because it may have
/// more rights than the caller.
pub(super) fn hide_token(may: &dyn Authorizer, query: &mut PreparedQuery) {
    if !query.token.is_empty() && !may.allows_acl(Access::Write) {
        query.token = HIDDEN.to_owned();
    }
}
