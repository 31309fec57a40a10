//! An order of events after an election that the seeds are unlikely to find.

use agent_base::model::{DeregisterRequest, RemovalReason};
use agent_store::state::command::Command;
use serde_json::json;

use super::{EPOCH, Site, TICK};
use crate::alerts::alert::Phase;

async fn run_until(site: &mut Site, server: usize, end: u64) {
    while site.time < end {
        site.run(server).await;
        site.time += TICK;
        site.network.set_time(EPOCH + site.time);
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_is_removed_just_after_an_election_has_failed_until_then() {
    let mut site = Site::new(0);
    site.network.set_time(EPOCH);
    site.network.elect(Some(0));
    run_until(&mut site, 0, 2_000).await;
    let request = json!({"Node": "pi", "Check": {"CheckID": "disk", "Status": "critical", "Output": "full"}});
    site.network.write(Command::Register(serde_json::from_value(request).unwrap()));
    run_until(&mut site, 0, 20_000).await;
    site.network.elect(None);
    run_until(&mut site, 1, 32_000).await;

    // The history sees the failure once more. It is removed before the alerts take their first step.
    site.network.elect(Some(1));
    let successor = site.processes[1].as_mut().unwrap();
    successor.next_pass = 32_000;
    successor.next_step = 32_400;
    run_until(&mut site, 1, 32_200).await;
    let reason = RemovalReason::Requested;
    let request = DeregisterRequest { node: "pi".into(), check_id: "disk".into(), reason, ..<_>::default() };
    site.network.write(Command::Deregister(request));
    run_until(&mut site, 1, 60_000).await;

    let mut alerts = site.seen.messages.iter().flat_map(|(_, message)| &message.alerts);
    let last = alerts.rfind(|alert| alert.check == "disk").unwrap();
    assert!(matches!(last.phase, Phase::Ended(end) if end.seconds == 30), "{last:?}");
}
