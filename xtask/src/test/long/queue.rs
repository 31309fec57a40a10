//! Decides which long test starts next.

use std::time::Duration;

use super::LongTest;

/// The long tests that have not been started.
pub struct Queue {
    waiting: Vec<LongTest>,
    /// Whether a test runs that writes packages. A second one would replace them.
    is_packing: bool,
}

impl Queue {
    /// These tests, in their order.
    pub fn new(waiting: Vec<LongTest>) -> Queue {
        Queue { waiting, is_packing: false }
    }

    /// The test for a job that has just `ended` another one, or that starts. None usually takes longer than `time_left`.
    pub fn next(&mut self, ended: Option<LongTest>, time_left: Option<Duration>) -> Option<LongTest> {
        if ended.is_some_and(LongTest::packs) {
            self.is_packing = false;
        }
        let fits = |test: &LongTest| time_left.is_none_or(|time| test.usual_time() <= time);
        let index = self.waiting.iter().position(|test| fits(test) && !(test.packs() && self.is_packing))?;
        let test = self.waiting.remove(index);
        self.is_packing |= test.packs();
        Some(test)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(names: &[&str]) -> Queue {
        Queue::new(names.iter().map(|name| LongTest::find(name).unwrap()).collect())
    }

    #[test]
    fn a_test_that_needs_more_than_the_time_left_does_not_block_the_others() {
        let mut queue = queue(&["soak", "alerts"]);
        let time_left = Some(Duration::from_secs(600));
        assert_eq!(queue.next(None, time_left).map(LongTest::name), Some("alerts"));
        assert!(queue.next(None, time_left).is_none());
    }

    #[test]
    fn only_one_test_writes_packages_at_a_time() {
        let mut queue = queue(&["package", "windows", "alerts"]);
        let package = queue.next(None, None);
        let alerts = queue.next(None, None);
        assert_eq!(alerts.map(LongTest::name), Some("alerts"));
        assert!(queue.next(alerts, None).is_none());
        assert_eq!(queue.next(package, None).map(LongTest::name), Some("windows"));
    }
}
