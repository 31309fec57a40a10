//! Measures whether the processors have time for one more test program.

use std::{fs, num::NonZero, thread, time::Duration};

/// The average number of runnable threads for each processor up to which there is time. With about 15, emulated boards
/// miss their probes.
const MOST_PER_PROCESSOR: usize = 4;
/// The number of samples in a measurement. It lasts long enough to include the load of a program that has just started.
const SAMPLES: usize = 40;
/// Time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the processors for a few seconds. A system that does not show its load always has time.
///
/// The system's own load average lags by a minute, and also counts the threads that wait for a disk.
pub fn has_time() -> bool {
    let samples = (0..SAMPLES).map(|_| {
        thread::sleep(SAMPLE_INTERVAL);
        runnable_threads(&fs::read_to_string("/proc/loadavg").ok()?)
    });
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    samples.sum::<Option<usize>>().is_none_or(|sum| sum <= SAMPLES * MOST_PER_PROCESSOR * processors)
}

/// Reads how many threads run or wait for a processor. The line is `AVERAGE AVERAGE AVERAGE RUNNABLE/ALL LAST_ID`.
fn runnable_threads(line: &str) -> Option<usize> {
    let (runnable, _) = line.split_whitespace().nth(3)?.split_once('/')?;
    runnable.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runnable_threads_are_read_from_the_load() {
        assert_eq!(runnable_threads("37.68 21.04 9.50 41/1203 22604\n"), Some(41));
        assert_eq!(runnable_threads(""), None);
    }
}
