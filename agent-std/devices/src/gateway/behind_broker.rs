//! What the gateway does for devices behind a broker: a broker speaks for them, and other gateways may read other
//! brokers.

use std::time::Duration;

use agent_embedded::sleeping::Status;

use super::{Gateway, consider};
use crate::{
    catalog::{DeviceOutput, Entry},
    device::{Device, NEVER, Said},
};

impl Gateway {
    /// Takes what a broker says about a device, or that the device can be heard from now on. `is_alive`: it has shown
    /// that it works. Otherwise its promise does not begin anew.
    pub fn take_report(&mut self, now: Duration, name: &str, said: Option<Said>, is_alive: bool) {
        let device = self.devices.entry(name.into()).or_default();
        let Some(said) = said else {
            if std::mem::take(&mut device.is_unheard) && device.since.is_some() {
                device.since = Some(now);
            }
            return consider(name, device, &self.own, now, &mut self.queue, &mut self.look_at);
        };
        let node = device.node.as_ref();
        let is_late = node.into_iter().chain(device.change.as_ref().map(|change| &change.entry)).any(Entry::is_late);
        // A report that agrees may have new metadata.
        let agrees = said.status == Status::Critical && DeviceOutput::is_late(&said.text);
        if !is_alive && said.within != NEVER && is_late && !agrees {
            return;
        }
        let promised = device.said.as_ref().map(|said| said.within).or(node.map(|node| node.within));
        let since = device.since.filter(|_| !is_alive && promised == Some(said.within) && !device.is_unheard);
        device.hear(now, device.count, said);
        device.since = since.or(device.since);
        consider(name, device, &self.own, now, &mut self.queue, &mut self.look_at);
    }

    /// Says of devices of this broker that nobody knows any more how they are. Those that are worse already stay as
    /// they are.
    pub fn give_up(&mut self, now: Duration, why: &str, is_affected: impl Fn(&str) -> bool) {
        let text = DeviceOutput::Unknown(why).to_string();
        let is_better = |node: &Entry| match (node.status, DeviceOutput::parse(&node.output)) {
            // The reason why it is unknown may be out of date.
            (Status::Warning, DeviceOutput::Unknown(old)) => old != why,
            (Status::Passing, _)
            | (Status::Warning, DeviceOutput::Unheard(_))
            | (Status::Critical, DeviceOutput::BrokerLost(_)) => true,
            _ => false,
        };
        // Those that are just being removed need no other status.
        for (name, device) in self.devices.iter_mut().filter(|(_, device)| !is_leaving(device)) {
            let node = device.node.as_ref().filter(|node| is_better(node) && node.gateway == self.own.name);
            if let Some(Entry { address, id, about, stale, .. }) = node.filter(|_| is_affected(name)).cloned() {
                device.hear(
                    now,
                    device.count,
                    Said {
                        status: Status::Warning,
                        within: NEVER,
                        text: text.as_str().into(),
                        address,
                        id,
                        about,
                        stale,
                    },
                );
            }
        }
        self.look_at = now;
    }

    /// Lets all promises begin anew, because no device could be heard for some time.
    pub fn begin_anew(&mut self, now: Duration) {
        self.devices.values_mut().filter_map(|device| device.since.as_mut()).for_each(|since| *since = now);
        self.look_at = now;
    }

    /// Whether a node is still in the catalog, but about to be removed.
    pub fn is_removing(&self, name: &str) -> bool {
        self.devices.get(name).is_some_and(|device| device.node.is_some() && is_leaving(device))
    }

    /// Returns the node of a device as the catalog has it.
    pub fn node(&self, name: &str) -> Option<&Entry> {
        self.devices.get(name)?.node.as_ref()
    }

    /// Returns the nodes of a device behind a broker, by its identifier.
    pub fn nodes_of(&self, id: &str) -> impl Iterator<Item = &str> {
        let names = self.by_id.get(id).into_iter().flatten();
        names.map(|name| &**name).filter(|name| self.node(name).is_some_and(|node| *node.id == *id))
    }

    /// Whether the gateway has this node, but was not told that its device can be heard.
    pub fn is_unheard(&self, name: &str) -> bool {
        self.devices.get(name).is_some_and(|device| device.is_unheard)
    }

    /// Whether another gateway looks after this node.
    pub fn is_elsewhere(&self, name: &str) -> bool {
        self.node(name).is_some_and(|node| self.is_others(node))
    }

    fn is_others(&self, node: &Entry) -> bool {
        node.gateway != self.own.name
            && self.gateways.as_ref().is_some_and(|others| others.work.contains(&*node.gateway))
    }

    /// Leaves alone what gateways of other brokers look after, and notes which device has which node.
    pub(super) fn leave_to_others(&mut self) {
        self.by_id.clear();
        let names: Vec<Box<str>> = self.devices.keys().filter(|name| self.is_elsewhere(name)).cloned().collect();
        for name in &names {
            if let Some(device) = self.devices.get_mut(name) {
                (device.said, device.is_unwritten, device.is_unheard) = (None, false, true);
            }
        }
        for (name, device) in &self.devices {
            if let Some(id) = device.node.as_ref().map(|node| &node.id).filter(|id| !id.is_empty()) {
                self.by_id.entry(id.clone()).or_default().push(name.clone());
            }
        }
    }
}

fn is_leaving(device: &Device) -> bool {
    device.said.as_ref().is_some_and(|said| said.within == 0)
}
