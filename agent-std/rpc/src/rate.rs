//! The rate limit for calls of a client agent (`limits.rpc_rate`, `limits.rpc_max_burst`).

use std::sync::Mutex;

use agent_base::sync::lock;
use agent_config::Rate;
use tokio::time::Instant;

/// A token bucket: each call takes one token.
#[derive(Debug)]
pub struct Bucket {
    rate: Rate,
    /// The number of tokens, and the time at which it was calculated.
    level: Mutex<(f64, Instant)>,
}

impl Bucket {
    pub fn new(rate: Rate) -> Self {
        Bucket { rate, level: Mutex::new((rate.burst.into(), Instant::now())) }
    }

    /// The limit that the bucket was created with.
    pub fn rate(&self) -> Rate {
        self.rate
    }

    /// Takes a token. Returns `false` if there is none.
    pub fn take(&self) -> bool {
        let mut level = lock(&self.level);
        let now = Instant::now();
        let (left, since) = *level;
        let filled = left + now.duration_since(since).as_secs_f64() * self.rate.per_second;
        let filled = filled.min(self.rate.burst.into());
        let given = filled >= 1.0;
        *level = (if given { filled - 1.0 } else { filled }, now);
        given
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_then_the_rate() {
        let bucket = Bucket::new(Rate { per_second: 2.0, burst: 3 });
        let given = || (0..10).filter(|_| bucket.take()).count();
        assert_eq!(given(), 3);
        tokio::time::advance(Duration::from_millis(499)).await;
        assert_eq!(given(), 0);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(given(), 1);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(given(), 3, "no more than the burst, however long the pause");
    }
}
