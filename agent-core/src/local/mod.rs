//! The services and checks that are registered on this agent, and whether the catalog has them.
//!
//! ```text
//! CheckDef, …  as the owner describes it ──register.rs──┐
//! service.rs   record and view of a service             ├─ tables and one arena (arena.rs), all lent
//! check.rs     the same of a check, and its runs        │
//! slot.rs      what both have in common                 ┘
//! index.rs     lets searches in large tables skip most slots
//! mesh.rs      the fields of a record that only services in the service mesh have
//! target.rs    the other side of TCP and HTTP checks
//! state.rs     health and output of checks as they change, and when a service that stays critical is removed
//! sync.rs      anti-entropy: what differs from the catalog, and which call comes next (rpc.md §7)
//! marks.rs     what anti-entropy knows about each entry
//! queues.rs    the turns of checks that wait for the host or for a connection
//! log_lines.rs log lines about all this
//! ```
//!
//! For our own node, the local state is authoritative and the catalog follows it. A deregistered entry keeps its slot,
//! marked as *deleted*, until the catalog has removed it. An entry that only the catalog has also gets a slot that is
//! marked as deleted. This module neither runs checks ([`crate::checks`]) nor talks to servers ([`crate::rpc`]).

mod arena;
mod check;
pub(crate) mod due;
#[cfg_attr(not(feature = "index"), path = "index_disabled.rs")]
mod index;
mod log_lines;
mod marks;
pub(crate) mod mesh;
mod queues;
#[cfg(feature = "reasons")]
mod reasons;
mod register;
mod service;
mod slot;
pub(crate) mod state;
pub(crate) mod sync;
mod table;
mod target;

#[cfg(test)]
mod tests;

pub use crate::api::{CheckDef, CheckKind, ServiceDef};
#[doc(hidden)]
pub use check::CheckType as Judge; // its old name
pub(crate) use check::{AS_GET, CheckJob, HttpJob};
pub use check::{Check, CheckSlot, CheckType};
#[cfg(feature = "index")]
pub use index::LocalIndex;
pub use service::Service;
pub use slot::Slot as ServiceSlot;
pub(crate) use target::{HTTP, TCP, Url, parse as parse_target};

use crate::{
    hash::hash,
    health::Health,
    time::{Duration, Instant},
    wire::rpc::Text,
};
use arena::Arena;
use queues::Queue;
use slot::{Slot, text};
use table::Slots;

/// Longest id of a service or check, in bytes.
pub const MAX_ID: usize = 128;

/// A time that never comes.
const NEVER: Instant = Instant::from_micros(u64::MAX);

/// Identifies a slot: its index, plus the bit [`CHECK`] for a check.
pub(crate) type Key = u16;
/// The bit that tells a check's key from a service's.
pub(crate) const CHECK: Key = 0x8000;
/// A key without that bit.
pub(crate) const SERVICE: Key = 0;
/// Stands for the entry in `Local::spare`, which has no slot. For a check, the bit [`CHECK`] is added.
const SPARE: Key = 0x7fff;

/// Smallest and largest capacity of a check's output, in bytes. A device has room for a line; a server for what Consul
/// captures, which is 4096 bytes and a note about the rest.
const OUTPUT: (usize, usize) = (48, 4160);

/// The memory of the local state. The lengths of the slices are its limits.
pub struct LocalRegions<'m> {
    /// Services. Deregistered ones keep their slot until the catalog has removed them. At most 32,767 slots are used.
    pub services: &'m mut [Slot],
    /// Checks, with the same rules.
    pub checks: &'m mut [CheckSlot],
    /// Records and outputs. A service takes about 150 bytes, and a check about 150 bytes plus the capacity of its
    /// output. That capacity is a quarter of this region divided by the number of check slots, but at least 48 and at
    /// most 4160 bytes. An HTTP check needs it twice.
    pub text: &'m mut [u8],
}

/// Services and checks of this agent.
pub struct Local<'m> {
    slots: Slots<'m>,
    arena: Arena<'m>,
    /// Capacity of one output area.
    output_limit: u16,
    /// Longest record that fits a call, in bytes.
    record_limit: usize,
    /// How long a change may wait if it only concerns the output of a check.
    update_interval: Duration,
    /// Whether the outputs of checks are discarded.
    pub(crate) discards_output: bool,
    /// Something may be out of sync: anti-entropy should look.
    pub(crate) dirty: bool,
    /// Something that the owner can see has changed.
    pub(crate) changed: bool,
    /// The catalog has entries that must be removed, but there were no free slots for them. It must be read again after
    /// others have been removed.
    strays_left: bool,
    /// An entry was registered again before the catalog had removed it. The catalog may still have its old checks,
    /// which no longer have slots here, and only a full sync finds them. Also set if a full sync failed.
    revived: bool,
    /// Id of one entry that must be removed from the catalog, but for which there was no free slot.
    spare: Text<MAX_ID>,
    /// [`CHECK`] if that entry is a check, and 0 if it is a service.
    spare_kind: Key,
    /// A service was deregistered because it was critical for too long, and the owner has not asked for that yet.
    pub(crate) reaped: bool,
    /// The checks with the flag `ASK`.
    for_host: Queue,
    /// The checks with the flag `QUEUED`.
    for_connection: Queue,
    /// When the next check has something to do, if known.
    next_due: Option<Instant>,
}

impl<'m> Local<'m> {
    /// Empty tables. `record_limit`: the longest record, in bytes, that a call can carry.
    pub fn new(regions: LocalRegions<'m>, record_limit: usize, update_interval: Duration) -> Self {
        let LocalRegions { services, checks, text } = regions;
        let per_check = text.len() / 4 / checks.len().max(1);
        Local {
            slots: Slots::new(services, checks),
            arena: Arena::new(text),
            output_limit: per_check.clamp(OUTPUT.0, OUTPUT.1) as u16,
            record_limit,
            update_interval,
            discards_output: false,
            dirty: false,
            changed: false,
            strays_left: false,
            revived: false,
            spare: Text::EMPTY,
            spare_kind: 0,
            reaped: false,
            for_host: Queue::EMPTY,
            for_connection: Queue::EMPTY,
            next_due: None,
        }
    }

    /// All services, in no particular order.
    pub fn services(&self) -> impl Iterator<Item = Service<'_>> {
        self.slots.keys(SERVICE).filter_map(|key| self.service_at(key.into()))
    }

    /// The service with this id.
    pub fn service(&self, id: &str) -> Option<Service<'_>> {
        self.service_at(self.find(0, id)?.into())
    }

    /// All checks, in no particular order.
    pub fn checks(&self) -> impl Iterator<Item = Check<'_>> {
        self.slots.keys(CHECK).filter_map(|key| self.check_at(usize::from(key & !CHECK)))
    }

    /// The mean time for which a change of only a check's output waits.
    pub fn update_interval(&self) -> Duration {
        self.update_interval
    }

    /// The check with this id.
    pub fn check(&self, id: &str) -> Option<Check<'_>> {
        self.check_at(self.check_index(id)?)
    }

    /// The checks of the service with this id, in no particular order. An empty id stands for the node.
    pub fn checks_of<'a>(&'a self, service_id: &str) -> impl Iterator<Item = Check<'a>> + use<'a, 'm> {
        let service = if service_id.is_empty() { Some(0) } else { self.find_live(0, service_id).map(|key| key + 1) };
        let next = move |after| self.slots.check_of(service?, after);
        let keys = core::iter::successors(next(None), move |&key| next(Some(key)));
        keys.filter_map(|key| self.check_at(usize::from(key & !CHECK)))
    }

    /// Whether the servers refuse a service or check: see [`Service::is_denied`] and [`Check::is_denied`].
    pub fn has_denied(&self) -> bool {
        self.has_marked(slot::flag::DENIED)
    }

    /// Number of removed services and checks that the catalog may still have. The checks of a removed service are not
    /// counted, because the catalog removes them with it.
    pub fn pending_removals(&self) -> usize {
        let slots = self.slots.keys(SERVICE).chain(self.slots.keys(CHECK)).filter_map(|key| self.slots.get(key));
        slots.filter(|slot| slot.flags & slot::flag::DELETED != 0).count()
    }

    fn has_marked(&self, marks: u16) -> bool {
        self.slots.marked(SERVICE, marks).is_some() || self.slots.marked(CHECK, marks).is_some()
    }

    /// See [`Agent::index_local`](crate::agent::Agent::index_local).
    #[cfg(feature = "index")]
    pub(crate) fn use_index(&mut self, memory: &'m mut LocalIndex) -> bool {
        self.slots.use_index(memory)
    }

    /// The worst state of a service's own checks and of the node's checks. DNS answers depend on it.
    pub fn health_of(&self, service_id: &str) -> Health {
        let own = self.checks().filter(|check| matches!(check.service_id(), id if id.is_empty() || id == service_id));
        own.fold(Health::Passing, |worst, check| worst.max(check.health()))
    }

    /// The service in slot `index`, unless it is free or deleted.
    pub(crate) fn service_at(&self, index: usize) -> Option<Service<'_>> {
        let slot = self.slots.get(index as Key).filter(|slot| slot.is_live())?;
        let block = self.arena.get(slot.at);
        Some(Service { slot, block, record: slot.record_in(block) })
    }

    /// The check in slot `index`, unless it is free or deleted.
    pub(crate) fn check_at(&self, index: usize) -> Option<Check<'_>> {
        let slot = self.slots.checks().get(index).filter(|check| check.slot.is_live())?;
        let service = slot.slot.service.checked_sub(1).and_then(|service| self.slots.get(service));
        Some(Check {
            slot,
            block: self.arena.get(slot.slot.at),
            service: service.map_or(&[], |slot| self.record(slot)),
        })
    }

    /// The service that the check in slot `index` belongs to.
    pub(crate) fn service_of(&self, index: usize) -> Option<usize> {
        usize::from(self.slots.checks().get(index)?.slot.service).checked_sub(1)
    }

    /// The slot of the service or check `id`, deleted or not.
    fn find(&self, kind: Key, id: &str) -> Option<Key> {
        self.slots.with_hash(kind, hash(0, id.as_bytes()), &|slot| text(self.record(slot), id_key(kind)) == id)
    }

    /// The slot of the service or check `id`, unless it is deleted.
    fn find_live(&self, kind: Key, id: &str) -> Option<Key> {
        self.find(kind, id).filter(|&key| self.slots.get(key).is_some_and(Slot::is_live))
    }

    fn record(&self, slot: &Slot) -> &[u8] {
        slot.record_in(self.arena.get(slot.at))
    }
}

/// The key of the id in a record of this kind.
fn id_key(kind: Key) -> &'static str {
    if kind & CHECK == 0 { "ID" } else { "CheckID" }
}
