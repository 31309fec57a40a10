//! The topics that are read for devices, with the last message of each.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use super::topic::Shapes;

/// The longest message that is stored for devices that announce themselves later, in bytes. The state of a device that
/// is also its availability has some hundred.
pub(super) const MAX_PAYLOAD: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Subscriptions {
    by_filter: HashMap<Box<str>, Subscription>,
    shapes: Shapes,
    /// What the broker is still to be asked for.
    requests: Vec<String>,
    /// Devices with a topic that has become shared, or that is not shared any more.
    reshared: BTreeSet<Arc<str>>,
}

#[derive(Default)]
struct Subscription {
    /// Those that need it, by their identifiers.
    devices: BTreeSet<Arc<str>>,
    /// Its last message, with its number if it was live.
    last: Option<(Option<u64>, Box<[u8]>)>,
}

impl Subscriptions {
    pub fn add(&mut self, filter: &str, device: &Arc<str>) {
        let subscription = self.by_filter.entry(filter.into()).or_default();
        if subscription.devices.is_empty() {
            self.shapes.add(filter);
            self.requests.push(filter.to_owned());
        } else if subscription.devices.len() == 1 {
            self.reshared.extend(subscription.devices.first().cloned());
        }
        subscription.devices.insert(device.clone());
    }

    pub fn remove(&mut self, filter: &str, device: &str) {
        let Some(subscription) = self.by_filter.get_mut(filter) else { return };
        subscription.devices.remove(device);
        if subscription.devices.is_empty() {
            self.by_filter.remove(filter);
            self.shapes.remove(filter);
        } else if subscription.devices.len() == 1 {
            self.reshared.extend(subscription.devices.first().cloned());
        }
    }

    /// Returns the devices for which others have changed [`Subscriptions::is_shared`] since the last call.
    pub fn take_reshared(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.reshared)
    }

    pub fn has(&self, filter: &str) -> bool {
        self.by_filter.contains_key(filter)
    }

    /// Whether several devices need this topic.
    pub fn is_shared(&self, filter: &str) -> bool {
        self.by_filter.get(filter).is_some_and(|subscription| subscription.devices.len() > 1)
    }

    pub fn devices(&self, filter: &str) -> impl Iterator<Item = &Arc<str>> {
        self.by_filter.get(filter).into_iter().flat_map(|subscription| &subscription.devices)
    }

    pub fn last(&self, topic: &str) -> Option<(Option<u64>, &[u8])> {
        self.by_filter.get(topic)?.last.as_ref().map(|(number, payload)| (*number, &**payload))
    }

    /// Stores a message, and returns the filters that may match it.
    pub fn take(&mut self, topic: &str, payload: &[u8], number: Option<u64>) -> Vec<String> {
        if let Some(Subscription { last, .. }) = self.by_filter.get_mut(topic)
            && (number.is_some() || last.as_ref().is_none_or(|(known, _)| known.is_none()))
        {
            *last = (payload.len() <= MAX_PAYLOAD).then(|| (number, payload.into()));
        }
        self.shapes.filters(topic)
    }

    /// Subscribes again, so that the broker sends what it has retained.
    pub fn request(&mut self, filter: String) {
        self.requests.push(filter);
    }

    pub fn take_requests(&mut self) -> Vec<String> {
        std::mem::take(&mut self.requests)
    }

    /// A new connection begins.
    pub fn begin_anew(&mut self) {
        self.requests.clear();
        self.by_filter.values_mut().for_each(|subscription| subscription.last = None);
    }
}
