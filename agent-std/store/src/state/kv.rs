//! Writes to keys (rpc.md §6 KV, http.md §2).

use std::{sync::Arc, time::Duration};

use agent_base::model::{DirEntry, GoTime};
use imbl::OrdMap;

use super::{
    Refusal,
    tables::{Change, Name, State, Tombstone},
    watch::Topic,
};

/// 15 minutes: how long deleted keys are remembered, so that readers of a prefix notice the deletion. Consul uses the
/// same time.
const TOMBSTONE_MILLIS: u64 = 15 * 60 * 1000;
/// Minimum time between two searches for expired tombstones. There may be many tombstones.
const SWEEP_MILLIS: u64 = 60 * 1000;

/// Length of a UUID as text.
const UUID_LEN: usize = 36;

/// The entries whose keys begin with `prefix`.
pub(super) fn with_prefix<'a, 'p, V: Clone>(
    map: &'a OrdMap<Name, V>,
    prefix: &'p str,
) -> impl Iterator<Item = (&'a Name, &'a V)> + Clone + use<'a, 'p, V> {
    map.range::<_, str>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded))
        .take_while(move |(key, _)| key.starts_with(prefix))
}

impl Change {
    /// Applies operation `op` of `KVS.Apply`. The result only has a meaning for `cas`, `delete-cas`, `lock` and
    /// `unlock`.
    pub fn kvs(&mut self, op: &str, entry: DirEntry) -> Result<bool, Refusal> {
        match op {
            "set" => {
                self.kv_set(entry);
                Ok(false)
            }
            "delete" => {
                self.kv_delete(&entry.key);
                Ok(false)
            }
            "delete-cas" => Ok(self.kv_delete_cas(&entry.key, entry.modify_index)),
            "delete-tree" => {
                self.kv_delete_tree(&entry.key);
                Ok(false)
            }
            "cas" => Ok(self.kv_cas(entry).is_some()),
            "lock" => Ok(self.kv_lock(entry)?.is_some()),
            "unlock" => Ok(self.kv_unlock(entry)?.is_some()),
            _ => Err(Refusal(format!("Invalid KVS operation '{op}'"))),
        }
    }

    /// Writes a key and returns the stored entry. The key stays locked by the same session, but takes the lock index of
    /// `entry`.
    pub fn kv_set(&mut self, mut entry: DirEntry) -> Arc<DirEntry> {
        entry.session = self.kv(&entry.key).map(|known| known.session.clone()).unwrap_or_default();
        self.kv_write(entry)
    }

    /// Writes a key if `entry` has its current index. The index of a key that does not exist is 0.
    pub fn kv_cas(&mut self, entry: DirEntry) -> Option<Arc<DirEntry>> {
        let index = self.kv(&entry.key).map_or(0, |known| known.modify_index);
        (index == entry.modify_index).then(|| self.kv_set(entry))
    }

    /// Writes a key and locks it for a session, unless another session holds it. The lock delay was checked before the
    /// command was logged; see [`super::Store::is_delayed`].
    pub fn kv_lock(&mut self, mut entry: DirEntry) -> Result<Option<Arc<DirEntry>>, Refusal> {
        self.session_is_there(&entry.session)?;
        entry.lock_index = match self.kv(&entry.key) {
            Some(known) if known.session == entry.session => known.lock_index,
            Some(known) if !known.session.is_empty() => return Ok(None),
            Some(known) => known.lock_index + 1,
            None => 1,
        };
        Ok(Some(self.kv_write(entry)))
    }

    /// Writes a key and unlocks it. Nothing is written if the session of `entry` does not hold the key, for example
    /// because the session has ended.
    pub fn kv_unlock(&mut self, mut entry: DirEntry) -> Result<Option<Arc<DirEntry>>, Refusal> {
        if entry.session.is_empty() {
            return Err(Refusal::new("missing session"));
        }
        match self.kv(&entry.key) {
            Some(known) if known.session == entry.session => entry.lock_index = known.lock_index,
            _ => return Ok(None),
        }
        entry.session.clear();
        Ok(Some(self.kv_write(entry)))
    }

    fn session_is_there(&self, id: &str) -> Result<(), Refusal> {
        if id.is_empty() {
            return Err(Refusal::new("missing session"));
        }
        if id.len() != UUID_LEN {
            return Err(Refusal::new("failed session lookup: index error: UUID must be 36 characters"));
        }
        if !self.state.sessions.contains_key(id) {
            return Err(Refusal(format!("invalid session {id:?}")));
        }
        Ok(())
    }

    fn kv(&self, key: &str) -> Option<&Arc<DirEntry>> {
        self.state.kv.get(key)
    }

    /// Stores an entry that somebody writes now.
    fn kv_write(&mut self, mut entry: DirEntry) -> Arc<DirEntry> {
        entry.modify_time = GoTime::from_unix(Duration::from_millis(self.unix_millis));
        self.kv_put(entry)
    }

    /// Stores an entry as it is. If nothing but time and writer differ from the stored entry, it stays as it was.
    pub(super) fn kv_put(&mut self, mut entry: DirEntry) -> Arc<DirEntry> {
        let key: Name = entry.key.as_str().into();
        let known = self.kv(&key).cloned();
        entry.create_index = known.as_ref().map_or(self.index, |known| known.create_index);
        if let Some(known) = &known {
            entry.modify_index = known.modify_index;
            let written = (entry.modify_time, entry.modify_accessor_id);
            (entry.modify_time, entry.modify_accessor_id) = (known.modify_time, known.modify_accessor_id);
            if entry == **known {
                return Arc::clone(known);
            }
            (entry.modify_time, entry.modify_accessor_id) = written;
            self.unhold(&known.session, &key);
        }
        entry.modify_index = self.index;
        if !entry.session.is_empty() {
            self.hold(&entry.session, &key);
        }
        let entry = Arc::new(entry);
        self.state.kv.insert(Arc::clone(&key), Arc::clone(&entry));
        self.state.indexes.kv = self.index;
        self.touch(Topic::Key(key));
        entry
    }

    /// Removes a key, even if it is locked.
    pub fn kv_delete(&mut self, key: &str) {
        if self.kv_take(key) {
            self.bury(key);
        }
    }

    /// Removes a key if its index is the expected one. A key that is not there counts as removed.
    pub fn kv_delete_cas(&mut self, key: &str, index: u64) -> bool {
        match self.kv(key) {
            None => true,
            Some(known) if known.modify_index != index => false,
            Some(_) => {
                self.kv_delete(key);
                true
            }
        }
    }

    /// Removes every key that begins with `prefix`.
    pub fn kv_delete_tree(&mut self, prefix: &str) {
        let entries = with_prefix(&self.state.kv, prefix);
        let count = entries.clone().count();
        if count == 0 {
            return;
        }
        let held = entries.filter(|(_, entry)| !entry.session.is_empty());
        let held: Vec<_> = held.map(|(key, entry)| (entry.session.clone(), Arc::clone(key))).collect();
        held.iter().for_each(|(session, key)| self.unhold(session, key));
        let all = &mut self.state.kv;
        // To build the table again is cheaper if most of it goes.
        if count > all.len() / 2 {
            let rest = all.iter().filter(|(key, _)| !key.starts_with(prefix));
            *all = rest.map(|(key, entry)| (Arc::clone(key), Arc::clone(entry))).collect();
        } else {
            let keys: Vec<Name> = with_prefix(all, prefix).map(|(key, _)| Arc::clone(key)).collect();
            keys.iter().for_each(|key| drop(all.remove(key)));
        }
        self.state.indexes.kv = self.index;
        self.deleted_trees.push(prefix.into());
        self.bury(prefix);
    }

    fn kv_take(&mut self, key: &str) -> bool {
        let Some((key, entry)) = self.state.kv.remove_with_key(key) else { return false };
        self.unhold(&entry.session, &key);
        self.state.indexes.kv = self.index;
        self.touch(Topic::Key(key));
        true
    }

    /// Records that a key, or all keys with a prefix, were deleted.
    fn bury(&mut self, key: &str) {
        if self.unix_millis.abs_diff(self.state.indexes.swept_millis) >= SWEEP_MILLIS {
            self.sweep();
        }
        let tombstone = Tombstone { index: self.index, unix_millis: self.unix_millis };
        self.state.tombstones.insert(key.into(), tombstone);
    }

    /// Removes expired tombstones. The time comes from the log entry, so that every server removes the same ones.
    /// Those from the future show that a clock was wrong. They go too, which only makes some blocking reads return early.
    fn sweep(&mut self) {
        let now = self.unix_millis;
        let State { tombstones, indexes, .. } = &mut self.state;
        let forget: Vec<_> = tombstones
            .iter()
            .filter(|(_, t)| t.unix_millis.abs_diff(now) > TOMBSTONE_MILLIS)
            .map(|(key, _)| key.clone())
            .collect();
        for tombstone in forget.iter().filter_map(|key| tombstones.remove(key)) {
            indexes.forgotten = indexes.forgotten.max(tombstone.index);
        }
        indexes.swept_millis = self.unix_millis;
    }

    fn hold(&mut self, session: &str, key: &Name) {
        let mut keys = self.state.held.get(session).cloned().unwrap_or_default();
        keys.insert(Arc::clone(key));
        self.state.held.insert(session.into(), keys);
    }

    fn unhold(&mut self, session: &str, key: &Name) {
        let Some(keys) = self.state.held.get_mut(session) else { return };
        keys.remove(key);
        if keys.is_empty() {
            self.state.held.remove(session);
        }
    }
}
