//! Clients with different tokens share connections, addresses and agents, while data and rights change. Each answer
//! must be the one to its own request, and contain only what its sender may read.
//!
//! ```text
//! world       the data and rights that exist
//! request     HTTP requests in ordinary and odd forms, with their right answers
//! connection  sends bytes and reads answers one by one
//! http        the clients of the HTTP API
//! names       the clients of DNS
//! ```
//!
//! One thread sends everything, so it knows which changes an answer may already include, and the same seed sends the
//! same bytes in the same order.

pub mod connection;
pub mod http;
pub mod names;
pub mod request;
pub mod world;

use std::collections::VecDeque;

use serde_json::json;

use crate::{
    Result,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    subject::Program,
    wait,
};

/// Number of events that a failure shows.
const SHOWN: usize = 60;

/// A server and a client whose ACLs deny everything by default.
fn cluster(kind: Program) -> Result<[Agent; 2]> {
    // With `debug`, agents log each request, and do not answer from memory what they would answer so otherwise.
    let settings = json!({"log_level": "info"});
    let mut cluster = Cluster::plain().program(kind).acls().clients(1).settings(settings).start()?;
    wait::until("the client", SETTLE_TIMEOUT, || cluster.clients[0].api().get("/v1/catalog/nodes"))?;
    Ok([cluster.servers.remove(0), cluster.clients.remove(0)])
}

/// The last events of a run, which a failure shows.
#[derive(Debug, Default)]
struct Events(VecDeque<String>);

impl Events {
    fn note(&mut self, event: String) {
        if self.0.len() == SHOWN {
            self.0.pop_front();
        }
        self.0.push_back(event);
    }

    fn text(&self) -> String {
        self.0.iter().map(|event| format!("\n  {event}")).collect()
    }
}
