//! A common view of nodes, whether they come from a server's store or from an RPC reply.

use crate::model::{HealthCheck, Map, NodeInfo, NodeService, StoredEntry};

/// A node with its services and checks.
pub struct NodeView<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub address: &'a str,
    pub tagged_addresses: Option<&'a Map<String>>,
    pub meta: Option<&'a Map<String>>,
    pub services: Vec<ServiceView<'a>>,
    pub checks: Vec<CheckView<'a>>,
}

impl<'a> NodeView<'a> {
    /// The node's site. It is empty if it has none.
    pub fn site(&self) -> &'a str {
        crate::site::of(self.meta)
    }
}

/// A service on a node.
pub type ServiceView<'a> = &'a dyn ListedService;
/// A check of a node.
pub type CheckView<'a> = &'a dyn ListedCheck;

/// What lists show of a service. Servers have compact records in their store, and RPC replies have another form.
pub trait ListedService: Sync {
    fn id(&self) -> &str;
    fn name(&self) -> &str;
    fn address(&self) -> &str;
    fn port(&self) -> i64;
    fn meta(&self) -> Option<&Map<String>>;
    /// Whether `test` returns true for any tag. Stops at the first one.
    fn any_tag<'a>(&'a self, test: &mut dyn FnMut(&'a str) -> bool) -> bool;
}

/// What lists show of a check, see [`ListedService`].
pub trait ListedCheck: Sync {
    fn id(&self) -> &str;
    fn node(&self) -> &str;
    fn name(&self) -> &str;
    fn status(&self) -> &str;
    fn service_id(&self) -> &str;
    fn service_name(&self) -> &str;
    fn output(&self) -> &str;
    fn notes(&self) -> &str;
    /// `ttl`, `http`, …
    fn kind(&self) -> &str;
    /// Raft index of its last change.
    fn modify_index(&self) -> u64;
}

/// Implements methods without arguments, each by one expression.
#[macro_export]
macro_rules! getters {
    ($self:ident: $($name:ident -> $kind:ty = $value:expr;)+) => {$(
        fn $name(&$self) -> $kind {
            $value
        }
    )+};
}

impl ListedService for NodeService {
    getters! {
        self:
        id -> &str = &self.id;
        name -> &str = &self.service;
        address -> &str = &self.address;
        port -> i64 = self.port;
        meta -> Option<&Map<String>> = self.meta.as_ref();
    }

    fn any_tag<'a>(&'a self, test: &mut dyn FnMut(&'a str) -> bool) -> bool {
        self.tags.iter().flatten().any(|tag| test(tag))
    }
}

impl ListedCheck for HealthCheck {
    getters! {
        self:
        id -> &str = &self.check_id;
        node -> &str = &self.node;
        name -> &str = &self.name;
        status -> &str = &self.status;
        service_id -> &str = &self.service_id;
        service_name -> &str = &self.service_name;
        output -> &str = &self.output;
        notes -> &str = &self.notes;
        kind -> &str = &self.kind;
        modify_index -> u64 = self.modify_index;
    }
}

/// The entry of a lost service stands for the check that has left the catalog with its last instance.
impl ListedCheck for StoredEntry {
    getters! {
        self:
        id -> &str = &self.check;
        node -> &str = &self.node;
        name -> &str = &self.name;
        status -> &str = self.status.as_str();
        service_id -> &str = "";
        service_name -> &str = &self.service;
        output -> &str = &self.cause;
        notes -> &str = "";
        kind -> &str = "";
        modify_index -> u64 = 0;
    }
}

impl<'a> From<&'a NodeInfo> for NodeView<'a> {
    fn from(node: &'a NodeInfo) -> Self {
        NodeView {
            id: &node.id,
            name: &node.node,
            address: &node.address,
            tagged_addresses: node.tagged_addresses.as_ref(),
            meta: node.meta.as_ref(),
            services: node.services.iter().flatten().map(|service| service as ServiceView<'a>).collect(),
            checks: node.checks.iter().flatten().map(|check| check as CheckView<'a>).collect(),
        }
    }
}
