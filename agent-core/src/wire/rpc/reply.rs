//! Decodes a reply while it arrives.
//!
//! The decoder has a small stack of the containers around the current value, each with its place in the tree
//! ([`Place`]), and the few fields that are needed of the current record. Keys are hashed as they arrive and recognized
//! by their hash. Unwanted values are skipped with a counter, at any depth.

use super::{
    digest::{Digest, END, finish, mix},
    text::Text,
};
use crate::{
    health::Health,
    wire::{
        Error, ErrorKind,
        msgpack::{Head, Kind},
        msgpack_stream::Pull,
    },
};

/// Maximum number of nested containers around a value that we need. The deepest such value is inside six: reply,
/// NodeServices, Services, service, TaggedAddresses, entry (rpc.md §9 "Streaming decoder"). Two levels are spare.
const DEPTH: usize = if cfg!(feature = "mesh") { 4 + MESH_DEPTH } else { 8 };
/// Number of nested containers in a service's `Proxy` that are compared. The settings of an upstream are inside four:
/// Proxy, Upstreams, upstream, Config. The service itself is the fourth container of a reply.
const MESH_DEPTH: usize = 8;

/// A reply is two values.
const VALUES: u8 = 2;

/// A part of a reply that the agent needs.
#[derive(Debug)]
pub enum Item<'a> {
    /// One instance of a service.
    Instance(&'a Instance),
    /// One service or check of a node. The field `node` has its id.
    Record(&'a Instance, Digest),
    /// The node itself: name and address.
    Node(&'a Instance, Digest),
    /// A piece of a key's value. An empty value is not reported.
    Value(&'a [u8]),
    /// The end of a key whose value has been reported. Contains the index of the key's last change.
    Entry(u64),
}

/// What DNS answers need to know about an instance.
#[derive(Clone, Copy, Debug)]
pub struct Instance {
    /// Node name.
    pub node: Text<128>,
    /// The node's address.
    pub node_address: Text<64>,
    /// The service's own address; empty: the node's.
    pub service_address: Text<64>,
    /// Port.
    pub port: u16,
    /// Weight while passing; 0: not given.
    pub weight_passing: u16,
    /// Weight while warning; 0: not given.
    pub weight_warning: u16,
    /// The worst state among its checks.
    pub health: Health,
}

impl Instance {
    /// An instance without data. All its bits are zero.
    pub const EMPTY: Instance = Instance {
        node: Text::EMPTY,
        node_address: Text::EMPTY,
        service_address: Text::EMPTY,
        port: 0,
        weight_passing: 0,
        weight_warning: 0,
        health: Health::Passing,
    };
}

/// A place in the tree of replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Place {
    // Known containers.
    /// Header or result: `{Error, Seq}`, `{Nodes: [instance], Index}`,
    /// `{NodeServices: {Node, Services: list or map}, Index}`, `{HealthChecks: [check], Index}`,
    /// `{Entries: [entry], Index}`.
    Top,
    NodeServices,
    // Lists or maps of the containers below, in the same order.
    Instances,
    InstanceChecks,
    Records,
    Entries,
    Instance,
    InstanceCheck,
    /// A service or a check. Where their fields have different meanings, they also have different names.
    Record,
    Entry,
    Node,
    InstanceNode,
    InstanceService,
    InstanceWeights,
    // Single values.
    Error,
    Seq,
    Index,
    Name,
    Address,
    ServiceAddress,
    Port,
    WeightPassing,
    WeightWarning,
    Status,
    Value,
    Modified,
    /// The id of the record, which is also part of its digest.
    Id,
    /// A value that is part of [`Digest::fields`], with everything inside it.
    Field,
    /// A value that is part of [`Digest::apart`], with everything inside it.
    Apart,
    /// Like `Field`, but empty and zero values never count: servers return fields of `Proxy` that nobody has given.
    #[cfg(feature = "mesh")]
    Mesh,
    /// The key of a map's entry.
    Key,
    /// Not wanted.
    Skip,
}

/// Returns the hash and the place of an entry. The hash is computed from the place of the map and the key of the entry,
/// as spelled on the wire.
const fn entry(map: Place, key: &str, place: Place) -> (u32, Place) {
    (sign(mix(mix(map as u64, key.as_bytes()), END)), place)
}

/// The part of a hash by which keys are recognized.
const fn sign(path: u64) -> u32 {
    (path >> 32) as u32
}

const ENTRIES: &[(u32, Place)] = &[
    entry(Place::Top, "Error", Place::Error),
    entry(Place::Top, "Seq", Place::Seq),
    entry(Place::Top, "Index", Place::Index),
    // The only number in the reply to a heartbeat, and in that to a poll.
    entry(Place::Top, "Changed", Place::Index),
    entry(Place::Top, "Request", Place::Index),
    entry(Place::Top, "Nodes", Place::Instances),
    entry(Place::Top, "NodeServices", Place::NodeServices),
    entry(Place::Top, "HealthChecks", Place::Records),
    entry(Place::Top, "Entries", Place::Entries),
    entry(Place::Instance, "Node", Place::InstanceNode),
    entry(Place::Instance, "Service", Place::InstanceService),
    entry(Place::Instance, "Checks", Place::InstanceChecks),
    entry(Place::InstanceNode, "Node", Place::Name),
    entry(Place::InstanceNode, "Address", Place::Address),
    entry(Place::InstanceService, "Address", Place::ServiceAddress),
    entry(Place::InstanceService, "Port", Place::Port),
    entry(Place::InstanceService, "Weights", Place::InstanceWeights),
    entry(Place::InstanceWeights, "Passing", Place::WeightPassing),
    entry(Place::InstanceWeights, "Warning", Place::WeightWarning),
    entry(Place::InstanceCheck, "Status", Place::Status),
    entry(Place::NodeServices, "Node", Place::Node),
    entry(Place::NodeServices, "Services", Place::Records),
    entry(Place::Node, "Node", Place::Name),
    entry(Place::Node, "Address", Place::Address),
    entry(Place::Node, "ID", Place::Field),
    entry(Place::Node, "TaggedAddresses", Place::Field),
    entry(Place::Node, "Meta", Place::Field),
    entry(Place::Record, "ID", Place::Id),
    entry(Place::Record, "Service", Place::Field),
    entry(Place::Record, "Address", Place::Field),
    entry(Place::Record, "Port", Place::Field),
    entry(Place::Record, "EnableTagOverride", Place::Field),
    entry(Place::Record, "Tags", Place::Apart),
    entry(Place::Record, "Meta", Place::Field),
    entry(Place::Record, "TaggedAddresses", Place::Field),
    entry(Place::Record, "Weights", Place::Field),
    #[cfg(feature = "mesh")]
    entry(Place::Record, "Kind", Place::Field),
    #[cfg(feature = "mesh")]
    entry(Place::Record, "Proxy", Place::Mesh),
    #[cfg(feature = "mesh")]
    entry(Place::Record, "Connect", Place::Mesh),
    entry(Place::Record, "CheckID", Place::Id),
    entry(Place::Record, "Name", Place::Field),
    entry(Place::Record, "Status", Place::Field),
    entry(Place::Record, "Notes", Place::Field),
    entry(Place::Record, "ServiceID", Place::Field),
    entry(Place::Record, "Output", Place::Apart),
    entry(Place::Entry, "Value", Place::Value),
    entry(Place::Entry, "ModifyIndex", Place::Modified),
];

/// Hashes and places are in separate tables. In one table, each place would take as much flash as a hash.
const SIGNS: [u32; ENTRIES.len()] = {
    let (mut signs, mut nth) = ([0; ENTRIES.len()], 0);
    while nth < signs.len() {
        signs[nth] = ENTRIES[nth].0;
        nth += 1;
    }
    signs
};
const PLACES: [Place; ENTRIES.len()] = {
    let (mut places, mut nth) = ([Place::Skip; ENTRIES.len()], 0);
    while nth < places.len() {
        places[nth] = ENTRIES[nth].1;
        nth += 1;
    }
    places
};

/// A container that is being read.
#[derive(Clone, Copy, Debug)]
struct Level {
    /// Hash of the keys that lead here.
    path: u64,
    /// Entries or elements still to come, including the current one.
    left: u32,
    place: Place,
    map: bool,
    at_key: bool,
}

/// Reads one reply, two values, from pieces of any size.
#[derive(Clone, Debug)]
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct Reply {
    depth: u8,
    /// Number of complete values at depth 0.
    values: u8,
    /// The current value is empty or zero.
    zero: bool,
    /// Place of a value at depth 0.
    root: Place,
    /// Place of the current value.
    place: Place,
    /// Number of values still to be skipped.
    skip: u32,
    pull: Pull,
    /// Hash of the keys that lead to the current value, and of the value itself.
    hash: u64,
    seq: u64,
    index: u64,
    modified: u64,
    digest: Digest,
    /// The current instance. For other records, `node` has their id or name, to save memory.
    record: Instance,
    status: Text<8>,
    error: Text<64>,
    stack: [Level; DEPTH],
}

impl Default for Reply {
    fn default() -> Self {
        Reply::new()
    }
}

impl Reply {
    /// Creates a decoder for the reply to any call. All its bits are zero.
    pub const fn new() -> Self {
        const LEVEL: Level = Level { path: 0, left: 0, place: Place::Top, map: false, at_key: false };
        Reply {
            pull: Pull::new(),
            stack: [LEVEL; DEPTH],
            depth: 0,
            values: 0,
            root: Place::Top,
            skip: 0,
            place: Place::Top,
            hash: 0,
            zero: false,
            digest: Digest::NONE,
            record: Instance::EMPTY,
            status: Text::EMPTY,
            error: Text::EMPTY,
            seq: 0,
            index: 0,
            modified: 0,
        }
    }

    /// The digest of a service or check in memory.
    pub(super) fn digest_of(record: &[u8]) -> Digest {
        let mut found = Digest::NONE;
        let mut reply = Reply::new();
        (reply.root, reply.values) = (Place::Record, VALUES - 1);
        // Our own records are well formed. A malformed record has an empty digest.
        let _ = reply.feed(record, &mut |item| {
            if let Item::Record(_, digest) = item {
                found = *digest;
            }
        });
        found
    }

    /// Reads bytes, and calls `on` for every item. Returns how many bytes were read, which is less than the length of
    /// `data` only if the reply has ended.
    ///
    /// # Errors
    /// The bytes are not a valid reply, and the connection must be closed.
    pub fn feed(&mut self, data: &[u8], on: &mut dyn FnMut(&Item<'_>)) -> Result<usize, Error> {
        let mut rest = data;
        while self.values < VALUES {
            if self.pull.in_raw() {
                let piece = self.pull.piece(&mut rest);
                self.on_piece(piece, on);
            } else {
                let Some(head) = self.pull.head(&mut rest)? else { break };
                self.on_head(head)?;
            }
            if !self.pull.in_raw() {
                self.on_end(on);
            } else if rest.is_empty() {
                break;
            }
        }
        Ok(data.len() - rest.len())
    }

    /// True when both values have been read.
    pub const fn is_done(&self) -> bool {
        self.values == VALUES
    }

    /// The server's error, its first 64 bytes; empty: success.
    pub fn error(&self) -> &str {
        self.error.as_str()
    }

    /// The number of the call, which the server repeats.
    pub const fn seq(&self) -> u64 {
        self.seq
    }

    /// `Index` of a read; 0 when the reply has none.
    pub const fn index(&self) -> u64 {
        self.index
    }

    fn top(&mut self) -> Option<&mut Level> {
        let top = usize::from(self.depth).checked_sub(1)?;
        self.stack.get_mut(top)
    }

    /// Counts the containers around the current value that are in `Proxy` or `Connect`. Our own record has fewer other
    /// containers around it than the one in a reply, and both must be compared to the same depth.
    #[cfg(feature = "mesh")]
    fn mesh_depth(&self) -> usize {
        self.stack.iter().take(self.depth.into()).filter(|level| level.place == Place::Mesh).count()
    }

    fn on_head(&mut self, head: Head) -> Result<(), Error> {
        if self.skip > 0 {
            self.skip = (self.skip - 1).saturating_add(head.values());
            return Ok(());
        }
        let at = self.pull.at();
        match self.top() {
            None => self.place = self.root,
            Some(&mut Level { at_key: true, path, .. }) => {
                if head.kind != Kind::Raw {
                    return Err(Error::new(ErrorKind::Shape, at));
                }
                (self.place, self.hash) = (Place::Key, path);
                return Ok(());
            }
            Some(&mut Level { map: false, path, left, place, .. }) => {
                self.hash = mix(path, &left.to_be_bytes());
                self.place = self.below(place);
            }
            Some(_) => {}
        }
        self.zero = head.value == 0;
        let place = self.place;
        match head.kind {
            Kind::Raw => return Ok(()),
            Kind::Map | Kind::Array => {
                let is_compared = matches!(place, Place::Field | Place::Apart);
                #[cfg(feature = "mesh")]
                let is_compared = is_compared || (place == Place::Mesh && self.mesh_depth() < MESH_DEPTH);
                let is_known = (place as u8) < Place::Error as u8;
                match self.stack.get_mut(usize::from(self.depth)) {
                    Some(level) if is_known || is_compared => {
                        let path = if is_compared { self.hash } else { place as u64 };
                        // Counts have at most 32 bits. One is added for this head itself.
                        let left = (head.value as u32).saturating_add(1);
                        *level = Level { path, left, place, map: head.kind == Kind::Map, at_key: false };
                        self.depth += 1;
                    }
                    _ => self.skip = head.values(),
                }
            }
            Kind::Nil | Kind::Other => {}
            Kind::Bool | Kind::Int | Kind::Float => {
                self.hash = mix(self.hash, &head.value.to_be_bytes());
                let small = if head.negative { 0 } else { u16::try_from(head.value).unwrap_or(0) };
                match place {
                    Place::Seq => self.seq = head.value,
                    Place::Index => self.index = head.value,
                    Place::Modified => self.modified = head.value,
                    Place::Port => self.record.port = small,
                    Place::WeightPassing => self.record.weight_passing = small,
                    Place::WeightWarning => self.record.weight_warning = small,
                    _ => return Ok(()),
                }
            }
        }
        self.place = Place::Skip;
        Ok(())
    }

    /// Returns the place of the current value, which is in a container at `place`. In a map, the hash of the key
    /// selects it.
    fn below(&self, place: Place) -> Place {
        match place {
            Place::Instances => Place::Instance,
            Place::InstanceChecks => Place::InstanceCheck,
            Place::Records => Place::Record,
            Place::Entries => Place::Entry,
            Place::Field | Place::Apart => place,
            #[cfg(feature = "mesh")]
            Place::Mesh => place,
            _ => {
                let sign = sign(self.hash);
                SIGNS.iter().position(|&known| known == sign).map_or(Place::Skip, |nth| PLACES[nth])
            }
        }
    }

    fn on_piece(&mut self, piece: &[u8], on: &mut dyn FnMut(&Item<'_>)) {
        match self.place {
            Place::Skip => return,
            Place::Error => self.error.push(piece),
            Place::Status => self.status.push(piece),
            Place::Name | Place::Id => self.record.node.push(piece),
            Place::Address => self.record.node_address.push(piece),
            Place::ServiceAddress => self.record.service_address.push(piece),
            Place::Value => on(&Item::Value(piece)),
            _ => {}
        }
        self.hash = mix(self.hash, piece);
    }

    /// Called when a key, a value or the head of a container is complete. Moves on to the next value, and ends all
    /// containers that are complete now.
    fn on_end(&mut self, on: &mut dyn FnMut(&Item<'_>)) {
        if self.skip > 0 {
            return;
        }
        let (place, zero, hash) = (self.place, self.zero, self.hash);
        match place {
            Place::Key => {
                self.hash = mix(hash, END);
                if let Some(level) = self.top() {
                    level.at_key = false;
                    let place = level.place;
                    self.place = self.below(place);
                }
                return;
            }
            Place::Status => {
                self.record.health = self.record.health.max(Health::from_catalog(self.status.as_str()));
                self.status.clear();
            }
            Place::Id | Place::Field | Place::Apart => {
                // Inside a compared container, empty and zero values count too.
                let inside = self.top().is_some_and(|level| matches!(level.place, Place::Field | Place::Apart));
                if !zero || inside {
                    let part = if place == Place::Apart { &mut self.digest.apart } else { &mut self.digest.fields };
                    *part = part.wrapping_add(finish(hash));
                }
            }
            #[cfg(feature = "mesh")]
            Place::Mesh if !zero => self.digest.fields = self.digest.fields.wrapping_add(finish(hash)),
            _ => {}
        }
        self.place = Place::Skip;
        while let Some(level) = self.top() {
            level.left -= 1;
            level.at_key = level.map;
            if level.left > 0 {
                return;
            }
            let place = level.place;
            self.depth -= 1;
            self.on_container_end(place, on);
        }
        self.values += 1;
    }

    fn on_container_end(&mut self, place: Place, on: &mut dyn FnMut(&Item<'_>)) {
        on(&match place {
            Place::Instance => Item::Instance(&self.record),
            Place::Record => Item::Record(&self.record, self.digest),
            Place::Node => Item::Node(&self.record, self.digest),
            Place::Entry => Item::Entry(self.modified),
            _ => return,
        });
        self.record = Instance::EMPTY;
        self.digest = Digest::NONE;
    }
}
