//! The progress of OTA rollouts, from the metadata of boards. It needs no permission besides reading their nodes.

use std::collections::BTreeMap;

use agent_embedded::{
    report::BOARD,
    update::{Metadata, Status},
};
use serde::Serialize;

use crate::{Item, updates};

/// How far the boards of one model are on the way to the highest release that one of them runs or has been sent. Each
/// board counts once.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Progress<'a> {
    /// The model.
    board: &'a str,
    release: u32,
    /// They run the release, and it is confirmed.
    updated: usize,
    trial: usize,
    downloading: usize,
    /// They have refused the release, rolled it back, crash with it, or cannot get it.
    failed: usize,
    /// They do not answer, so their state is unknown.
    unreachable: usize,
    /// They run an older release.
    pending: usize,
}

/// Returns the progress of each model that has a live board without the highest release.
pub(crate) fn rollouts<'a>(nodes: &[Item<'a>]) -> Vec<Progress<'a>> {
    let mut models: BTreeMap<&str, Vec<(Metadata, bool)>> = BTreeMap::new();
    for item in nodes {
        if let (Some(model), Some(metadata)) = (item.meta(BOARD), item.node.and_then(|node| updates::metadata(node))) {
            models.entry(model).or_default().push((metadata, item.failed));
        }
    }
    let all = models.into_iter().map(|(model, boards)| progress(model, &boards));
    all.filter(|it| it.release > 0 && it.trial + it.downloading + it.failed + it.pending > 0).collect()
}

fn progress<'a>(model: &'a str, boards: &[(Metadata, bool)]) -> Progress<'a> {
    let highest = |board: &Metadata| board.release.max(sent(board.status).max(board.abandoned()).unwrap_or(0));
    let release = boards.iter().map(|(board, _)| highest(board)).max().unwrap_or(0);
    let mut progress = Progress { board: model, release, ..Progress::default() };
    for (board, is_unreachable) in boards {
        *match board.status {
            _ if *is_unreachable => &mut progress.unreachable,
            Status::Trial(own) if own == release => &mut progress.trial,
            Status::Loading(own) | Status::Waiting(own) if own == release => &mut progress.downloading,
            _ if board.release == release && board.crashes >= updates::CRASHES => &mut progress.failed,
            _ if board.release == release => &mut progress.updated,
            status if status == Status::Unreadable || board.is_denied || highest(board) == release => {
                &mut progress.failed
            }
            _ => &mut progress.pending,
        } += 1;
    }
    progress
}

/// The release that a status is about.
fn sent(status: Status) -> Option<u32> {
    match status {
        Status::Loading(release)
        | Status::Waiting(release)
        | Status::Damaged(release)
        | Status::Trial(release)
        | Status::RolledBack(release)
        | Status::Refused(release, _) => Some(release),
        _ => None,
    }
}
