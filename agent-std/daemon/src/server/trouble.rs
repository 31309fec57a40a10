//! Shows in `members` and `status` of all agents what fails on a server that is alive. Gossip tags carry it, because a
//! full disk or a split cluster may prevent a write to the catalog.

use std::time::Duration;

use agent_base::member::MemberInfo;
use agent_core::pool::MemberStatus;
use agent_store::raft::Raft;
use tokio::time::sleep;

use crate::{
    driver::{AgentKind, Handle},
    tags,
};

/// Time between two checks of the free disk space.
const DISK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    DiskFull,
    /// This server leads, and other servers of the pool belong to another cluster.
    Split,
}

impl Trouble {
    fn tag(self) -> &'static str {
        match self {
            Trouble::DiskFull => "disk_full",
            Trouble::Split => "split",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Trouble::DiskFull => "the disk of data_dir is full",
            Trouble::Split => {
                "this datacenter has more than one cluster: the log of each leader names the other servers"
            }
        }
    }
}

/// Returns what a member announces.
pub(crate) fn of(member: &MemberInfo) -> impl Iterator<Item = String> {
    let has = |trouble: &Trouble| member.status == MemberStatus::Alive && member.tag(trouble.tag()).is_some();
    [Trouble::DiskFull, Trouble::Split].into_iter().filter(has).map(|trouble| trouble.text().to_owned())
}

/// The tag of one kind of trouble.
pub(super) struct Announcement {
    trouble: Trouble,
    handle: Handle<AgentKind>,
    is_set: bool,
}

impl Announcement {
    pub fn new(trouble: Trouble, handle: Handle<AgentKind>) -> Self {
        Announcement { trouble, handle, is_set: false }
    }

    /// Sets or removes the tag. After an error, the next call tries again.
    pub async fn set(&mut self, is_set: bool) {
        if is_set != self.is_set {
            match tags::set(&self.handle, self.trouble.tag(), if is_set { "1" } else { "" }.to_owned()).await {
                Ok(()) => self.is_set = is_set,
                Err(error) => log::debug!("the tag {} cannot be changed: {error}", self.trouble.tag()),
            }
        }
    }
}

/// Announces a full disk for as long as it lasts.
pub(super) async fn watch_disk(raft: Raft, handle: Handle<AgentKind>) {
    let mut announcement = Announcement::new(Trouble::DiskFull, handle);
    loop {
        announcement.set(raft.is_disk_full()).await;
        sleep(DISK_INTERVAL).await;
    }
}
