//! What announcements describe: entities, such as a thermometer or a switch, each of which belongs to a device.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::availability::{Rule, Source};
use crate::{PROMISE, catalog::About};

/// The content of a message that announces entities.
#[derive(Debug, Default)]
pub(super) struct Announcement {
    /// By the keys of their components. A message for a single entity has the empty key.
    pub entities: BTreeMap<String, Result<Entity, String>>,
    /// Parts of usable entities that can never say that they are available.
    pub defects: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entity {
    pub device: Arc<DeviceInfo>,
    /// Its platform and its `unique_id`. They stay the same when it is announced on another topic.
    pub unique_id: Option<String>,
    /// Home Assistant does not create it otherwise.
    pub is_enabled: bool,
    /// Where the broker says whether it is available.
    pub rule: Option<Arc<Rule>>,
    /// The topic filter of its state.
    pub state: Option<String>,
    /// It is not available if no state arrives for this time, in seconds.
    pub expire_after: Option<u32>,
    /// Where Tasmota says that it goes to sleep.
    pub sleep: Option<String>,
    /// Where ESPHome publishes the device's address.
    pub address_topic: Option<String>,
    /// Other topics that its device publishes, such as the position of a cover.
    pub more_states: Vec<String>,
}

/// What an announcement says about the device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeviceInfo {
    /// The first identifier, or else the first connection. It is the node's [`IDENTIFIER`](crate::IDENTIFIER).
    pub id: String,
    pub identifiers: Vec<String>,
    /// Such as `mac:025b26a8dc12`.
    pub connections: Vec<String>,
    pub about: About,
    pub address: Option<IpAddr>,
}

impl Entity {
    /// Whether something says how it is. Otherwise Home Assistant always shows it as available.
    pub fn is_watched(&self) -> bool {
        self.rule.is_some() || self.expire_after.is_some()
    }

    pub fn states(&self) -> impl Iterator<Item = &str> {
        self.state.iter().chain(&self.more_states).map(String::as_str)
    }

    pub fn sources(&self) -> impl Iterator<Item = &Arc<Source>> {
        self.rule.iter().flat_map(|rule| &rule.sources)
    }

    /// Returns the topics that say how and where it is. That of a sleep comes first, because retained messages arrive in this order.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        let sources = self.sources().filter(|source| source.is_readable()).map(|source| &source.topic);
        let state = self.state.iter().filter(|_| self.expire_after.is_some());
        self.sleep.iter().chain(sources).chain(state).chain(&self.address_topic).map(String::as_str)
    }

    /// Returns roughly how many bytes it needs. Inherited keys make this more than its part of the message.
    pub fn size(&self) -> usize {
        let texts = [&self.unique_id, &self.state, &self.address_topic]
            .into_iter()
            .flatten()
            .chain(&self.more_states)
            .map(String::len);
        let DeviceInfo { identifiers, connections, about, .. } = &*self.device;
        let device = identifiers.iter().chain(connections).map(String::as_str).chain(about.pairs().map(|pair| pair.1));
        let sources = self.sources().map(|source| source.size());
        size_of::<(Self, DeviceInfo)>() + texts.chain(device.map(str::len)).chain(sources).sum::<usize>()
    }
}

/// Whether other machines may reach a device at this address.
pub(super) fn is_reachable(address: &IpAddr) -> bool {
    let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    !(address.is_unspecified() || address.is_loopback() || address.is_multicast() || is_link_local)
}

/// Limits a number of seconds to what a device may promise.
pub(super) fn promise(seconds: u64) -> u32 {
    u32::try_from(seconds).unwrap_or(u32::MAX).clamp(*PROMISE.start(), *PROMISE.end())
}
