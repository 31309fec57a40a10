//! Tests the real peers among themselves, because the harness and the scenarios depend on them.

use agent_tests::{
    Result,
    cluster::{Cluster, KEY, SETTLE_TIMEOUT, Status},
    ports::Network,
    serf::Serf,
    subject::Program,
    wait,
};

#[test]
fn consul_server_and_client_find_each_other_and_a_killed_client_fails() -> Result<()> {
    let mut cluster = Cluster::plain().program(Program::Consul).clients(1).encrypted().start()?;
    let client = &mut cluster.clients[0];
    let node = cluster.servers[0].node("consul-2");
    node.wait_for_status(Status::Alive)?;
    node.wait_for_check("serfHealth", "passing")?;
    client.kill()?;
    node.wait_for_status(Status::Failed)?;
    node.wait_for_check("serfHealth", "critical")?;
    client.restart()?;
    client.ready()?;
    node.wait_for_status(Status::Alive)?;
    node.wait_for_check("serfHealth", "passing")?;
    assert!(client.leave()?.success());
    node.wait_for_status(Status::Left)
}

#[test]
fn both_serfs_share_a_pool() {
    let network = Network::free().unwrap();
    let old = Serf::start(network, 1, "serf", Some(KEY)).unwrap();
    let mut new = Serf::start(network, 2, "serf-0.10", Some(KEY)).unwrap();
    new.call(&["join", &old.gossip.to_string()]).unwrap();
    wait::until("the newer serf", SETTLE_TIMEOUT, || old.sees(&new.name, "alive")).unwrap();
    new.leave().unwrap();
    wait::until("its leave", SETTLE_TIMEOUT, || old.sees(&new.name, "left")).unwrap();
}
