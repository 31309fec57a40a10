//! Keeps the answers of recent questions for about a second, so that the same question need not be worked out again.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash, RandomState},
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use agent_base::sync::lock;

/// Time between two searches for answers that are too old.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The answers `A` of questions `Q`. Of two questions with the same hash, only the later one is kept.
#[derive(Debug)]
pub struct Recent<Q, A> {
    hasher: RandomState,
    stored: Mutex<Stored<Q, A>>,
    /// Limit for the sum of all sizes.
    max_size: usize,
}

#[derive(Debug)]
struct Stored<Q, A> {
    answers: HashMap<u64, RecentAnswer<Q, A>>,
    size: usize,
    swept: Instant,
}

#[derive(Debug)]
struct RecentAnswer<Q, A> {
    question: Q,
    answer: A,
    until: Instant,
    size: usize,
}

impl<Q, A: Clone> Recent<Q, A> {
    /// Keeps answers whose sizes add up to at most `max_size`. The unit is the caller's.
    pub fn new(max_size: usize) -> Self {
        let stored = Stored { answers: HashMap::new(), size: 0, swept: Instant::now() };
        Recent { hasher: RandomState::new(), stored: Mutex::new(stored), max_size }
    }

    fn stored(&self) -> MutexGuard<'_, Stored<Q, A>> {
        lock(&self.stored)
    }

    /// Returns the answer of the question with this hashed part for which `is_same` returns true.
    pub fn get(&self, hashed: impl Hash, is_same: impl FnOnce(&Q) -> bool) -> Option<A> {
        let hash = self.hasher.hash_one(hashed);
        let stored = self.stored();
        let found = stored.answers.get(&hash).filter(|found| is_same(&found.question))?;
        (Instant::now() < found.until).then(|| found.answer.clone())
    }

    /// Stores an answer for at most `max_age`. `hashed` is the same part of the question as for [`Recent::get`].
    pub fn put(&self, hashed: impl Hash, question: Q, answer: A, size: usize, max_age: Duration) {
        let (hash, now) = (self.hasher.hash_one(hashed), Instant::now());
        let mut stored = self.stored();
        if stored.size + size > self.max_size || now.duration_since(stored.swept) > SWEEP_INTERVAL {
            stored.answers.retain(|_, answer| now < answer.until);
            stored.size = stored.answers.values().map(|answer| answer.size).sum();
            stored.swept = now;
        }
        if stored.size + size > self.max_size {
            // To search for the oldest one each time would take longer than to work the answers out again.
            (stored.answers, stored.size) = (HashMap::new(), 0);
        }
        if size <= self.max_size {
            stored.size += size;
            let replaced = stored.answers.insert(hash, RecentAnswer { question, answer, until: now + max_age, size });
            stored.size -= replaced.map_or(0, |replaced| replaced.size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_old_answers_are_not_used() {
        let recent = Recent::new(10);
        let (day, get) =
            (Duration::from_secs(86_400), |recent: &Recent<u32, u32>, key: u32| recent.get(key, |known| *known == key));
        for key in 0..1000 {
            recent.put(key, key, key + 1, 3, day);
            assert_eq!(get(&recent, key), Some(key + 1));
            let stored = recent.stored();
            assert!(stored.size <= 10 && stored.size == 3 * stored.answers.len());
        }
        recent.put(7, 7, 8, 11, day);
        assert_eq!(get(&recent, 7), None, "it is larger than everything together may be");
        recent.put(8, 8, 9, 1, Duration::ZERO);
        assert_eq!(get(&recent, 8), None, "it is too old at once");
        recent.put(9, 9, 1, 1, day);
        recent.put(9, 9, 2, 1, day);
        assert_eq!((get(&recent, 9), recent.get(9, |_| false)), (Some(2), None));
    }
}
