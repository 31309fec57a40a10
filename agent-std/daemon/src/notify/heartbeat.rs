//! The leader calls `heartbeat_url` every minute, so that a service outside notices a site that has gone dark. It stops
//! while alerts cannot be delivered, because nothing else could report that, and while its disk is stalled or its data is lost.

use std::{sync::Arc, time::Duration};

use agent_config::Settings;
use agent_health::Announced;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{LOG, Parts, deliver, is_confirmed};
use crate::{announcer::Announcer, disk_probe::DiskState, server::Storage};

const INTERVAL: Duration = Duration::from_secs(60);
/// Time until a call that has failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// `is_failing` says whether the delivery of alerts fails.
pub(super) async fn run(
    parts: &Parts,
    mut settings: watch::Receiver<Arc<Settings>>,
    mut is_failing: watch::Receiver<bool>,
) {
    let announcer = Announcer::new(&parts.handle);
    let (consensus, mut failures, mut cause) = (parts.server.consensus(), 0_u32, None);
    let mut storage = parts.storage.clone();
    loop {
        let (view, mut next) = (consensus.view(), Instant::now() + INTERVAL);
        let webhook = settings.borrow_and_update().notify.as_ref().and_then(|notify| notify.heartbeat.clone());
        let Storage { disk, has_lost_data, .. } = *storage.borrow_and_update();
        let is_stopped = *is_failing.borrow_and_update() || disk == DiskState::Stalled || has_lost_data;
        match webhook.filter(|_| view.is_leader && !is_stopped) {
            None => failures = 0,
            // A leader that has lost its majority may not know that yet.
            Some(_) if !is_confirmed(&parts.server).await => next = Instant::now() + Duration::from_secs(1),
            Some(webhook) => match deliver::beat(&webhook, &parts.security).await {
                Ok(()) => failures = 0,
                Err(failure) => {
                    // One line in ten minutes.
                    if failures.is_multiple_of(40) {
                        log::error!(target: LOG, "heartbeat_url cannot be called: {}", failure.text);
                    }
                    (failures, next, cause) = (failures + 1, Instant::now() + RETRY_INTERVAL, Some(failure.cause));
                }
            },
        }
        announcer.set(cause.filter(|_| failures > 1).map(Announced::NoHeartbeat)).await;
        tokio::select! {
            () = sleep_until(next) => {}
            () = consensus.leadership_change(&view) => {}
            Ok(()) = is_failing.changed() => {}
            Ok(()) = storage.changed() => {}
            changed = settings.changed() => if changed.is_err() { return },
        }
    }
}
