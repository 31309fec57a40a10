//! Types that several modules share: what goes into an agent and what comes out, and how the application describes its
//! services and checks.
//!
//! This module depends only on [`crate::wire`] and on what that needs, so that the gossip pool and the other parts of
//! an agent need not import from the agent itself. It is private: users find each type in the module that it belongs
//! to, which is [`crate::agent`], [`crate::pool`] or [`crate::local`].

mod definition;
mod input;
mod member;
mod output;
mod sync_problem;

pub use definition::{CheckDef, CheckKind, ServiceDef};
pub(crate) use input::Owner;
pub use input::{Asked, CheckId, Command, CommandError, Port, StreamId, StreamInput, Ticket};
pub use member::{Member, MemberChange, MemberEvent, MemberStatus};
pub(crate) use output::Next;
pub use output::{ClusterProblem, Event, HostCheck, JoinError, Outcome, Output, Purpose, Reason, Target};
pub use sync_problem::SyncProblem;
