//! Keeps the server running while its disk is full. Only writes stop.
//!
//! A leader refuses new commands before they reach the log if its own disk is full, or if the servers with room are no
//! majority. If the others are one, it hands the leadership over to one of them. Some data must be written anyway, such as
//! votes, and entries from another leader. These writes use the `reserve`, and then wait until the disk has room again. A
//! failed sync is different: the content of the disk is unknown after it, so the server stops.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    disk::{Disk, StorageError},
    node::ProposeError,
    reserve::{self, RESERVE_BYTES},
};

/// Minimum free space in bytes. A leader with less refuses new commands.
pub(super) const LEAST: u64 = 1 << 20;
/// Minimum time between two attempts to hand over the leadership. Servers of earlier versions do not say that their disks
/// are full.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(15);
/// If no other server leads this long after an attempt, the attempt has failed.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// An urgent command of up to this many bytes is still accepted when larger ones are refused.
const SMALL_COMMAND: usize = 512;

/// The error for a refused command.
pub(super) const FULL: &str = "the disk of this server's data_dir is full: nothing is written until it has room again";
/// The same if the disks of other servers are the reason.
pub(super) const OTHERS_FULL: &str =
    "the disk of data_dir is full on too many servers: nothing is written until a majority has room again";

/// Calls `write`, and repeats that as long as the disk is full. Each attempt overwrites what a failed one has left
/// behind. This is safe because no data counts as written before the next sync.
pub(super) fn wait_for_room<T>(
    disk: &dyn Disk,
    what: impl Fn() -> String,
    mut write: impl FnMut() -> io::Result<T>,
) -> Result<T, StorageError> {
    let mut waits = false;
    loop {
        match write() {
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                if reserve::release(disk) {
                    continue;
                }
                if !std::mem::replace(&mut waits, true) {
                    log::error!("raft storage: cannot {}: {error}. Make room on the disk of data_dir", what());
                }
                if !disk.await_room() {
                    return Err(StorageError::io(what())(error));
                }
            }
            Ok(done) => {
                if waits {
                    log::info!("raft storage: the disk has room again");
                }
                return Ok(done);
            }
            Err(error) => return Err(StorageError::io(what())(error)),
        }
    }
}

/// Decides whether the disk has room for new commands.
pub(super) struct Room {
    disk: Arc<dyn Disk>,
    /// The answer for the current batch of requests. `None` if no request has needed it yet.
    is_left: Option<bool>,
    was_left: bool,
    /// Whether the reserve has been filled since the start, and since the disk was last full.
    has_reserve: bool,
    /// The bytes that urgent commands may have taken from the reserve of each server.
    spent: u64,
    handed_over: Option<Instant>,
}

impl Room {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Room { disk, is_left: None, was_left: true, has_reserve: false, spent: 0, handed_over: None }
    }

    /// Returns the error for a command that a leader refuses because its own disk is full.
    pub(super) fn refusal(&self) -> ProposeError {
        // If another server may soon take over, the caller should look for it.
        let is_soon_led = self.handed_over.is_some_and(|begun| begun.elapsed() < HANDOVER_TIMEOUT);
        if is_soon_led { ProposeError::NoLeader } else { ProposeError::DiskFull(FULL) }
    }

    /// Begins a new batch of requests, for which the free space is looked up again.
    pub(super) fn look_again(&mut self) {
        self.is_left = None;
    }

    /// Whether there is room for a new command.
    pub(super) fn is_left(&mut self) -> bool {
        if let Some(known) = self.is_left {
            return known;
        }
        // If the free space is unknown, accept the command. A write to a full disk waits anyway.
        let bytes = self.disk.room().unwrap_or(u64::MAX);
        let is_left = bytes >= LEAST;
        self.has_reserve &= is_left;
        // The reserve must not make the disk full, and a disk without a limit needs none.
        if !self.has_reserve && (2 * LEAST + RESERVE_BYTES..u64::MAX).contains(&bytes) {
            self.has_reserve = true;
            if let Err(error) = reserve::fill(&*self.disk) {
                log::warn!("raft storage: cannot reserve disk space for elections: {error}");
            }
        }
        if std::mem::replace(&mut self.was_left, is_left) != is_left {
            match is_left {
                true => log::info!("raft storage: the disk has room again"),
                false => log::error!("raft storage: {FULL}. Reads, DNS and gossip go on"),
            }
        }
        self.is_left = Some(is_left);
        is_left
    }

    /// Returns whether an urgent command of this many bytes may use the reserves. Enough must be left for elections.
    pub(super) fn spend_reserve(&mut self, bytes: usize) -> bool {
        let kept = if bytes <= SMALL_COMMAND { RESERVE_BYTES / 4 } else { RESERVE_BYTES / 2 };
        let own = self.disk.room().unwrap_or(0).saturating_add(reserve::len(&*self.disk));
        let of_followers = RESERVE_BYTES - self.spent;
        let cost = reserve::cost(bytes);
        if own.min(of_followers) < kept + cost {
            return false;
        }
        self.spent += cost;
        true
    }

    /// The disks have room again, so they refill their reserves.
    pub(super) fn forget_spent_reserve(&mut self) {
        self.spent = 0;
    }

    /// Whether to hand over the leadership now. Returns `true` at most once per [`HANDOVER_INTERVAL`].
    pub(super) fn hand_over(&mut self) -> bool {
        let due = self.handed_over.is_none_or(|before| before.elapsed() > HANDOVER_INTERVAL);
        if due {
            self.handed_over = Some(Instant::now());
        }
        due
    }
}
