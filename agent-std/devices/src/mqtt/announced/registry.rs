//! Which entities there are, and to which device each belongs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{Announced, CONFIG, subscribe};
use crate::{
    gateway::MAX_DEVICES,
    mqtt::{
        device::Device,
        discovery::{self, MAX_ENTITIES},
        entity::{Announcement, DeviceInfo, Entity},
        esphome,
        status::{Member, Place},
        tasmota,
    },
};

/// Maximum size of all entities together, in bytes. A house has some 5 MB of them.
const MAX_BYTES: usize = 64 << 20;
/// A device keeps former identifiers and connections, but not more than this many of each.
const MAX_ALIASES: usize = 64;
/// No entity needs this many topics.
const MAX_TOPICS: usize = 40;

/// The entities of one announcement.
#[derive(Default)]
pub(super) struct Owned {
    /// Their devices, by the keys of their components.
    devices: BTreeMap<String, Arc<str>>,
    bytes: usize,
}

/// The format of an announcement, which its topic tells.
enum Format<'a> {
    HomeAssistant {
        platform: &'a str,
        node_id: Option<&'a str>,
    },
    Tasmota,
    /// The topic has too few or too many levels, or a misspelled end.
    Misplaced,
}

impl Announced {
    /// Notes that a message was too large to be read.
    pub fn take_oversized(&mut self, topic: &str, bytes: usize) {
        if self.format(topic).is_some() {
            self.reasons.set(topic, vec![format!("it has {bytes} bytes, which is more than a gateway reads")]);
        }
    }

    fn format<'a>(&self, topic: &'a str) -> Option<Format<'a>> {
        let levels = |prefix: &str| Some(topic.strip_prefix(prefix)?.strip_suffix(CONFIG)?.split('/'));
        if levels(tasmota::PREFIX).is_some_and(|levels| levels.count() == 1) {
            return Some(Format::Tasmota);
        }
        let Some(mut levels) = levels(&self.prefix) else {
            let rest = topic.strip_prefix(&self.prefix)?;
            let end = rest.strip_suffix('/').unwrap_or(rest).rsplit('/').next()?;
            // Devices may have their states there, too.
            return (end.eq_ignore_ascii_case("config") && !self.topics.has(topic)).then_some(Format::Misplaced);
        };
        let platform = levels.next()?;
        Some(match [levels.next(), levels.next(), levels.next()] {
            [Some(_), None, _] => Format::HomeAssistant { platform, node_id: None },
            [node_id, Some(_), None] => Format::HomeAssistant { platform, node_id },
            _ => Format::Misplaced,
        })
    }

    /// Takes a message if it is an announcement. `number` is `None` if it is retained.
    pub(super) fn take_announcement(&mut self, now: Duration, topic: &str, payload: &[u8], number: Option<u64>) {
        // Editors on Windows begin a file with a byte order mark, and `mosquitto_pub -f` sends it.
        let payload = payload.strip_prefix("\u{feff}".as_bytes()).unwrap_or(payload);
        let parsed = match self.format(topic) {
            None => return,
            Some(_) if payload.is_empty() => Ok(Some(Announcement::default())),
            Some(Format::Misplaced) => {
                Err(format!("its topic is not {}PLATFORM/[NODE_ID/]OBJECT_ID{CONFIG}", self.prefix))
            }
            Some(Format::Tasmota) => tasmota::parse(payload).map(Some),
            Some(Format::HomeAssistant { platform, node_id }) => discovery::parse(platform, payload).map(|mut new| {
                for entity in new.iter_mut().flat_map(|new| new.entities.values_mut().flatten()) {
                    entity.address_topic = node_id.and_then(|name| esphome::address_topic(name, &entity.device));
                }
                new
            }),
        };
        // As in Home Assistant, an update that cannot be used leaves the entities as they are. They also stay while
        // they move to another topic, so that their device keeps its node.
        let reasons = match parsed {
            Ok(Some(announcement)) => self.replace(now, topic, announcement, number),
            Ok(None) => Vec::new(),
            Err(why) => vec![why],
        };
        self.reasons.set(topic, reasons);
    }

    /// Replaces the entities of a topic. Returns what cannot be used.
    fn replace(&mut self, now: Duration, topic: &str, new: Announcement, number: Option<u64>) -> Vec<String> {
        let Announcement { entities, defects: mut reasons } = new;
        let others = self.bytes - self.owners.get(topic).map_or(0, |owned| owned.bytes);
        if !entities.is_empty() && others + entities.values().flatten().map(Entity::size).sum::<usize>() > MAX_BYTES {
            return vec![format!("all announcements together have more than {MAX_BYTES} bytes")];
        }
        let topic: Arc<str> = topic.into();
        let mut before = self.owners.remove(&topic).unwrap_or_default().devices;
        let (mut owned, mut moved) = (Owned::default(), None);
        for (key, entity) in entities {
            let place = (topic.clone(), key.clone());
            let former = before.remove(&key);
            let id = match entity.and_then(|entity| self.add(now, &place, entity, number)) {
                Ok(id) => Some(id),
                Err(why) => {
                    reasons.push(if key.is_empty() { why } else { format!("component {key}: {why}") });
                    former.clone()
                }
            };
            if let Some(former) = former.filter(|former| Some(former) != id.as_ref()) {
                moved = id.clone().map(|id| (former.clone(), id));
                self.remove(now, &former, &place);
            }
            let member = id.as_ref().and_then(|id| self.devices.get(id)?.members.get(&place));
            owned.bytes += member.map_or(0, |member| member.entity.size() + topic.len() + key.len());
            owned.devices.extend(id.map(|id| (key, id)));
        }
        if let Some((former, id)) = moved {
            let topic = topic.escape_debug();
            log::warn!(
                "the MQTT announcement {topic} replaces the device {former:?} with {id:?}. If both are in use, give each \
                 its own topics"
            );
        }
        for (key, id) in before {
            self.remove(now, &id, &(topic.clone(), key));
        }
        self.bytes = others + owned.bytes;
        if !owned.devices.is_empty() {
            self.owners.insert(topic, owned);
        }
        reasons
    }

    /// Adds an entity to its device, or updates it. Returns the device.
    fn add(&mut self, now: Duration, place: &Place, entity: Entity, number: Option<u64>) -> Result<Arc<str>, String> {
        let id = self.find(&entity.device);
        if !self.devices.contains_key(&id) && self.devices.len() >= MAX_DEVICES {
            return Err(format!("the broker has more than {MAX_DEVICES} devices"));
        }
        let device = self.devices.entry(id.clone()).or_insert_with(|| Device::new(now));
        let known = device.members.get(place);
        if known.is_none() && device.members.len() >= MAX_ENTITIES {
            return Err(format!("its device has more than {MAX_ENTITIES} entities"));
        }
        // An announcement that was missing on the previous connection is newer than all that was heard there.
        let was_heard = |member: &Member| member.seen().is_some_and(|seen| seen <= self.former_number);
        let is_missed = || known.is_none() && self.former_number > 0 && device.members.values().any(was_heard);
        let number = number.or_else(|| is_missed().then_some(self.number));
        let DeviceInfo { id: first, identifiers, connections, about, .. } = &*entity.device;
        if known.is_none_or(|known| known.entity != entity) {
            device.changed = Some(now);
        } else if number.is_some() && !about.name.is_empty() && about.name != device.about.name {
            device.changed.get_or_insert(now);
        }
        let ids = std::iter::once(first).chain(identifiers).collect::<Vec<_>>();
        for (aliases, own, all) in [
            (ids, &mut device.ids, &mut self.by_id),
            (connections.iter().collect(), &mut device.connections, &mut self.by_connection),
        ] {
            for alias in aliases {
                if own.len() < MAX_ALIASES && !all.contains_key(alias) {
                    own.insert(alias.clone());
                    all.insert(alias.clone(), id.clone());
                }
            }
        }
        for filter in entity.topics() {
            if device.topics.insert(filter.into()) {
                self.topics.add(filter, &id);
            }
        }
        let member = match device.members.remove(place) {
            Some(known) => Member { entity, ..known },
            None => Member::new(entity, self.former_leftovers.contains(&*place.0)),
        };
        device.members.insert(place.clone(), Member { announced: number.or(member.announced), ..member });
        if device.topics.len() > MAX_TOPICS * device.members.len() {
            // Updates that never pause would otherwise keep all their former topics.
            subscribe(device, &id, &mut self.topics);
        }
        Ok(id)
    }

    /// As in Home Assistant, entities belong to one device if they share an identifier or a connection. But devices
    /// with their own identifiers and names stay apart: example sketches give all boards the same MAC address.
    fn find(&self, device: &DeviceInfo) -> Arc<str> {
        let is_distinct = |it: &DeviceInfo| !it.identifiers.is_empty() && !it.about.name.is_empty();
        let is_other = |id: &str| {
            let known = self.devices.get(id).into_iter().flat_map(Device::entities).map(|entity| &*entity.device);
            let same_name = known.filter(|it| is_distinct(it)).map(|it| it.about.name == device.about.name).max();
            is_distinct(device) && same_name == Some(false)
        };
        let by_id = std::iter::once(&device.id).chain(&device.identifiers).find_map(|id| self.by_id.get(id));
        let mut connected = device.connections.iter().filter_map(|connection| self.by_connection.get(connection));
        by_id.or_else(|| connected.find(|id| !is_other(id))).cloned().unwrap_or_else(|| device.id.as_str().into())
    }

    fn remove(&mut self, now: Duration, id: &str, place: &Place) {
        if let Some(device) = self.devices.get_mut(id) {
            device.members.remove(place);
            device.changed = Some(now);
        }
    }

    /// Forgets a device without entities.
    pub(super) fn forget(&mut self, id: &str) {
        let Some(device) = self.devices.remove(id) else { return };
        device.ids.iter().for_each(|alias| drop(self.by_id.remove(alias)));
        device.connections.iter().for_each(|alias| drop(self.by_connection.remove(alias)));
        device.topics.iter().for_each(|filter| self.topics.remove(filter, id));
    }
}
