//! The open connections of the TCP port. If there are too many, a new one takes the place of the one that has been
//! silent for the longest time. So clients that only connect cannot keep others waiting.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use agent_base::sync::lock;
use tokio::sync::oneshot;

/// Maximum number of open connections.
const MAX_CONNECTIONS: usize = 256;
/// Maximum number of open connections from one address. Many clients may share one, such as that of a resolver.
const MAX_FROM_ONE: usize = 128;

/// All open connections.
#[derive(Clone, Default)]
pub(super) struct Connections(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// Numbers connections, and the order in which they became silent.
    last: u64,
    open: HashMap<u64, Open>,
}

struct Open {
    from: IpAddr,
    /// Lower than that of connections which became silent later. `None` while a query is being answered.
    silent: Option<u64>,
    /// Ends the connection when it is dropped.
    _keep: oneshot::Sender<()>,
}

/// The place of one connection, which is free again when this is dropped.
pub(super) struct OpenConnection {
    all: Connections,
    number: u64,
    lost: oneshot::Receiver<()>,
}

impl Connections {
    /// Gives a new connection a place, and ends another one if necessary. Returns `None` if none of those that could
    /// be ended is silent.
    pub fn admit(&self, from: IpAddr) -> Option<OpenConnection> {
        let from = from.to_canonical();
        let mut table = self.table();
        let is_at_limit = table.open.values().filter(|open| open.from == from).count() >= MAX_FROM_ONE;
        if is_at_limit || table.open.len() >= MAX_CONNECTIONS {
            let candidates = table.open.iter().filter(|(_, open)| !is_at_limit || open.from == from);
            let (_, oldest) = candidates.filter_map(|(number, open)| Some((open.silent?, *number))).min()?;
            table.open.remove(&oldest);
        }
        table.last += 1;
        let (number, (keep, lost)) = (table.last, oneshot::channel());
        table.open.insert(number, Open { from, silent: Some(number), _keep: keep });
        Some(OpenConnection { all: self.clone(), number, lost })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.0)
    }
}

impl OpenConnection {
    /// Waits until another connection needs this place.
    pub async fn lost(&mut self) {
        // The sender never sends anything, so this ends when the sender is dropped.
        let _ = (&mut self.lost).await;
    }

    /// Records that the connection waits for a query, or that it has received one.
    pub fn set_silent(&self, is_silent: bool) {
        let mut table = self.all.table();
        table.last += 1;
        let now = table.last;
        if let Some(open) = table.open.get_mut(&self.number) {
            open.silent = is_silent.then_some(now);
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.all.table().open.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(last: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, last).into()
    }

    /// Whether another connection has taken the place.
    fn is_lost(connection: &mut OpenConnection) -> bool {
        connection.lost.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }

    #[test]
    fn the_oldest_silent_connection_ends() {
        let all = Connections::default();
        let mut open: Vec<OpenConnection> =
            (0..MAX_CONNECTIONS).map(|number| all.admit(address((number % 8) as u8)).unwrap()).collect();
        open[0].set_silent(false);
        open[1].set_silent(false);
        open[1].set_silent(true);
        let _new = all.admit(address(9)).unwrap();
        let lost: Vec<usize> = (0..open.len()).filter(|&number| is_lost(&mut open[number])).collect();
        assert_eq!(lost, [2], "the first is being answered, and the second has just been");
        open.truncate(9);
        assert_eq!(all.table().open.len(), 9, "eight of the first nine, and the new one");
    }

    #[test]
    fn one_address_only_takes_its_own_places() {
        let all = Connections::default();
        let mut other = all.admit(address(1)).unwrap();
        let mut open: Vec<OpenConnection> = (0..MAX_FROM_ONE).map(|_| all.admit(address(2)).unwrap()).collect();
        let _new = all.admit(address(2)).unwrap();
        assert!(!is_lost(&mut other) && is_lost(&mut open[0]));
        let _mapped = all.admit(Ipv4Addr::new(10, 0, 0, 2).to_ipv6_mapped().into()).unwrap();
        assert!(is_lost(&mut open[1]), "both forms are the same address");
        // If all its queries are being answered, there is no place for one more.
        let busy = Connections::default();
        let open: Vec<OpenConnection> = (0..MAX_FROM_ONE).map(|_| busy.admit(address(2)).unwrap()).collect();
        open.iter().for_each(|connection| connection.set_silent(false));
        assert!(busy.admit(address(2)).is_none() && busy.admit(address(3)).is_some());
    }
}
