//! The instances of a service, as its subscribers see them.
//!
//! Thousands of agents may follow the same service, so they share a [`Followed`]. After a change, the first subscriber
//! that looks encodes the instances that have changed, and the others use the result. Two views also share the memory
//! of everything that is the same in both, so a slow subscriber only costs what has changed since it looked.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{Arc, Mutex, Weak},
};

use agent_base::{
    model::{CheckServiceNode, ServiceRequest},
    sync::lock,
};
use agent_rpc::authorizer::Authorizer;
use agent_store::state::{HasId as _, Interest, NodeEntry, ServiceRecord, Store};
use imbl::OrdMap;

use super::message;
use crate::endpoint::{matching_instances, sees_instance, service_interests};

/// The node of an instance, and its id.
pub type Key = (Arc<str>, Arc<str>);

/// All instances of a service at one time.
#[derive(Clone, Default)]
pub struct View {
    /// Index of the last change.
    pub index: u64,
    /// Index of the last restored snapshot.
    pub restored: u64,
    pub instances: OrdMap<Key, Arc<Instance>>,
}

/// An instance with its node and its checks.
#[derive(PartialEq, Eq)]
pub struct Instance {
    /// Name of its service. A proxy has another one than the service that it stands for.
    service: String,
    /// Changes with every part of the instance.
    version: u64,
    /// The encoded update that registers it, see [`message::registered`].
    pub registered: Vec<u8>,
}

impl View {
    /// Creates the view of a subscriber who has received `instances` from another datacenter.
    pub fn received(index: u64, instances: &[CheckServiceNode]) -> Self {
        let instances = instances
            .iter()
            .map(|instance| (key(&instance.node.node, &instance.service.id), Arc::new(Instance::new(instance, 0))));
        View { index, restored: 0, instances: instances.collect() }
    }

    /// Whether two tokens may read the same instances.
    pub fn is_same_for(&self, one: &Arc<dyn Authorizer>, other: &Arc<dyn Authorizer>) -> bool {
        Arc::ptr_eq(one, other)
            || one.allows_all() && other.allows_all()
            || self
                .instances
                .iter()
                .all(|(key, instance)| instance.is_for(key, &**one) == instance.is_for(key, &**other))
    }
}

impl Instance {
    fn new(instance: &CheckServiceNode, version: u64) -> Self {
        let registered = message::registered(instance);
        Instance { service: instance.service.service.clone(), version, registered }
    }

    /// Whether a token may read this instance.
    pub fn is_for(&self, (node, _): &Key, may: &dyn Authorizer) -> bool {
        may.allows_all() || sees_instance(may, node, &self.service)
    }
}

fn key(node: &str, id: &str) -> Key {
    (node.into(), id.into())
}

/// Each part of an instance has a new index after a change.
fn version(node: &NodeEntry, service: &ServiceRecord) -> u64 {
    let mut hasher = DefaultHasher::new();
    (node.node.modify_index, service.modify_index).hash(&mut hasher);
    node.checks_of(service.id()).for_each(|check| (check.id(), check.modify_index).hash(&mut hasher));
    hasher.finish()
}

/// The services of this datacenter that have subscribers.
#[derive(Default)]
pub struct FollowedServices(Mutex<HashMap<(String, bool), Weak<Followed>>>);

/// A service that has subscribers.
pub struct Followed {
    /// Selects its instances.
    read: ServiceRequest,
    latest: Mutex<View>,
}

impl FollowedServices {
    /// Returns the service `name`, or those that accept connections of the mesh for it. All subscribers share it.
    pub fn get(&self, name: &str, connect: bool) -> Arc<Followed> {
        let key = (name.to_lowercase(), connect);
        let mut services = lock(&self.0);
        if let Some(service) = services.get(&key).and_then(Weak::upgrade) {
            return service;
        }
        services.retain(|_, service| service.strong_count() > 0);
        let read = ServiceRequest { service_name: name.to_owned(), connect, ..<_>::default() };
        let service = Arc::new(Followed { read, latest: Mutex::default() });
        services.insert(key, Arc::downgrade(&service));
        service
    }
}

impl Followed {
    /// Everything whose changes can affect the view.
    pub fn interests(&self) -> Vec<Interest> {
        service_interests(&self.read)
    }

    /// Returns the instances as they are now.
    pub fn view(&self, store: &Store) -> View {
        let mut latest = lock(&self.latest);
        // Read the state while the view is locked. Otherwise, a subscriber could replace it by an older one.
        let state = store.state();
        let restored = state.restored_index();
        let index = if self.read.connect { state.catalog_index() } else { state.instances(&self.read.service_name).0 };
        // The same index as in the answers to blocking reads.
        let index = index.max(restored).max(1);
        if (index, restored) == (latest.index, latest.restored) {
            return latest.clone();
        }
        // The indexes of a restored archive say nothing about the instances from before.
        let mut instances = if restored == latest.restored { latest.instances.clone() } else { OrdMap::new() };
        let (_, found) = matching_instances(&state, &self.read);
        let found = found.into_iter().map(|(node, service)| {
            let (key, version) = (key(&node.node.node, service.id()), version(node, service));
            if instances.get(&key).is_none_or(|known| known.version != version) {
                instances.insert(key.clone(), Arc::new(Instance::new(&node.instance(service), version)));
            }
            key
        });
        let found: HashSet<Key> = found.collect();
        if instances.len() > found.len() {
            let gone: Vec<Key> = instances.keys().filter(|key| !found.contains(*key)).cloned().collect();
            gone.iter().for_each(|key| drop(instances.remove(key)));
        }
        *latest = View { index, restored, instances };
        latest.clone()
    }
}
