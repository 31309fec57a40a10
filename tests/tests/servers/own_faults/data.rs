//! A single server starts without its data, or with damaged data.

use std::fs;

use super::*;

#[test]
fn the_server_of_setup_reports_an_empty_data_dir_until_a_restore() -> Result<()> {
    let mut cluster = Cluster::set_up().start()?;
    let status = cluster.cli().outcome("status -check")?;
    assert!(status.code == 0 && status.out.starts_with("LICTOR OK"), "{status:?}");
    has(&status.err, "no receiver is set. `lictor notify setup` sets one")?;
    assert_eq!(cluster.cli().outcome("status -format=json")?.err, "");
    has(&cluster.cli().outcome("notify test")?.err, "lictor notify setup")?;
    enable_alerts(&cluster)?;
    cluster.run("snapshot save all.snap")?;
    wait::until("no note", SETTLE_TIMEOUT, || {
        let status = cluster.cli().outcome("status")?;
        wait::check(status.err.is_empty(), || status.text())
    })?;

    cluster.servers[0].terminate()?;
    wait_for_failed_status(&cluster, "Your server is not running. `lictor setup` starts it")?;
    fs::remove_dir_all(cluster.servers[0].data(""))?;
    let beats = heartbeats(&cluster);
    cluster.servers[0].restart()?;
    advises_restore(&wait_for_alerts(&cluster.receiver, &["firing lost-data"])?)?;
    has(&wait_for_failed_status(&cluster, "has lost its data")?.err, "setup -restore=FILE")?;
    cluster.restart()?;
    wait::holds("one alert", QUIET, || has_alerts(&cluster.receiver, &["firing lost-data"]).map(drop))?;
    assert_eq!(heartbeats(&cluster), beats);

    cluster.server().http.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": cluster.token}).to_string())?;
    cluster.run("snapshot restore all.snap")?;
    wait::until("the end", SETTLE_TIMEOUT, || {
        let mut names: Vec<String> = alerts(&cluster.receiver).into_iter().map(|(name, _)| name).collect();
        names.retain(|name| name.ends_with("lost-data"));
        wait::check(names == ["firing lost-data", "resolved lost-data"], || names.join(", "))
    })?;
    wait_for_heartbeat(&cluster, beats)
}

#[test]
fn damaged_data_is_one_alert_for_all_starts_and_its_loss_can_be_accepted() -> Result<()> {
    let mut cluster = Cluster::plain().start()?;
    enable_alerts(&cluster)?;
    let (server, receiver) = (&mut cluster.servers[0], &cluster.receiver);
    server.terminate()?;
    let log = server.data("raft/log-0000000000000001");
    fs::write(&log, vec![0x55; fs::read(&log)?.len()])?;
    for _ in 0..3 {
        server.restart()?;
        assert_eq!(server.ended()?.code(), Some(1));
    }
    advises_restore(&has_alerts(receiver, &["firing disk-failure"])?)?;
    assert_eq!(receiver.requests().iter().filter(|request| request.body.is_object()).count(), 1);

    fs::remove_dir_all(server.data("raft"))?;
    server.restart()?;
    wait::until("the loss", SETTLE_TIMEOUT, || {
        let mut names: Vec<String> = alerts(receiver).into_iter().map(|(name, _)| name).collect();
        names.sort();
        wait::check(names == ["firing disk-failure", "firing lost-data", "resolved disk-failure"], || names.join(", "))
    })?;
    fs::remove_file(server.data("raft/lost-data"))?;
    cluster.cli().wait_for("status -check", &["LICTOR OK"]).map(drop)
}

#[test]
fn a_new_cluster_has_lost_nothing_before_acl_enable() -> Result<()> {
    let receiver = Receiver::start()?;
    let notify = json!({"lictor": {"notify": {"url": receiver.url("/"), "after": "1s"}}});
    let mut cluster = Cluster::secure().before_acl_enable().server_settings(notify).start()?;
    cluster.restart()?;
    wait_for_failed_status(&cluster, "A new cluster has none before `acl enable`")?;
    wait::holds("no loss", QUIET, || {
        let all = alerts(&receiver);
        wait::check(all.iter().all(|(_, alert)| alert["kind"] != "lost-data"), || format!("{all:?}"))
    })
}
