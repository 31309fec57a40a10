//! Orders of events after an election that the seeds are unlikely to find.

use std::time::Duration;

use agent_base::model::{DeregisterRequest, RemovalReason, SnapshotRequest};
use agent_health::{Finding, ProblemKind};
use agent_store::state::{command::Command, history::Scope};
use serde_json::json;

use super::{EPOCH, Site, TICK};
use crate::alerts::alert::{Phase, Topic};

/// Times for the new leader's first pass of the history. Its alerts take their first step at 32.4 s.
const FIRST_PASSES: [u64; 3] = [32_000, 32_300, 32_500];

async fn run_until(site: &mut Site, server: usize, end: u64) {
    while site.time < end {
        site.run(server).await;
        site.time += TICK;
        site.network.set_time(EPOCH + site.time);
    }
}

/// Returns a site at 20.4 s, with a check that has failed since 2 s.
async fn site_with_failure() -> Site {
    let mut site = Site::new(0);
    site.network.set_time(EPOCH);
    site.network.elect(Some(0));
    run_until(&mut site, 0, 2_000).await;
    set_check(&site, "critical");
    run_until(&mut site, 0, 20_400).await;
    site
}

fn set_check(site: &Site, status: &str) {
    let request = json!({"Node": "pi", "Check": {"CheckID": "disk", "Status": status, "Output": "full"}});
    site.network.write(Command::Register(serde_json::from_value(request).unwrap()));
}

fn remove_check(site: &Site) {
    let reason = RemovalReason::Requested;
    let request = DeregisterRequest { node: "pi".into(), check_id: "disk".into(), reason, ..<_>::default() };
    site.network.write(Command::Deregister(request));
}

/// Ends the leadership now, and elects another server at 32 s.
async fn change_leader(site: &mut Site, first_pass: u64) {
    site.network.elect(None);
    run_until(site, 1, 32_000).await;
    site.network.elect(Some(1));
    let successor = site.processes[1].as_mut().unwrap();
    successor.next_pass = first_pass;
    successor.next_step = 32_400;
}

/// Returns the seconds of the failure in its last alert, and in the history.
async fn durations(mut site: Site) -> [u64; 2] {
    run_until(&mut site, 1, 60_000).await;
    let mut alerts = site.seen.messages.iter().flat_map(|(_, message)| &message.alerts);
    let last = alerts.rfind(|alert| alert.check == "disk").unwrap();
    let Phase::Ended(end) = last.phase else { panic!("{last:?}") };
    let state = site.network.store(1).state();
    let entry = state.history().record(Scope::Node, "pi").unwrap().entries().find(|it| it.check == "disk").unwrap();
    [end.seconds, entry.end.since(entry.start).as_secs()]
}

#[tokio::test(start_paused = true)]
async fn a_check_that_is_removed_just_after_an_election_has_failed_until_then() {
    for first_pass in FIRST_PASSES {
        let mut site = site_with_failure().await;
        change_leader(&mut site, first_pass).await;
        run_until(&mut site, 1, 32_200).await;
        remove_check(&site);
        assert_eq!(durations(site).await, [30, 30], "first pass at {first_pass}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_is_removed_just_before_a_crash_has_not_failed_in_the_gap() {
    for first_pass in FIRST_PASSES {
        let mut site = site_with_failure().await;
        remove_check(&site);
        change_leader(&mut site, first_pass).await;
        assert_eq!(durations(site).await, [18, 18], "first pass at {first_pass}");
    }
}

/// Returns the duration of a failure that the next leader ends at 40 s.
async fn duration_after_election(mut site: Site) -> Option<u64> {
    change_leader(&mut site, 32_000).await;
    run_until(&mut site, 1, 40_000).await;
    set_check(&site, "passing");
    run_until(&mut site, 1, 60_000).await;
    let mut alerts = site.seen.messages.iter().flat_map(|(_, message)| &message.alerts);
    let end = alerts.rfind(|alert| alert.check == "disk").unwrap();
    assert!(end.end().is_some(), "{end:?}");
    end.lasted()
}

#[tokio::test(start_paused = true)]
async fn a_duration_survives_an_election_unless_the_new_clock_is_behind() {
    assert_eq!(duration_after_election(site_with_failure().await).await, Some(38));
    let site = site_with_failure().await;
    site.network.set_clock(1, -35_000);
    assert_eq!(duration_after_election(site).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_knows_that_a_disk_was_full() {
    let mut site = site_with_failure().await;
    site.findings.lock().unwrap().push(Finding::new(ProblemKind::Disk, "s1", "full"));
    run_until(&mut site, 0, 22_000).await;
    site.findings.lock().unwrap().clear();
    run_until(&mut site, 0, 24_000).await;
    assert_eq!(duration_after_election(site).await, None);
}

/// Returns a site at 2 s with an `after` of 15 s, in which a check has just failed.
async fn site_with_new_failure() -> Site {
    let mut site = Site::new(0);
    site.after = Duration::from_secs(15);
    site.network.set_time(EPOCH);
    site.network.elect(Some(0));
    run_until(&mut site, 0, 2_000).await;
    set_check(&site, "critical");
    site
}

/// Returns a site at 20 s that has just restored a snapshot. In it, a check fails that has no alert and has recovered since.
async fn site_with_restored_failure() -> Site {
    let mut site = site_with_new_failure().await;
    run_until(&mut site, 0, 5_000).await;

    let server = site.processes[0].as_ref().unwrap().server.clone();
    let request = |op| SnapshotRequest { datacenter: server.datacenter().into(), op, ..<_>::default() };
    let (_, archive) = server.snapshot(request(SnapshotRequest::SAVE), <_>::default()).await.unwrap();
    set_check(&site, "passing");
    run_until(&mut site, 0, 20_000).await;
    server.snapshot(request(SnapshotRequest::RESTORE), archive).await.unwrap();
    site
}

/// Returns whether the restored failure causes an alert if the leader crashes once for each of the `downtimes`. The check's agent
/// reports the recovery 2.5 s after the last start.
async fn alerts_after_restore(downtimes: &[u64]) -> bool {
    let mut site = site_with_restored_failure().await;
    for downtime in downtimes {
        let crash = site.time + 2_500;
        run_until(&mut site, 0, crash).await;
        site.processes[0] = None;
        site.network.elect(None);
        run_until(&mut site, 0, crash + downtime).await;
        site.start(0);
        site.network.elect(Some(0));
    }
    let sync = site.time + 2_500;
    run_until(&mut site, 0, sync).await;
    set_check(&site, "passing");
    run_until(&mut site, 0, sync + 60_000).await;
    site.seen.messages.iter().flat_map(|(_, message)| &message.alerts).any(|alert| alert.check == "disk")
}

#[tokio::test(start_paused = true)]
async fn a_restored_failure_waits_for_its_agent_after_two_crashes_but_not_after_three() {
    assert!(!alerts_after_restore(&[16_000]).await, "an alert after one crash");
    assert!(!alerts_after_restore(&[1_000, 16_000]).await, "an alert after two crashes");
    assert!(alerts_after_restore(&[1_000, 1_000, 16_000]).await, "no alert after three crashes");
}

#[tokio::test(start_paused = true)]
async fn an_alert_that_only_waits_for_its_end_in_the_snapshot_does_not_begin_again() {
    let mut site = site_with_new_failure().await;
    run_until(&mut site, 0, 20_000).await;
    set_check(&site, "passing");
    run_until(&mut site, 0, 22_000).await;

    let server = site.processes[0].as_ref().unwrap().server.clone();
    let request = |op| SnapshotRequest { datacenter: server.datacenter().into(), op, ..<_>::default() };
    let (_, archive) = server.snapshot(request(SnapshotRequest::SAVE), <_>::default()).await.unwrap();
    run_until(&mut site, 0, 40_000).await;
    server.snapshot(request(SnapshotRequest::RESTORE), archive).await.unwrap();
    run_until(&mut site, 0, 200_000).await;

    let about_disk =
        site.seen.messages.iter().filter(|(_, message)| message.alerts.iter().any(|it| it.check == "disk"));
    assert_eq!(Vec::from_iter(about_disk.map(|(_, message)| message.topic)), [Topic::Firing, Topic::Recovered]);
}
