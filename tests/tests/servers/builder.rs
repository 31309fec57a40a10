//! Each kind of test cluster has boards and alerts, and each of its faults has an effect.

use agent_tests::{
    Result,
    cli::is_refused,
    cluster::{Builder, Cluster, SETTLE_TIMEOUT, Status},
    ether::Conditions,
    faults::can_fill_disks,
    qemu::LM3S6965EVB,
    wait,
};

const DAY_MILLIS: i64 = 86_400_000;

fn meets_its_faults(builder: Builder<'_>) -> Result<()> {
    let has_disks = can_fill_disks(&mut []);
    let builder = if has_disks { builder.disks() } else { builder };
    let mut cluster = builder.cuttable().clocks().alerts("1s").start()?;
    let oven = cluster.add_board(&LM3S6965EVB, "oven")?;
    cluster.node("oven").wait_until_healthy(&["temperature"], &[])?;
    cluster.server().wait_for_dns("thermo.service.consul", &[cluster.address_of(&oven)])?;

    cluster.cut(&[oven.number()]);
    cluster.receiver.wait_for_alerts("oven", &["firing"])?;
    cluster.heal();
    cluster.node("oven").wait_for_status(Status::Alive)?;

    let snapshot = cluster.server().snapshot()?;
    cluster.request("PUT", "/v1/kv/later", "1")?;
    cluster.server().restore(&snapshot)?;
    is_refused(cluster.get("/v1/kv/later"), "status 404")?;

    let write_time = |cluster: &Cluster| {
        wait::until("a write", SETTLE_TIMEOUT, || cluster.request("PUT", "/v1/kv/time", "1"))?;
        let key = cluster.get("/v1/kv/time")?;
        cluster.request("DELETE", "/v1/kv/time", "")?;
        Result::Ok(key[0]["ModifyTime"].to_string())
    };
    cluster.servers.iter().try_for_each(|server| server.set_clock(DAY_MILLIS))?;
    let tomorrow = write_time(&cluster)?;
    cluster.servers.iter().try_for_each(|server| server.set_clock(0))?;
    assert!(write_time(&cluster)? < tomorrow);

    if has_disks {
        cluster.servers.iter().try_for_each(|server| server.disk()?.fill())?;
        let large = "x".repeat(100_000);
        wait::until("a refusal", SETTLE_TIMEOUT, || is_refused(cluster.request("PUT", "/v1/kv/large", &large), ""))?;
        cluster.servers.iter().try_for_each(|server| server.disk()?.make_room())?;
    }
    cluster.restart()?;
    assert!(cluster.server().data("raft").is_dir());
    write_time(&cluster).map(drop)
}

#[test]
fn five_plain_servers_meet_their_faults() -> Result<()> {
    meets_its_faults(Cluster::plain().servers(5))
}

#[test]
fn a_secure_cluster_meets_its_faults() -> Result<()> {
    meets_its_faults(Cluster::secure().servers(3).clients(1))
}

#[test]
fn the_server_of_setup_meets_its_faults() -> Result<()> {
    meets_its_faults(Cluster::set_up())
}

#[test]
fn the_cluster_leaves_out_a_server_that_is_cut_off() -> Result<()> {
    let cluster = Cluster::plain().servers(3).cuttable().start()?;
    cluster.cut(&[cluster.servers[0].host]);
    assert_ne!(cluster.leader()?, 0);
    wait::until("a write", SETTLE_TIMEOUT, || cluster.run("kv put key value"))?;
    cluster.heal();
    assert_eq!(cluster.server().host, cluster.servers[0].host);
    Ok(())
}

#[test]
fn a_board_behind_the_router_loses_its_cable() -> Result<()> {
    let cluster = Cluster::plain().encrypted().router().start()?;
    let oven = cluster.add_board(&LM3S6965EVB, "oven")?;
    cluster.server().wait_for_dns("thermo.service.consul", &[cluster.address_of(&oven)])?;
    cluster.router().set_cable(oven.number(), Conditions { cut: true, ..Conditions::default() })?;
    cluster.node("oven").wait_for_status(Status::Failed)
}
