//! The fields of nodes, services and checks that filters can use.

/// The type of a value, and of everything inside it that selectors can name.
#[derive(Debug)]
pub enum Shape {
    /// Text.
    Text,
    /// A whole number.
    Number,
    /// True or false.
    Bool,
    /// A list.
    List(&'static Shape),
    /// A map with text keys.
    Map(&'static Shape),
    /// Named fields.
    Fields(&'static [(&'static str, Shape)]),
}

use Shape::{Bool, Fields, List, Map, Number, Text};

const TEXTS: Shape = List(&Text);
const TEXT_MAP: Shape = Map(&Text);
const ADDRESSES: Shape = Map(&Fields(&[("Address", Text), ("Port", Number)]));
const WEIGHTS: Shape = Fields(&[("Passing", Number), ("Warning", Number)]);
const CONNECT: Shape = Fields(&[("Native", Bool)]);
const PROXY: Shape = Fields(&[
    ("DestinationServiceName", Text),
    ("DestinationServiceID", Text),
    ("LocalServiceAddress", Text),
    ("LocalServicePort", Number),
    ("Upstreams", List(&UPSTREAM)),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", Fields(&[("Checks", Bool), ("Paths", List(&EXPOSED))])),
]);
const MESH_GATEWAY: Shape = Fields(&[("Mode", Text)]);
const UPSTREAM: Shape = Fields(&[
    ("DestinationType", Text),
    ("DestinationNamespace", Text),
    ("DestinationName", Text),
    ("Datacenter", Text),
    ("LocalBindAddress", Text),
    ("LocalBindPort", Number),
    ("MeshGateway", MESH_GATEWAY),
]);
const EXPOSED: Shape = Fields(&[
    ("ListenerPort", Number),
    ("Path", Text),
    ("LocalPathPort", Number),
    ("Protocol", Text),
    ("ParsedFromCheck", Bool),
]);

/// A node.
pub const NODE: Shape = Fields(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", TEXT_MAP),
    ("Meta", TEXT_MAP),
    ("CreateIndex", Number),
    ("ModifyIndex", Number),
]);

/// A service of a node or of an agent.
pub const SERVICE: Shape = Fields(&[
    ("Kind", Text),
    ("ID", Text),
    ("Service", Text),
    ("Tags", TEXTS),
    ("Address", Text),
    ("TaggedAddresses", ADDRESSES),
    ("Meta", TEXT_MAP),
    ("Port", Number),
    ("Weights", WEIGHTS),
    ("EnableTagOverride", Bool),
    ("Proxy", PROXY),
    ("Connect", CONNECT),
    ("CreateIndex", Number),
    ("ModifyIndex", Number),
]);

/// A check.
pub const CHECK: Shape = Fields(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", TEXTS),
    ("Type", Text),
    ("CreateIndex", Number),
    ("ModifyIndex", Number),
]);

/// An instance with its health.
pub const INSTANCE: Shape = Fields(&[("Node", NODE), ("Service", SERVICE), ("Checks", List(&CHECK))]);

/// A node with its services and checks.
pub const NODE_INFO: Shape = Fields(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("TaggedAddresses", TEXT_MAP),
    ("Meta", TEXT_MAP),
    ("Services", List(&SERVICE)),
    ("Checks", List(&CHECK)),
]);

/// A service instance in the form that `Catalog.ServiceNodes` returns.
pub const SERVICE_NODE: Shape = Fields(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", TEXT_MAP),
    ("NodeMeta", TEXT_MAP),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", TEXTS),
    ("ServiceAddress", Text),
    ("ServiceTaggedAddresses", ADDRESSES),
    ("ServiceWeights", WEIGHTS),
    ("ServiceMeta", TEXT_MAP),
    ("ServicePort", Number),
    ("ServiceEnableTagOverride", Bool),
    ("ServiceProxy", PROXY),
    ("ServiceConnect", CONNECT),
    ("CreateIndex", Number),
    ("ModifyIndex", Number),
]);

/// A member of a gossip pool.
pub const MEMBER: Shape = Fields(&[
    ("Name", Text),
    ("Addr", Text),
    ("Port", Number),
    ("Tags", TEXT_MAP),
    ("Status", Number),
    ("ProtocolMin", Number),
    ("ProtocolMax", Number),
    ("ProtocolCur", Number),
    ("DelegateMin", Number),
    ("DelegateMax", Number),
    ("DelegateCur", Number),
]);

impl Shape {
    /// Returns the shape of the value at `path`. A path has no indexes: the part after the name of a list is a field of
    /// the list's elements.
    pub(super) fn at(&self, path: &[String]) -> Option<&Shape> {
        match (self, path) {
            (shape, []) => Some(shape),
            (List(inner), path) => inner.at(path),
            (Map(inner), [_, rest @ ..]) => inner.at(rest),
            (Fields(fields), [first, rest @ ..]) => {
                fields.iter().find(|(name, _)| name == first).and_then(|(_, shape)| shape.at(rest))
            }
            (Text | Number | Bool, _) => None,
        }
    }

    /// Whether `path` contains the key of a map.
    pub(super) fn has_key(&self, path: &[String]) -> bool {
        match (self, path) {
            (List(inner), path) => inner.has_key(path),
            (Map(_), [_, ..]) => true,
            (Fields(fields), [first, rest @ ..]) => {
                fields.iter().any(|(name, shape)| name == first && shape.has_key(rest))
            }
            _ => false,
        }
    }
}
