//! What lists for the web UI show of the records in the store.

use agent_base::{
    getters,
    listed::{CheckView, ListedCheck, ListedService, NodeView, ServiceView},
    model::Map,
};

use super::{
    records::{CheckRecord, HasId, ServiceRecord},
    tables::NodeEntry,
};

impl<'a> From<&'a NodeEntry> for NodeView<'a> {
    fn from(entry: &'a NodeEntry) -> Self {
        NodeView {
            services: entry.services.iter().map(|service| &**service as ServiceView<'a>).collect(),
            checks: entry.checks.iter().map(|check| &**check as CheckView<'a>).collect(),
            ..entry.bare_view()
        }
    }
}

impl NodeEntry {
    /// Returns a view without services and checks.
    pub fn bare_view(&self) -> NodeView<'_> {
        let node = &self.node;
        NodeView {
            id: &node.id,
            name: &node.node,
            address: &node.address,
            tagged_addresses: node.tagged_addresses.as_ref(),
            meta: node.meta.as_ref(),
            services: Vec::new(),
            checks: Vec::new(),
        }
    }
}

impl ListedService for ServiceRecord {
    getters! {
        self:
        id -> &str = HasId::id(self);
        name -> &str = self.name();
        address -> &str = self.address();
        port -> i64 = self.port;
        meta -> Option<&Map<String>> = self.meta();
    }

    fn any_tag<'a>(&'a self, test: &mut dyn FnMut(&'a str) -> bool) -> bool {
        self.tags().any(test)
    }
}

impl ListedCheck for CheckRecord {
    getters! {
        self:
        id -> &str = HasId::id(self);
        node -> &str = self.node();
        name -> &str = self.name();
        status -> &str = self.status();
        service_id -> &str = self.service_id();
        service_name -> &str = self.service_name();
        output -> &str = self.output();
        notes -> &str = self.notes();
        kind -> &str = self.kind();
        modify_index -> u64 = self.modify_index;
    }
}
