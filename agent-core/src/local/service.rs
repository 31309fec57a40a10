//! A registered service: the read-only view of it, and its record.

use super::{
    ServiceDef, Slot,
    mesh::MeshFields,
    slot::{field, flag, number, text, token},
};
use crate::wire::{
    entries::{Entries, keys},
    msgpack::{Reader, Writer},
    rpc::request::pairs,
};

/// A service that is registered on this agent.
#[derive(Clone, Copy, Debug)]
pub struct Service<'a> {
    pub(super) slot: &'a Slot,
    pub(super) block: &'a [u8],
    /// The record in the block. Other bytes may follow it.
    pub(super) record: &'a [u8],
}

impl<'a> Service<'a> {
    /// Id, unique on this agent.
    pub fn id(&self) -> &'a str {
        text(self.record, "ID")
    }

    /// Name.
    pub fn name(&self) -> &'a str {
        text(self.record, "Service")
    }

    /// Its own address. If this is empty, the service has the node's address.
    pub fn address(&self) -> &'a str {
        text(self.record, "Address")
    }

    /// Port.
    pub fn port(&self) -> u16 {
        number(self.record, "Port").unwrap_or(0)
    }

    /// Tags in their order.
    pub fn tags(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut value = field(self.record, "Tags").unwrap_or(Reader::new(&[]));
        let count = value.array().unwrap_or(0);
        (0..count).map_while(move |_| value.text().ok())
    }

    /// Metadata.
    pub fn meta(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let mut value = field(self.record, "Meta").unwrap_or(Reader::new(&[]));
        let count = value.map().unwrap_or(0);
        (0..count).map_while(move |_| Some((value.text().ok()?, value.text().ok()?)))
    }

    /// Named addresses: name, address, port.
    pub fn tagged_addresses(&self) -> impl Iterator<Item = (&'a str, &'a str, u16)> + use<'a> {
        let mut value = field(self.record, "TaggedAddresses").unwrap_or(Reader::new(&[]));
        let count = value.map().unwrap_or(0);
        (0..count).map_while(move |_| {
            let name = value.text().ok()?;
            let entry = value.skip().ok()?;
            Some((name, text(entry, "Address"), number(entry, "Port").unwrap_or(0)))
        })
    }

    /// DNS weights while passing and while warning.
    pub fn weights(&self) -> (u16, u16) {
        let weights = field(self.record, "Weights").map_or(&[][..], |value| value.rest());
        (number(weights, "Passing").unwrap_or(1), number(weights, "Warning").unwrap_or(1))
    }

    /// Whether the agent accepts tags that were changed in the catalog, instead of restoring its own.
    pub fn enable_tag_override(&self) -> bool {
        field(self.record, "EnableTagOverride").and_then(|mut value| value.bool().ok()).unwrap_or(false)
    }

    /// The msgpack map that the catalog gets. It includes the fields that were given to
    /// [`Agent::register_in_mesh`](crate::agent::Agent::register_in_mesh).
    #[cfg(feature = "mesh")]
    pub fn record(&self) -> &'a [u8] {
        super::slot::alone(self.record)
    }

    /// Its own ACL token, which must never be shown. If this is empty, the agent's token is used.
    pub fn token(&self) -> &'a str {
        token(self.block)
    }

    /// Whether the catalog has the current version, as far as we know.
    pub fn in_sync(&self) -> bool {
        self.slot.flags & flag::IN_SYNC != 0
    }

    /// Whether the servers refused its current version, because its token lacks the right to write it. The catalog then
    /// has an old version or none.
    pub fn is_denied(&self) -> bool {
        self.slot.flags & flag::DENIED != 0
    }
}

/// Writes the block of `def` with the id `id`, and returns where its record begins. Empty containers are written too,
/// as in Consul. Default weights are written because the server would otherwise add them, and every comparison would
/// find a difference.
pub(super) fn emit(w: &mut Writer<'_>, def: &ServiceDef<'_>, id: &str, mesh: MeshFields<'_>) -> usize {
    w.text(def.token);
    let record = w.len();
    let keys =
        keys!("Address", "EnableTagOverride", "ID", "Meta", "Port", "Service", "TaggedAddresses", "Tags", "Weights");
    let (count, more) = mesh.entries();
    let mut entries = Entries::and(w, keys, count);
    pairs(entries.text(def.address).bool(def.enable_tag_override).text(id).value(), def.meta);
    let addresses = entries.uint(def.port.into()).text(def.name).value();
    addresses.map(def.tagged_addresses.len());
    for (name, address, port) in def.tagged_addresses {
        addresses.text(name);
        Entries::new(addresses, keys!("Address", "Port")).text(address).uint((*port).into());
    }
    let tags = entries.value();
    tags.array(def.tags.len());
    def.tags.iter().for_each(|tag| tags.text(tag));
    let (passing, warning) = if def.weights == (0, 0) { (1, 1) } else { def.weights };
    Entries::new(entries.value(), keys!("Passing", "Warning")).uint(passing.into()).uint(warning.into());
    if count > 0 {
        w.bytes(more);
    }
    record
}
