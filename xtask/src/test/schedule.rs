//! Decides which test programs of a quick run are running. The limits keep load from deciding a result: if clusters
//! wait for the processors, live members are declared dead.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use super::{
    Setting,
    build::Built,
    load,
    programs::{self, Program},
};
use crate::shell::{self, Result, lock};

/// How many programs run at the same time. A module runs [`programs::TESTS_AT_ONCE`] tests at a time, and most of these
/// only wait.
const AT_ONCE: usize = 7;
/// How many of these programs may be ones that [compute](Built::computes). Their slots never wait, so a run ends on any
/// machine. The other slots only start a program if the processors [have time](load::has_time).
const COMPUTING_AT_ONCE: usize = 2;
/// Time between two lines that say how far the run is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// The programs that have not ended.
struct Queue<'a> {
    /// Those that compute come first, and then the others; of each, the longest first.
    waiting: Vec<&'a Built>,
    running: BTreeSet<&'a str>,
}

impl<'a> Queue<'a> {
    fn new(mut waiting: Vec<&'a Built>) -> Self {
        waiting.sort_by_key(|built| (!built.computes(), std::cmp::Reverse(built.seconds())));
        Queue { waiting, running: BTreeSet::new() }
    }

    /// The position of the next program for one of the [`AT_ONCE`] slots.
    fn position_for(&self, slot: usize) -> Option<usize> {
        self.waiting.iter().position(|built| slot < COMPUTING_AT_ONCE || !built.computes())
    }

    /// Takes the next program for a slot.
    fn next(&mut self, slot: usize) -> Option<&'a Built> {
        let built = self.waiting.remove(self.position_for(slot)?);
        self.running.insert(&built.title);
        Some(built)
    }
}

/// Takes the next program for a slot as soon as it may start. The slots that wait take turns, so that each of them sees
/// the load of the program that the one before has started.
fn wait_for_next<'a>(
    queue: &Mutex<Queue<'a>>,
    slot: usize,
    turn: &Mutex<()>,
    mut has_time: impl FnMut() -> bool,
) -> Option<&'a Built> {
    if slot < COMPUTING_AT_ONCE {
        return lock(queue).next(slot);
    }
    let _turn = lock(turn);
    loop {
        lock(queue).position_for(slot)?;
        if has_time() {
            return lock(queue).next(slot);
        }
    }
}

/// Runs all programs. Those that need the processors for themselves come last, one after the other.
///
/// # Errors
/// The names of those that failed. What they printed has been shown.
pub fn run(programs: &[Built], setting: &Setting) -> Result<()> {
    let (alone, others) = programs.iter().partition(|built| built.module.is_some_and(|module| module.alone));
    let mut ends = Vec::new();
    work_off(others, AT_ONCE, setting, &mut ends, programs.len());
    work_off(alone, 1, setting, &mut ends, programs.len());
    shell::all_of(ends)
}

/// Runs `programs`, and adds their results to `ends`. The whole run has `total` programs.
fn work_off(programs: Vec<&Built>, slots: usize, setting: &Setting, ends: &mut Vec<Result<()>>, total: usize) {
    let queue = &Mutex::new(Queue::new(programs));
    let turn = &Mutex::new(());
    let next = |slot| wait_for_next(queue, slot, turn, load::has_time);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for (slot, sender) in vec![sender; slots].into_iter().enumerate() {
            scope.spawn(move || {
                while let Some(built) = next(slot) {
                    let ended = Program::of_tests(built, setting).and_then(|program| programs::run(program, setting));
                    lock(queue).running.remove(built.title.as_str());
                    sender.send(ended.map(drop)).expect("the receiver waits for all senders");
                }
            });
        }
        let mut next_line = Instant::now() + PROGRESS_INTERVAL;
        loop {
            match receiver.recv_timeout(next_line.saturating_duration_since(Instant::now())) {
                Ok(ended) => ends.push(ended),
                Err(RecvTimeoutError::Timeout) => {
                    let running = Vec::from_iter(lock(queue).running.iter().copied()).join(", ");
                    eprintln!("    {} of {total} programs have ended. Running: {running}", ends.len());
                    next_line = Instant::now() + PROGRESS_INTERVAL;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_some_slots_take_programs_that_compute_and_long_ones_start_first() {
        let programs =
            ["server_kill", "agent-api", "ui_pages", "agent-core", "agent-store", "site"].map(Built::stand_in);
        let mut queue = Queue::new(programs.iter().collect());
        let started = Vec::from_iter((0..AT_ONCE).filter_map(|slot| Some(queue.next(slot)?.title.as_str())));
        assert_eq!(started, ["ui_pages", "agent-core", "site", "agent-store", "server_kill"]);
        assert_eq!(queue.next(0).unwrap().title, "agent-api");
    }

    #[test]
    fn a_busy_machine_only_fills_the_slots_that_never_wait() {
        let programs = ["site", "server_kill", "on_call"].map(Built::stand_in);
        let (queue, turn) = (Mutex::new(Queue::new(programs.iter().collect())), Mutex::new(()));
        let mut measurements = [false, false, true].into_iter();
        let started = wait_for_next(&queue, COMPUTING_AT_ONCE, &turn, || measurements.next().unwrap());
        assert_eq!((started.unwrap().title.as_str(), measurements.len()), ("site", 0));

        // While a slot waits, the first one takes all programs. That ends the wait.
        let is_always_busy = || {
            assert!(wait_for_next(&queue, 0, &turn, || false).is_some());
            false
        };
        assert!(wait_for_next(&queue, COMPUTING_AT_ONCE, &turn, is_always_busy).is_none());
        assert_eq!(lock(&queue).running.len(), programs.len());
    }
}
