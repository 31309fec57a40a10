//! Follows the health of the cluster over time. The leader records it in the [`history`], and reports it as [`alerts`].
//!
//! Both read the catalog through an `observer`, which evaluates what has changed with the same model of health as `status`.
//! `agent-store` has the stored history, `agent-server` answers requests for it, and `agent-daemon` delivers the messages.

pub mod alerts;
pub mod history;
mod observer;
