//! Agents of Consul 1.10 and later follow services with a subscription over gRPC. A client of the published protocol
//! sees the same as the HTTP API.

use std::{net::SocketAddr, process::Command, time::Duration};

use agent_tests::{
    clients,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    peers::root,
    ports::Network,
    process::Process,
    subject::Program,
    wait,
};
use serde_json::json;

/// The script takes a few seconds. The limit is higher, because the machine may also be compiling.
const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn subscriptions_agree_with_reads() {
    let library = clients::get("grpcio").unwrap();
    let settings = json!({ "acl": { "enabled": true, "default_policy": "allow" } });
    let start = |settings| {
        let mut agent = Agent::start(Network::free().unwrap(), 1, Program::Lictor, Role::Server(1), settings).unwrap();
        agent.ready().unwrap();
        agent
    };
    let agent = start(&settings);
    let wan = SocketAddr::new(agent.network.address(1), agent.network.ports.serf_wan);
    let _other = start(&json!({ "datacenter": "dc2", "retry_join_wan": [wan], "retry_interval_wan": "1s" }));
    wait::until("both datacenters", SETTLE_TIMEOUT, || {
        let datacenters = agent.http.get("/v1/catalog/datacenters")?;
        wait::check(datacenters == json!(["dc1", "dc2"]), || datacenters.to_string())
    })
    .unwrap();
    let server = SocketAddr::new(agent.network.address(1), agent.network.ports.server);
    let mut python = Command::new("python3");
    // Its library searches for the messages in the script's folder.
    python
        .arg(root().join("tests/clients/subscribe.py"))
        .env("PYTHONPATH", library)
        .env("PYTHONDONTWRITEBYTECODE", "1");
    python.env("CONSUL_HTTP_ADDR", agent.http.address().to_string()).env("SERVER", server.to_string());
    // Requests to loopback addresses must not go to the user's proxy.
    python.env("no_proxy", "*");
    let folder = tempfile::tempdir().unwrap();
    let mut process = Process::start("the subscriber", python, &folder.path().join("log")).unwrap();
    let status = process.wait(LIMIT).unwrap();
    assert!(status.success(), "{status}:\n{}", process.log());
}
