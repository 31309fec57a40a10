//! Counts open connections by source address, so that one client cannot use up all file descriptors.

use std::{
    collections::HashMap,
    hash::Hash,
    net::IpAddr,
    sync::{Arc, Mutex},
};

use agent_base::sync::lock;

/// Counts open connections by source, which is usually an address.
#[derive(Clone, Debug)]
pub struct Clients<K = IpAddr>(Arc<Mutex<HashMap<K, usize>>>);

/// One counted connection. Dropping it lowers the count.
#[derive(Debug)]
pub struct CountedConnection<K: Eq + Hash = IpAddr> {
    clients: Clients<K>,
    source: K,
}

impl<K> Default for Clients<K> {
    fn default() -> Self {
        Clients(Arc::default())
    }
}

impl<K: Copy + Eq + Hash> Clients<K> {
    /// Counts one more connection from `source`. Returns `None` if it already has `limit` connections.
    #[must_use]
    pub fn admit(&self, source: K, limit: usize) -> Option<CountedConnection<K>> {
        let mut counts = lock(&self.0);
        let count = counts.entry(source).or_default();
        if *count >= limit {
            return None;
        }
        *count += 1;
        Some(CountedConnection { clients: self.clone(), source })
    }
}

impl<K: Eq + Hash> Drop for CountedConnection<K> {
    fn drop(&mut self) {
        let mut counts = lock(&self.clients.0);
        if let Some(count) = counts.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_counted_until_they_are_dropped() {
        let clients = Clients::default();
        let ip = IpAddr::from([127, 0, 0, 1]);
        let one = clients.admit(ip, 2);
        let two = clients.admit(ip, 2);
        assert!(one.is_some() && two.is_some() && clients.admit(ip, 2).is_none());
        assert!(clients.admit(IpAddr::from([127, 0, 0, 2]), 2).is_some(), "others are not concerned");
        drop(one);
        assert!(clients.admit(ip, 2).is_some());
        drop(two);
        assert!(clients.0.lock().unwrap().is_empty());
    }
}
