//! The agent's own calls to servers: anti-entropy, coordinates and look-ups for DNS. Requests of the HTTP API do not
//! pass through here.
//!
//! There is one connection, without multiplexing. It is opened on demand, carries one call at a time and stays open
//! while it is in use (rpc.md §9 "Connection plan"). `servers.rs` chooses the server, `session.rs` has the connection
//! and the current call, and `calls.rs` lists the kinds of calls. `tunnel.rs` encrypts a connection that uses the
//! boards' channel. On all others, the driver writes the first byte and does TLS. [`crate::wire::rpc`] encodes the calls.

mod calls;
mod servers;
mod session;
#[cfg_attr(not(feature = "channel"), path = "tunnel_disabled.rs")]
mod tunnel;

#[cfg(test)]
pub(crate) mod fake;

pub(crate) use calls::Task;
pub use servers::ChannelMode;
pub(crate) use servers::{Candidate, Servers};
pub(crate) use session::{ANSWER, Arrival, DIAL, Failure, Session};
#[cfg(feature = "channel")]
pub(crate) use tunnel::{Secrets, Tunnel};
