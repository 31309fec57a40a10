//! The calls of Consul's msgpack RPC that the core itself makes (rpc.md §3 to §6).
//!
//! A call is two values, `{"Seq", "ServiceMethod"}` and the arguments; a reply is two values, `{"Error", "Seq", …}` and
//! the result. Neither is preceded by its length. [`request`] writes calls into a slice. [`Reply`] reads a reply in
//! pieces of any size and reports only the few fields that the agent needs. It therefore needs the same small amount of
//! memory for replies of any length.
//!
//! ```text
//! TCP ─ msgpack_stream.rs: heads and raw pieces ─ reply.rs: position in the reply ─ Item: instance, record, node
//!                                                     └ digest.rs: hashes of the record
//! ```
//!
//! [`crate::rpc`] and [`crate::local`] decide when to call which server, and what to do with the answer.

pub mod control;
mod digest;
pub mod fields;
pub mod heartbeat;
mod reply;
pub mod request;
mod text;

#[cfg(test)]
mod tests;

pub(crate) use digest::mix_texts;
pub use digest::{Digest, node_digest, record_digest};
pub use reply::{Instance, Item, Reply};
pub use text::Text;

/// A method that the agent calls itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Put node, service or checks into the catalog.
    Register,
    /// Take a service or check out of the catalog.
    Deregister,
    /// The services of a node, as a list; servers before 1.7 do not know it.
    NodeServiceList,
    /// The services of a node, as a map by id. Also used to look up a node's address.
    NodeServices,
    /// The checks of a node.
    NodeChecks,
    /// All instances of a service, whatever their health.
    ServiceNodes,
    /// A few healthy instances of a service, chosen by the server.
    ExecuteRemote,
    /// Checks whether the server answers.
    Ping,
    /// Our network coordinate.
    CoordinateUpdate,
    /// The value of a key. The server answers at once, or as soon as the value changes.
    KeyValue,
}

impl Method {
    /// Every method.
    pub const ALL: [Method; 10] = [
        Method::Register,
        Method::Deregister,
        Method::NodeServiceList,
        Method::NodeServices,
        Method::NodeChecks,
        Method::ServiceNodes,
        Method::ExecuteRemote,
        Method::Ping,
        Method::CoordinateUpdate,
        Method::KeyValue,
    ];

    /// The name on the wire; case matters.
    pub const fn name(self) -> &'static str {
        match self {
            Method::Register => "Catalog.Register",
            Method::Deregister => "Catalog.Deregister",
            Method::NodeServiceList => "Catalog.NodeServiceList",
            Method::NodeServices => "Catalog.NodeServices",
            Method::NodeChecks => "Health.NodeChecks",
            Method::ServiceNodes => "Health.ServiceNodes",
            Method::ExecuteRemote => "PreparedQuery.ExecuteRemote",
            Method::Ping => "Status.Ping",
            Method::CoordinateUpdate => "Coordinate.Update",
            Method::KeyValue => "KVS.Get",
        }
    }
}
