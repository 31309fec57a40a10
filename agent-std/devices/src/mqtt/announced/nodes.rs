//! Which node each device has.

use std::{
    collections::{BTreeSet, hash_map::Entry::Vacant},
    sync::Arc,
    time::Duration,
};

use agent_embedded::sleeping::Status;

use super::{Announced, Report, subscribe};
use crate::{
    catalog::About,
    device::Said,
    gateway::{Gateway, MAX_DEVICES},
    mqtt::{
        device::{Clock, Device},
        entity::DeviceInfo,
        name,
    },
};

/// Which node a device has.
enum Choice {
    Own(String),
    /// Another gateway reads the same broker by another address, and has the device.
    Elsewhere,
}

impl Announced {
    /// Whether a device has this node.
    pub fn has_node(&self, node: &str) -> bool {
        self.nodes.contains_key(node)
    }

    /// Sets this broker's nodes to unknown if no announced device owns them.
    pub fn give_up_others(&self, now: Duration, catalog: &mut Gateway) {
        catalog.give_up(now, "it is not announced any more", |name| !self.has_node(name));
    }

    /// Returns one of the nodes that the servers refuse to create, change or remove.
    pub fn refused_node<'a>(&self, catalog: &'a Gateway) -> Option<&'a str> {
        catalog.refused_nodes().find(|node| self.has_node(node) || catalog.node(node).is_some())
    }

    /// Returns the number of devices with a node.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Notes that a node of somebody else has this name. The device gets another one.
    pub fn avoid(&mut self, now: Duration, node: &str) {
        self.taken.insert(node.into());
        if let Some(device) = self.nodes.get(node).and_then(|id| self.devices.get_mut(id)) {
            device.changed = Some(now);
        }
    }

    /// Looks again who has which node, after the catalog was read.
    pub fn compare(&mut self, now: Duration, catalog: &Gateway) {
        for id in self.deleted.extract_if(|id| catalog.nodes_of(id).next().is_some()) {
            if let Vacant(alias) = self.by_id.entry(id.clone()) {
                // A device without entities removes its nodes.
                let device = self.devices.entry(alias.insert(id.as_str().into()).clone());
                device.or_insert_with(|| Device::new(now)).ids.insert(id);
            }
        }
        let is_spare =
            |node: &str| !(self.nodes.contains_key(node) || catalog.is_removing(node) || catalog.is_elsewhere(node));
        for device in self.devices.values_mut() {
            // Its former node was hidden from the gateway's token when the device was renamed or deleted.
            if device.members.is_empty() || device.ids.iter().flat_map(|id| catalog.nodes_of(id)).any(is_spare) {
                device.changed.get_or_insert(now);
            }
            let is_taken =
                |node: &str| catalog.is_elsewhere(node) || catalog.node(node).is_some_and(|it| !device.may_own(it));
            if device.is_elsewhere || device.node.as_deref().is_some_and(is_taken) {
                device.changed.get_or_insert(now);
            } else if let Some(node) = device.node.as_ref().filter(|node| catalog.is_unheard(node)) {
                if let Some(entry) = catalog.node(node) {
                    device.restore(entry, self.starts.has_restarted(), &self.topics);
                }
                // The gateway forgets nodes that its token cannot see for a moment. A dead device would never tell it again.
                device.add_news(false);
            }
        }
    }

    /// Names a device after its announcements have changed. Returns reports that remove its other nodes.
    pub(super) fn consider(&mut self, clock: Clock, id: &Arc<str>, catalog: &Gateway) -> Vec<Report> {
        let Some(device) = self.devices.get_mut(id) else { return Vec::new() };
        device.changed = None;
        subscribe(device, id, &mut self.topics);
        device.consider(clock, &self.topics, &mut self.stale);
        let known: Vec<&str> = device.ids.iter().flat_map(|id| catalog.nodes_of(id)).collect();
        let has_other_name = describe(device, &known, catalog);
        if !device.is_watched() && device.node.is_none() && !device.members.is_empty() {
            // Its other entities may be announced later. If not, its node becomes unknown.
            return Vec::new();
        }
        let device = &self.devices[id];
        let must_wait = device.node.is_none() && device.is_new(clock.now) && self.inherits_name(id, device, catalog);
        let choice = device.is_watched().then(|| self.choose(id, device, has_other_name, &known, catalog));
        let Some(device) = self.devices.get_mut(id) else { return Vec::new() };
        if must_wait {
            device.changed = Some(clock.now);
            return Vec::new();
        }
        device.is_elsewhere = matches!(choice, Some(Choice::Elsewhere));
        let node: Option<Box<str>> = match choice {
            // As long as nothing is known about a new device, another one may have a node with its name.
            Some(Choice::Own(name))
                if device.node.is_some() || device.has_spoken() || catalog.node(&name).is_some() =>
            {
                Some(name.into())
            }
            _ => None,
        };
        if device.node.is_none() && node.is_some() {
            known
                .iter()
                .filter_map(|name| catalog.node(name))
                .for_each(|entry| device.restore(entry, self.starts.has_restarted(), &self.topics));
        }
        let mut others: BTreeSet<Box<str>> = known.into_iter().map(Box::from).collect();
        others.extend(std::mem::replace(&mut device.node, node.clone()));
        others.retain(|other| Some(other) != node.as_ref());
        for other in &others {
            if self.nodes.get(other) == Some(id) {
                self.nodes.remove(other);
            }
        }
        // It may have chosen the name of a node that was hidden from the gateway's token.
        others.retain(|other| catalog.node(other).is_none_or(|entry| device.may_own(entry)));
        device.former = others.iter().find_map(|other| catalog.node(other)).cloned().map(Box::new);
        if device.members.is_empty() {
            if device.former.is_none() && !others.is_empty() && self.deleted.len() < MAX_DEVICES {
                self.deleted.extend(device.ids.iter().cloned());
            }
            self.forget(id);
        }
        self.nodes.extend(node.map(|node| (node, id.clone())));
        let removal = |node| {
            let said = Said::new(Status::Passing, 0, "".into(), self.address.clone());
            Report { node, said: Some(Said { id: id.clone(), ..said }), is_alive: true }
        };
        others.into_iter().filter(|other| !catalog.is_elsewhere(other) && !self.has_node(other)).map(removal).collect()
    }

    /// Whether the name that a device prefers is about to be free, as when new hardware replaces the old.
    fn inherits_name(&self, id: &str, device: &Device, catalog: &Gateway) -> bool {
        name::candidates(&device.about.name, id).next().is_some_and(|node| {
            let holder = self.nodes.get(&*node).and_then(|other| self.devices.get(other));
            holder.map_or_else(|| catalog.is_removing(&node), |holder| holder.members.is_empty())
        })
    }

    /// Finds the node of a device. It keeps one of the `known` nodes, which have its identifier, until its owner gives
    /// it another name. Nodes of the first release have no identifier, so for them the name decides.
    fn choose(&self, id: &str, device: &Device, has_other_name: bool, known: &[&str], catalog: &Gateway) -> Choice {
        let given = &*device.about.name;
        let is_free = |node: &str| {
            !catalog.is_elsewhere(node)
                && catalog.node(node).map_or(!self.taken.contains(node), |entry| device.may_own(entry))
                && self.nodes.get(node).is_none_or(|other| **other == *id)
        };
        let kept = known.iter().find(|node| is_free(node) && is_named(node, given, catalog));
        if kept.is_none() && known.iter().any(|node| catalog.is_elsewhere(node)) {
            return Choice::Elsewhere;
        }
        let current = device.node.as_deref().filter(|node| !has_other_name && is_free(node));
        if let Some(node) = current.or(kept.copied()) {
            return Choice::Own(node.to_owned());
        }
        let is_unnamed = |node: &str| catalog.node(node).is_some_and(|entry| entry.id.is_empty());
        for node in name::former(given, id).into_iter().rev().filter(|node| is_unnamed(node)) {
            if catalog.is_elsewhere(&node) {
                return Choice::Elsewhere;
            } else if is_free(&node) {
                return Choice::Own(node);
            }
        }
        name::candidates(given, id)
            .find(|node| is_free(node) && !is_unnamed(node))
            .map_or(Choice::Elsewhere, Choice::Own)
    }
}

/// Whether a node was named after this name of its device. Earlier releases did not store the name.
fn is_named(node: &str, given: &str, catalog: &Gateway) -> bool {
    catalog.node(node).is_some_and(|entry| match &entry.about {
        _ if given.is_empty() => true,
        Some(about) => *about.name == *given,
        None => {
            // An earlier release may also have rewritten a node of this one.
            let mut names =
                name::former(given, &entry.id).into_iter().chain(name::candidates(given, &entry.id).take(6));
            names.any(|name| name == node)
        }
    })
}

/// Chooses the name, address and so on from what the entities say. The last live announcement counts. Retained ones have
/// no order, so among them the name of the device's node does. Returns whether the name has changed.
fn describe(device: &mut Device, known: &[&str], catalog: &Gateway) -> bool {
    let mut members: Vec<_> = device.members.values().collect();
    members.sort_by_cached_key(|member| {
        let given = &*member.entity.device.about.name;
        let is_current = *given == *device.about.name || known.iter().any(|node| is_named(node, given, catalog));
        std::cmp::Reverse((!given.is_empty(), member.announced, !member.was_leftover, is_current))
    });
    let all: Vec<&DeviceInfo> = members.iter().map(|member| &*member.entity.device).collect();
    let first = |field: fn(&About) -> &str| all.iter().map(|it| field(&it.about)).find(|it| !it.is_empty());
    let fields = [first(|it| &it.name), first(|it| &it.manufacturer), first(|it| &it.model), first(|it| &it.area)];
    let about = About::new(fields.map(Option::unwrap_or_default));
    let has_other_name = !about.name.is_empty() && about.name != device.about.name;
    device.address = all.iter().find_map(|it| it.address);
    device.about = Arc::new(about);
    has_other_name
}
