//! Disturbs the servers of a cluster, while a workload uses it and judges what it sees.
//!
//! ```text
//! step   a fault with its victims and times, and how a seed draws them
//! load   work that goes on in a thread of its own
//! ```
//!
//! A [`Workload`] that ticks and judges meets every fault of [`play`]. The tests `known_truth`, `sleeping_faults`, `site`
//! and `server_linear` each have one. That of `soak` only ticks, because a restart would hide a leak.

mod load;
mod step;

use std::{
    collections::BTreeMap,
    fs, iter,
    panic::resume_unwind,
    path,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

pub use self::{
    load::Load,
    step::{Fault, Step, draw, seconds},
};
use crate::{
    Result,
    cluster::{Agent, Cluster},
    disk::Disk,
    skip,
    subject::Program,
    wait,
};

/// What the driver does. A server is its position in the cluster.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// It has saved the snapshot for a later restore.
    SnapshotSaved,
    /// It is about to cause a fault of these servers.
    Begins(Fault, &'a [usize]),
    /// It has ended or paused a server.
    Down(usize),
    /// It is about to start or continue a server.
    Up(usize),
    /// It is about to set the victims' clocks off by this many seconds.
    ClocksOff(i64),
    /// It has repaired a fault of these servers.
    Ends(Fault, &'a [usize]),
}

/// What a test does and checks while faults come and go. The driver calls it in one thread, so the order of all actions
/// is known.
pub trait Workload: Sized {
    /// The time between two ticks.
    const TICK: Duration = Duration::from_millis(200);

    /// The cluster. Its builder needs the options of the faults that it meets.
    fn cluster(&mut self) -> &mut Cluster;

    /// Continues the work, and checks what must hold at all times. An error ends the test.
    fn tick(&mut self) -> Result<()> {
        Ok(())
    }

    /// Runs before the fault of the step with this number.
    fn before(&mut self, _number: usize, step: &Step) -> Result<()> {
        self.pass(step.lead)
    }

    /// Runs while a fault lasts. Its schedule has `length` for that, but the fault only ends when this returns.
    fn during(&mut self, _step: &Step, length: Duration) -> Result<()> {
        self.pass(length)
    }

    /// Runs once a fault is repaired, and a leader is back.
    fn after(&mut self, _step: &Step) -> Result<()> {
        Ok(())
    }

    /// Learns what the driver does.
    fn note(&mut self, _event: Event<'_>) -> Result<()> {
        Ok(())
    }

    /// Waits for a leader, and returns its position.
    fn wait_for_leader(&mut self) -> Result<usize> {
        self.cluster().leader()
    }

    /// Ticks for this long.
    fn pass(&mut self, length: Duration) -> Result<()> {
        self.pass_until(length, |_| false).map(drop)
    }

    /// Ticks until a condition holds. Returns false if it does not within `limit`.
    fn pass_until(&mut self, limit: Duration, mut condition: impl FnMut(&Self) -> bool) -> Result<bool> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            self.tick()?;
            if condition(self) {
                return Ok(true);
            }
            thread::sleep(Self::TICK.min(deadline.saturating_duration_since(Instant::now())));
        }
        Ok(false)
    }

    /// Ticks until `look` succeeds. After `limit`, it fails with what the last look saw.
    fn wait_until(&mut self, what: &str, limit: Duration, look: impl Fn(&Self) -> Result<()>) -> Result<()> {
        let mut last = Err("there was no time for a look".into());
        self.pass_until(limit, |workload| {
            last = look(workload);
            last.is_ok()
        })?;
        last.map_err(|error| format!("waited {limit:?} for {what}: {error}").into())
    }
}

/// Causes and repairs the fault of each step in turn.
pub fn play(workload: &mut impl Workload, steps: &[Step]) -> Result<()> {
    let mut snapshot = None;
    for (number, step) in steps.iter().enumerate() {
        if step.saves_snapshot {
            let leader = workload.wait_for_leader()?;
            snapshot = Some(workload.cluster().servers[leader].snapshot()?);
            workload.note(Event::SnapshotSaved)?;
        }
        workload.before(number, step)?;
        let leader = workload.wait_for_leader()?;
        let count = workload.cluster().servers.len();
        let victims: Vec<usize> = step.victims.clone().map(|at| (leader + at) % count).collect();
        workload.note(Event::Begins(step.fault, &victims))?;
        Driver { workload, step, victims: &victims }.disturb(leader, snapshot.as_deref())?;
        workload.note(Event::Ends(step.fault, &victims))?;
        workload.wait_for_leader()?;
        workload.after(step)?;
    }
    Ok(())
}

/// Runs `test` for each of `runs`, `at_once` at a time, because clusters mostly wait. Returns all results in that order, or
/// all errors.
pub fn side_by_side<R: Sync, T: Send>(
    runs: &[R],
    at_once: usize,
    test: impl Fn(&R) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let waiting = Mutex::new(runs.iter().enumerate());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || Vec::from_iter(iter::from_fn(next).map(|(position, run)| (position, test(run))));
    let results: BTreeMap<usize, Result<T>> = thread::scope(|scope| {
        // With the name of the test, a thread can skip it.
        let named = || thread::Builder::new().name(thread::current().name().unwrap_or_default().to_owned());
        let workers = Vec::from_iter((0..at_once).map(|_| named().spawn_scoped(scope, work).expect("a thread starts")));
        workers.into_iter().flat_map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
    });
    let errors: Vec<String> = results.values().filter_map(|result| Some(result.as_ref().err()?.to_string())).collect();
    wait::check(errors.is_empty(), || errors.join("\n\n"))?;
    results.into_values().collect()
}

/// Whether servers can have disks of their own here. If not, it notes that as skipped, and takes the full disks out of
/// `steps`.
pub fn can_fill_disks(steps: &mut [Step]) -> bool {
    let Err(error) = Disk::new() else { return true };
    skip::step(&format!("full disks need a user namespace: {error}"));
    for step in steps.iter_mut().filter(|step| Fault::DISKS.contains(&step.fault)) {
        step.fault = Fault::None;
    }
    false
}

/// One fault in progress.
struct Driver<'a, W> {
    workload: &'a mut W,
    step: &'a Step,
    victims: &'a [usize],
}

impl<W: Workload> Driver<'_, W> {
    fn disturb(&mut self, leader: usize, snapshot: Option<&[u8]>) -> Result<()> {
        let Step { fault, length, clock_step, .. } = *self.step;
        match fault {
            Fault::None => self.last(length),
            Fault::Kill | Fault::PowerCut => {
                self.take_down(Agent::kill)?;
                self.last(length)?;
                self.bring_up(Agent::restart)
            }
            Fault::Pause => {
                self.take_down(Agent::pause)?;
                self.last(length)?;
                self.bring_up(Agent::resume)
            }
            Fault::CutOff | Fault::CutOffFromRaft | Fault::Mute => self.cut_off(),
            Fault::RollingRestart => self.restart_one_by_one(),
            Fault::Restore => self.server(leader).restore(snapshot.ok_or("no step has saved a snapshot")?),
            Fault::FullDisk => {
                self.each(|server| server.disk()?.fill())?;
                self.last(length)?;
                self.each(|server| server.disk()?.make_room())
            }
            Fault::FullDiskAndRestart => {
                self.each(|server| server.disk()?.fill())?;
                self.last(length)?;
                self.take_down(stop)?;
                self.each(|server| server.disk()?.make_room())?;
                self.bring_up(Agent::restart)
            }
            Fault::WrongClock => {
                self.set_clocks(clock_step)?;
                self.last(length)?;
                self.set_clocks(0)
            }
            Fault::WrongClockAndKill => {
                self.set_clocks(clock_step)?;
                self.last(length / 2)?;
                self.take_down(Agent::kill)?;
                self.last(length / 2)?;
                self.set_clocks(0)?;
                if clock_step > 0 {
                    self.each(forget_latest_time)?;
                }
                self.bring_up(Agent::restart)
            }
        }
    }

    fn cut_off(&mut self) -> Result<()> {
        let cluster = self.workload.cluster();
        let hosts: Vec<u8> = self.victims.iter().map(|at| cluster.servers[*at].host).collect();
        match self.step.fault {
            Fault::Mute => cluster.proxy().mute(&hosts),
            Fault::CutOffFromRaft => cluster.proxy().part(&hosts),
            _ => cluster.cut(&hosts),
        }
        self.last(self.step.length)?;
        self.workload.cluster().heal();
        Ok(())
    }

    fn restart_one_by_one(&mut self) -> Result<()> {
        for victims in self.victims.chunks(1) {
            let mut one = Driver { workload: self.workload, step: self.step, victims };
            one.take_down(stop)?;
            one.bring_up(Agent::restart)?;
            one.each(Agent::ready)?;
            self.workload.wait_for_leader()?;
        }
        Ok(())
    }

    fn set_clocks(&mut self, seconds: i64) -> Result<()> {
        self.workload.note(Event::ClocksOff(seconds))?;
        self.each(|server| server.set_clock(seconds * 1000))
    }

    fn take_down(&mut self, how: fn(&mut Agent) -> Result<()>) -> Result<()> {
        for &at in self.victims {
            how(self.server(at))?;
            self.workload.note(Event::Down(at))?;
        }
        Ok(())
    }

    fn bring_up(&mut self, how: fn(&mut Agent) -> Result<()>) -> Result<()> {
        for &at in self.victims {
            self.workload.note(Event::Up(at))?;
            how(self.server(at))?;
        }
        Ok(())
    }

    fn each(&mut self, action: impl Fn(&mut Agent) -> Result<()>) -> Result<()> {
        self.victims.iter().try_for_each(|at| action(self.server(*at)))
    }

    fn last(&mut self, length: Duration) -> Result<()> {
        self.workload.during(self.step, length)
    }

    fn server(&mut self, at: usize) -> &mut Agent {
        &mut self.workload.cluster().servers[at]
    }
}

fn stop(server: &mut Agent) -> Result<()> {
    server.terminate().map(drop)
}

/// "If the clock was ahead, and was corrected while the agent was stopped, delete the file". An earlier release may lack it.
fn forget_latest_time(server: &mut Agent) -> Result<()> {
    let file = server.data("latest-time");
    if file.exists() || server.program == path::absolute(Program::Lictor.program()?)? {
        fs::remove_file(file)?;
    }
    Ok(())
}
