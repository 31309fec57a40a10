//! The instances of each service by its name and in the mesh, and the tags for lists of all services.

use std::sync::Arc;

use agent_base::{
    model::{CONNECT_PROXY, Map},
    site,
};
use imbl::{OrdMap, OrdSet};

use super::{
    records::ServiceRecord,
    tables::{Name, NodeEntry, State, fold},
};

/// The instances of a service.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceEntry {
    /// Index of the last change of an instance, its node or its checks.
    pub index: u64,
    /// Node and service id of each instance.
    pub instances: OrdSet<(Name, Name)>,
    /// The same with the site in front, in lower case. To save memory, it stays empty until an instance has a site.
    by_site: OrdSet<(Name, Name, Name)>,
    /// The service's names as they were registered. Names that differ only in case are the same service, but lists show
    /// each of them.
    spellings: OrdMap<Name, Spelling>,
    /// Number of instances for each [`destination`].
    pub destinations: OrdMap<Name, usize>,
}

/// Counts for one spelling of a service's name. Without them, a list of all services would have to read every instance.
#[derive(Clone, Debug, Default)]
struct Spelling {
    instances: usize,
    /// Number of instances that have each tag.
    tags: OrdMap<Name, usize>,
}

impl ServiceEntry {
    /// Adds the instance `service` on `node`. An earlier instance with the same id must have been removed with `leave`.
    fn enter(&mut self, site: Option<Name>, node: &Name, service: &ServiceRecord) {
        if site.is_some() || !self.by_site.is_empty() {
            if self.by_site.is_empty() {
                let all = self.instances.iter().cloned();
                self.by_site = all.map(|(node, id)| (Name::default(), node, id)).collect();
            }
            self.by_site.insert((site.unwrap_or_default(), Arc::clone(node), Arc::clone(service.shared_id())));
        }
        self.instances.insert((Arc::clone(node), Arc::clone(service.shared_id())));
        let spelling = entry(&mut self.spellings, service.name());
        spelling.instances += 1;
        service.tags().for_each(|tag| *entry(&mut spelling.tags, tag) += 1);
    }

    /// Removes the instance `service` on `node`. The record and the site must be those that were added.
    fn leave(&mut self, site: Option<Name>, node: &Name, service: &ServiceRecord) {
        if !self.by_site.is_empty() {
            self.by_site.remove(&(site.unwrap_or_default(), Arc::clone(node), Arc::clone(service.shared_id())));
        }
        self.instances.remove(&(Arc::clone(node), Arc::clone(service.shared_id())));
        let Some(spelling) = self.spellings.get_mut(service.name()) else { return };
        spelling.instances -= 1;
        if spelling.instances == 0 {
            self.spellings.remove(service.name());
            return;
        }
        for tag in service.tags() {
            let count = entry(&mut spelling.tags, tag);
            *count -= 1;
            if *count == 0 {
                spelling.tags.remove(tag);
            }
        }
    }
}

/// Returns the service, in lower case, that callers in the mesh reach at this instance: that of a proxy, or its own if
/// it is native.
pub(super) fn destination(service: &ServiceRecord) -> Option<Name> {
    if service.kind() == CONNECT_PROXY {
        Some(fold(service.stands_for()))
    } else {
        service.is_native().then(|| fold(service.name()))
    }
}

/// Returns the value of `name`, and inserts the default first if there is none. The name is copied only if it is new.
fn entry<'a, T: Clone + Default>(map: &'a mut OrdMap<Name, T>, name: &str) -> &'a mut T {
    if !map.contains_key(name) {
        map.insert(name.into(), T::default());
    }
    map.get_mut(name).expect("put there when it was missing")
}

impl NodeEntry {
    /// The node's site. It is empty if it has none.
    pub fn site(&self) -> &str {
        site::of(self.node.meta.as_ref())
    }
}

impl State {
    /// Adds an instance to the lists. An earlier one with the same id must have been removed with
    /// [`State::leave_instance`].
    pub(super) fn enter_instance(&mut self, node: &Name, service: &ServiceRecord) {
        let name = fold(service.name());
        let site = self.site_of(node);
        let known = Arc::make_mut(self.services.entry(Arc::clone(&name)).or_default());
        known.enter(site, node, service);
        if let Some(destination) = destination(service) {
            *entry(&mut known.destinations, &destination) += 1;
            entry(&mut self.mesh, &destination).insert(name);
        }
    }

    /// Removes an instance from the lists. The record must be the one that was added.
    pub(super) fn leave_instance(&mut self, node: &Name, service: &ServiceRecord) {
        let name = fold(service.name());
        let site = self.site_of(node);
        let Some(known) = self.services.get_mut(&name).map(Arc::make_mut) else { return };
        known.leave(site, node, service);
        let Some(destination) = destination(service) else { return };
        let count = entry(&mut known.destinations, &destination);
        *count -= 1;
        if *count == 0 {
            known.destinations.remove(&destination);
            let names = entry(&mut self.mesh, &destination);
            names.remove(&name);
            if names.is_empty() {
                self.mesh.remove(&destination);
            }
        }
    }

    /// The site of a node in lower case, if it has one.
    fn site_of(&self, node: &str) -> Option<Name> {
        Some(self.nodes.get(node)?.site()).filter(|site| !site.is_empty()).map(fold)
    }

    /// The instances of a service at one site, or those without a site if that is empty. It reads no others.
    pub fn instances_at<'s>(
        &'s self,
        service: &str,
        site: &str,
    ) -> impl Iterator<Item = (&'s NodeEntry, &'s ServiceRecord)> + use<'s> {
        let entry = self.services.get(&fold(service));
        let site = fold(site);
        let has_no_sites = entry.filter(|entry| entry.by_site.is_empty() && site.is_empty());
        let all = has_no_sites.into_iter().flat_map(|entry| &entry.instances).map(|(node, id)| (node, id));
        let first = (Arc::clone(&site), Name::default(), Name::default());
        let from_there = entry.map(|entry| entry.by_site.range(first..)).into_iter().flatten();
        let at_site = from_there.take_while(move |(own, ..)| *own == site).map(|(_, node, id)| (node, id));
        all.chain(at_site).filter_map(|(node, id)| {
            let entry = self.nodes.get(node)?;
            Some((&**entry, &**entry.services.get(&**id)?))
        })
    }

    /// The services that have proxies or native instances for `destination`, which is in lower case.
    pub(super) fn serving<'s>(&'s self, destination: &str) -> impl Iterator<Item = &'s ServiceEntry> + use<'s> {
        self.mesh.get(destination).into_iter().flatten().filter_map(|name| self.services.get(name)).map(|it| &**it)
    }

    /// The proxies and native instances of a service, ordered by node and id. Their index is that of the services to
    /// which they belong, or the one at which a service has last stopped to have any.
    pub fn mesh_instances(&self, service: &str) -> (u64, Vec<(&NodeEntry, &ServiceRecord)>) {
        let wanted = fold(service);
        let mut places: Vec<_> = self.serving(&wanted).flat_map(|entry| &entry.instances).collect();
        places.sort_unstable();
        let found = places.into_iter().filter_map(|(node, id)| {
            let entry = self.nodes.get(node)?;
            let service = entry.services.get(&**id).filter(|service| destination(service).as_ref() == Some(&wanted))?;
            Some((&**entry, &**service))
        });
        let index = self.serving(&wanted).map(|entry| entry.index).fold(self.indexes.extinction, u64::max);
        (if index > 0 { index } else { self.indexes.services }, found.collect())
    }

    /// The tags of every service by its name, each tag once.
    pub fn services(&self) -> Map<Option<Vec<String>>> {
        let spellings = self.services.values().flat_map(|service| &service.spellings);
        let texts = |spelling: &Spelling| spelling.tags.keys().map(ToString::to_string).collect();
        spellings.map(|(name, spelling)| (name.to_string(), Some(texts(spelling)))).collect()
    }
}
