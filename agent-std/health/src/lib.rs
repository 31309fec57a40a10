//! The one model of health and problems. `status`, `services list`, `device list`, the web UI and alerts all use it.
//!
//! ```text
//! nodes of the catalog ─┬─> Health ─┬─> items with their statuses ─> lists: searched, sorted, one page at a time
//! gossip tags, raft ─> findings     └─> symptoms ─┬─> problems, by cause ─> overview
//!                                                 └─> alerts
//! ```
//!
//! Lictor's servers create a list from their store, and copy only the rows of one page. All checks of 10,000 nodes
//! would take 11 MiB. Consul's servers cannot create such lists. In their clusters, the agent that serves the web UI
//! requests all nodes and creates the list itself.

mod awaited;
pub mod backups;
pub mod board_acls;
mod counts;
pub mod crashes;
mod day;
mod delivery;
mod denied;
pub mod device;
mod expected_servers;
mod findings;
mod gateways;
mod instances;
mod kinds;
mod leader;
mod map;
pub mod metrics;
mod node;
mod overview;
mod places;
mod problem_kinds;
mod problems;
mod progress;
pub mod readings;
pub mod registration;
pub mod remote;
pub mod removal;
pub mod restarts;
mod rows;
mod search;
pub mod silences;
pub mod sites;
pub mod storage;
mod symptoms;
#[cfg(test)]
mod tests;
pub mod updates;
pub mod versions;
mod watched;

pub use agent_base::{
    listed::{CheckView, NodeView},
    severity::Severity,
};
pub use awaited::Awaited;
pub use counts::Counts;
pub use day::Day;
pub use delivery::{Delivery, DeliveryError};
pub use denied::Denied;
pub use expected_servers::{ExpectedServers, ServerName};
pub use findings::{Finding, Findings, Health};
pub use gateways::Gateway;
pub use instances::{Instance, InstanceState};
pub use kinds::{NodeKind, SERVER_SERVICE};
pub use leader::Leader;
pub use node::{Node, SIDECAR};
pub use overview::{CHANGES, Overview};
pub use problem_kinds::{Announced, ProblemKind};
pub use problems::Problem;
pub use rows::{Item, ListingKind, ListingQuery, MOST_ROWS, Page, Past, ROWS, Since};
pub use search::{Field, Search, Searched};
pub use silences::Silences;
pub use symptoms::{Absence, Symptom};

/// Maximum number of members of which an agent remembers what it has observed in gossip.
pub const MAX_OBSERVED: usize = 64;

/// The name by which a request for a list asks for the overview instead.
pub const OVERVIEW: &str = "overview";

/// Returns the names and values of all words `name=value` in a board's report. Other words are ignored, except the
/// place in `reset=panic udp.rs:212`.
pub fn reported(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = output.split_whitespace().filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| if (name, value) == ("reset", "panic") { (name, panic(output)) } else { (name, value) })
}

/// Returns one value of a report. If the name is there twice, the last one counts, as in the tables.
fn reported_value<'a>(output: &'a str, name: &str) -> Option<&'a str> {
    reported(output).filter(|(own, _)| *own == name).last().map(|(_, value)| value)
}

/// The word `panic` in a report, with the place behind it if there is one.
fn panic(output: &str) -> &str {
    let rest = output.find("reset=panic").map_or("panic", |at| &output[at + "reset=".len()..]);
    let source_line = rest.split_whitespace().nth(1).filter(|word| !word.contains('='));
    let end = source_line.and_then(|source_line| Some(rest.find(source_line)? + source_line.len()));
    &rest[..end.unwrap_or("panic".len())]
}
