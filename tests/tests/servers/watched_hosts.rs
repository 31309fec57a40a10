//! The servers of a secure cluster watch hosts. `known_truth` has their alerts under faults, and `upgrade_watches` the upgrade.

mod commands;
mod creators;
mod faults;
mod rights;

use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    http::{list, text},
    receiver::Receiver,
    wait,
};

const CHECK: &str = "lictor-watch";

/// Returns the command that watches a page every second.
fn register(name: &str, page: &Receiver) -> String {
    format!("services register -name={name} -address=127.0.0.1 -interval=1s -http={}", page.url("/"))
}

/// Waits until exactly these nodes have the service.
fn is_on(cluster: &Cluster, service: &str, nodes: &[&str]) -> Result<()> {
    wait::until(&format!("{service} on {nodes:?}"), SETTLE_TIMEOUT, || {
        let found = cluster.get(&format!("/v1/catalog/service/{service}"))?;
        wait::check(list(&found).iter().map(|it| text(it, "Node")).eq(nodes.iter().copied()), || found.to_string())
    })
}

fn resolves(server: &Agent, name: &str) -> Result<()> {
    let answer = dns::ask(server.dns(), name, RecordType::A)?;
    wait::check(!answer.records.is_empty(), || format!("{name}: {answer:?}"))
}
