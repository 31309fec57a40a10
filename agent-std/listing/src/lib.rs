//! Lists of nodes and services for the web UI and for `status`: searched, sorted, and one page at a time.
//!
//! Lictor's servers create a list from their store, and copy only the rows of one page. All checks of 10,000 nodes
//! would take 11 MiB. Consul's servers cannot create such lists. In their clusters, the agent that serves the web UI
//! requests all nodes and creates the list itself.

mod day;
pub mod device;
mod expected_servers;
mod leader;
mod map;
mod overview;
mod problems;
pub mod registration;
mod rows;
mod search;

pub use agent_base::listed::{CheckView, NodeView};
pub use day::Day;
pub use expected_servers::{ExpectedServers, ServerName};
pub use leader::Leader;
pub use overview::{CHANGES, Overview};
pub use problems::{Problem, ProblemKind};
pub use rows::{Counts, ListingKind, ListingQuery, MOST_ROWS, Page, ROWS, Since};
pub use search::{Field, Search, Searched};

/// The name by which a request for a list asks for the overview instead.
pub const OVERVIEW: &str = "overview";

/// Returns the names and values of all words `name=value` in a board's report. Other words are ignored, except the
/// place in `reset=panic udp.rs:212`.
pub fn reported(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = output.split_whitespace().filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| if (name, value) == ("reset", "panic") { (name, panic(output)) } else { (name, value) })
}

/// The word `panic` in a report, with the place behind it if there is one.
fn panic(output: &str) -> &str {
    let rest = output.find("reset=panic").map_or("panic", |at| &output[at + "reset=".len()..]);
    let source_line = rest.split_whitespace().nth(1).filter(|word| !word.contains('='));
    let end = source_line.and_then(|source_line| Some(rest.find(source_line)? + source_line.len()));
    &rest[..end.unwrap_or("panic".len())]
}
