//! The calls that the agent makes to servers, and which part of the agent needs them.

use crate::local::sync;

/// A call, named by the part of the agent that needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// A call of anti-entropy.
    Sync(sync::Call),
    /// A look-up for the given slot of the cache.
    LookUp(u16),
    /// An update of our coordinate.
    Coordinate,
    /// The heartbeat of a remote agent.
    Heartbeat,
    /// A board asks for the request of an operator, and answers the last one.
    Poll,
    /// A read of the watched key.
    #[cfg_attr(not(feature = "watch"), expect(dead_code, reason = "nothing is watched"))]
    Watch,
}
