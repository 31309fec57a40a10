//! Reports a disk that is too full for Raft's first write. The start then waits, and the notifier does not run yet.

use std::{sync::Arc, time::Duration};

use agent_config::Settings;
use agent_health::Finding;
use agent_store::raft::Disk;
use tokio::{sync::oneshot, time::sleep};

use super::begins_alone;
use crate::{
    notify::LastAlert,
    shutdown::{HandledSignal, Signals},
};

/// Time between two looks at the disk.
const INTERVAL: Duration = Duration::from_secs(1);

/// Calls `open`, which blocks. If it waits for room on `disk`, a single server sends an alert, and a signal ends the wait.
pub(super) async fn report_during<T>(config: &Arc<Settings>, disk: Arc<dyn Disk>, open: impl FnOnce() -> T) -> T {
    let (is_opening, has_opened) = oneshot::channel::<()>();
    let reporter = tokio::spawn(report(config.clone(), disk, has_opened));
    let opened = open();
    drop(is_opening);
    // The notifier continues the file that the reporter writes last.
    let _ = reporter.await;
    opened
}

async fn report(config: Arc<Settings>, disk: Arc<dyn Disk>, mut has_opened: oneshot::Receiver<()>) {
    // A signal may come before the wait begins.
    let signals = Signals::listen();
    while !disk.has_awaited_room() {
        tokio::select! {
            _ = &mut has_opened => return,
            () = sleep(INTERVAL) => {}
        }
    }
    let mut alert = LastAlert::new(&config, Finding::disk_without_room(&config.node_name));
    let stopped = async {
        match signals {
            Ok(mut signals) => while signals.next().await == HandledSignal::Hangup {},
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        never = alert.keep_open(), if begins_alone(&config) => match never {},
        _ = has_opened => {}
        () = stopped => disk.give_up(),
    }
    alert.close().await;
}
