//! Measures whether the processors have time for one more test program.

use std::{fs, thread, time::Duration};

/// The average number of runnable threads for each processor up to which there is time. With about 15, emulated boards
/// miss their probes.
const MOST_PER_PROCESSOR: f64 = 4.0;
/// The number of samples in a measurement. It lasts long enough to include the load of a program that has just started.
const SAMPLES: u32 = 40;
/// Time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the processors for a few seconds. A system that does not show its load always has time.
///
/// The system's own load average lags by a minute, and also counts the threads that wait for a disk.
pub fn has_time() -> bool {
    let samples = (0..SAMPLES).map(|_| {
        thread::sleep(SAMPLE_INTERVAL);
        threads_per_processor(&fs::read_to_string("/proc/stat").ok()?)
    });
    samples.sum::<Option<f64>>().is_none_or(|sum| sum / f64::from(SAMPLES) <= MOST_PER_PROCESSOR)
}

/// Reads how many threads run or wait for each processor. In a container, the threads are those of the whole host, so the
/// processors must be the host's too.
fn threads_per_processor(stat: &str) -> Option<f64> {
    let threads: u32 = stat.lines().find_map(|line| line.strip_prefix("procs_running "))?.parse().ok()?;
    let processors = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu ")).count();
    Some(f64::from(threads) / f64::from(u32::try_from(processors).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runnable_threads_are_divided_among_the_processors() {
        let stat = "cpu  30 0 12\ncpu0 20 0 7\ncpu1 10 0 5\nctxt 900\nprocs_running 9\nprocs_blocked 3\n";
        assert_eq!(threads_per_processor(stat), Some(4.5));
        assert_eq!(threads_per_processor(""), None);
    }
}
