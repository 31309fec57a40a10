//! The server's side of calls, and the leader's work.

pub mod acl;
mod board_requests;
mod board_writes;
mod channel;
pub mod client_limiter;
pub mod crash_reports;
pub mod endpoint;
#[cfg(any(test, feature = "testing"))]
pub mod fake_consensus;
mod findings;
pub mod leader;
pub mod listener;
pub mod ordered_restarts;
pub mod plots;
pub mod primary_tokens;
mod recorded;
pub mod remote;
pub mod server;
pub mod session_expiry;
mod signing;
pub mod snapshot;
mod subscribe;
mod support;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
pub mod watched;
mod write_order;

pub use channel::port as board_port;
