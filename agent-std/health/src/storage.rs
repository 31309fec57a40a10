//! The findings of a server about its own disk and data. A single server has nobody else to report them.

use std::time::Duration;

use crate::{Finding, ProblemKind};

/// A disk is stalled if one small write takes this long. A slow SD card under load needs a few seconds.
pub const STALL: Duration = Duration::from_secs(20);
/// The file in `data_dir` that says that the server has belonged to a cluster.
pub const HAD_DATA_FILE: &str = "had-data";
/// The file in `raft` that says that the server has started over without its data.
pub const LOST_DATA_FILE: &str = "lost-data";
/// The policy that `setup` creates for its backups, unless it finds that the server has lost its data.
pub const BACKUP_POLICY: &str = "lictor-backup";

/// The remedy that all these problems have in common.
const RESTORE: &str =
    "restore the newest backup: `sudo lictor setup -restore=FILE`, or without `setup`, `lictor snapshot restore FILE`";

impl Finding {
    /// The server `node` does not run, because writes to its disk fail.
    pub fn unwritable_disk(node: &str) -> Self {
        let text = format!(
            "the disk of data_dir is read-only or broken, so this server has stopped, and checks nothing. Restart the \
             machine, which repairs the file system. If that does not last, replace the disk or SD card, and {RESTORE}"
        );
        Finding::new(ProblemKind::DiskFailure, node, text).critical()
    }

    /// The disk of the server `node` has not finished a write for [`STALL`].
    pub fn stalled_disk(node: &str) -> Self {
        let text = format!(
            "the disk of data_dir is stalled, so this server saves no changes, and states may be out of date. See \
             `dmesg`, and restart the machine. If that does not last, replace the disk or SD card, and {RESTORE}"
        );
        Finding::new(ProblemKind::DiskFailure, node, text).critical()
    }

    /// The disk of the server `node` is so full that Raft cannot use its reserve, and waits.
    pub fn disk_without_room(node: &str) -> Self {
        let text = "the disk of data_dir is completely full, so this server saves no changes and sends no other alerts. \
                    Make room on that disk";
        Finding::new(ProblemKind::Disk, node, text).critical()
    }

    /// The server `node` does not start, because its log or snapshot is damaged.
    pub fn damaged_data(node: &str) -> Self {
        let text = format!(
            "its data is damaged, so this server does not start, and checks nothing. Move the directory raft out of \
             its data_dir, and {RESTORE}"
        );
        Finding::new(ProblemKind::DiskFailure, node, text).critical()
    }

    /// The server `node` was alone, and has begun an empty cluster.
    pub fn lost_data(node: &str) -> Self {
        let text = format!(
            "this server has lost its data, with its watched hosts and tokens. To get them back, {RESTORE}. To go on \
             without them, delete raft/{LOST_DATA_FILE} in its data_dir. If `lictor setup` has made the server, \
             run that instead, and follow its advice"
        );
        Finding::new(ProblemKind::LostData, node, text).critical()
    }
}
