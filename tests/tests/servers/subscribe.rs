//! Agents of Consul 1.10 and later follow services with a subscription over gRPC. A client of the published protocol
//! sees the same as the HTTP API.

use std::{net::SocketAddr, process::Command, time::Duration};

use agent_tests::{
    Result, clients,
    cluster::{Cluster, SETTLE_TIMEOUT},
    peers::root,
    process::Process,
    wait,
};
use serde_json::json;

/// The script takes a few seconds. The limit is higher, because the machine may also be compiling.
const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn subscriptions_agree_with_reads() -> Result<()> {
    let library = clients::get("grpcio")?;
    let settings = json!({ "acl": { "enabled": true, "default_policy": "allow" } });
    let agent = Cluster::plain().settings(settings).start_server()?;
    let wan = SocketAddr::new(agent.address(), agent.network.ports.serf_wan);
    let of_other = json!({ "datacenter": "dc2", "retry_join_wan": [wan], "retry_interval_wan": "1s" });
    let _other = Cluster::plain().settings(of_other).start_server()?;
    wait::until("both datacenters", SETTLE_TIMEOUT, || {
        let datacenters = agent.http.get("/v1/catalog/datacenters")?;
        wait::check(datacenters == json!(["dc1", "dc2"]), || datacenters.to_string())
    })?;
    let mut python = Command::new("python3");
    // Its library searches for the messages in the script's folder.
    python
        .arg(root().join("tests/clients/subscribe.py"))
        .env("PYTHONPATH", library)
        .env("PYTHONDONTWRITEBYTECODE", "1");
    python.env("CONSUL_HTTP_ADDR", agent.http.address().to_string()).env("SERVER", agent.rpc().to_string());
    // Requests to loopback addresses must not go to the user's proxy.
    python.env("no_proxy", "*");
    let mut process = Process::start("the subscriber", python, &agent.path("subscriber.log"))?;
    let status = process.wait(LIMIT)?;
    wait::check(status.success(), || format!("{status}:\n{}", process.log()))
}
