//! Keeps the key with the [`UnusableList`] of a broker up to date.

use std::time::Duration;

use agent_rpc::RpcError;
use tokio::task::JoinSet;

use super::{
    LOCKS, lock,
    unusable::{UNUSABLE, UnusableList},
};
use crate::run::Cluster;

/// Shortest time between two writes.
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Publisher {
    cluster: Cluster,
    session: String,
    key: String,
    /// What was last logged and sent to the servers.
    list: UnusableList,
    is_stored: bool,
    is_refused: bool,
    write: JoinSet<Result<bool, RpcError>>,
    due: Duration,
}

impl Publisher {
    /// `session` holds the lock of the broker at `place`.
    pub fn new(cluster: &Cluster, session: &str, place: &str) -> Self {
        Publisher {
            cluster: cluster.clone(),
            session: session.to_owned(),
            key: format!("{LOCKS}{place}{UNUSABLE}"),
            list: UnusableList::default(),
            is_stored: false,
            is_refused: false,
            write: JoinSet::new(),
            due: Duration::ZERO,
        }
    }

    /// Returns the list that the previous gateway has stored, or an empty one if it cannot be read.
    pub async fn previous(&self) -> UnusableList {
        let why = match lock::load(&self.cluster, &self.key).await {
            Ok(None) => return UnusableList::default(),
            Ok(Some(json)) => match serde_json::from_slice(&json) {
                Ok(list) => return list,
                Err(error) => error.to_string(),
            },
            Err(error) => error.to_string(),
        };
        log::warn!("{} cannot be read, so leftovers and the broker's last start are unknown: {why}", self.key);
        UnusableList::default()
    }

    /// Whether the token may not write the list, which is then out of date.
    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Writes the list if it has changed, or if the last attempt has failed. Call it every second.
    pub fn poll(&mut self, now: Duration, current: impl FnOnce() -> UnusableList) {
        match self.write.try_join_next() {
            Some(Ok(Ok(is_stored))) => {
                self.is_stored = is_stored;
                self.is_refused = false;
            }
            Some(Ok(Err(why))) if why.is_denied() => {
                let is_new = !std::mem::replace(&mut self.is_refused, true);
                if is_new {
                    log::error!(
                        "{} cannot be written: {why}. `lictor device policy -gateway` shows the permissions",
                        self.key
                    );
                }
            }
            Some(failed) => log::debug!("{} is not written yet: {failed:?}", self.key),
            None => {}
        }
        if now < self.due || !self.write.is_empty() {
            return;
        }
        self.due = now + INTERVAL;
        let list = current();
        if self.is_stored && list == self.list {
            return;
        }
        list.log_since(&self.list);
        let value = serde_json::to_vec(&list).ok().filter(|_| list != UnusableList::default());
        self.list = list;
        self.is_stored = false;
        self.write.spawn(lock::store(self.cluster.clone(), self.session.clone(), self.key.clone(), value));
    }
}
