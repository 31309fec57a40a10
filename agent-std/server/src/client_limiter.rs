//! Limits how many calls a server accepts from each address (`lictor.rpc_calls_per_client`). A client that exceeds the
//! limit has to wait. Until then the server reads only the first bytes of the call, so that the client's own buffers
//! fill up and not the server's.

use std::{
    collections::HashMap,
    hash::Hash,
    net::IpAddr,
    num::NonZeroU32,
    sync::{Arc, Mutex},
    time::Duration,
};

use agent_base::sync::lock;
use tokio::time::{Instant, sleep_until};

/// After a pause, as many calls are accepted at once as are allowed in this time.
const BURST: Duration = Duration::from_secs(1);

/// When the next call of an address is due if its calls are evenly spaced. Callers get the lock in the order in which
/// they came.
type Due = Arc<tokio::sync::Mutex<Instant>>;

/// A rate limiter for each address, or for each token.
#[derive(Debug)]
pub(super) struct PerClientLimiter<K = IpAddr> {
    between: Duration,
    due: Mutex<HashMap<K, Due>>,
}

impl<K: Eq + Hash> PerClientLimiter<K> {
    /// Accepts `per_second` calls per second from each address.
    pub fn new(per_second: NonZeroU32) -> Self {
        PerClientLimiter { between: Duration::from_secs(1) / per_second.get(), due: Mutex::default() }
    }

    /// Waits until `address` may make another call. A cancelled wait does not count as a call.
    pub async fn next(&self, address: K) {
        let due = self.due_of(address);
        let mut due = due.lock().await;
        if let Some(wait_until) = due.checked_sub(BURST) {
            sleep_until(wait_until).await;
        }
        *due = (*due).max(Instant::now()) + self.between;
    }

    fn due_of(&self, address: K) -> Due {
        let now = Instant::now();
        let mut all = lock(&self.due);
        if all.len() == all.capacity() && !all.contains_key(&address) {
            // Before the table grows, remove the addresses whose next call is already due. They are treated like
            // unknown addresses.
            all.retain(|_, due| due.try_lock().map_or(true, |due| *due > now));
        }
        Arc::clone(all.entry(address).or_insert_with(|| Arc::new(tokio::sync::Mutex::new(now))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 1));
    const TWO: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2));

    fn limiter(per_second: u32) -> PerClientLimiter {
        PerClientLimiter::new(NonZeroU32::new(per_second).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_then_the_rate_for_each_address() {
        let (limiter, begin) = (limiter(10), Instant::now());
        for _ in 0..11 {
            limiter.next(ONE).await;
        }
        assert_eq!(begin.elapsed(), Duration::ZERO);
        for _ in 0..20 {
            limiter.next(ONE).await;
        }
        // The timer has steps of a millisecond.
        let taken = begin.elapsed().as_millis();
        assert!((2000..=2020).contains(&taken), "{taken} ms");
        let before = Instant::now();
        limiter.next(TWO).await;
        assert_eq!(before.elapsed(), Duration::ZERO, "others are not concerned");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_wait_does_not_count() {
        let (limiter, begin) = (limiter(1), Instant::now());
        for _ in 0..2 {
            limiter.next(ONE).await;
        }
        for _ in 0..100 {
            assert!(tokio::time::timeout(Duration::from_millis(1), limiter.next(ONE)).await.is_err());
        }
        limiter.next(ONE).await;
        assert!(begin.elapsed() <= Duration::from_millis(1001), "{:?}", begin.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_addresses_are_removed() {
        let limiter = limiter(100);
        for last in 0..=255 {
            limiter.next(IpAddr::from([10, 0, 0, last])).await;
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert!(limiter.due.lock().unwrap().len() < 16);
    }
}
