//! Writes to nodes, services and checks (rpc.md §6 Catalog, §8 node identity).

use std::sync::Arc;

use agent_base::model::{
    CRITICAL, DeregisterRequest, HealthCheck, Node, NodeService, PASSING, RegisterRequest, RemovalReason, SERF_HEALTH,
    Weights, is_maintenance,
};

use super::{
    Refusal,
    instances::destination,
    journal::NodePart,
    records::{ById, CheckRecord, HasId as _, ServiceRecord},
    tables::{Change, Name, NodeEntry, fold},
    watch::Topic,
};

impl Change {
    /// Registers a node, a service and any number of checks: all of them or none.
    pub fn register(&mut self, request: RegisterRequest) -> Result<(), Refusal> {
        let name = request.node;
        let key = fold(&name);
        if !request.skip_node_update || !self.state.nodes.contains_key(&key) {
            let node = Node {
                id: request.id,
                node: name.clone(),
                address: request.address,
                datacenter: request.datacenter,
                tagged_addresses: request.tagged_addresses,
                meta: request.node_meta,
                ..Node::default()
            };
            self.put_node(node).map_err(|Refusal(why)| Refusal(format!("failed inserting node: {why}")))?;
        }
        if let Some(service) = request.service {
            self.put_service(&key, service)
                .map_err(|Refusal(why)| Refusal(format!("failed inserting service: {why}")))?;
        }
        for check in request.check.into_iter().chain(request.checks.into_iter().flatten()) {
            if !check.node.eq_ignore_ascii_case(&name) && !check.node.is_empty() {
                return Err(Refusal(format!("check node {:?} does not match node {name:?}", check.node)));
            }
            self.put_check(&key, check)
                .map_err(|Refusal(why)| Refusal(format!("failed inserting check: {why} on node {name:?}")))?;
        }
        Ok(())
    }

    /// Removes a service with its checks, or one check, or a whole node. Removing something that does not exist is not
    /// an error.
    pub fn deregister(&mut self, request: &DeregisterRequest) {
        let key = fold(&request.node);
        if !request.service_id.is_empty() {
            match request.reason {
                RemovalReason::Requested => self.end_loss(&key, &request.service_id),
                reason => self.note_loss(&key, &request.service_id, reason),
            }
            self.remove_service(&key, &request.service_id);
        } else if !request.check_id.is_empty() {
            self.remove_check(&key, &request.check_id);
        } else {
            self.remove_node(&key);
        }
    }

    /// Inserts or replaces a node. The rules for node identity are in rpc.md §8.
    pub fn put_node(&mut self, mut node: Node) -> Result<(), Refusal> {
        let key = fold(&node.node);
        let id = fold(&node.id);
        let mut renamed = None;
        if !id.is_empty() {
            let old = self.state.node_ids.get(&id).cloned();
            if old.as_ref() != Some(&key) {
                let free = self.name_is_free(&node, &key, old.is_none()).and_then(|()| self.id_is_free(old.as_ref()));
                free.map_err(|Refusal(why)| {
                    Refusal(format!("Error while renaming Node ID: {:?} ({}): {why}", node.id, node.address))
                })?;
            }
            if let Some(old) = old.filter(|old| *old != key) {
                renamed = self.state.nodes.get(&old).map(|entry| entry.node.create_index);
                self.remove_node(&old);
            }
        }
        let known = self.state.nodes.get(&key).map(|entry| Arc::clone(&entry.node));
        if let Some(known) = &known {
            node.create_index = known.create_index;
            node.modify_index = known.modify_index;
            if node == **known && renamed.is_none() {
                return Ok(());
            }
            if !known.id.is_empty() {
                self.state.node_ids.remove(&fold(&known.id));
            }
        }
        node.create_index = renamed.or(known.map(|known| known.create_index)).unwrap_or(self.index);
        node.modify_index = self.index;
        let fresh = NodeEntry::new(&key, node);
        let entry = match self.state.nodes.get(&key) {
            Some(known) => NodeEntry { node: fresh.node, name: fresh.name, ..(**known).clone() },
            None => fresh,
        };
        // Instances are listed by the site of their node.
        let former = self.state.nodes.get(&key).filter(|known| known.site() != entry.site());
        let moved = former.map(|known| known.services.clone());
        moved.iter().flatten().for_each(|service| self.state.leave_instance(&key, service));
        self.state.nodes.insert(Arc::clone(&key), Arc::new(entry));
        moved.iter().flatten().for_each(|service| self.state.enter_instance(&key, service));
        if !id.is_empty() {
            self.state.node_ids.insert(id, Arc::clone(&key));
        }
        self.state.indexes.nodes = self.index;
        self.touch(Topic::Nodes);
        self.touch_node(&key);
        Ok(())
    }

    /// Checks that the node may use its name. A name is reserved for the node that has it, as long as that node is
    /// alive.
    fn name_is_free(&self, node: &Node, key: &str, old_may_lack_id: bool) -> Result<(), Refusal> {
        let Some(holder) = self.state.nodes.get(key) else { return Ok(()) };
        if !is_alive(holder)
            || (holder.node.id.is_empty() && old_may_lack_id)
            || holder.node.id.eq_ignore_ascii_case(&node.id)
        {
            return Ok(());
        }
        let Node { id, node: name, address, .. } = &*holder.node;
        Err(Refusal(format!("Node name {} is reserved by node {id} with name {name} ({address})", node.node)))
    }

    /// Checks that a node id may move to another name. An id is reserved in the same way as a name. Consul does not
    /// check this: it mistakes a copied machine with the same id for the renamed node, and deletes the original node
    /// with everything on it.
    fn id_is_free(&self, holder: Option<&Name>) -> Result<(), Refusal> {
        match holder.and_then(|holder| self.state.nodes.get(holder)).filter(|holder| is_alive(holder)) {
            None => Ok(()),
            Some(holder) => Err(Refusal(format!(
                "Node ID is reserved by node {} ({}), which is alive: give this node an ID of its own; if it is that node under \
                 a new name, try again when the old one has left or failed",
                holder.node.node, holder.node.address
            ))),
        }
    }

    /// Inserts or replaces a service of node `key`.
    pub fn put_service(&mut self, key: &Name, mut service: NodeService) -> Result<(), Refusal> {
        // Use the key that is in the map, so that everything that refers to the node shares it.
        let Some((key, entry)) = self.state.nodes.get_key_value(key).map(|(key, entry)| (Arc::clone(key), entry))
        else {
            return Err(Refusal::new("Missing node registration"));
        };
        let key = &key;
        if service.weights.is_none_or(|w| w.passing < 1 && w.warning < 1) {
            service.weights = Some(Weights::ONE);
        }
        let known = entry.services.get(&*service.id).cloned();
        service.create_index = known.as_ref().map_or(self.index, |known| known.create_index);
        service.modify_index = self.index;
        let service = ServiceRecord::new(&service);
        let name = fold(service.name());
        match &known {
            Some(known) if service.says(known) => return Ok(()),
            Some(known) if fold(known.name()) != name => self.leave_service(key, known),
            Some(known) => self.state.leave_instance(key, known),
            None => {}
        }
        self.state.enter_instance(key, &service);
        if let Some(known) = &known {
            self.touch_former_destination(known);
        }
        self.parts.push((Arc::clone(key), NodePart::Service(service.id().into())));
        self.with_node(key, |entry| entry.services.insert(ById::new(service)));
        self.state.indexes.services = self.index;
        self.touch(Topic::Services);
        self.touch(Topic::Node(Arc::clone(key)));
        self.touch_service(&name);
        Ok(())
    }

    /// Inserts or replaces a check of node `key`.
    pub fn put_check(&mut self, key: &Name, mut check: HealthCheck) -> Result<(), Refusal> {
        let Some(entry) = self.state.nodes.get(key) else { return Err(Refusal::new("Missing node registration")) };
        if check.status.is_empty() {
            check.status = CRITICAL.into();
        }
        let service = match check.service_id.as_str() {
            "" => None,
            id => Some(entry.services.get(id).ok_or_else(|| Refusal::new("Missing service registration"))?),
        };
        let known = entry.checks.get(&*check.check_id).cloned();
        check.create_index = known.as_ref().map_or(self.index, |known| known.create_index);
        check.modify_index = self.index;
        let mut check = CheckRecord::new(&check, &entry.name, service.map(|service| &**service));
        if known.as_ref().is_some_and(|known| check.says(known)) {
            return Ok(());
        }
        let moved = known
            .as_ref()
            .filter(|known| known.service_id() != check.service_id() || known.service_name() != check.service_name());
        let unix_millis = self.unix_millis;
        check.registered = known.as_ref().map_or(unix_millis, |known| known.registered);
        let check = ById::new(check);
        self.with_node(key, |entry| {
            match &known {
                Some(known) if known.status() != check.status() => {
                    entry.note_transition(known.status(), &check, unix_millis);
                }
                // This check only exists during the maintenance, so its registration is the beginning.
                None if is_maintenance(check.id()) => entry.note_transition(PASSING, &check, unix_millis),
                _ => {}
            }
            entry.checks.insert(check.clone());
        });
        self.state.indexes.checks = self.index;
        for check in moved.into_iter().chain([&check]) {
            self.touch_check(key, check);
        }
        if check.status() == CRITICAL {
            self.end_sessions_of_check(key, check.id());
        }
        Ok(())
    }

    /// Removes a service of node `key` and its checks.
    pub fn remove_service(&mut self, key: &Name, id: &str) -> bool {
        let Some(entry) = self.state.nodes.get(key) else { return false };
        let Some(service) = entry.services.get(id).cloned() else { return false };
        let checks: Vec<_> = entry.checks.iter().filter(|check| check.service_id() == id).cloned().collect();
        checks.iter().for_each(|check| {
            self.remove_check(key, check.id());
        });
        self.parts.push((Arc::clone(key), NodePart::Service(id.into())));
        self.with_node(key, |entry| entry.services.remove(id));
        self.state.indexes.services = self.index;
        self.touch(Topic::Services);
        self.touch(Topic::Node(Arc::clone(key)));
        self.leave_service(key, &service);
        true
    }

    /// Removes a check of node `key`.
    pub fn remove_check(&mut self, key: &Name, id: &str) -> bool {
        let removed = self.with_node(key, |entry| {
            entry.transitions.remove(id);
            entry.checks.remove(id)
        });
        let Some(check) = removed.flatten() else { return false };
        self.state.indexes.checks = self.index;
        self.state.last_check_removal = self.unix_millis;
        self.touch_check(key, &check);
        self.end_sessions_of_check(key, id);
        true
    }

    /// Removes node `key` and everything on it.
    pub fn remove_node(&mut self, key: &Name) -> bool {
        let Some(NodeEntry { node, services, checks, coordinates, sessions, .. }) =
            self.state.nodes.get(key).map(|entry| (**entry).clone())
        else {
            return false;
        };
        // The checks of services go first, or the removal of each service would read all of them.
        checks.iter().filter(|check| !check.service_id().is_empty()).for_each(|check| {
            self.remove_check(key, check.id());
        });
        services.iter().for_each(|service| {
            self.remove_service(key, service.id());
        });
        checks.iter().for_each(|check| {
            self.remove_check(key, check.id());
        });
        sessions.iter().for_each(|id| self.end_session(id));
        if !coordinates.is_empty() {
            self.state.indexes.coordinates = self.index;
            self.touch(Topic::Coordinates);
        }
        self.state.nodes.remove(key);
        if self.state.node_ids.get(&fold(&node.id)) == Some(key) {
            self.state.node_ids.remove(&fold(&node.id));
        }
        self.state.indexes.nodes = self.index;
        self.touch(Topic::Nodes);
        self.touch(Topic::Node(Arc::clone(key)));
        true
    }

    /// Removes an instance from the list of its service. A service without instances is removed.
    fn leave_service(&mut self, key: &Name, service: &ServiceRecord) {
        let name = fold(service.name());
        self.state.leave_instance(key, service);
        if self.state.services.get(&name).is_some_and(|entry| entry.instances.is_empty()) {
            self.state.services.remove(&name);
            self.state.indexes.extinction = self.index;
        }
        self.touch_service(&name);
        self.touch_former_destination(service);
    }

    fn touch_service(&mut self, name: &Name) {
        if let Some(entry) = self.state.services.get_mut(name).map(Arc::make_mut) {
            entry.index = self.index;
            self.touched.extend(entry.destinations.keys().cloned().map(Topic::Mesh));
        }
        self.touch(Topic::Service(Arc::clone(name)));
    }

    /// Records that an instance has left, if it was the last one of its service for its destination. The index of that
    /// service no longer counts for the destination, so another one must grow.
    fn touch_former_destination(&mut self, left: &ServiceRecord) {
        let Some(destination) = destination(left) else { return };
        if !self.state.mesh.get(&destination).is_some_and(|names| names.contains(&fold(left.name()))) {
            self.state.indexes.extinction = self.index;
            self.touch(Topic::Mesh(destination));
        }
    }

    /// Records a change that concerns every service on the node: a change of the node itself, or of a check that
    /// belongs to no service.
    fn touch_node(&mut self, key: &Name) {
        self.touch(Topic::Node(Arc::clone(key)));
        let names: Vec<Name> = self
            .state
            .nodes
            .get(key)
            .map(|entry| entry.services.iter().map(|service| fold(service.name())).collect())
            .unwrap_or_default();
        names.iter().for_each(|name| self.touch_service(name));
    }

    fn touch_check(&mut self, key: &Name, check: &CheckRecord) {
        self.parts.push((Arc::clone(key), NodePart::Check(check.id().into())));
        self.touch(Topic::Checks);
        if check.service_id().is_empty() {
            return self.touch_node(key);
        }
        self.touch(Topic::Node(Arc::clone(key)));
        self.touch_service(&fold(check.service_name()));
        // The service may have got another name since the check was registered. It still shows the check.
        let service = self.state.nodes.get(key).and_then(|entry| entry.services.get(check.service_id()));
        let renamed = service.filter(|service| service.name() != check.service_name());
        if let Some(name) = renamed.map(|service| fold(service.name())) {
            self.touch_service(&name);
        }
    }
}

/// Returns whether gossip knows this node and does not consider it failed.
fn is_alive(entry: &NodeEntry) -> bool {
    entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() != CRITICAL)
}
