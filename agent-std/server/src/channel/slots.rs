//! Limits connections by closing old ones. If new ones were refused instead, silent connections would lock boards out: those
//! of a stranger, or their own that a NAT has forgotten.

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
    sync::{Arc, Mutex},
};

use agent_base::sync::lock;
use tokio::sync::Notify;

/// Connections by their owners. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Slots<K>(Arc<Mutex<Table<K>>>);

struct Table<K> {
    per_owner: usize,
    free: usize,
    next_number: u64,
    /// The oldest first. No list is empty.
    owners: HashMap<K, VecDeque<(u64, Arc<Notify>)>>,
}

/// The place of one connection. Dropping it frees the place.
pub(crate) struct Slot<K: Copy + Eq + Hash> {
    slots: Slots<K>,
    owner: K,
    number: u64,
}

impl<K: Copy + Eq + Hash> Slots<K> {
    /// Both limits must be at least 1.
    pub fn new(per_owner: usize, total: usize) -> Self {
        Slots(Arc::new(Mutex::new(Table { per_owner, free: total, next_number: 0, owners: HashMap::new() })))
    }

    /// Adds a connection, which has to end when `evicted` is notified. At a limit, this evicts the oldest connection of
    /// the same owner, or else of the owner with the most.
    pub fn take(&self, owner: K, evicted: &Arc<Notify>) -> Slot<K> {
        let mut table = lock(&self.0);
        let own = table.owners.get_key_value(&owner).filter(|(_, all)| all.len() >= table.per_owner);
        let largest = || table.owners.iter().max_by_key(|(_, all)| (all.len(), std::cmp::Reverse(all[0].0)));
        if let Some((&loser, all)) = own.or_else(|| (table.free == 0).then(largest)?) {
            let (number, evicted) = all[0].clone();
            evicted.notify_one();
            table.remove(loser, number);
        }
        let number = table.next_number;
        (table.next_number, table.free) = (number + 1, table.free - 1);
        table.owners.entry(owner).or_default().push_back((number, Arc::clone(evicted)));
        Slot { slots: self.clone(), owner, number }
    }
}

impl<K: Eq + Hash> Table<K> {
    fn remove(&mut self, owner: K, number: u64) {
        let Some(all) = self.owners.get_mut(&owner) else { return };
        if let Ok(at) = all.binary_search_by_key(&number, |(number, _)| *number) {
            all.remove(at);
            self.free += 1;
        }
        if all.is_empty() {
            self.owners.remove(&owner);
        }
    }
}

impl<K: Copy + Eq + Hash> Drop for Slot<K> {
    fn drop(&mut self) {
        lock(&self.slots.0).remove(self.owner, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_connection_of_the_largest_owner_makes_room() {
        for (owners, evicted) in [("aaaa", vec![0]), ("abbbcd", vec![1, 2]), ("abcdef", vec![0, 1]), ("abab", vec![])] {
            let (slots, signals) = (Slots::new(3, 4), Vec::from_iter(owners.chars().map(|_| Arc::new(Notify::new()))));
            let taken: Vec<_> = owners.chars().zip(&signals).map(|(owner, it)| slots.take(owner, it)).collect();
            let notified = (0..signals.len()).filter(|at| std::pin::pin!(signals[*at].notified()).enable());
            assert_eq!(Vec::from_iter(notified), evicted, "{owners}");
            drop(taken);
            let table = slots.0.lock().unwrap();
            assert_eq!((table.free, table.owners.len()), (4, 0));
        }
    }
}
