//! The outages of services as a whole. Their instances are counted by state, so a change never reads other instances.
//!
//! | the service | its open entry |
//! | --- | --- |
//! | has a healthy instance | none |
//! | has one whose state cannot be updated | `unknown` |
//! | has one that waits for its first result | `waiting`. It stays `down` if it was, and becomes so if its waits add up to too much |
//! | has only instances in maintenance | `maintenance` |
//! | has only other ones | `down` |
//! | has none | not in the catalog. It is *lost*, and stays `down`, if the last one was removed while it failed |

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::{
    clock::StoredTime,
    model::{Effect, StoredEntry},
};
use agent_health::{Health, Instance, InstanceState, Severity};
use agent_store::state::history::{DAY, HistoryTable, MAX_LOST, Scope, Update};

use super::{
    changes::{When, removed},
    drafts::Drafts,
    problems::{end, identity},
};
use crate::observer::{FIRST_RESULT, Id, NodeKey, Observer, Selection, key_of};

/// A service counts as lost for this much recorded time, because nothing else may ever end that.
pub const LOST_FOR: Duration = Duration::from_millis(DAY);
/// Maximum number of lost services of one node.
const MAX_LOST_OF_NODE: usize = MAX_LOST / 10;
/// The name of the entry of a service that waits for its first result.
const WAITING: &str = "waiting";

/// The state of an instance, or of a whole service. The best comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Up,
    Unknown,
    Waiting,
    Down,
    Planned,
}

/// A service in lower case. Names that differ only in case are one service in DNS.
type ServiceKey = NodeKey;

#[derive(Default)]
pub(super) struct Services {
    instances: BTreeMap<(NodeKey, Id), (ServiceKey, Standing)>,
    by_name: BTreeMap<ServiceKey, Service>,
    changed: BTreeSet<ServiceKey>,
    /// The services that have waited for a first result since they were last up.
    waits: BTreeMap<ServiceKey, Wait>,
    /// The entries of the services that have been lost since they were last recorded.
    new_losses: BTreeMap<ServiceKey, StoredEntry>,
    /// The services whose loss a request has ended since they were last recorded.
    retired: BTreeSet<ServiceKey>,
    /// The lost services, with their nodes.
    lost: BTreeMap<ServiceKey, NodeKey>,
}

/// The waits of one service add up, because each instance of a restart loop may end before its first result.
#[derive(Clone, Copy, Default)]
struct Wait {
    /// How long it has waited until the time `at`.
    total: Duration,
    at: StoredTime,
    goes_on: bool,
}

impl Wait {
    fn total(self, now: StoredTime) -> Duration {
        self.total + if self.goes_on { now.since(self.at) } else { Duration::ZERO }
    }
}

struct Service {
    name: String,
    /// The number of instances in each state. None is 0.
    counts: BTreeMap<Standing, usize>,
}

impl Services {
    /// Takes some instances of one node from its `health`.
    pub fn set_instances(&mut self, node: &NodeKey, selected: &Selection, health: &Health<'_>, observer: &Observer) {
        let mut removed: BTreeSet<Id> = match selected {
            Selection::Only(ids) => ids.clone(),
            Selection::All => {
                let from_node = self.instances.range((node.clone(), Id::default())..).map(|(key, _)| key);
                from_node.take_while(|(own, _)| own == node).map(|(_, id)| id.clone()).collect()
            }
        };
        for Instance { service, state, .. } in health.instances().filter(|it| selected.has(it.service.id())) {
            let standing = match state {
                InstanceState::Healthy => Standing::Up,
                InstanceState::Unknown => Standing::Unknown,
                InstanceState::Maintenance => Standing::Planned,
                InstanceState::Critical if observer.only_waits(node, service.id()) => Standing::Waiting,
                InstanceState::Critical => Standing::Down,
            };
            let id = removed.take(service.id()).unwrap_or_else(|| service.id().into());
            self.set_instance((node.clone(), id), service.name(), standing);
        }
        for id in removed {
            if let Some((key, standing)) = self.instances.remove(&(node.clone(), id)) {
                self.uncount(&key, standing);
            }
        }
    }

    fn set_instance(&mut self, instance: (NodeKey, Id), name: &str, standing: Standing) {
        let service = self.by_name.entry(key_of(name));
        let key = service.key().clone();
        let earlier = self.instances.insert(instance, (key.clone(), standing));
        if earlier == Some((key.clone(), standing)) {
            return;
        }
        let service = service.or_insert_with(|| Service { name: name.to_owned(), counts: BTreeMap::new() });
        *service.counts.entry(standing).or_default() += 1;
        self.changed.insert(key);
        if let Some((key, standing)) = earlier {
            self.uncount(&key, standing);
        }
    }

    fn uncount(&mut self, key: &ServiceKey, standing: Standing) {
        self.changed.insert(key.clone());
        let Some(service) = self.by_name.get_mut(key) else { return };
        service.counts.entry(standing).and_modify(|count| *count -= 1);
        service.counts.retain(|_, count| *count > 0);
        if service.counts.is_empty() {
            self.by_name.remove(key);
        }
    }

    /// Has the next [`Services::record`] compare a service with its record.
    pub fn mark(&mut self, name: &str) {
        self.changed.insert(key_of(name));
    }

    /// Marks the services that have waited or been lost for too long, and the lost ones whose node is gone.
    pub fn mark_due(&mut self, table: &HistoryTable, observer: &Observer, now: StoredTime) {
        self.waits.retain(|_, wait| wait.goes_on || now < wait.at + 2 * FIRST_RESULT);
        let overdue = self.waits.iter().filter(|(_, wait)| wait.goes_on && wait.total(now) >= FIRST_RESULT);
        self.changed.extend(overdue.map(|(key, _)| key.clone()));
        self.changed.extend(self.new_losses.keys().cloned());
        // The journal lacks a request that has removed no instance.
        table.retired().for_each(|service| self.retire(service));
        for record in table.lost_services() {
            if record.lost_instance().is_some_and(|entry| !is_still_lost(entry, table, observer, now)) {
                self.mark(&record.name);
            }
        }
    }

    /// Takes a loss that the store has noted.
    pub fn note_loss(&mut self, loss: &StoredEntry) {
        self.new_losses.insert(key_of(&loss.service), loss.clone());
    }

    /// Takes the end of a loss that the store has noted.
    pub fn retire(&mut self, service: &str) {
        self.new_losses.remove(&key_of(service));
        self.retired.insert(key_of(service));
        self.mark(service);
    }

    /// Updates the records of the services that have changed.
    pub fn record(&mut self, observer: &Observer, when: When, drafts: &mut Drafts<'_>) {
        let table = drafts.table();
        let now = when.now;
        for key in std::mem::take(&mut self.changed) {
            let is_retired = self.retired.remove(&key);
            let service = self.by_name.get(&key);
            let new_loss = self.new_losses.remove(&key).filter(|loss| self.has_room_for(loss));
            let name = service.map(|service| &service.name).or(new_loss.as_ref().map(|loss| &loss.service));
            if name.is_none() && !drafts.exists(Scope::Service, &key) {
                continue;
            }
            let standing = service.and_then(|service| service.counts.keys().next().copied());
            let update = drafts.of(Scope::Service, name.map_or(&*key, String::as_str), now);
            let name = update.name.clone();
            let has_waited_too_long = self.follow_wait(&key, standing, now) >= FIRST_RESULT;
            if let Some(open) = update.open.first_mut()
                && open.name == WAITING
                && matches!(standing, Some(Standing::Waiting | Standing::Down))
                && has_waited_too_long
            {
                *open = outage(Standing::Down, &name, open.start);
            }
            let open = update.open.first();
            let down = open.filter(|entry| entry.effect == Effect::Down);
            let lost = down.filter(|entry| !entry.node.is_empty() && is_still_lost(entry, table, observer, now));
            let entry = match standing {
                Some(Standing::Up) => None,
                Some(Standing::Planned) => Some(outage(Standing::Planned, &name, now)),
                _ if lost.is_some() && !is_retired => lost.cloned(),
                Some(Standing::Waiting) if down.is_some() || has_waited_too_long => {
                    Some(outage(Standing::Down, &name, now))
                }
                Some(standing) => Some(outage(standing, &name, now)),
                None => Some(new_loss.map_or_else(|| removed(now), |loss| StoredEntry { start: now, ..loss })),
            };
            set_open(update, entry, now);
            match update.open.first().filter(|entry| !entry.node.is_empty()) {
                Some(loss) => self.lost.insert(key, key_of(&loss.node)),
                None => self.lost.remove(&key),
            };
        }
    }

    /// Takes the new state of a service. Returns for how long it has waited since it was last up.
    fn follow_wait(&mut self, key: &ServiceKey, standing: Option<Standing>, now: StoredTime) -> Duration {
        let earlier = self.waits.remove(key);
        let total = earlier.map_or(Duration::ZERO, |wait| wait.total(now));
        let goes_on = standing == Some(Standing::Waiting);
        if goes_on || earlier.is_some() && matches!(standing, None | Some(Standing::Down)) {
            self.waits.insert(key.clone(), Wait { total, at: now, goes_on });
        }
        total
    }

    fn has_room_for(&self, loss: &StoredEntry) -> bool {
        let node = key_of(&loss.node);
        self.lost.len() < MAX_LOST && self.lost.values().filter(|other| **other == node).count() < MAX_LOST_OF_NODE
    }
}

fn is_still_lost(entry: &StoredEntry, table: &HistoryTable, observer: &Observer, now: StoredTime) -> bool {
    observer.node(&key_of(&entry.node)).is_some() && entry.start > table.timeline().recorded_before(now, LOST_FOR)
}

/// Makes `entry` the open one of a service, unless it only continues that.
fn set_open(update: &mut Update, entry: Option<StoredEntry>, now: StoredTime) {
    if update.open.first().map(identity) == entry.as_ref().map(identity) {
        return;
    }
    for former in std::mem::replace(&mut update.open, Vec::from_iter(entry)) {
        end(update, former, now);
    }
}

/// Returns the entry of a service that is not up.
fn outage(standing: Standing, service: &str, start: StoredTime) -> StoredEntry {
    let (kind, status, effect) = match standing {
        Standing::Planned => ("maintenance", Severity::Maintenance, Effect::Planned),
        Standing::Down => ("down", Severity::Critical, Effect::Down),
        Standing::Up | Standing::Unknown | Standing::Waiting => ("unknown", Severity::Warning, Effect::Unknown),
    };
    let (name, cause) = match standing {
        Standing::Planned => (kind, "all instances are in maintenance"),
        Standing::Down => (kind, "no instance is healthy"),
        Standing::Waiting => (WAITING, "its checks have no result yet"),
        Standing::Up | Standing::Unknown => (kind, "the states of its instances cannot be updated"),
    };
    StoredEntry { kind, status, effect, name, service, cause, start, ..StoredEntry::default() }.owned()
}
