//! Reads of the tables. Each read also has an index, by Consul's rules (http.md §1.3): a service has its own index,
//! keys have the newest index of the keys and their tombstones, and everything else has the index of its table.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Deref as _,
    sync::Arc,
};

use agent_base::model::{
    CRITICAL, CheckServiceNode, DirEntry, HealthCheck, Map, NodeCoordinate, NodeInfo, PASSING, ServiceNode, Session,
    WARNING,
};

use super::{
    kv::with_prefix,
    records::{ById, CheckRecord, HasId as _, ServiceRecord},
    tables::{NodeEntry, State, fold},
};

/// Minimum length of a prefix that finds a node by its id.
const MIN_ID_PREFIX: usize = 2;

impl State {
    /// The newest index of the node, service and check tables.
    pub fn catalog_index(&self) -> u64 {
        self.indexes.nodes.max(self.indexes.services).max(self.indexes.checks)
    }

    /// The newest index of the tables that decide what a token may do.
    pub fn rights_index(&self) -> u64 {
        self.indexes.acl_tokens.max(self.indexes.acl_policies).max(self.indexes.acl_roles)
    }

    /// Returns whether the store is still empty. The first thing that a leader writes is its own node.
    pub fn is_new(&self) -> bool {
        self.indexes.nodes == 0
    }

    /// The newest index of the node and service tables.
    pub fn node_services_index(&self) -> u64 {
        self.indexes.nodes.max(self.indexes.services)
    }

    /// The newest index of the node and check tables.
    pub fn node_checks_index(&self) -> u64 {
        self.indexes.nodes.max(self.indexes.checks)
    }

    /// Index of the table of nodes.
    pub fn nodes_index(&self) -> u64 {
        self.indexes.nodes
    }

    /// Index of the table of services.
    pub fn services_index(&self) -> u64 {
        self.indexes.services
    }

    /// Index of the table of checks.
    pub fn checks_index(&self) -> u64 {
        self.indexes.checks
    }

    /// Index of the table of sessions.
    pub fn sessions_index(&self) -> u64 {
        self.indexes.sessions
    }

    /// All nodes, ordered by name.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeEntry> {
        self.nodes.values().map(|entry| &**entry)
    }

    /// A node by its name. The case does not matter.
    pub fn node(&self, name: &str) -> Option<&NodeEntry> {
        self.nodes.get(&fold(name)).map(|entry| &**entry)
    }

    /// A node by its full id. The case does not matter.
    pub fn node_by_id(&self, id: &str) -> Option<&NodeEntry> {
        self.nodes.get(self.node_ids.get(&fold(id))?).map(|entry| &**entry)
    }

    /// A node by its name, or by the beginning of its id if no other node's id begins with it.
    pub fn node_by_name_or_id(&self, name: &str) -> Option<&NodeEntry> {
        self.node(name).or_else(|| {
            let prefix = fold(name);
            let mut matching = with_prefix(&self.node_ids, &prefix).filter(|_| prefix.len() >= MIN_ID_PREFIX);
            let (_, key) = matching.next()?;
            if matching.next().is_some() { None } else { self.nodes.get(key).map(|entry| &**entry) }
        })
    }

    /// Like [`State::services`], but only for instances that `filter` accepts.
    pub fn services_of(&self, mut filter: impl FnMut(&NodeEntry, &ServiceRecord) -> bool) -> Map<Option<Vec<String>>> {
        let mut services: HashMap<&str, BTreeSet<&str>> = HashMap::new();
        let instances = self.nodes().flat_map(|entry| entry.services.iter().map(move |service| (entry, service)));
        for (_, service) in instances.filter(|(entry, service)| filter(entry, service)) {
            services.entry(service.name()).or_default().extend(service.tags());
        }
        let texts = |tags: BTreeSet<&str>| tags.into_iter().map(Into::into).collect();
        services.into_iter().map(|(name, tags)| (name.to_owned(), Some(texts(tags)))).collect()
    }

    /// The instances of a service, and the service's own index. If the service does not exist, the index is the one at
    /// which a service was last removed.
    pub fn instances(&self, service: &str) -> (u64, impl Iterator<Item = (&NodeEntry, &ServiceRecord)>) {
        let entry = self.services.get(&fold(service));
        let index = match entry {
            Some(entry) => entry.index,
            None if self.indexes.extinction > 0 => self.indexes.extinction,
            None => self.indexes.services,
        };
        let instances = entry.into_iter().flat_map(|entry| entry.instances.iter()).filter_map(|(node, id)| {
            let entry = self.nodes.get(node)?;
            Some((&**entry, &**entry.services.get(&**id)?))
        });
        (index, instances)
    }

    /// All checks, each with its node.
    pub fn checks(&self) -> impl Iterator<Item = (&NodeEntry, &CheckRecord)> {
        self.nodes().flat_map(|entry| entry.checks.iter().map(move |check| (entry, &**check)))
    }

    /// A key and its index. For a key that does not exist, this is the index of the table.
    pub fn kv(&self, key: &str) -> (u64, Option<&Arc<DirEntry>>) {
        match self.kv.get(key) {
            Some(entry) => (entry.modify_index, Some(entry)),
            None => (self.indexes.kv, None),
        }
    }

    /// The keys that begin with `prefix`, and the newest index of these keys and of deletions under the prefix. A
    /// removed tombstone may have been under any prefix, so it counts for all of them. Otherwise the index could go
    /// back.
    pub fn kv_tree(&self, prefix: &str) -> (u64, Vec<&Arc<DirEntry>>) {
        let entries: Vec<&Arc<DirEntry>> = with_prefix(&self.kv, prefix).map(|(_, entry)| entry).collect();
        let entry_index = entries.iter().map(|entry| entry.modify_index).max();
        let tomb_index = with_prefix(&self.tombstones, prefix).map(|(_, tombstone)| tombstone.index).max();
        // If a larger tree was deleted as a whole, its tombstone is at a shorter prefix. It only matters if there are
        // no keys: any key that exists now was written later.
        let above = prefix.char_indices().filter(|_| entries.is_empty());
        let above = above.filter_map(|(end, _)| Some(self.tombstones.get(&prefix[..end])?.index)).max();
        let index = entry_index.max(tomb_index).max(above).map(|index| index.max(self.indexes.forgotten));
        (index.unwrap_or(self.indexes.kv), entries)
    }

    /// The keys that begin with `prefix`.
    pub fn keys_below<'a, 'p>(&'a self, prefix: &'p str) -> impl Iterator<Item = &'a Arc<DirEntry>> + use<'a, 'p> {
        with_prefix(&self.kv, prefix).map(|(_, entry)| entry)
    }

    /// A session by its id.
    pub fn session(&self, id: &str) -> Option<&Arc<Session>> {
        self.sessions.get(id)
    }

    /// All sessions, ordered by id.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.values()
    }

    /// The coordinates of all nodes, and their index.
    pub fn coordinates(&self) -> (u64, impl Iterator<Item = NodeCoordinate>) {
        (self.indexes.coordinates, self.nodes().flat_map(NodeEntry::coordinates))
    }
}

impl NodeEntry {
    /// The node's coordinates.
    pub fn coordinates(&self) -> impl Iterator<Item = NodeCoordinate> {
        self.coordinates.iter().map(|(segment, coord)| NodeCoordinate {
            node: self.node.node.clone(),
            segment: segment.to_string(),
            coord: Some((**coord).clone()),
        })
    }

    /// The checks of the node, followed by those of its service `id`.
    pub fn checks_of(&self, id: &str) -> impl Iterator<Item = &CheckRecord> {
        ["", id]
            .into_iter()
            .flat_map(|owner| self.checks.iter().map(ById::deref).filter(move |check| check.service_id() == owner))
    }

    /// An instance of a service with its node and its checks.
    pub fn instance(&self, service: &ServiceRecord) -> CheckServiceNode {
        self.instance_with(service, self.checks_of(service.id()))
    }

    /// Like [`NodeEntry::instance`], for many instances. The checks of a node are read once for all its instances that
    /// follow each other, because a node may have thousands of both.
    pub fn instances(found: &[(&NodeEntry, &ServiceRecord)]) -> Vec<CheckServiceNode> {
        let mut instances = Vec::with_capacity(found.len());
        let mut checks: Vec<(&str, &CheckRecord)> = Vec::new();
        for neighbours in found.chunk_by(|(one, _), (other, _)| std::ptr::eq(*one, *other)) {
            let node = neighbours[0].0;
            let all = node.checks.iter().map(|check| (check.service_id(), &**check));
            checks.clear();
            match neighbours {
                [(_, only)] => checks.extend(all.filter(|(owner, _)| owner.is_empty() || *owner == only.id())),
                _ => checks.extend(all),
            }
            // The checks of each service keep the order of their ids.
            checks.sort_by_key(|(owner, _)| *owner);
            let of = |id: &str| {
                let rest = &checks[checks.partition_point(|(owner, _)| *owner < id)..];
                rest[..rest.partition_point(|(owner, _)| *owner == id)].iter().map(|(_, check)| *check)
            };
            let instance =
                |(_, service): &(_, &ServiceRecord)| node.instance_with(service, of("").chain(of(service.id())));
            instances.extend(neighbours.iter().map(instance));
        }
        instances
    }

    /// Like [`NodeEntry::instances`], but without tags and metadata of the services. Instead of its checks, an instance has
    /// one with nothing but their worst status. An unknown status counts as a warning.
    pub fn brief_instances(found: &[(&NodeEntry, &ServiceRecord)]) -> Vec<CheckServiceNode> {
        const STATUSES: [&str; 3] = [PASSING, WARNING, CRITICAL];
        let mut instances = Vec::with_capacity(found.len());
        for neighbours in found.chunk_by(|(one, _), (other, _)| std::ptr::eq(*one, *other)) {
            let node = neighbours[0].0;
            // The worst position in `STATUSES` by the ID of the service, which is empty for the node.
            let mut worst: BTreeMap<&str, usize> = BTreeMap::new();
            for check in node.checks.iter().filter(|check| check.status() != PASSING) {
                let rank = if check.status() == CRITICAL { 2 } else { 1 };
                let known = worst.entry(check.service_id()).or_default();
                *known = rank.max(*known);
            }
            instances.extend(neighbours.iter().map(|(_, service)| {
                let rank = worst.get("").max(worst.get(service.id())).copied().unwrap_or_default();
                let checks = Some(vec![HealthCheck { status: STATUSES[rank].into(), ..HealthCheck::default() }]);
                CheckServiceNode { node: (*node.node).clone(), service: service.to_brief_model(), checks }
            }));
        }
        instances
    }

    fn instance_with<'a>(
        &self,
        service: &ServiceRecord,
        checks: impl Iterator<Item = &'a CheckRecord>,
    ) -> CheckServiceNode {
        let checks = Some(checks.map(CheckRecord::to_model).collect());
        CheckServiceNode { node: (*self.node).clone(), service: service.to_model(), checks }
    }

    /// An instance of a service with its node, but without checks.
    pub fn service_node(&self, service: &ServiceRecord) -> ServiceNode {
        ServiceNode::new(&self.node, service.to_model())
    }

    /// The node and everything on it.
    pub fn info(&self) -> NodeInfo {
        let node = &*self.node;
        NodeInfo {
            id: node.id.clone(),
            node: node.node.clone(),
            address: node.address.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            meta: node.meta.clone(),
            services: Some(self.services.iter().map(|service| service.to_model()).collect()),
            checks: Some(self.checks.iter().map(|check| check.to_model()).collect()),
        }
    }
}
