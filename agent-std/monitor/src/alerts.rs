//! Alerts: servers send a message when a problem begins, and one when it ends. `docs/alerts.md` is the manual.
//!
//! ```text
//! symptoms ─> tracker (when) ─> backlog (unconfirmed) ─> sender (what next) ─> format (how) ─> the daemon
//!             └─────────────── outbox: no clock, no I/O ────────────────────┘
//! ```
//!
//! A server has two [`Outbox`]es:
//!
//! - The outbox of [`ClusterAlerts`] belongs to the leader, and is stored by raft. A change is stored before it is sent, and removed
//!   when the receiver confirms it. So the next leader loses none.
//! - The outbox of [`OwnAlerts`] is for what no leader can report: that there is none, or that it has no receiver. It is stored in a file.
//!   Every server sends these itself. Choosing one would need gossip, which any member can forge.

mod alert;
pub mod alertmanager;
mod backlog;
mod cluster;
mod format;
mod links;
mod outbox;
mod own;
mod past;
mod record;
mod sender;
#[cfg(test)]
mod simulation;
mod sites;
mod symptoms;
mod tracker;

pub use self::{
    alert::{Alert, End, EndCause, Level, Message, Phase, Status, Topic},
    cluster::{ClusterAlerts, is_confirmed},
    format::{Body, Style},
    outbox::{Delivered, Outbox},
    own::OwnAlerts,
    record::Record,
    sender::Failure,
};

/// The name in the log.
pub const LOG: &str = "agent.notify";
