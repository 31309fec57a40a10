//! Services that lose their last instance while it fails.
//!
//! The store notes such a loss with the command that removes the instance, so that no crash comes between the two. The leader's
//! next batch moves it into the record of the service, and the leader decides when it ends. A requested removal ends it
//! at once: the store notes that too, until the next batch.

use std::{sync::Arc, time::Duration};

use agent_base::{
    clock::UnixTime,
    model::{CRITICAL, Effect, RemovalReason, StoredEntry, is_maintenance},
    severity::Severity,
};
use serde::{Deserialize, Serialize};

use super::{HistoryTable, Record, Scope, stored_id};
use crate::state::{
    CheckRecord, HasId as _, NodeEntry, NodePart, State,
    tables::{Change, Name, fold},
    watch::Topic,
};

/// Maximum number of lost services: as many as there can be alerts. Further ones are only not in the catalog.
pub const MAX_LOST: usize = 4000;
/// If a caller gives no reason, an instance that was critical for this long is lost. `deregister_critical_service_after` is at
/// least a minute, of which the catalog may have seen a little less.
const LOST_AFTER: Duration = Duration::from_secs(45);

/// A loss that no batch has recorded yet.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Loss {
    /// The index of the removal.
    index: u64,
    entry: StoredEntry,
}

impl HistoryTable {
    /// The entries of the losses that no batch has recorded yet.
    pub fn new_losses(&self) -> impl Iterator<Item = &StoredEntry> {
        self.head.losses.values().map(|loss| &loss.entry)
    }

    /// The entry of a service that is lost. It names the node and the check of the last instance.
    pub fn loss(&self, service: &str) -> Option<&StoredEntry> {
        self.recorded_loss(service).or_else(|| Some(&self.head.losses.get(&fold(service))?.entry))
    }

    /// The entries of all lost services.
    pub fn losses(&self) -> impl Iterator<Item = &StoredEntry> {
        let new = self.new_losses().filter(|entry| self.recorded_loss(&entry.service).is_none());
        let recorded = self.lost_services().filter(|record| !self.is_retired(&record.name));
        recorded.filter_map(Record::lost_instance).chain(new)
    }

    /// The loss that the ID of an instance means: that of its service, or the one of which it was the last instance.
    pub fn loss_by_id(&self, id: &str) -> Option<&StoredEntry> {
        let check = stored_id(&format!("service:{id}"));
        let is_numbered = |entry: &StoredEntry| {
            entry.check.rsplit_once(':').is_some_and(|(first, number)| first == check && number.parse::<u32>().is_ok())
        };
        self.loss(id).or_else(|| self.losses().find(|entry| entry.check == check || is_numbered(entry)))
    }

    /// The services whose loss a request has ended, as long as no batch has recorded that.
    pub fn retired(&self) -> impl Iterator<Item = &str> {
        self.head.retired.keys().map(|name| &**name)
    }

    fn is_retired(&self, service: &str) -> bool {
        self.head.retired.contains_key(&fold(service))
    }

    /// Takes [`super::HistoryChange::losses_until`].
    pub(super) fn forget_recorded_losses(&mut self, until: Option<u64>) {
        let head = Arc::make_mut(&mut self.head);
        head.losses.retain(|_, loss| until.is_some_and(|until| loss.index > until));
        head.retired.retain(|_, index| until.is_some_and(|until| *index > until));
    }

    fn recorded_loss(&self, service: &str) -> Option<&StoredEntry> {
        if self.is_retired(service) {
            return None;
        }
        self.record(Scope::Service, service)?.lost_instance()
    }
}

impl Change {
    /// Notes in a `restored` state why its services have been removed since the backup. Their agents will remove them again, but
    /// no longer know why.
    pub fn keep_removals(&self, restored: &mut State) {
        let with_reason = |name: &Name| Some((Arc::clone(name), removal(&self.state, name)?));
        let removals = restored.services.keys().filter_map(with_reason).collect();
        let head = Arc::make_mut(&mut restored.history.head);
        head.former_removals = Arc::new(removals);
        // No agent will remove a lost service again that the backup lacks.
        let pending = pending_losses(&self.state, UnixTime(self.unix_millis));
        for entry in pending.chain(self.state.history.losses().cloned()) {
            let name = fold(&entry.service);
            if !restored.services.contains_key(&name) && restored.nodes.contains_key(&fold(&entry.node)) {
                head.losses.insert(name, Arc::new(Loss { index: restored.indexes.restored, entry }));
            }
        }
    }

    /// Ends the loss of a service whose removal from the node `key` is requested, unless it has other instances. The node need
    /// not have the instance `id` any more, if it has had the last one. The removal must follow.
    pub fn end_loss(&mut self, key: &str, id: &str) {
        let table = &self.state.history;
        let instance = self.state.node(key).and_then(|node| node.services.get(id));
        let loss = match instance {
            Some(instance) => table.loss(instance.name()),
            None => table.loss_by_id(id).filter(|loss| *fold(&loss.node) == *key),
        };
        let Some(service) = loss.map(|loss| fold(&loss.service)) else { return };
        if self.state.instances(&service).1.nth(usize::from(instance.is_some())).is_some() {
            return;
        }
        self.parts.push((key.into(), NodePart::EndOfLoss(Arc::clone(&service))));
        let head = Arc::make_mut(&mut self.state.history.head);
        head.losses.remove(&service);
        head.retired.insert(service, self.index);
        head.index = self.index;
        self.touch(Topic::History);
    }

    /// Notes a loss if the removal of the instance `id` from the node `key` is one. The removal must follow.
    pub fn note_loss(&mut self, key: &str, id: &str, reason: RemovalReason) {
        let table = &self.state.history;
        // The log of 0.1.0 has no batches, so its old removals would all be new losses.
        let is_old = table.is_format_1() && reason == RemovalReason::Unknown;
        if is_old || table.head.losses.len() >= MAX_LOST {
            return;
        }
        let Some(node) = self.state.node(key) else { return };
        let Some(instance) = node.services.get(id) else { return };
        if self.state.instances(instance.name()).1.nth(1).is_some() {
            return;
        }
        let Some(entry) = loss(&self.state, node, id, reason, UnixTime(self.unix_millis)) else { return };
        self.parts.push((key.into(), NodePart::Loss(Box::new(entry.clone()))));
        let head = Arc::make_mut(&mut self.state.history.head);
        head.retired.remove(&fold(&entry.service));
        head.losses.insert(fold(&entry.service), Arc::new(Loss { index: self.index, entry }));
        head.index = self.index;
        self.touch(Topic::History);
    }
}

/// Returns why a service has left the catalog, if it has.
fn removal(state: &State, service: &Name) -> Option<RemovalReason> {
    if state.services.contains_key(service) {
        former_removal(state, service)
    } else if state.history.loss(service).is_some() {
        Some(RemovalReason::Critical)
    } else {
        state.history.record(Scope::Service, service).map(|_| RemovalReason::Requested)
    }
}

/// Returns why a service was removed, if a restore has brought it back and nobody has written it or its checks since.
fn former_removal(state: &State, service: &str) -> Option<RemovalReason> {
    let reason = *state.history.head.former_removals.get(&fold(service))?;
    let mut indexes = state.instances(service).1.flat_map(|(node, instance)| {
        let checks = node.checks.iter().filter(|check| check.service_id() == instance.id());
        checks.map(|check| check.modify_index).chain([instance.modify_index])
    });
    indexes.all(|index| index < state.restored_index()).then_some(reason)
}

/// Returns the entries of the lost services that a restore has brought back, and that their agents have not removed again yet.
fn pending_losses(state: &State, now: UnixTime) -> impl Iterator<Item = StoredEntry> {
    let removed = state.history.head.former_removals.keys();
    let lost = removed.filter(|service| former_removal(state, service) == Some(RemovalReason::Critical));
    let instances = lost.flat_map(|service| state.instances(service).1);
    instances.filter_map(move |(node, instance)| loss(state, node, instance.id(), RemovalReason::Critical, now))
}

/// Returns the entry for the removal of a service's last instance, if the service is lost with it.
fn loss(state: &State, node: &NodeEntry, id: &str, reason: RemovalReason, now: UnixTime) -> Option<StoredEntry> {
    let service = node.services.get(id)?.name();
    let checks: Vec<&CheckRecord> =
        node.checks.iter().filter(|check| check.service_id() == id).map(|it| &**it).collect();
    // The maintenance of a service retires it.
    if checks.iter().any(|check| is_maintenance(check.id())) {
        return None;
    }
    let reason = match reason {
        RemovalReason::Unknown => former_removal(state, service).unwrap_or(reason),
        given => given,
    };
    // With a reason, the catalog need not have a critical check: the agent may have had no server while it failed.
    let check = checks.into_iter().max_by_key(|check| critical_for(node, check, now));
    let is_lost = match reason {
        RemovalReason::Requested => false,
        RemovalReason::Critical => true,
        RemovalReason::Unknown => {
            check.and_then(|check| critical_for(node, check, now)).is_some_and(|time| time >= LOST_AFTER)
        }
    };
    let check_id = check.map_or_else(|| format!("service:{id}"), |check| check.id().to_owned());
    let name = check.map(CheckRecord::name).filter(|name| !name.is_empty());
    is_lost.then(|| StoredEntry {
        kind: "down".to_owned(),
        status: Severity::Critical,
        effect: Effect::Down,
        name: stored_id(name.unwrap_or(&check_id)),
        node: node.node.node.clone(),
        service: service.to_owned(),
        check: stored_id(&check_id),
        cause: "the service has no instance left: the last one was deregistered while it failed. If you no longer \
                need it, run `lictor services deregister -id=NAME` with its name"
            .to_owned(),
        start: state.history.now(now),
        ..StoredEntry::default()
    })
}

/// For how long a check has been critical. If the clock has gone back since, a large step counts as a long time.
fn critical_for(node: &NodeEntry, check: &CheckRecord, now: UnixTime) -> Option<Duration> {
    (check.status() == CRITICAL).then(|| now.distance(UnixTime(node.status_since(check.id()))))
}
