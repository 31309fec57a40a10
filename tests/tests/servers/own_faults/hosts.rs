//! What happens to a server is no problem of the hosts that it watches.

use std::{
    net::{Ipv4Addr, TcpListener},
    process::Command,
};

use agent_tests::{cli::output, hosts::Switch};

use super::*;

/// Checks that the history of the host `nas` has no problem.
fn has_clean_history(cluster: &Cluster) -> Result<()> {
    let history = cluster.get("/v1/health/history?node=nas")?;
    wait::check(list(&history["Entries"]).iter().all(|entry| entry["Type"] != "problem"), || history.to_string())
}

#[test]
fn a_restart_leaves_no_warning() -> Result<()> {
    let (mut cluster, page) = (Cluster::plain().alerts("1s").start()?, Receiver::start()?);
    let port = page.url("").rsplit(':').next().unwrap_or_default().to_owned();
    // The first runs are spread, so the last host waits for seconds.
    for name in ["a", "b", "c", "d", "e", "f", "nas"] {
        cluster.run(&*format!(
            "services register -name={name} -address=127.0.0.1 -port={port} -http=/ -checked-by=servers"
        ))?;
    }
    cluster.restart()?;
    cluster.cli().wait_for("status -check", &["LICTOR OK"])?;
    wait::holds("a clean history", QUIET, || has_clean_history(&cluster))?;
    has_alerts(&cluster.receiver, &[]).map(drop)
}

#[test]
fn without_its_address_a_server_does_not_know_its_hosts() -> Result<()> {
    let switch = Switch::new()?;
    let (own, nas) = (switch.host(Ipv4Addr::new(10, 9, 0, 1))?, switch.host(Ipv4Addr::new(10, 9, 0, 2))?);
    let port = nas.inside(|| Ok(TcpListener::bind((nas.address, 80))?))?;
    own.inside(|| {
        let cluster = Cluster::secure().address(own.address).start()?;
        wait_until_settled(&cluster)?;
        cluster.enable_alerts("1s")?;
        let change = |verb| output(Command::new("ip").args(["address", verb, "10.9.0.1/24", "dev", "eth0"]));
        cluster.manage("services register -name=nas -address=10.9.0.2 -port=80 -tcp -interval=1s")?;

        change("del")?;
        wait_for_alerts(&cluster.receiver, &["firing address"])?;
        cluster.manager().wait_for("status", &["not checked"])?;
        wait::holds("no outage", QUIET, || has_clean_history(&cluster))?;
        change("add")?;
        cluster.manager().wait_for("status -check", &["LICTOR OK"])?;
        wait_for_alerts(&cluster.receiver, &["firing address", "resolved address"])?;

        drop(port);
        wait_for_alerts(&cluster.receiver, &["firing address", "resolved address", "firing check"]).map(drop)
    })
}
