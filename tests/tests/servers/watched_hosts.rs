//! The servers of a secure cluster watch hosts. `known_truth` has their alerts under faults, and `upgrade_watches` the upgrade.

mod commands;
mod creators;
mod faults;
mod rights;

use agent_tests::{
    Result,
    cluster::SETTLE_TIMEOUT,
    cluster::{Agent, Cluster},
    dns::{self, RecordType},
    http::{list, text},
    receiver::Receiver,
    wait,
};

const CHECK: &str = "lictor-watch";

/// Runs a command at `agent` with `token`, and returns all that it prints. That is the error if it fails.
fn run_as(cluster: &Cluster, agent: &Agent, token: &str, line: &str) -> Result<String> {
    let mut command = cluster.command(&Vec::from_iter(line.split_whitespace()));
    let ran =
        command.env("CONSUL_HTTP_ADDR", agent.http.address().to_string()).env("CONSUL_HTTP_TOKEN", token).output()?;
    let printed = String::from_utf8([ran.stdout, ran.stderr].concat())?;
    if ran.status.success() { Ok(printed) } else { Err(printed.into()) }
}

/// Runs a command at the first server, with the management token.
fn run(cluster: &Cluster, line: &str) -> Result<String> {
    run_as(cluster, &cluster.servers[0], &cluster.token, line)
}

/// Returns the command that watches a page every second.
fn register(name: &str, page: &Receiver) -> String {
    format!("services register -name={name} -address=127.0.0.1 -interval=1s -http={}", page.url("/"))
}

#[track_caller]
fn has(printed: &str, words: &str) {
    assert!(printed.contains(words), "{words:?} is not in: {printed}");
}

#[track_caller]
fn is_refused<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    has(&result.unwrap_err().to_string(), words);
}

fn becomes(cluster: &Cluster, host: &str, status: &str) -> Result<()> {
    wait::until(&format!("{host} to be {status}"), SETTLE_TIMEOUT, || cluster.shows_check(host, CHECK, status))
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
